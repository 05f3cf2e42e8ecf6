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
# At most this many candidates are compared for each requested state, because comparing all would take quadratic time.
_CANDIDATES_PER_STATE = 5
# The states with zeros get one in this many places of a sample.
_ZEROS_SHARE = 5
# Comparing ends after this many sectors and changes, which take a few seconds. Further states count as distinct.
_MAX_WORK = 1_000_000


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
    # The sectors of a missing write. Later writes to them are missing too.
    blocked_sectors: set[int] = field(default_factory=set)
    # The pages whose new block is not in place, so that no write can reach them.
    unallocated_pages: set[int] = field(default_factory=set)
    # The first sector that a lost truncation has freed.
    first_freed_sector: int | None = None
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
        """Take the log of unsynced changes from the tree, and reduce the tree to its durable state."""
        assert tree.unsynced is not None
        changes = tree.unsynced.changes
        tree.unsynced = None
        self._tree = tree
        self.lost = tree.lose_power(None)

        # A crash state may contain the durable nodes, and the nodes that an unsynced change of names refers to.
        self._nodes = {tree.root, *tree.nodes()}
        for change in changes:
            if isinstance(change, Journaled):
                self._nodes.update(_nodes_of(change.step))
        self._owners = {node.content: node for node in self._nodes if node.content is not None}
        # The tree has undone the writes only of those files that still have a name, so undo the others' here.
        for content, node in self._owners.items():
            if not node.links:
                content.lose_power(None)
        self.changes: list[Change] = [
            change for change in changes if isinstance(change, Journaled) or change.content in self._owners
        ]

    def choose(self, most: int, seed: str, *, displace: bool = True) -> Choice:
        """Return the distinct crash states, the simplest first.

        If there are more than `most`, return three fixed states and a random sample that depends on `seed`.
        displace: whether states with zero-filled appends replace other states of the sample, or are added to it.
            Older releases had no such states. The other states are sampled exactly as in those releases, so that a
            CROSSWIND_TRIAL value from an older release still reproduces its failure
        """
        count = len(self.changes)
        everything = State(end=count, journal=count)
        only_journal = State(end=0, journal=count)
        states = list(dict.fromkeys([NOTHING, everything, *self._states(), only_journal]))
        usual_order = self._sampling_order(states, most, seed)

        # Append the states with zeros. The first of them, in which no write has arrived, is always considered first.
        # The others follow in random order.
        first_with_zeros = len(states)
        states += self._states_with_zeros()
        zeros_order = list(range(first_with_zeros, len(states)))
        Random(seed).shuffle(zeros_order)
        zeros_order.sort(key=lambda index: index != first_with_zeros)

        # The sample is {digest: indices of the states that have this digest}. States with the same digest leave the
        # same files, so only one of them needs a test.
        sample: dict[bytes, list[int]] = {}
        # A digest replays the whole log, so its cost is estimated by the number of changes and of written sectors.
        work_per_digest = count + sum(
            len(change.sectors) for change in self.changes if isinstance(change, Write)
        )
        digest_counter = itertools.count()

        def add_to_sample(candidates: list[int], limit: int) -> int:
            """Add up to `limit` distinct states to the sample, and return how many were added.

            Digests take time. When _MAX_WORK is used up, each further state counts as distinct without one.
            """
            size_before = len(sample)
            for index in candidates[: limit * _CANDIDATES_PER_STATE]:
                if next(digest_counter) * work_per_digest < _MAX_WORK:
                    digest = self._digest(states[index])
                else:
                    digest = b"%d" % index  # The state counts as distinct.
                if digest in sample:
                    sample[digest].append(index)
                elif len(sample) < size_before + limit:
                    sample[digest] = [index]
            return len(sample) - size_before

        usual_count = add_to_sample(usual_order, most)
        # The states with zeros get the room that is left in the sample, but at least their fixed share of it.
        zeros_limit = max(most - usual_count, most // _ZEROS_SHARE)
        zeros_count = add_to_sample(zeros_order, zeros_limit)
        groups = list(sample.values())
        if displace:
            # `groups` has the usual states first, and then those with zeros. Drop the last usual ones, so that at most
            # `most` are left. With most=10, 10 usual states and 2 with zeros, this deletes groups[8:10].
            del groups[most - zeros_count : usual_count]

        # Each group of equal states is represented by its simplest state, which has the lowest index.
        chosen_indices = sorted(min(group) for group in groups)
        covered_count = sum(len(group) for group in groups)
        return Choice(
            states=[states[index] for index in chosen_indices],
            equal=covered_count - len(groups),
            others=len(states) - covered_count,
        )

    def _sampling_order(self, states: list[State], sample_size: int, seed: str) -> list[int]:
        """Return the indices of the states, in the order in which they are considered for a sample.

        First comes NOTHING, then "everything" and the journal without any write, then the favoured states, and then
        the rest. Within each of these classes, the order is random.
        """
        count = len(self.changes)
        everything = State(end=count, journal=count)
        only_journal = State(end=0, journal=count)
        order = list(range(len(states)))
        Random(seed).shuffle(order)

        # The "all but one" states are favoured, and get up to two thirds of the sample. Each of them tests at once
        # what happens if all later changes reach the disk before the missing one.
        lacking_one = [
            index
            for index in order
            if states[index].start == 0 and states[index].end == count and not states[index].tear
        ]
        favoured = set(lacking_one[: sample_size * 2 // 3])
        # False sorts before True, and the sort is stable, so each class keeps its random order.
        order.sort(
            key=lambda index: (
                states[index] != NOTHING,
                states[index] not in (everything, only_journal),
                index not in favoured,
            )
        )
        return order

    def build(self, state: State) -> Tree:
        """Return a new file tree with the content of a crash state. All of its data is durable."""
        tree = self._tree.successor()
        outcome = self._outcome(state)

        # Copy the durable nodes, and link the copies with each other.
        copies = {
            node: replace(node, times_ns=list(node.times_ns), xattrs=dict(node.xattrs))
            for node in self._nodes
        }
        for node, copy in copies.items():
            copy.entries = {name: copies[child] for name, child in node.entries.items()}
            copy.parent = copies.get(node.parent) if node.parent else None
        tree.root = copies[self._tree.root]

        # Replay on the copies the part of the journal that has reached the disk.
        for step in outcome.steps:
            if isinstance(step, Xattr):
                apply(replace(step, node=copies[step.node]))
            else:
                copied_entries = tuple(
                    (copies[folder], name, copies[node] if node else None) for folder, name, node in step
                )
                apply(copied_entries)

        # Give each file that has a name its durable bytes, and the sectors that have reached the disk.
        for durable_content, node in self._owners.items():
            if not copies[node].links:
                continue
            content = tree.new_content()
            copies[node].content = content
            durable_content.copy_to(content)
            if file := outcome.files.get(durable_content):
                # If a truncation has reached the disk, the durable bytes after `solid_bytes` are gone.
                content.resize(file.solid_bytes)
                for sector, data in file.sectors.items():
                    content.write(sector * SECTOR_BYTES, data)
                content.resize(file.size_bytes)
            content.sync()
        return tree

    def describe(self, state: State) -> str:
        """Describe which changes are missing in a crash state, and which later change has still reached the disk."""
        outcome = self._outcome(state)
        return self._describe_zeros(outcome) if outcome.zeroed else self._describe_missing(state, outcome)

    def _describe_zeros(self, outcome: _Outcome) -> str:
        changes = self.changes
        first_zeroed, *other_zeroed = outcome.zeroed
        more = f" and {len(other_zeroed):,} more" if other_zeroed else ""
        if first_zeroed in outcome.arrived:
            return (
                f"`{changes[first_zeroed]}` ended in zeros: the disk had the length, but only the first bytes"
            )
        later_arrived = [position for position in outcome.arrived if position > first_zeroed]
        overtaken = (
            f"; the later `{changes[later_arrived[-1]]}` had reached the disk" if later_arrived else ""
        )
        return f"`{changes[first_zeroed]}`{more} left only zeros: the disk had the length, but not the bytes{overtaken}"

    def _describe_missing(self, state: State, outcome: _Outcome) -> str:
        """Describe a crash state in which no append has left zeros."""
        changes = self.changes
        if not outcome.missing:
            return "all that was written had reached the disk" if changes else ""
        if not outcome.arrived:
            more = f" and {len(changes) - 1:,} more" if len(changes) > 1 else ""
            return f"all that was not synced was lost: `{changes[0]}`{more}"

        last_write = state.end - 1
        has_partly_arrived = last_write in outcome.missing and last_write in outcome.arrived
        if state.tear and has_partly_arrived:
            torn = changes[last_write]
            # The name of the tear would mislead for new blocks, since a block that lacks a sector may be lost whole.
            part = "only a part" if isinstance(torn, Write) and torn.new_pages else state.tear
            return f"`{torn}` was torn: {part} had reached the disk"

        last_arrived = outcome.arrived[-1]
        earlier_missing = [position for position in outcome.missing if position < last_arrived]
        if not earlier_missing and last_arrived in outcome.missing:
            return f"only a part of `{changes[last_arrived]}` had reached the disk"
        if not earlier_missing:
            return (
                f"the disk had all up to `{changes[last_arrived]}`, but not `{changes[outcome.missing[0]]}`"
            )
        more = f" and {len(earlier_missing) - 1} more were" if len(earlier_missing) > 1 else " was"
        first_missing = changes[earlier_missing[0]]
        return (
            f"`{first_missing}`{more} missing, but the later `{changes[last_arrived]}` had reached the disk"
        )

    def overtakers(self, state: State) -> list[int]:
        """Return the log positions of the changes that have reached the disk although an earlier change has not."""
        outcome = self._outcome(state)
        if not outcome.missing:
            return []
        first_overtaker = bisect.bisect(outcome.arrived, outcome.missing[0])
        return outcome.arrived[first_overtaker:]

    def _states(self) -> Iterator[State]:
        """Yield the states without zeros, the simplest first. The module's docstring explains their kinds."""
        count = len(self.changes)
        writes = {
            position: change for position, change in enumerate(self.changes) if isinstance(change, Write)
        }
        # These are the changes that need the journal: all but the writes that only overwrite existing blocks.
        journal_positions = [
            position
            for position in range(count)
            if position not in writes or _needs_journal(writes[position])
        ]

        # Each prefix.
        for position in range(count):
            yield State(end=position, journal=position)

        # All but one: one write is missing, or the journal ends early.
        for position in writes:
            yield State(end=count, journal=count, without=position)
        for position in journal_positions:
            yield State(end=count, journal=position)

        # Only one: a single write, without and with the journal up to it. Or only a prefix of the journal.
        for position in writes:
            yield State(start=position, end=position + 1, journal=0)
            # The journal makes a difference only if it has an entry up to this write.
            if journal_positions and journal_positions[0] <= position:
                yield State(start=position, end=position + 1, journal=position + 1)
        for position in journal_positions:
            yield State(end=0, journal=position + 1)

        # Torn.
        for position, write in writes.items():
            sector_indices = tuple(range(len(write.sectors)))
            if len(sector_indices) > 1:
                # Several tears of a short write keep the same sectors. Of those, only the first in TEARS is used:
                # TEARS is read backwards, so an earlier tear overwrites a later one in this dict.
                tear_by_sectors = {TEARS[tear](sector_indices): tear for tear in reversed(TEARS)}
                for tear in tear_by_sectors.values():
                    yield State(end=position + 1, journal=position + 1, tear=tear)

    def _states_with_zeros(self) -> Iterator[State]:
        """Yield the states in which a file has its new length, but lacks the appended bytes."""
        count = len(self.changes)
        appends = [
            position
            for position, change in enumerate(self.changes)
            if isinstance(change, Write) and _appends(change)
        ]
        if appends:  # every file has its length, and no write has arrived
            yield State(end=0, journal=count, zeros=True)
        for position in appends:  # each prefix, and the length of the next append
            yield State(end=position, journal=position + 1, zeros=True)
        for position in appends:  # all but the end of one file
            yield State(end=count, journal=count, without=position, zeros=True)
        for position in appends:  # each prefix, and the next append with zeros at its end
            yield State(
                end=position + 1, journal=position + 1, tear="all but its last changed sector", zeros=True
            )

    def _outcome(self, state: State) -> _Outcome:
        """Replay the log of changes, and return what reaches the disk in this crash state."""
        outcome = _Outcome()
        for position, change in enumerate(self.changes):
            journaled = position < state.journal
            # A change other than a write arrives as a whole with the journal, or not at all.
            arrives = journaled
            is_whole = journaled
            if isinstance(change, Journaled):
                if journaled:
                    outcome.steps.append(change.step)
            else:
                durable_bytes = change.content.size_bytes
                file = outcome.files.setdefault(change.content, _File(durable_bytes, durable_bytes))
                if isinstance(change, Resize):
                    _apply_resize(file, change.size_bytes, journaled=journaled)
                else:
                    size_before = file.size_bytes
                    arrives, is_whole = _apply_write(file, change, state, position)
                    if state.zeros and journaled and _appends(change) and not is_whole:
                        # The journal has the new length, although some of the appended bytes are missing.
                        file.size_bytes = max(file.size_bytes, change.size_after)
                        if change.sectors:
                            outcome.zeroed.append(position)
                    elif not arrives and change.sectors and file.size_bytes > size_before:
                        # The write is missing, but the journal has made the file longer, as ext4 does after an append
                        # to a block that is already on the disk.
                        outcome.zeroed.append(position)
            if arrives:
                outcome.arrived.append(position)
            if not is_whole:
                outcome.missing.append(position)
        return outcome

    def _digest(self, state: State) -> bytes:
        """Return a hash of a crash state. Two states have the same hash only if programs see the same files in both."""
        outcome = self._outcome(state)

        # Find the final value of each directory entry and extended attribute that the journal changes.
        entries: dict[tuple[Node, bytes], Node | None] = {}
        xattrs: dict[tuple[int, bytes], bytes | None] = {}
        for step in outcome.steps:
            if isinstance(step, Xattr):
                xattrs[step.node.number, step.name] = step.value
            else:
                entries |= {(folder, name): node for folder, name, node in step}

        # Hash the entries that differ from the durable ones, and count the names of each changed file.
        changed_entries = []
        changed_files = [self._owners[content] for content in outcome.files]
        link_counts = {node: node.links for node in changed_files}
        for (folder, name), node in entries.items():
            durable_node = folder.entries.get(name)
            if durable_node is node:
                continue
            changed_entries.append((folder.number, name, node.number if node else 0))
            if durable_node in link_counts:
                link_counts[durable_node] -= 1
            if node in link_counts:
                link_counts[node] += 1
        digest = hashlib.blake2b(repr((sorted(changed_entries), sorted(xattrs.items()))).encode())

        # Hash the sizes of the files that have a name, and their sectors that differ from the durable ones.
        for content, file in outcome.files.items():
            node = self._owners[content]
            if not link_counts[node]:
                continue
            digest.update(b"file %d %d %d;" % (node.number, file.size_bytes, file.solid_bytes))
            for sector, data in sorted(cut_off(file.sectors, file.size_bytes).items()):
                (durable_data,) = read_sectors(content, range(sector, sector + 1))
                # Beyond `solid_bytes`, the file reads as zeros in this state, whatever its durable bytes are.
                durable_data = durable_data[: max(0, file.solid_bytes - sector * SECTOR_BYTES)]
                if data != durable_data.ljust(SECTOR_BYTES, b"\0"):
                    digest.update(b"sector %d;%b" % (sector, data))
        return digest.digest()


def _needs_journal(write: Write) -> bool:
    return bool(write.new_pages) or _appends(write)


def _appends(write: Write) -> bool:
    return write.size_after > write.size_before


def _apply_resize(file: _File, size_bytes: int, *, journaled: bool) -> None:
    """Apply a change of size to the file if the journal has it. Otherwise only note which sectors it has freed."""
    if journaled:
        file.sectors = cut_off(file.sectors, size_bytes)
        file.blocked_sectors = {
            number for number in file.blocked_sectors if number * SECTOR_BYTES < size_bytes
        }
        file.unallocated_pages = {page for page in file.unallocated_pages if page * PAGE_BYTES < size_bytes}
        file.size_bytes = size_bytes
        file.solid_bytes = min(file.solid_bytes, size_bytes)
    elif file.first_freed_sector is None or size_bytes // SECTOR_BYTES < file.first_freed_sector:
        file.first_freed_sector = size_bytes // SECTOR_BYTES


def _apply_write(file: _File, write: Write, state: State, position: int) -> tuple[bool, bool]:
    """Apply to the file the part of a write that has reached the disk in this crash state.

    position: the write's position in the change log
    Return (whether any of the write was applied, whether all of it was).
    """
    if state.zeros and position == state.without:
        file.lacks_appends = True
    is_left_out = position == state.without or (file.lacks_appends and _appends(write))
    journaled = position < state.journal
    is_in_state = state.start <= position < state.end and not is_left_out

    # A write has three effects even if none of its bytes arrive:
    # - The journal may record a new size of the file.
    # - If the write is left out, later writes to the same sectors cannot arrive either.
    # - The write's new blocks stay unallocated, unless both the write and the journal arrive.
    if journaled:
        # `size_follows` is the size that the journal records even without the write's bytes, or 0 if there is none.
        file.size_bytes = max(file.size_bytes, write.size_follows)
    if is_left_out:
        file.blocked_sectors.update(write.sectors)
    if not (journaled and is_in_state):
        file.unallocated_pages |= write.new_pages
    if not is_in_state:
        return False, False

    # Find the sectors that arrive.
    sectors = [sector for sector in write.sectors if sector not in file.blocked_sectors]
    if state.tear and position == state.end - 1:
        sectors = TEARS[state.tear](sectors)
    # A new block that lacks one of its sectors reads as zeros, unless the write has merely ended early.
    is_prefix = sectors == list(write.sectors)[: len(sectors)]
    ends_early = is_prefix and not (state.zeros and state.tear)
    if not ends_early:
        missing_sectors = write.sectors.keys() - set(sectors)
        file.unallocated_pages |= write.new_pages & {_page_of(sector) for sector in missing_sectors}
    sectors = [sector for sector in sectors if _page_of(sector) not in file.unallocated_pages]
    if not journaled:
        # Without the journal, a write reaches neither beyond the file's size nor the sectors that were freed.
        sectors = [
            sector
            for sector in sectors
            if max(write.offset, sector * SECTOR_BYTES) < file.size_bytes
            and (file.first_freed_sector is None or sector < file.first_freed_sector)
        ]
    file.sectors.update((sector, write.sectors[sector]) for sector in sectors)

    # With the journal, the file grows up to the last sector that has arrived.
    has_all_sectors = len(sectors) == len(write.sectors)
    # An append of zeros changes no sector, but still grows the file.
    if journaled and (sectors or has_all_sectors):
        if has_all_sectors:
            end_sector = (write.end + SECTOR_BYTES - 1) // SECTOR_BYTES
        else:
            end_sector = sectors[-1] + 1
        file.size_bytes = max(file.size_bytes, min(write.size_after, end_sector * SECTOR_BYTES))
    is_whole = has_all_sectors and file.size_bytes >= min(write.end, write.size_after)
    # A write that changes no sector counts as applied if it is whole.
    is_applied = bool(sectors) or is_whole
    return is_applied, is_whole


def _page_of(sector: int) -> int:
    return sector * SECTOR_BYTES // PAGE_BYTES


def _nodes_of(step: Step) -> list[Node]:
    if isinstance(step, Xattr):
        return [step.node]
    nodes = []
    for folder, _, node in step:
        nodes.append(folder)
        if node is not None:
            nodes.append(node)
    return nodes
