"""The states in which a power failure can leave a disk. Based on ALICE (OSDI 2014) and CrashMonkey (OSDI 2018).

A crash state is the durable data plus some of the unsynced changes. Four rules ensure that a real disk could produce
each state:

- Journal entries reach the disk in order. They record names, sizes, extended attributes, and the location of a file's
  new blocks.
- The sectors of files reach the disk in any order, before or after the journal.
- A sector is written as a whole, so it includes all earlier writes to that sector.
- A new block reads as zeros until the write that allocated it has completely reached the block. The file may have its
  new length earlier, because ext4 records the length in the journal when it submits the write.

The following states are tested. A sector has 512 bytes, and a block has 4 KiB.

- nothing: no change survives.
- everything: all changes survive.
- each prefix: the first n changes survive, for each n.
- all but one: all changes survive except one write. Or all writes survive, but only a prefix of the journal.
- only one: a single write survives. Or a prefix of the journal survives, but no write.
- torn: a prefix survives, with a part of the next write. That part is the first or last sector, either half, or
  everything except the first, middle or last sector.
- zeros: a file keeps its new length, but the appended bytes read as zeros. This affects one of the following:
  - all files;
  - the next append after a prefix, or only the end of that append;
  - one append and all later appends to the same file, while all other changes survive.

If there are too many states, a trial tests "nothing", "everything", the journal without any write, and a random sample
that depends on the seed. Most of the sampled states are "all but one", and up to a fifth are "zeros". If
CROSSWIND_TRIAL is set, the "zeros" states do not count towards the limit.
"""

from __future__ import annotations

import bisect
import hashlib
import itertools
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from random import Random
from typing import NamedTuple

from crosswind.clusters.disks.content import PAGE_BYTES, SECTOR_BYTES, Content
from crosswind.clusters.disks.node import Node, Step, Xattr, apply
from crosswind.clusters.disks.tree import Tree
from crosswind.clusters.disks.unsynced import Change, Journaled, Resize, Write, cut_off, read_sectors

