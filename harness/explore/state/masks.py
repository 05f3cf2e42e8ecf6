"""Learns which values vary between identical runs, and masks those values so that states can be compared."""

from __future__ import annotations

import json
import math
import re
import time
from collections import Counter, defaultdict, deque
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Literal

from crosswind.harness.explore.state.tracker import Change, State

# A date, or the seconds since 1970 with up to nine more digits.
TIME = re.compile(
    r"\b\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d(?::?\d\d)?)?)?"
    r"|(?<![\w.])(?P<epoch>1[6-9]\d{8})(?:\d{3}){0,3}(?:\.\d+)?\b"
)
_UUID = re.compile(r"[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}", re.IGNORECASE)
_NUMBER = re.compile(r"(?:(?<!\w)-|(?<![^\W_]))\d+(?:\.\d+)?(?:[eE][-+]?\d+)?(?![^\W_])")
_LONG = re.compile(r"[\w+/=-]{16,}", re.ASCII)
_WORDS = re.compile(r"(?:[A-Z]?[a-z]{2,}+|[A-Z]{2,}+(?![a-z])|[-_/=]|(?<=[-_/=])\w{1,6}+(?![^\W_]))+")
_FIRST_WORDS = re.compile(r"(?:[a-z]{3,}[-_/=])*")
_FRACTION = re.compile(r"\.\d*[1-9]|^\d{10}0*[1-9]")
_DAY_S = 86400
# How much of a value is masked: its times, also its numbers, also its long words, or all of it.
_TIMES, _NUMBERS, _TOKENS, _ALL = range(4)
# A trial compares its state with a few others, again and again.
_KEPT_VIEWS = 8

Leaf = str | None
# {(table, key, path): (the old time, the new time)}
_Moves = dict[tuple[str, str, str], tuple[re.Match[str], re.Match[str]]]


@dataclass(frozen=True)
class Fact:
    """A row change in which the values that vary between runs are masked.

    kind:   "touch" means an update that changes only timestamps
    values: (path, masked text) for each value of a new row, or for each value that an update changed
    renewed: the same for the times that an update has only moved forward, to about now or within their day
    """

    table: str
    kind: Literal["insert", "update", "delete", "touch"]
    key: str = field(repr=False)
    values: tuple[tuple[str, Leaf], ...] = field(repr=False)
    change: Change = field(compare=False, repr=False)
    renewed: tuple[tuple[str, Leaf], ...] = field(default=(), repr=False)

    def without(self, paths: Collection[str]) -> Fact | None:
        """Return the fact without these paths, or None if nothing is left of an update."""
        if not paths:
            return self
        values, renewed = (
            tuple(it for it in some if it[0] not in paths) for some in (self.values, self.renewed)
        )
        kind = "touch" if self.kind == "update" and not values else self.kind
        return (
            Fact(self.table, kind, self.key, values, self.change, renewed)
            if renewed or kind != "touch"
            else None
        )


View = Counter[Fact]


