"""Ranks the pairs of recorded requests, and finds the state from which a pair races."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import IntEnum
from functools import cached_property
from operator import itemgetter

from crosswind.applications.appfile.checks import reads_first, writes_blindly
from crosswind.applications.appfile.recorder import Recorded
from crosswind.applications.appfile.replay import READS
from crosswind.applications.appfile.tokens import COOKIE
from crosswind.applications.judgement.actions import Action, Case, LeftOut
from crosswind.applications.judgement.cases.bench import Bench
from crosswind.applications.judgement.cases.pairs import MOST_RUNS, Shape, probe
from crosswind.applications.stores import Fact, Snapshot
from crosswind.reports.account import Effect

# How many pairs of examples are replayed in search of a state in which two requests work.
MAX_PAIRS = 16
_WORD = re.compile(r"[\w-]+")


@dataclass(frozen=True, eq=False, repr=False)
class Example:
    """A recorded request that can be replayed.

    index:  its position in the recording
    number: its position among the requests of its name, from 1
    facts:  its changes, without those that look like bookkeeping. They only decide what is tried first
    """

    recorded: Recorded
    action: Action
    index: int
    number: int
    shape: Shape
    facts: Sequence[Fact]

    @cached_property
    def content(self) -> object:
        """Return what the request says, and who sends it."""
        request = self.recorded.request
        return request.role, request.port, request.target, request.body, tuple(request.headers)

    @cached_property
    def words(self) -> set[str]:
        request = self.recorded.request
        return {*request.parts, *_WORD.findall(" ".join([*request.query.values(), *request.fields.values()]))}

    @cached_property
    def tables(self) -> set[str]:
        return {fact.table.rpartition(".")[2] for fact in self.facts}

    @cached_property
    def uses(self) -> set[str]:
        """Return words among which are the tables that the request reads or writes."""
        return {*self.tables, *_WORD.findall(" ".join(self.recorded.statements))}

    @cached_property
    def rows(self) -> dict[str, set[tuple[str, str]]]:
        """Return the tables and keys of the changed rows, by the kind of change."""
        kinds = ("insert", "update", "delete")
        return {
            kind: {(fact.table, fact.change.key) for fact in self.facts if fact.kind == kind}
            for kind in kinds
        }

    @cached_property
    def checked_inserts(self) -> set[str]:
        """Return the tables that the request reads before it inserts into them."""
        tables = {table.rpartition(".")[2] for table, _ in self.rows["insert"]}
        return {table for table in tables if reads_first(self.recorded.queries, table)}

    @cached_property
    def seems_to_log_in(self) -> bool:
        """Tell whether the request gets an OAuth token, or a cookie for a password.

        In GraphQL, the password may be a part of the query's text.
        """
        if "grant_type" in self.recorded.request.fields:
            return True
        has_cookie = any(location.startswith(COOKIE) for location in self.recorded.tokens)
        return self.recorded.may_log_in or (has_cookie and "password" in self.words)

    def mentions(self, rows: set[tuple[str, str]]) -> bool:
        return any(key and key in self.words for _, key in rows)


Pair = tuple[Example, Example]


def rank(pair: Pair) -> tuple[int, ...]:
    """Return a key that is higher if two requests, in their recorded order, are likelier to have a race.

    The parts of the key are signs of a race, the strongest first.
    """
    first, second = pair
    # The second request deletes a row that the first names, such as the order to which the first adds an item.
    second_deletes_parent = first.mentions(second.rows["delete"])
    # A request that edits the row which the first one inserts cannot run before it, so the two hardly race. The
    # deletion of a parent is different: it can also come before the child is inserted.
    second_edits_new_row = first.rows["insert"] & (second.rows["update"] | second.rows["delete"])
    second_needs_first = (
        not second_deletes_parent and second_edits_new_row and second.mentions(first.rows["insert"])
    )
    # A request with If-Match is refused as soon as another one has changed its row, so it seldom has a race.
    second_is_conditional = second.recorded.request.header("if-match")
    rows_updated_by_both = first.rows["update"] & second.rows["update"]
    # One request uses the other if it reads or writes a table that the other changes. A second request that changed
    # nothing may have been refused because of the first, so that counts too.
    second_uses_first = bool(first.tables & second.uses)
    first_uses_second = bool(second.tables & first.uses or not second.recorded.changes)
    return (
        first.content != second.content,
        not second_needs_first,
        not second_is_conditional,
        bool(rows_updated_by_both),
        bool(first.rows["update"] & second.rows["delete"]) or second_deletes_parent,
        first.action.name == second.action.name,
        sum([second_uses_first, first_uses_second]),
        len(rows_updated_by_both),
        len(first.words & second.words),
        first.index - second.index,  # the nearer, the higher
    )


class Risk(IntEnum):
    """What a race may do to the data, as far as the recording shows. Lower values are tried first."""

    # Two different requests update one row, so one may write over the other's change.
    LOST_UPDATE = 0
    # A request reads a table and then inserts into it, so two may both find their row missing.
    DOUBLE_INSERT = 1
    OTHER = 2
    # No request reads before it writes. Such a race waits for the second round.
    BLIND_WRITES = 3


def risk(pair: Pair) -> Risk:
    """Return the risk of a race between two requests, which may be copies of one."""
    first, second = pair
    # Two different requests that both write two tables can deadlock without any read.
    may_deadlock = first is not second and len(first.tables & second.tables) > 1
    are_blind = all(
        writes_blindly(one.recorded.queries, one.tables, other.tables) for one, other in (pair, pair[::-1])
    )
    if are_blind and not may_deadlock:
        return Risk.BLIND_WRITES
    if first.content != second.content and first.rows["update"] & second.rows["update"]:
        return Risk.LOST_UPDATE
    # Requests with different names seldom insert the same row, however many tables they share.
    if first.action.name == second.action.name and first.checked_inserts & second.checked_inserts:
        return Risk.DOUBLE_INSERT
    return Risk.OTHER


def in_turn(cases: Sequence[Case], examples: Sequence[Example]) -> list[Case]:
    """Return the cases in the order in which to try them: first what can lose data, and logins and GETs last."""
    example_of = {example.action: example for example in examples}
    counts = Counter[tuple[bool, Risk]]()
    keyed_cases = []

    def turn_of(case: Case) -> tuple[bool, Risk, bool]:
        return _turn([example_of[action] for action in case.actions if action in example_of])

    for case in sorted(cases, key=turn_of):
        goes_last, case_risk, _ = turn_of(case)
        if case.is_likely:
            counts[goes_last, case_risk] += 1
        # The two highest risks alternate, since a short search may not get through all races of one.
        group = max(case_risk, Risk.DOUBLE_INSERT)
        keyed_cases.append(((goes_last, group, counts[goes_last, case_risk]), case))
    return [case for _, case in sorted(keyed_cases, key=itemgetter(0))]


def _turn(examples: Sequence[Example]) -> tuple[bool, Risk, bool]:
    """Return a key that sorts the cases of one or two examples. Logins and GETs go last.

    Among races of one risk, a request's race with its copy comes before its races with other requests.
    """
    has_read_or_login = any(
        example.recorded.request.method in READS or example.seems_to_log_in for example in examples
    )
    if len(examples) != 2:
        return has_read_or_login, Risk.OTHER, False
    first, second = examples
    return has_read_or_login, risk((first, second)), first.action.name != second.action.name


@dataclass(frozen=True, slots=True, repr=False)
class Partners:
    """Finds the starts of a race between two kinds. Its methods raise LeftOut.

    pairs: examples of the two, the likeliest first
    examples: all of the recording
    """

    pairs: Sequence[Pair]
    examples: Sequence[Example]

    def earliest(self, race: Case, bench: Bench) -> Case:
        """Start where neither request is done, even if the second then does less than it did after the first."""
        _, case = next(self._working(race, bench))
        return case

    def fullest(self, race: Case, bench: Bench) -> Case:
        """Start where the two do more of their recorded work than in the earliest state."""
        starts = self._working(race, bench)
        missing_at_earliest, _ = next(starts)
        if missing_at_earliest:
            for missing_count, case in starts:
                if missing_count < missing_at_earliest:
                    return case
        raise LeftOut("the two do no more work from a later state", Effect.NONE)

    def at_limit(self, race: Case, bench: Bench) -> Case:
        """Start the race just before a limit, such as the last free seat.

        One request is repeated until it or the other one is refused. The race starts before the last run that worked.
        """
        case = self.earliest(race, bench)
        for repeated_action, other_action in (case.actions, case.actions[::-1]):
            # `run` is the latest repetition that worked, and `start` is the state before it.
            start = case.start
            run = probe(bench, repeated_action, case.start)
            for _ in range(MOST_RUNS):
                next_run = probe(bench, repeated_action, run.end)
                if not (next_run.works and probe(bench, other_action, run.end).works):
                    # A limit at the very first run would only repeat the race from the earliest state.
                    if start is not case.start:
                        return replace(case, start=start)
                    break
                start = run.end
                run = next_run
        raise LeftOut(
            f"the request still works after {MOST_RUNS} runs, so it has no limit to race for", Effect.NONE
        )

    def _working(self, race: Case, bench: Bench) -> Iterator[tuple[int, Case]]:
        """Yield the race once for each start state in which both requests work.

        Each comes with the number of recorded kinds of change that the two requests do not make from that state. The
        pairs of examples are tried in order, and the search ends after the first pair that has such a state.
        """
        # The fallback: a start from which the second request works only after the first.
        sequential_case = None
        has_yielded = False
        for first, second in self.pairs[:MAX_PAIRS]:
            # The actions keep the order that they have in the race's name.
            actions = first.action, second.action
            if first.action.name != race.actions[0].name:
                actions = second.action, first.action

            for start, unproven_examples in _starts(first, second, self.examples):
                runs = [(example, probe(bench, example.action, start)) for example in unproven_examples]
                case = replace(race, actions=actions, start=start)
                # A shape is the set of the kinds of change that a request makes. A request whose recording has none
                # works if it changes something and gets its recorded status.
                all_work = all(
                    run.works
                    or (run.changes and not example.shape and run.reply.status == example.recorded.status)
                    for example, run in runs
                )
                if all_work:
                    has_yielded = True
                    missing_count = sum(len(example.shape - run.shape) for example, run in runs)
                    yield missing_count, case
                elif start is first.recorded.before and second.shape and not sequential_case:
                    # A request that works only after the other one may still see half of that one's work. So this start
                    # is kept as the fallback.
                    after_first = probe(bench, first.action, start).end
                    second_run = probe(bench, second.action, after_first)
                    if second_run.works and second_run.shape & second.shape:
                        sequential_case = case
            if has_yielded:
                return

        if sequential_case:
            yield 0, sequential_case
        elif len(self.pairs) > MAX_PAIRS:
            raise LeftOut(f"of their examples, {MAX_PAIRS} pairs were tried, and none works from one state")
        else:
            raise LeftOut("the recording has no state in which both work", Effect.NONE)


def _starts(
    first: Example, second: Example, examples: Sequence[Example]
) -> Iterator[tuple[Snapshot, list[Example]]]:
    """Yield (a state from which the pair may race, the requests that must still be shown to work in it).

    A request is known to work in the state in which it was recorded, if it wrote there.
    """
    if first.recorded.changes:
        yield first.recorded.before, [second]

    # The second request may need something that happened between the two, such as a login. But the first may work only
    # once, and is already done in that later state. So try the state before the second with the first's changes undone.
    # That is impossible if a write between the two builds on those changes.
    writes_between = [
        example
        for example in examples
        if first.index < example.index < second.index and example.recorded.changes
    ]
    rows_of_first = {(change.table, change.key) for change in first.recorded.changes}
    is_first_needed = any(
        first.tables & write.uses
        or any((change.table, change.key) in rows_of_first for change in write.recorded.changes)
        for write in writes_between
    )
    if rows_of_first and writes_between and not is_first_needed:
        yield second.recorded.before.without(first.recorded.before, first.recorded.after), [first, second]

    if second.recorded.changes:
        yield second.recorded.before, [first]
