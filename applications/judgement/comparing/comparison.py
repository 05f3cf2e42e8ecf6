"""Compares states of the stores, and guesses for each difference whether it is harmless."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from decimal import Decimal
from itertools import groupby

from crosswind.applications.judgement.actions import Rules
from crosswind.applications.judgement.comparing import words
from crosswind.applications.results.finding import Guess
from crosswind.applications.stores import Change, Difference, Fact, Masks, State, View, differences
from crosswind.applications.stores.links import Links
from crosswind.applications.stores.masks import TIME, written
from crosswind.applications.stores.noise import Noise, Pattern, without
from crosswind.clusters.proxies.exchanges.http1 import route

_RENEWED = Guess("only a time is renewed, or is not")
_OFFSET = Guess("one entry may take the other back", is_general=False)
# A row that is unusual for this request may be the very work of another, so this guess is not general.
_UNUSUAL = Guess("only faults or races cause it, so it may report a failure or undo work", is_general=False)
_SESSION = Guess("its keys are in cookies, so it holds sessions")
_CACHED = Guess("the key expires, so it may be a cache")
_NUMBER = re.compile(r"-?\d{1,20}(\.\d+)?")


@dataclass(slots=True)
class Match:
    """The differences between a state and the expected state, each with its guess.

    doubted: the differences whose guess is overruled by their words
    """

    differences: dict[Difference, Guess | None] = field(default_factory=dict)
    doubted: list[Difference] = field(default_factory=list)

    @property
    def suspects(self) -> list[Difference]:
        return [found for found, guess in self.differences.items() if not guess or found in self.doubted]

    @property
    def unexplained(self) -> list[Difference]:
        """Return the differences that would be suspects under other names. Only these may steer a judgement."""
        return [found for found, guess in self.differences.items() if not guess or guess.is_by_name]

    @property
    def distance(self) -> tuple[int, int]:
        return len(self.unexplained), len(self.differences)

    @property
    def is_exact(self) -> bool:
        """Tell whether the application has certainly finished. A heartbeat may renew times for ever."""
        return all(found.kind == "extra" and guess is _RENEWED for found, guess in self.differences.items())

    def guessing(self, text: str, *, is_by_name: bool = False) -> Match:
        """Return the differences with a guess that concerns this trial as a whole."""
        trial_guess = Guess(text, is_by_name, is_general=False)
        return Match({found: guess or trial_guess for found, guess in self.differences.items()})


@dataclass(frozen=True, slots=True)
class Omissions:
    """The data that a comparison skips. The report lists it, so that a pass does not claim too much.

    patterns: the noise that hides something
    notes:    a sentence for each table or column that the user's rules exclude
    """

    patterns: frozenset[Pattern] = frozenset()
    notes: frozenset[str] = frozenset()

    def __or__(self, other: Omissions) -> Omissions:
        return Omissions(self.patterns | other.patterns, self.notes | other.notes)


class Comparison:
    """Compares store states for one test case. It uses what fault-free runs have shown about the tables.

    Only `learn` and `learn_own` change it. The other methods give the same answers in any order.

    sessions: the tables whose keys were seen in cookies
    noise:    what differs between the runs of this case
    shared:   the noise of the whole cluster. It hides nothing that each run of one of these actions does
    """

    def __init__(self, rules: Rules, sessions: Collection[str], shared: Noise | None = None) -> None:
        self.sessions = set(sessions)
        self.masks = Masks()
        self.noise = Noise()
        self._rules = rules
        self._shared = shared or Noise()
        self._links = Links(self.masks)
        # {table: the facts that each run of some action has}
        self._steady_facts: dict[str, set[Fact]] = {}
        # The tables that runs without faults change, each with the call if it is a stub's.
        self._usual: set[tuple[str, str]] = set()
        # Counters, logs and keys that expire look like bookkeeping only beside other work.
        self._has_other_work = False
        self._has_lasting_work = False

    def learn(self, states: Sequence[State], *, only_reads: bool = False) -> None:
        """Learn which values vary, and which tables and calls are normal, from the states of repeated runs."""
        states = [self._judged(state) for state in states]
        self.masks.learn(states)
        self._links.learn(states)

        facts = [fact for state in states for fact in self.masks.view(state)]
        self._usual |= {(fact.table, call_of(fact)) for fact in facts}

        lasting_facts = [fact for fact in facts if not (fact.change.expires or fact.kind == "touch")]
        if only_reads or lasting_facts:
            self._has_lasting_work = True
        if only_reads or not all(map(words.is_bookkeeping, lasting_facts)):
            self._has_other_work = True

    def learn_own(self, states: Sequence[State]) -> None:
        """Note what all these runs of one action do."""
        facts_of_runs = [set(self._masked(state)) for state in states]
        for fact in set.intersection(*facts_of_runs):
            self._steady_facts.setdefault(fact.table, set()).add(fact)

    def view(self, state: State) -> View:
        """Return the facts of a state that are judged."""
        view = without(self._masked(state), self._hiding_patterns())
        if not self._rules.ignore:
            return view

        kept = View()
        for fact, count in view.items():
            if rest := fact.without(self._ignored_paths(fact)):
                kept[rest] += count
        return kept

    def match(self, state: State, wanted: State, *, in_race: bool = False) -> Match:
        """Compare `state` with `wanted`, the state after a run without faults."""
        state = self._judged(state)
        wanted = self._judged(wanted)
        views = self.view(state), self.view(wanted)
        of_rows = differences(*views)

        # Links are compared only between tables whose rows are equal. Hidden columns still tell rows apart.
        whole_views = self.masks.view(state), self.masks.view(wanted)
        of_whole_rows = of_rows if whole_views == views else differences(*whole_views)
        unequal_tables = {found.table for found in of_whole_rows}
        of_links = [
            found
            for found in self._links.differences(state, wanted, unequal_tables)
            if not self.is_ignored(found.table, found.paths[0])
        ]

        counted = [found for found in (*_with_offsets(of_rows), *of_links) if not self._may_be_absent(found)]
        return Match({found: self._guess(found, state, in_race) for found in counted})

    def omissions(self, states: Iterable[State]) -> Omissions:
        """Return what `view` and `match` leave out of these states."""
        patterns = self._hiding_patterns()
        if not (patterns or self._rules.ignore or self._rules.cache):
            return Omissions()

        used_patterns: set[Pattern] = set()
        notes: set[str] = set()
        for state in states:
            for table in {change.table for change in state}:
                if self.is_ignored(table):
                    notes.add(f"`{table}` is not judged since `ignore` names it")
                elif self._is_cache(table):
                    notes.add(f"`{table}` may lack rows since `cache` names it")
            for fact in without(self._masked(state), patterns, used_patterns):
                for path in self._ignored_paths(fact):
                    notes.add(f"`{fact.table}.{path}` is not judged since `ignore` names it")
        return Omissions(frozenset(used_patterns), frozenset(notes))

    def contested(
        self, runs: Sequence[State], timed: Iterable[Pattern], left_out: Collection[Pattern] = ()
    ) -> set[Pattern]:
        """Return the columns that each of these runs updates, and that a timer or chance keeps from being compared.

        left_out: the patterns that have hidden something
        """
        views = [self._masked(state) for state in runs]
        # {a pattern: the rows at which to look}. A request may choose its row by chance.
        scopes = {pattern: replace(pattern, key=None) for pattern in self.noise}
        scopes |= {pattern: pattern for pattern in timed}

        contested_patterns = set()
        for pattern, scope in scopes.items():
            if not pattern.path or self.is_ignored(pattern.table, pattern.path):
                continue
            updates_of_runs = [
                [fact for fact in view if scope.fits(fact) and pattern.path in dict(fact.values)]
                for view in views
            ]
            if not all(updates_of_runs):
                continue
            if pattern in left_out or self.masks.varies(updates_of_runs[0][0], pattern.path):
                contested_patterns.add(pattern)
        return contested_patterns

    def extent(self) -> object:
        """Return a value that changes whenever less is compared."""
        return self.masks.extent(), self._links.extent(), {*self.noise, *self._shared}, set(self.noise)

    def is_ignored(self, table: str, path: str = "") -> bool:
        """Tell whether the user's rule `ignore` names a table, or this column of it."""
        for pattern in self._rules.ignore:
            if re.search(pattern, table):
                return True
            if path and (re.fullmatch(pattern, f"{table}.{path}") or re.fullmatch(pattern, path)):
                return True
        return False

    def is_unusual(self, difference: Difference) -> bool:
        """Tell whether a difference is a call, or a new row in a table, that no run without faults has."""
        return difference.is_surplus and (difference.table, call_of(difference.fact)) not in self._usual

    def _judged(self, state: State) -> State:
        """Return a state without ignored tables, and without repeats of calls with PUT, DELETE or one key."""
        tables = {change.table for change in state}
        judged_tables = {table for table in tables if not self.is_ignored(table)}
        changes = [change for change in state if change.table in judged_tables]
        rows = [change for change in changes if change.store != "stub"]
        calls = [change for change in changes if change.store == "stub"]
        return *rows, *_distinct(calls)

    def _masked(self, state: State) -> View:
        """Return the facts of a state, including its noise and its ignored columns."""
        return self.masks.view(self._judged(state))

    def _hiding_patterns(self) -> list[Pattern]:
        foreign_patterns = [
            pattern
            for pattern in self._shared
            if not any(map(pattern.fits, self._steady_facts.get(pattern.table, ())))
        ]
        return [*self.noise, *foreign_patterns, *self._shared.flushed]

    def _ignored_paths(self, fact: Fact) -> set[str]:
        return {path for path, _ in (*fact.values, *fact.renewed) if self.is_ignored(fact.table, path)}

    def _is_cache(self, table: str) -> bool:
        return any(re.search(pattern, table) for pattern in self._rules.cache)

    def _may_be_absent(self, difference: Difference) -> bool:
        return _is_absent(difference) and self._is_cache(difference.table)

    def _guess(self, difference: Difference, state: State, in_race: bool) -> Guess | None:
        """Return why a difference may be harmless, or None. What the runs have shown counts before any name."""
        if guess := self._guess_from_runs(difference):
            return guess
        if call_of(difference.fact) and difference.kind == "doubled":
            return _guess_of_doubled_call(difference.fact, state)

        sides = [fact for fact in (difference.got, difference.wanted) if fact]
        written_paths = {path for fact in sides for path, _ in fact.values}
        columns = [column for column in difference.columns if column in written_paths]
        text = words.guess(difference, columns, has_other_work=self._has_other_work, in_race=in_race)
        return Guess(text, is_by_name=True) if text else None

    def _guess_from_runs(self, difference: Difference) -> Guess | None:
        fact = difference.fact
        if difference.is_renewal:
            return _RENEWED
        if difference.kind == "offset":
            return _OFFSET
        if self.is_unusual(difference):
            return _UNUSUAL
        if fact.table in self.sessions:
            return _SESSION
        if fact.change.expires and _is_absent(difference) and self._has_lasting_work:
            return _CACHED
        return None