class Masks:
    """The masks that hide values which vary between identical runs. There is one per column or JSON path in a column.

    Each updated row has separate masks, since a column may hold a random value in one row and a sum in another.
    """

    def __init__(self) -> None:
        self._levels: dict[tuple[str, str, str], int] = {}
        self._numbered: set[str] = set()  # tables with JSON whose names are ids
        # {(table, the path of a JSON object that has random names): its other names}
        self._keyed: dict[tuple[str, str], set[str]] = {}
        self._chosen: set[str] = set()  # times that are compared exactly
        # For each column of times: whether its updates are computed from stored times, and not from the clock.
        self._is_computed: dict[tuple[str, str], bool] = {}
        self._unsteady: set[tuple[str, str]] = set()  # times that only some runs renew
        self._now = time.time()
        self._views: deque[tuple[State, View]] = deque(maxlen=_KEPT_VIEWS)

    def learn(self, states: Sequence[State]) -> None:
        """Add the minimum masking that makes the values in `states` equal. A missing row or a NULL is never masked."""
        if len(states) < 2:
            return
        self._learn_times(states)
        self._views.clear()
        if any(it != states[0] for it in states):
            self._learn_levels(states)

    def _learn_levels(self, states: Sequence[State]) -> None:
        paths = [{(it.table, path) for it in self.view(state) for path, _ in it.values} for state in states]
        for table, path in set().union(*paths):
            if _NUMBER.search(path) and not all((table, path) in some for some in paths):
                alike = [{p for t, p in some if t == table} for some in paths]
                if len(set(map(len, alike))) == 1:
                    self._numbered.add(table)
                    self._views.clear()
        self._learn_names(states)
        for level in (_TIMES, _NUMBERS, _TOKENS):
            views = list(map(self.view, states))
            if all(it.items() == views[0].items() for it in views):
                return
            seen: dict[tuple[str, str, str], list[Counter[str]]] = defaultdict(
                lambda: [Counter() for _ in states]
            )
            for run, view in enumerate(views):
                for fact in view.elements():
                    for path, leaf in fact.values:
                        if leaf is not None:
                            seen[fact.table, fact.key, path][run][leaf] += 1
            for place, runs in seen.items():
                varies = any(
                    it != runs[0] if it.total() == runs[0].total() else it and runs[0] and not it & runs[0]
                    for it in runs
                )
                if varies and self._levels.get(place, _TIMES) == level:
                    self._levels[place] = level + 1
                    self._views.clear()

    def _learn_names(self, states: Sequence[State]) -> None:
        """Learn the JSON objects in which each run has equally many names that no other run has, such as short ids."""
        objects: dict[tuple[str, str], list[set[str]]] = defaultdict(lambda: [set() for _ in states])
        for run, view in enumerate(map(self.view, states)):
            for table, parts in {(it.table, tuple(path.split("."))) for it in view for path, _ in it.values}:
                for depth in range(1, len(parts)):
                    objects[table, ".".join(parts[:depth])][run].add(parts[depth])
        for place, runs in objects.items():
            steady = set.intersection(*runs)
            others = [name for it in runs for name in it - steady]
            if others and len(set(others)) == len(others) and len(set(map(len, runs))) == 1:
                self._keyed[place] = steady
                self._views.clear()

    def _without_names(self, table: str, path: str) -> str:
        masked, *names = path.split(".")
        for name in names:
            masked += f".{name}" if name in self._keyed.get((table, masked), (name,)) else ".*"
        return masked

    def _learn_times(self, states: Sequence[State]) -> None:
        """Learn which times are compared exactly, and which are renewed only now and then."""
        chosen, runs = zip(*map(self._times, states), strict=True)
        self._chosen |= set.intersection(*chosen)
        for place, (_, new) in {place: it for run in runs for place, it in run.items()}.items():
            column = place[::2]
            seen = [place in run for run in runs]
            # Runs within one second may read the same time from the clock. A later control then corrects this.
            is_same = all(seen) and all(run[place][1][0] == new[0] for run in runs)
            is_now = -_DAY_S < (_seconds(new) or 0) - time.time() < 2
            is_computed = is_same and not is_now
            self._is_computed[column] = is_computed and self._is_computed.get(column, True)
            # Early runs lack a renewal while the old time is still the current second.
            if seen != sorted(seen):
                self._unsteady.add(column)

    def view(self, state: State) -> View:
        """Return the facts of a state. The caller must not change the result."""
        view = next((view for other, view in self._views if other == state), None)
        if view is None:
            self._views.appendleft((state, view := Counter(filter(None, map(self.fact, state)))))
        return view

    def varies(self, fact: Fact, path: str) -> bool:
        return (fact.table, fact.key, path) in self._levels

    def listed(self) -> list[str]:
        """Return the columns and paths that are masked."""
        names = [(*it, "*") for it in self._keyed]
        return sorted(
            {".".join(it) for it in (*(level[::2] for level in self._levels), *self._unsteady, *names)}
        )

    def extent(self) -> int:
        """Return a number that grows whenever more is masked."""
        return (
            sum(self._levels.values())
            + len(self._unsteady)
            + len(self._keyed)
            - sum(self._is_computed.values())
        )

    def fact(self, change: Change) -> Fact | None:
        """Return a change with its masks, or None if they hide all of it."""
        table = change.table
        if change.new is None:
            return Fact(table, "delete", change.key, (), change)
        old, new = written(change)
        if change.old is None:
            return Fact(table, "insert", "", self._masked(table, "", new), change)
        others = {path: it for path, it in new.items() if not self._is_renewed(old.get(path), it)}
        renewed = tuple(
            (without_tokens(path), it if self._is_computed.get((table, path)) else "<time>")
            for path, it in sorted(new.items())
            if path not in others and (table, path) not in self._unsteady
        )
        if others:
            return Fact(table, "update", change.key, self._masked(table, change.key, others), change, renewed)
        return Fact(table, "touch", change.key, (), change, renewed) if renewed else None

    def _is_renewed(self, old: Leaf, new: Leaf) -> bool:
        """Return whether timestamp `new` is not before `old`, and is either about now or on the same day as `old`."""
        before = TIME.fullmatch(old or "")
        after = TIME.fullmatch(new or "")
        if not (before and after) or (_seconds(after) or 0) < (_seconds(before) or 0):
            return False
        return not self._is_far(_seconds(after) or 0) and self._day(after) in ("<time>", self._day(before))

    def _is_far(self, at: float) -> bool:
        """Tell whether a time is too old to come from the clock. It may well be a large number instead."""
        return at < self._now - 400 * _DAY_S

    def _masked(self, table: str, key: str, values: dict[str, Leaf]) -> tuple[tuple[str, Leaf], ...]:
        masked = []
        for whole, leaf in values.items():
            path = without_tokens(whole)
            path = _NUMBER.sub("#", path) if table in self._numbered else path
            path = self._without_names(table, path) if self._keyed else path
            masked.append((path, leaf and self._text(leaf, self._levels.get((table, key, path), _TIMES))))
        return tuple(sorted(masked, key=repr))

    def _text(self, text: str, level: int) -> str:
        if level == _TIMES:
            return TIME.sub(self._day, text)
        if level == _ALL:
            return "*"
        text = _UUID.sub("*", text)
        return _NUMBER.sub("#", TIME.sub("#", _LONG.sub("*", text) if level == _TOKENS else text))

    def _day(self, found: re.Match[str]) -> str:
        """Replace a timestamp with a placeholder that gives its distance from now in days.

        Timestamps are always masked, since runs within the same second would not show that they vary.
        """
        if found[0] in self._chosen or (at := _seconds(found)) is None:
            return found[0]
        # The days part at 17 hours from now, since few things last that long.
        days = math.floor((at - self._now) / _DAY_S + 0.3)
        return f"<time{days:+}d>" if days not in (-1, 0) else "<time>"

    def _times(self, state: State) -> tuple[set[str], _Moves]:
        """Return the times that count exactly if all runs have them, and the updates from one time to another."""
        chosen = set()
        moves = _Moves()
        for change in state:
            old, new = written(change)
            for path, leaf in new.items():
                for it in TIME.finditer(leaf or ""):
                    at = _seconds(it) or self._now
                    is_picked = ":" in it[0] and at % 60 == 0 and not -_DAY_S < at - self._now < 3600
                    # No two runs read the same fraction of a second from the clock.
                    is_exact = _FRACTION.search(it[0]) and not -_DAY_S < at - time.time() < 2
                    if is_picked or (is_exact and not old.get(path)) or self._is_far(at):
                        chosen.add(it[0])
                    if it[0] == leaf and (before := TIME.fullmatch(old.get(path) or "")):
                        moves[change.table, change.key, path] = before, it
        return chosen, moves


