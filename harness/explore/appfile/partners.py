"""Ranks the pairs of recorded requests, and finds the state from which a pair races."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import pairwise

from crosswind.harness.explore.appfile.recorder import Recorded
from crosswind.harness.explore.appfile.replay import READS
from crosswind.harness.explore.judgement.actions import Action, Case, LeftOut
from crosswind.harness.explore.judgement.bench import Bench
from crosswind.harness.explore.judgement.pairs import MOST_RUNS, Shape, probe
from crosswind.harness.explore.state import Fact, Snapshot
from crosswind.reports.account import Effect

# How many pairs of examples are replayed in search of a state in which two requests work.
MOST_PAIRS = 16
_WORD = re.compile(r"[\w-]+")


@dataclass(frozen=True, eq=False, repr=False)
class Example:
    """A recorded request that can be replayed.

    place: its position in the recording. number: its position among the requests of its name, from 1
    facts: its changes, without those that look like bookkeeping. They only decide what is tried first
    """

    recorded: Recorded
    action: Action
    place: int
    number: int
    shape: Shape
    facts: Sequence[Fact]

    @cached_property
    def content(self) -> object:
        """Return what the request says, and who sends it."""
        request = self.recorded.request
        return request.role, request.target, request.body, tuple(request.headers)

    @cached_property
    def words(self) -> set[str]:
        request = self.recorded.request
        return {*request.parts, *_WORD.findall(" ".join([*request.query.values(), *request.fields.values()]))}

    @cached_property
    def tables(self) -> set[str]:
        return {it.table.rpartition(".")[2] for it in self.facts}

    @cached_property
    def uses(self) -> set[str]:
        """Return words among which are the tables that the request reads or writes."""
        return {*self.tables, *_WORD.findall(" ".join(self.recorded.statements))}

    @cached_property
    def rows(self) -> dict[str, set[tuple[str, str]]]:
        """Return the tables and keys of the changed rows, by the kind of change."""
        kinds = ("insert", "update", "delete")
        return {kind: {(it.table, it.change.key) for it in self.facts if it.kind == kind} for kind in kinds}

    def mentions(self, rows: set[tuple[str, str]]) -> bool:
        return any(key and key in self.words for _, key in rows)


Pair = tuple[Example, Example]


def rank(pair: Pair) -> tuple[int, ...]:
    """Return a key that is higher if two requests, in their recorded order, are likelier to have a race."""
    a, b = pair
    is_parent = a.mentions(b.rows["delete"])
    # An edit cannot run before its row is made, but a parent can be deleted before it has a child.
    is_dependent = not is_parent and bool(a.rows["insert"] & (b.rows["update"] | b.rows["delete"]))
    return (
        a.content != b.content,
        not (is_dependent and b.mentions(a.rows["insert"])),
        # Such a request is refused as soon as another one has changed its row.
        not b.recorded.request.header("if-match"),
        bool(a.rows["update"] & b.rows["update"]),
        bool(a.rows["update"] & b.rows["delete"]) or is_parent,
        a.action.name == b.action.name,
        bool(a.tables & b.uses) + bool(b.tables & a.uses or not b.recorded.changes),
        len(a.rows["update"] & b.rows["update"]),
        len(a.words & b.words),
        a.place - b.place,
    )


def turn(examples: Sequence[Example]) -> tuple[bool, bool]:
    """Return a key that puts two edits of one row first, and logins and GETs last."""
    is_aside = any(
        example.recorded.request.method in READS or example.recorded.may_log_in for example in examples
    )
    return is_aside, not any(
        a is not b and a.action.name == b.action.name and a.rows["update"] & b.rows["update"]
        for a, b in pairwise(examples)
    )


@dataclass(frozen=True, slots=True, repr=False)
class Partners:
    """Finds the starts of a race between two kinds. Its methods raise LeftOut.

    pairs: examples of the two, the likeliest first. examples: all of the recording
    """

    pairs: Sequence[Pair]
    examples: Sequence[Example]

    def earliest(self, race: Case, bench: Bench) -> Case:
        """Start where neither request is done, even if the second then does less than it did after the first."""
        return next(self._working(race, bench))[1]

    def fullest(self, race: Case, bench: Bench) -> Case:
        """Start where the two do more of their recorded work than in the earliest state."""
        starts = self._working(race, bench)
        most_missing = next(starts)[0]
        for missing, case in starts if most_missing else ():
            if missing < most_missing:
                return case
        raise LeftOut("the two do no more work from a later state", Effect.NONE)

    def at_limit(self, race: Case, bench: Bench) -> Case:
        """Repeat one request, and start before the run after which either is refused."""
        case = self.earliest(race, bench)
        for one, other in (case.actions, case.actions[::-1]):
            start = case.start
            run = probe(bench, one, case.start)
            for _ in range(MOST_RUNS):
                again = probe(bench, one, run.end)
                if not (again.works and probe(bench, other, run.end).works):
                    if start is not case.start:
                        return replace(case, start=start)
                    break
                start = run.end
                run = again
        raise LeftOut(f"{MOST_RUNS} runs reach no limit", Effect.NONE)

    def _working(self, race: Case, bench: Bench) -> Iterator[tuple[int, Case]]:
        """Yield the race from states in which both requests work, with the number of changes that they lack."""
        in_series = None
        has_any = False
        for a, b in self.pairs[:MOST_PAIRS]:
            actions = (a.action, b.action) if a.action.name == race.actions[0].name else (b.action, a.action)
            for start, guests in _starts(a, b, self.examples):
                runs = [(guest, probe(bench, guest.action, start)) for guest in guests]
                case = replace(race, actions=actions, start=start)
                if all(
                    run.works or (run.changes and not it.shape and run.reply.status == it.recorded.status)
                    for it, run in runs
                ):
                    has_any = True
                    yield sum(len(it.shape - run.shape) for it, run in runs), case
                elif start is a.recorded.before and b.shape and not in_series:
                    # A request that works only after the other one may still see half of its work.
                    run = probe(bench, b.action, probe(bench, a.action, start).end)
                    in_series = case if run.works and run.shape & b.shape else None
            if has_any:
                return
        if in_series:
            yield 0, in_series
        elif len(self.pairs) > MOST_PAIRS:
            raise LeftOut(f"of their examples, {MOST_PAIRS} pairs were tried, and none works from one state")
        else:
            raise LeftOut("the recording has no state in which both work", Effect.NONE)


def _starts(a: Example, b: Example, examples: Sequence[Example]) -> Iterator[tuple[Snapshot, list[Example]]]:
    """Yield states, each with the requests that were not recorded in it."""
    if a.recorded.changes:
        yield a.recorded.before, [b]
    # The second request may need what came between the two, such as a login, while the first works only once.
    between = [
        example for example in examples if a.place < example.place < b.place and example.recorded.changes
    ]
    rows = {(change.table, change.key) for change in a.recorded.changes}
    is_needed = any(
        a.tables & it.uses or any((change.table, change.key) in rows for change in it.recorded.changes)
        for it in between
    )
    if rows and between and not is_needed:
        yield b.recorded.before.without(a.recorded.before, a.recorded.after), [a, b]
    if b.recorded.changes:
        yield b.recorded.before, [a]