def _guess_of_doubled_call(call: Fact, state: State) -> Guess | None:
    equal_calls = [change for change in state if (change.table, change.key) == (call.table, call.change.key)]
    key = words.shared_key(equal_calls)
    if not key:
        return None
    text = f'the calls share {key}; if that makes a retry safe, give the stub idempotency_key = "{key}"'
    return Guess(text, is_by_name=True, is_general=False)


def _distinct(calls: Iterable[Change]) -> Iterator[Change]:
    """Yield calls without idempotent repeats. A PUT or DELETE is marked if a later one has the same address."""
    seen_requests: set[object] = set()
    replaced_addresses: set[tuple[str, str]] = set()
    last_first = sorted(calls, key=lambda call: -(call.new or {}).get("place", 0))
    for call in last_first:
        row = dict(call.new or {})
        method, _, target = call.key.partition(" ")
        is_replacing = method in ("PUT", "DELETE")

        if is_replacing or row.get("idempotency"):
            _, values = written(call)
            # A retry may tell the time at which it was sent.
            timeless_values = [
                (path, leaf) for path, leaf in values.items() if not TIME.fullmatch(leaf or "")
            ]
            request = (call.table, row.get("idempotency"), *timeless_values)
            if request in seen_requests:
                continue
            seen_requests.add(request)

        address = call.table, target
        if is_replacing and address in replaced_addresses:
            yield replace(call, new=row | {"overwritten": True})
        else:
            yield call
        if is_replacing:
            replaced_addresses.add(address)