def written(change: Change) -> tuple[dict[str, Leaf], dict[str, Leaf]]:
    """Return the old and the new values that a change has written, by their paths."""
    before = change.old or {}
    after = change.new or {}
    if not before:
        # The headers of a call hold credentials, traces and counts of retries, and not its work.
        is_call = change.store == "stub"
        return {}, dict(
            leaves({name: it for name, it in after.items() if not (is_call and name in ("headers", "place"))})
        )
    columns = [it for it in {**before, **after} if before.get(it) != after.get(it)]
    old, new = (dict(leaves({it: row[it] for it in columns if it in row})) for row in (before, after))
    return old, {path: new.get(path) for path in old | new if old.get(path) != new.get(path)}


def seconds_of(leaf: Leaf) -> float | None:
    """Return the seconds since 1970 if a value is a time."""
    found = TIME.fullmatch(leaf or "")
    return _seconds(found) if found else None


def id_in(text: str) -> str:
    """Return the only UUID or number in a text such as "/orders/7", or else the whole text."""
    found: list[str] = _UUID.findall(text) or _NUMBER.findall(text)
    return found[0] if len(found) == 1 else text


def _seconds(found: re.Match[str]) -> float | None:
    try:
        at = datetime.fromtimestamp(int(found["epoch"]), UTC) if found["epoch"] else None
        at = at or datetime.fromisoformat(found[0])
    except ValueError:
        return None
    return at.replace(tzinfo=at.tzinfo or UTC).timestamp()


def leaves(value: object, path: str = "") -> Iterator[tuple[str, Leaf]]:
    """Yield (path, text or None) for each value in a row. Descend into JSON values, even if stored as strings."""
    if isinstance(value, str) and value.lstrip()[:1] in ("[", "{"):
        try:
            value = json.loads(value, parse_float=str, parse_int=str)
        except (ValueError, RecursionError):
            value = str(value)
    if isinstance(value, (dict, list)) and value:
        for name, each in value.items() if isinstance(value, dict) else enumerate(value):
            yield from leaves(each, f"{path}.{name}" if path else str(name))
    elif path:
        yield path, value if value is None or isinstance(value, str) else json.dumps(value)


def without_tokens(text: str, by: str = "*") -> str:
    """Replace UUIDs and other long, random-looking tokens in `text` with the placeholder `by`."""
    if len(text) < 16:
        return text

    def replace(found: re.Match[str]) -> str:
        first = _FIRST_WORDS.match(found[0])
        return found[0] if _WORDS.fullmatch(found[0]) or not first else first[0] + by

    return _LONG.sub(replace, _UUID.sub(by, text))
