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


@dataclass(slots=True)
class Match:
    """The differences between a state and the expected state, each with its guess.

    doubted: the differences whose guess is overruled by their words
    """

    differences: dict[Difference, Guess | None] = field(default_factory=dict)
    doubted: list[Difference] = field(default_factory=list)

    @property
    def suspects(self) -> list[Difference]:
        return [it for it, guess in self.differences.items() if not guess or it in self.doubted]

    @property
    def unexplained(self) -> list[Difference]:
        """Return the differences that would be suspects under other names. Only these may steer a judgement."""
        return [it for it, guess in self.differences.items() if not guess or guess.is_by_name]

    @property
    def distance(self) -> tuple[int, int]:
        return len(self.unexplained), len(self.differences)

    @property
    def is_exact(self) -> bool:
        """Tell whether the application has certainly finished. A heartbeat may renew times for ever."""
        return all(it.kind == "extra" and guess is _RENEWED for it, guess in self.differences.items())

    def guessing(self, text: str, *, is_by_name: bool = False) -> Match:
        """Return the differences with a guess that concerns this trial as a whole."""
        guess = Guess(text, is_by_name, is_general=False)
        return Match({it: own or guess for it, own in self.differences.items()})


class Comparison:
    """Compares store states for one test case. It uses what fault-free runs have shown about the tables.

    sessions:   the tables whose keys were seen in cookies
    unjudged:   messages that say which data was excluded from the comparison
    noise:      what differs between the runs of this case. left_out: the patterns that have hidden something
    shared:     the noise of the whole cluster. It hides nothing that each run of one of these actions does
    """

    def __init__(self, rules: Rules, sessions: Collection[str], shared: Noise | None = None) -> None:
        self._rules, self.sessions = rules, {*sessions}
        self.masks, self.unjudged = Masks(), dict[str, None]()
        self.noise, self._shared, self.left_out = Noise(), shared or Noise(), set[Pattern]()
        self._own: dict[str, set[Fact]] = defaultdict(set)
        self._links = Links(self.masks)
        self._usual: set[tuple[str, str]] = set()
        # Counters, logs and keys that expire look like bookkeeping only beside other work.
        self._has_other_work = self._has_lasting_work = False

    def learn(self, states: Sequence[State], *, only_reads: bool = False) -> None:
        """Learn which values vary, and which tables and calls are normal, from the states of repeated runs."""
        states = [*map(self._judged, states)]
        self.masks.learn(states)
        self._links.learn(states)
        facts = [it for state in states for it in self.masks.view(state)]
        self._usual |= {(it.table, call_of(it)) for it in facts}
        lasting = [it for it in facts if not (it.change.expires or it.kind == "touch")]
        self._has_lasting_work |= only_reads or bool(lasting)
        self._has_other_work |= only_reads or not all(map(words.is_bookkeeping, lasting))

    def learn_own(self, states: Sequence[State]) -> None:
        """Note what all these runs of one action do."""
        for it in set.intersection(*({*self.masks.view(self._judged(it))} for it in states)):
            self._own[it.table].add(it)

    def contested(self, runs: Sequence[State], timed: Iterable[Pattern]) -> set[Pattern]:
        """Return the columns that each of these runs updates, and that a timer or chance keeps from being compared."""
        views, found = [self.masks.view(self._judged(it)) for it in runs], set()
        # A request may choose its row by chance.
        places = {it: replace(it, key=None) for it in self.noise} | {it: it for it in timed}
        for it, place in places.items():
            if not it.path or self.is_ignored(it.table, it.path):
                continue
            facts = [
                [fact for fact in view if place.fits(fact) and it.path in dict(fact.values)] for view in views
            ]
            if all(facts) and (it in self.left_out or self.masks.varies(facts[0][0], it.path)):
                found.add(it)
        return found

    def extent(self) -> object:
        """Return a value that changes whenever less is compared."""
        return self.masks.extent(), self._links.extent(), {*self.noise, *self._shared}, {*self.noise}

    def view(self, state: State) -> View:
        """Return the facts of a state that are judged."""
        foreign = [it for it in self._shared if not any(map(it.fits, self._own[it.table]))]
        view, kept = (
            without(
                self.masks.view(self._judged(state)),
                [*self.noise, *foreign, *self._shared.flushed],
                self.left_out,
            ),
            View(),
        )
        if not self._rules.ignore:
            return view
        for fact, count in view.items():
            if rest := fact.without(
                {it for it, _ in (*fact.values, *fact.renewed) if self.is_ignored(fact.table, it)}
            ):
                kept[rest] += count
        return kept

    def _judged(self, state: State) -> State:
        """Return a state without ignored tables, and without repeats of calls with PUT, DELETE or one key."""
        tables = {table for table in {it.table for it in state} if not self.is_ignored(table)}
        changes = [it for it in state if it.table in tables]
        return *(it for it in changes if it.store != "stub"), *_distinct(
            it for it in changes if it.store == "stub"
        )

    def is_ignored(self, table: str, path: str = "") -> bool:
        name = f"{table}.{path}" if path else table
        for it in self._rules.ignore:
            if re.search(it, table) or (path and (re.fullmatch(it, name) or re.fullmatch(it, path))):
                self.unjudged[f"`{name}` is not judged since `ignore` names it"] = None
                return True
        return False

    def is_unusual(self, difference: Difference) -> bool:
        """Tell whether a difference is a call, or a new row in a table, that no run without faults has."""
        return difference.is_surplus and (difference.table, call_of(difference.fact)) not in self._usual

    def match(self, state: State, wanted: State, *, in_race: bool = False) -> Match:
        """Compare `state` with `wanted`, the state after a run without faults."""
        state, wanted = self._judged(state), self._judged(wanted)
        found = differences(self.view(state), self.view(wanted))
        # Columns that are ignored still tell rows apart, so these count here.
        unequal = (
            differences(*map(self.masks.view, (state, wanted)))
            if self._rules.ignore or self.left_out
            else found
        )
        links = self._links.differences(state, wanted, {it.table for it in unequal})
        found = [*_with_offsets(found), *(it for it in links if not self.is_ignored(it.table, it.paths[0]))]
        return Match({it: self._guess(it, state, in_race) for it in found if not self._may_be_absent(it)})

    def _may_be_absent(self, difference: Difference) -> bool:
        if _is_absent(difference) and any(re.search(it, difference.table) for it in self._rules.cache):
            self.unjudged[f"`{difference.table}` may lack rows since `cache` names it"] = None
            return True
        return False

    def _guess(self, difference: Difference, state: State, in_race: bool) -> Guess | None:
        fact, sides = difference.fact, filter(None, (difference.got, difference.wanted))
        paths = {path for it in sides for path, _ in it.values}
        columns = [it for it in difference.columns if it in paths]
        if difference.is_renewal:
            return _RENEWED
        if difference.kind == "offset":
            return Guess("one entry may take the other back", is_general=False)
        is_cached = fact.change.expires and _is_absent(difference) and self._has_lasting_work
        guesses = {
            "only faults or races cause it, so it may report a failure or undo work": self.is_unusual(
                difference
            ),
            "its keys are in cookies, so it holds sessions": fact.table in self.sessions,
            "the key expires, so it may be a cache": is_cached,
        }
        if text := next((it for it, holds in guesses.items() if holds), ""):
            # A row that is unusual for this request may be the very work of another.
            return Guess(text, is_general=not self.is_unusual(difference))
        if call_of(fact) and difference.kind == "doubled":
            key = words.shared_key(
                [it for it in state if (it.table, it.key) == (fact.table, fact.change.key)]
            )
            text = (
                key
                and f'the calls share {key}; if that makes a retry safe, give the stub idempotency_key = "{key}"'
            )
            return Guess(text, is_by_name=True, is_general=False) if text else None
        text = words.guess(difference, columns, has_other_work=self._has_other_work, in_race=in_race)
        return Guess(text, is_by_name=True) if text else None