# The parts of a torn write that reach the disk: {name: which of its changed sectors}
TEARS = {
    "its first changed sector": lambda sectors: sectors[:1],
    "the first half of its changed sectors": lambda sectors: sectors[: len(sectors) // 2],
    "all but its last changed sector": lambda sectors: sectors[:-1],
    "its last changed sector": lambda sectors: sectors[-1:],
    "the second half of its changed sectors": lambda sectors: sectors[len(sectors) // 2 :],
    "all but its first changed sector": lambda sectors: sectors[1:],
    "all but its middle changed sector": lambda sectors: (
        sectors[: len(sectors) // 2] + sectors[len(sectors) // 2 + 1 :]
    ),
}
# For each state that is asked for, so many are compared at most: comparing all would take quadratic time.
_COMPARED = 5
# States with zeros get one of so many places in a sample.
_ZEROS_SHARE = 5
# Comparing ends after so many sectors and changes, which take a few seconds. Further states count as distinct.
_MOST_WORK = 1_000_000


class State(NamedTuple):
    """A crash state, which says which unsynced changes have reached the disk. Numbers are positions in the change log.

    start, end: the writes in this range have reached the disk
    journal:    the journal has reached the disk up to this position, exclusive
    without:    the position of a missing write. Later writes to the same sectors are missing too
    tear:       only this part (TEARS) of the last write has reached the disk
    zeros:      whether missing appends still make their file longer, so that their bytes read as zeros. If so, all
                appends to the same file after the write `without` are missing too
    """

    start: int = 0
    end: int = 0
    journal: int = 0
    without: int | None = None
    tear: str = ""
    zeros: bool = False

    def before(self, end: int) -> State:
        """Return a copy of this state that has only the changes before position `end`."""
        return self._replace(end=min(self.end, end), journal=min(self.journal, end))


NOTHING = State()


class Choice(NamedTuple):
    """The crash states that were chosen for testing.

    equal:  the number of states that were skipped because they equal a chosen one
    others: the number of states that the sample leaves out
    """

    states: list[State]
    equal: int
    others: int


@dataclass
class _File:
    """The content of one file in a crash state.

    The base is the file's durable bytes up to offset `solid_bytes`, followed by zeros. `sectors` overwrite that base.
    """

    size_bytes: int
    solid_bytes: int
    sectors: dict[int, bytes] = field(default_factory=dict)
    # The sectors and pages that no further write can reach, and the first sector that a lost truncation has freed.
    held: set[int] = field(default_factory=set)
    unplaced: set[int] = field(default_factory=set)
    freed: int | None = None
    # Whether all further appends are missing.
    lacks_appends: bool = False


@dataclass
class _Outcome:
    """The effect of a crash state on the files. The lists of numbers hold positions in the change log.

    arrived: the changes that have reached the disk, at least in part
    missing: the changes that are missing, at least in part
    zeroed:  the missing appends that have still made their file longer
    """

    steps: list[Step] = field(default_factory=list)
    files: dict[Content, _File] = field(default_factory=dict)
    arrived: list[int] = field(default_factory=list)
    missing: list[int] = field(default_factory=list)
    zeroed: list[int] = field(default_factory=list)


class Crashed:
    """A file tree after a power failure. It holds the durable state, and must no longer be served to programs.

    lost: the unsynced data that the durable state lacks
    """

    def __init__(self, tree: Tree) -> None:
        assert tree.unsynced is not None
        changes = tree.unsynced.changes
        tree.unsynced = None
        self._tree = tree
        self.lost = tree.lose_power(None)
        self._nodes = {tree.root, *tree.nodes()}
        for change in changes:
            if isinstance(change, Journaled):
                self._nodes.update(_nodes_of(change.step))
        self._owners = {node.content: node for node in self._nodes if node.content is not None}
        for content, node in self._owners.items():
            if not node.links:
                content.lose_power(None)
        self.changes: list[Change] = [
            it for it in changes if isinstance(it, Journaled) or it.content in self._owners
        ]

    def choose(self, most: int, seed: str, *, displace: bool = True) -> Choice:
        """Return the distinct crash states, the simplest first.

        If there are more than `most`, return three fixed states and a random sample that depends on `seed`.
        displace: whether states with zero-filled appends replace other states of the sample, or are added to it.
            Older releases had no such states. The other states are sampled exactly as in those releases, so that a
            CROSSWIND_TRIAL value from an older release still reproduces its failure
        """
        count = len(self.changes)
        everything = State(0, count, count)
        only_journal = State(0, 0, count)
        states = list(dict.fromkeys([NOTHING, everything, *self._states(), only_journal]))
        order = list(range(len(states)))
        Random(seed).shuffle(order)
        # A state that lacks one change tries its order with all later ones, so these get most of a sample.
        lacks_one = [
            it for it in order if states[it].end == count and not states[it].start and not states[it].tear
        ]
        favoured = set(lacks_one[: most * 2 // 3])
        order.sort(key=lambda it: (it > 0, states[it] not in (everything, only_journal), it not in favoured))
        first = len(states)
        states += self._states_with_zeros()
        with_zeros = list(range(first, len(states)))
        Random(seed).shuffle(with_zeros)
        with_zeros.sort(key=lambda it: it > first)

        found: dict[bytes, list[int]] = {}
        work = count + sum(len(change.sectors) for change in self.changes if isinstance(change, Write))
        turns = itertools.count()

        def draw(positions: list[int], places: int) -> int:
            """Add distinct states to the sample, and return how many were added.

            positions: the candidates, as indices into `states`
            places:    the maximum number of states to add
            """
            had = len(found)
            for position in positions[: places * _COMPARED]:
                is_compared = next(turns) * work < _MOST_WORK
                digest = self._digest(states[position]) if is_compared else b"%d" % position
                if digest in found or len(found) < had + places:
                    found.setdefault(digest, []).append(position)
            return len(found) - had

        usual = draw(order, most)
        added = draw(with_zeros, max(most - usual, most // _ZEROS_SHARE))
        groups = list(found.values())
        if displace:
            del groups[most - added : usual]
        covered = sum(map(len, groups))
        return Choice(
            [states[it] for it in sorted(map(min, groups))], covered - len(groups), len(states) - covered
        )

    def build(self, state: State) -> Tree:
        """Return a new file tree with the content of a crash state. All of its data is durable."""
        tree = self._tree.successor()
        outcome = self._outcome(state)
        copies = {
            node: replace(node, times_ns=list(node.times_ns), xattrs={**node.xattrs}) for node in self._nodes
        }
        for node, copy in copies.items():
            copy.entries = {name: copies[it] for name, it in node.entries.items()}
            copy.parent = copies.get(node.parent) if node.parent else None
        tree.root = copies[self._tree.root]
        for step in outcome.steps:
            if isinstance(step, Xattr):
                apply(replace(step, node=copies[step.node]))
            else:
                apply(tuple((copies[folder], name, node and copies[node]) for folder, name, node in step))
        for old, node in self._owners.items():
            if copies[node].links:
                new = copies[node].content = tree.new_content()
                old.copy_to(new)
                if file := outcome.files.get(old):
                    new.resize(file.solid_bytes)
                    for number, data in file.sectors.items():
                        new.write(number * SECTOR_BYTES, data)
                    new.resize(file.size_bytes)
                new.sync()
        return tree

    def describe(self, state: State) -> str:
        """Describe which changes are missing in a crash state, and which later change has still reached the disk."""
        outcome = self._outcome(state)
        return self._describe_zeros(outcome) if outcome.zeroed else self._describe_missing(state, outcome)

    def _describe_zeros(self, outcome: _Outcome) -> str:
        changes = self.changes
        first, *others = outcome.zeroed
        more = f" and {len(others):,} more" if others else ""
        if first in outcome.arrived:
            return f"`{changes[first]}` ended in zeros: the disk had the length, but only the first bytes"
        later = [it for it in outcome.arrived if it > first]
        overtaken = f"; the later `{changes[later[-1]]}` had reached the disk" if later else ""
        return (
            f"`{changes[first]}`{more} left only zeros: the disk had the length, but not the bytes{overtaken}"
        )

    def _describe_missing(self, state: State, outcome: _Outcome) -> str:
        changes = self.changes
        if not outcome.missing:
            return "all that was written had reached the disk" if changes else ""
        if not outcome.arrived:
            more = f" and {len(changes) - 1:,} more" if len(changes) > 1 else ""
            return f"all that was not synced was lost: `{changes[0]}`{more}"
        if state.tear and state.end - 1 in outcome.missing and state.end - 1 in outcome.arrived:
            torn = changes[state.end - 1]
            part = "only a part" if isinstance(torn, Write) and torn.new_pages else state.tear
            return f"`{torn}` was torn: {part} had reached the disk"
        last = outcome.arrived[-1]
        earlier = [it for it in outcome.missing if it < last]
        if not earlier and last in outcome.missing:
            return f"only a part of `{changes[last]}` had reached the disk"
        if not earlier:
            return f"the disk had all up to `{changes[last]}`, but not `{changes[outcome.missing[0]]}`"
        more = f" and {len(earlier) - 1} more were" if len(earlier) > 1 else " was"
        return f"`{changes[earlier[0]]}`{more} missing, but the later `{changes[last]}` had reached the disk"

    def overtakers(self, state: State) -> list[int]:
        """Return the log positions of the changes that have reached the disk although an earlier change has not."""
        outcome = self._outcome(state)
        return (
            outcome.arrived[bisect.bisect(outcome.arrived, outcome.missing[0]) :] if outcome.missing else []
        )

    def _states(self) -> Iterator[State]:
        count = len(self.changes)
        writes = {at: it for at, it in enumerate(self.changes) if isinstance(it, Write)}
        journaled = [at for at in range(count) if at not in writes or _needs_journal(writes[at])]
        for at in range(count):  # each prefix
            yield State(0, at, at)
        for at in writes:  # all but one
            yield State(0, count, count, without=at)
        for at in journaled:
            yield State(0, count, at)
        for at in writes:  # only one
            yield State(at, at + 1, 0)
            if journaled and journaled[0] <= at:
                yield State(at, at + 1, at + 1)
        for at in journaled:
            yield State(0, 0, at + 1)
        for at, write in writes.items():  # torn
            places = tuple(range(len(write.sectors)))
            if len(places) > 1:
                for tear in {TEARS[it](places): it for it in reversed(TEARS)}.values():
                    yield State(0, at + 1, at + 1, tear=tear)

    def _states_with_zeros(self) -> Iterator[State]:
        count = len(self.changes)
        appends = [at for at, it in enumerate(self.changes) if isinstance(it, Write) and _appends(it)]
        if appends:  # every file has its length, and no write has arrived
            yield State(0, 0, count, zeros=True)
        for at in appends:  # each prefix, and the length of the next append
            yield State(0, at, at + 1, zeros=True)
        for at in appends:  # all but the end of one file
            yield State(0, count, count, without=at, zeros=True)
        for at in appends:  # each prefix, and the next append with zeros at its end
            yield State(0, at + 1, at + 1, tear="all but its last changed sector", zeros=True)

    def _outcome(self, state: State) -> _Outcome:
        outcome = _Outcome()
        for at, change in enumerate(self.changes):
            is_whole = arrives = journaled = at < state.journal
            if isinstance(change, Journaled):
                outcome.steps += [change.step] * journaled
            else:
                size_bytes = change.content.size_bytes
                file = outcome.files.setdefault(change.content, _File(size_bytes, size_bytes))
                if isinstance(change, Resize):
                    _resize(file, change.size_bytes, journaled=journaled)
                else:
                    had_bytes = file.size_bytes
                    arrives, is_whole = _write(file, change, state, at)
                    if state.zeros and journaled and _appends(change) and not is_whole:
                        file.size_bytes = max(file.size_bytes, change.size_after)
                        if change.sectors:
                            outcome.zeroed.append(at)
                    elif not arrives and change.sectors and file.size_bytes > had_bytes:  # Write.size_follows
                        outcome.zeroed.append(at)
            outcome.arrived += [at] * arrives
            outcome.missing += [at] if not is_whole else []
        return outcome

    def _digest(self, state: State) -> bytes:
        """Return a hash of a crash state. Two states have the same hash only if programs see the same files in both."""
        outcome = self._outcome(state)
        entries: dict[tuple[Node, bytes], Node | None] = {}
        xattrs: dict[tuple[int, bytes], bytes | None] = {}
        for step in outcome.steps:
            if isinstance(step, Xattr):
                xattrs[step.node.number, step.name] = step.value
            else:
                entries |= {(folder, name): node for folder, name, node in step}
        names = []
        links = {node: node.links for node in map(self._owners.__getitem__, outcome.files)}
        for (folder, name), node in entries.items():
            before = folder.entries.get(name)
            if before is not node:
                names.append((folder.number, name, node.number if node else 0))
                for changed, by in ((before, -1), (node, 1)):
                    if changed in links:
                        links[changed] += by
        digest = hashlib.blake2b(repr((sorted(names), sorted(xattrs.items()))).encode())
        for content, file in outcome.files.items():
            node = self._owners[content]
            if links[node]:
                digest.update(b"file %d %d %d;" % (node.number, file.size_bytes, file.solid_bytes))
                for number, data in sorted(cut_off(file.sectors, file.size_bytes).items()):
                    (old,) = read_sectors(content, range(number, number + 1))
                    old = old[: max(0, file.solid_bytes - number * SECTOR_BYTES)]
                    if data != old.ljust(SECTOR_BYTES, b"\0"):
                        digest.update(b"sector %d;%b" % (number, data))
        return digest.digest()


def _needs_journal(write: Write) -> bool:
    return bool(write.new_pages) or _appends(write)


def _appends(write: Write) -> bool:
    return write.size_after > write.size_before


def _resize(file: _File, size_bytes: int, *, journaled: bool) -> None:
    if journaled:
        file.sectors = cut_off(file.sectors, size_bytes)
        file.held = {number for number in file.held if number * SECTOR_BYTES < size_bytes}
        file.unplaced = {page for page in file.unplaced if page * PAGE_BYTES < size_bytes}
        file.size_bytes = size_bytes
        file.solid_bytes = min(file.solid_bytes, size_bytes)
    elif file.freed is None or size_bytes // SECTOR_BYTES < file.freed:
        file.freed = size_bytes // SECTOR_BYTES


def _write(file: _File, write: Write, state: State, at: int) -> tuple[bool, bool]:
    """Apply to the file the part of a write that has reached the disk in this crash state.

    Return (whether any of the write was applied, whether all of it was).
    """
    file.lacks_appends |= state.zeros and at == state.without
    is_left_out = at == state.without or (file.lacks_appends and _appends(write))
    journaled = at < state.journal
    is_kept = state.start <= at < state.end and not is_left_out
    if journaled:
        file.size_bytes = max(file.size_bytes, write.size_follows)
    if is_left_out:
        file.held.update(write.sectors)
    if not (journaled and is_kept):
        file.unplaced |= write.new_pages
    if not is_kept:
        return False, False
    numbers = [number for number in write.sectors if number not in file.held]
    if state.tear and at == state.end - 1:
        numbers = TEARS[state.tear](numbers)
    ends_early = numbers == list(write.sectors)[: len(numbers)] and not (state.zeros and state.tear)
    if not ends_early:
        file.unplaced |= write.new_pages & set(map(_page_of, write.sectors.keys() - set(numbers)))
    numbers = [number for number in numbers if _page_of(number) not in file.unplaced]
    if not journaled:
        numbers = [
            number
            for number in numbers
            if max(write.offset, number * SECTOR_BYTES) < file.size_bytes
            and (file.freed is None or number < file.freed)
        ]
    file.sectors.update((number, write.sectors[number]) for number in numbers)
    has_all = len(numbers) == len(write.sectors)
    if journaled and (numbers or has_all):
        sectors = -(-write.end // SECTOR_BYTES) if has_all else numbers[-1] + 1
        file.size_bytes = max(file.size_bytes, min(write.size_after, sectors * SECTOR_BYTES))
    is_whole = has_all and file.size_bytes >= min(write.end, write.size_after)
    return bool(numbers) or is_whole, is_whole


def _page_of(sector: int) -> int:
    return sector * SECTOR_BYTES // PAGE_BYTES


def _nodes_of(step: Step) -> list[Node]:
    if isinstance(step, Xattr):
        return [step.node]
    return [it for folder, _, node in step for it in (folder, node) if it is not None]
