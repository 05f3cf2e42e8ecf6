"""Learns which values vary between identical runs, and masks those values so that states can be compared."""

from __future__ import annotations

import json
import math
import re
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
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
_DAY_S = 86400
# How much of a value is masked: its times, also its numbers, also its long words, or all of it.
_TIMES, _NUMBERS, _TOKENS, _ALL = range(4)

Leaf = str | None


@dataclass(frozen=True)
class Fact:
    """A row change in which the values that vary between runs are masked.

    kind:   "touch" means an update that changes only timestamps
    values: (path, masked text) for each value of a new row, or for each value that an update changed
    """

    table: str
    kind: Literal["insert", "update", "delete", "touch"]
    key: str = field(repr=False)
    values: tuple[tuple[str, Leaf], ...] = field(repr=False)
    change: Change = field(compare=False, repr=False)


View = Counter[Fact]


class Masks:
    """The masks that hide values which vary between identical runs. There is one per column or JSON path in a column.

    Each updated row has separate masks, since a column may hold a random value in one row and a sum in another.
    """

    def __init__(self) -> None:
        self._levels: dict[tuple[str, str, str], int] = {}
        self._numbered: set[str] = set()  # tables with JSON whose names are ids
        self._chosen: set[str] = set()  # times that are compared exactly
        self._now = time.time()

    def learn(self, states: Sequence[State]) -> None:
        """Add the minimum masking that makes the values in `states` equal. A missing row or a NULL is never masked."""
        if len(states) > 1:
            self._chosen |= set.intersection(*map(self._whole_minutes, states))
        paths = [{(it.table, path) for it in self.view(state) for path, _ in it.values} for state in states]
        for table, path in set().union(*paths):
            if _NUMBER.search(path) and not all((table, path) in some for some in paths):
                alike = [{p for t, p in some if t == table} for some in paths]
                if len({*map(len, alike)}) == 1:
                    self._numbered.add(table)
        for level in (_TIMES, _NUMBERS, _TOKENS):
            seen: dict[tuple[str, str, str], list[Counter[str]]] = defaultdict(
                lambda: [Counter() for _ in states]
            )
            for run, state in enumerate(states):
                for fact in self.view(state).elements():
                    for path, leaf in fact.values:
                        if leaf is not None:
                            seen[fact.table, fact.key, path][run][leaf] += 1
            for place, runs in seen.items():
                varies = any(it != runs[0] and it.total() == runs[0].total() for it in runs)
                if varies and self._levels.get(place, _TIMES) == level:
                    self._levels[place] = level + 1

    def view(self, state: State) -> View:
        return Counter(map(self._fact, state))

    def listed(self) -> list[str]:
        """Return the columns and paths that are masked."""
        return sorted({f"{table}.{path}" for table, _, path in self._levels})

    def extent(self) -> int:
        """Return a number that grows whenever more is masked."""
        return sum(self._levels.values())

    def _fact(self, change: Change) -> Fact:
        table, old, new = change.table, dict(leaves(change.old)), dict(leaves(change.new))
        if change.new is None:
            return Fact(table, "delete", change.key, (), change)
        if change.old is None:
            return Fact(table, "insert", "", self._masked(table, "", new), change)
        changed = {path: new.get(path) for path in old | new if old.get(path) != new.get(path)}
        # A time in whole seconds may or may not have changed, so it cannot count beside other values.
        others = {path: it for path, it in changed.items() if not self._is_renewed(old.get(path), it)}
        values = self._masked(table, change.key, others or changed)
        return Fact(table, "update" if others else "touch", change.key, values, change)

    def _is_renewed(self, old: Leaf, new: Leaf) -> bool:
        """Return whether timestamp `new` is not before `old`, and is either about now or on the same day as `old`."""
        before, after = TIME.fullmatch(old or ""), TIME.fullmatch(new or "")
        if not (before and after) or (_seconds(after) or 0) < (_seconds(before) or 0):
            return False
        return self._day(after) in ("<time>", self._day(before))

    def _masked(self, table: str, key: str, values: dict[str, Leaf]) -> tuple[tuple[str, Leaf], ...]:
        masked = []
        for whole, leaf in values.items():
            path = without_tokens(whole)
            path = _NUMBER.sub("#", path) if table in self._numbered else path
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

    def _whole_minutes(self, state: State) -> set[str]:
        """Return the timestamps that look hand-picked, like appointments: whole minutes that are far from now."""
        times = (it for change in state for _, leaf in leaves(change.new) for it in TIME.finditer(leaf or ""))
        return {
            it[0]
            for it in times
            if ":" in it[0] and (at := _seconds(it)) and at % 60 == 0 and not -_DAY_S < at - self._now < 3600
        }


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

    def replace(found: re.Match[str]) -> str:
        first = _FIRST_WORDS.match(found[0])
        return found[0] if _WORDS.fullmatch(found[0]) or not first else first[0] + by

    return _LONG.sub(replace, _UUID.sub(by, text))