def _is_absent(difference: Difference) -> bool:
    """Tell whether a row was deleted or never made. One that has missed its update or deletion is stale instead."""
    return difference.fact.kind == ("delete" if difference.got else "insert")


def _with_offsets(all_differences: Sequence[Difference]) -> Iterator[Difference]:
    """Yield the differences. The surplus rows of a table get the kind "offset" if they take each other back."""
    for _, group in groupby(all_differences, key=lambda found: found.table):
        of_table = list(group)
        surplus = {found for found in of_table if found.is_surplus and not call_of(found.fact)}
        is_offset = _take_each_other_back(surplus)
        for found in of_table:
            if is_offset and found in surplus:
                yield replace(found, kind="offset", wanted=None)
            else:
                yield found


def _take_each_other_back(surplus: Collection[Difference]) -> bool:
    """Tell whether one column of these rows sums to zero."""
    # Both sides of a doubled transfer sum to zero too, but a counter-entry is a row that the work lacks.
    if not any(found.kind == "extra" for found in surplus):
        return False

    amounts_by_column: dict[str, list[Decimal]] = defaultdict(list)
    for found in surplus:
        for path, leaf in found.fact.values:
            if leaf and _NUMBER.fullmatch(leaf):
                amounts_by_column[path].append(Decimal(leaf) * found.count)
    return any(
        len(amounts) == len(surplus) and all(amounts) and sum(amounts) == 0
        for amounts in amounts_by_column.values()
    )


def call_of(fact: Fact) -> str:
    """Return the method and the route of a call to a stub, or "" for a row."""
    method, _, target = fact.change.key.partition(" ")
    return f"{method} {route(target)}" if fact.change.store == "stub" else ""