def _distinct(calls: Iterable[Change]) -> Iterator[Change]:
    """Yield calls without idempotent repeats. A PUT or DELETE is marked if a later one has the same address."""
    seen, addresses = set[object](), set[object]()
    for it in sorted(calls, key=lambda it: -(it.new or {}).get("place", 0)):
        row, (method, _, target) = dict(it.new or {}), it.key.partition(" ")
        is_replacing = method in ("PUT", "DELETE")
        if is_replacing or row.get("idempotency"):
            # A retry may tell the time at which it was sent.
            values = [each for each in written(it)[1].items() if not TIME.fullmatch(each[1] or "")]
            if (call := (it.table, row.get("idempotency"), *values)) in seen:
                continue
            seen.add(call)
        is_overwritten = is_replacing and (it.table, target) in addresses
        if is_replacing:
            addresses.add((it.table, target))
        yield replace(it, new=row | {"overwritten": True}) if is_overwritten else it


def _is_absent(difference: Difference) -> bool:
    """Tell whether a row was deleted or never made. One that has missed its update or deletion is stale instead."""
    return difference.fact.kind == ("delete" if difference.got else "insert")


def _with_offsets(found: Sequence[Difference]) -> Iterator[Difference]:
    """Yield the differences. The surplus rows of a table get the kind "offset" if one of their columns sums to zero."""
    for _, group in groupby(found, key=lambda it: it.table):
        rows = [*group]
        surplus = {it for it in rows if it.is_surplus and not call_of(it.fact)}
        numbers: dict[str, list[Decimal]] = defaultdict(list)
        for it in surplus:
            for path, leaf in it.fact.values:
                if leaf and re.fullmatch(r"-?\d{1,20}(\.\d+)?", leaf):
                    numbers[path].append(Decimal(leaf) * it.count)
        # Both sides of a doubled transfer sum to zero too, but a counter-entry is a row that the work lacks.
        is_offset = any(it.kind == "extra" for it in surplus) and any(
            len(it) == len(surplus) and all(it) and not sum(it) for it in numbers.values()
        )
        yield from (
            replace(it, kind="offset", wanted=None) if is_offset and it in surplus else it for it in rows
        )


def call_of(fact: Fact) -> str:
    """Return the method and the route of a call to a stub, or "" for a row."""
    method, _, target = fact.change.key.partition(" ")
    return f"{method} {route(target)}" if fact.change.store == "stub" else ""
