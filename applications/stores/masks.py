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

from crosswind.applications.stores.tracker import Change, State

# A date, or the seconds since 1970 with up to nine more digits.
TIME = re.compile(
    r"\b\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z|[+-]\d\d(?::?\d\d)?)?)?"
    r"|(?<![\w.])(?P<epoch>1[6-9]\d{8})(?:\d{3}){0,3}(?:\.\d+)?\b"
)
_UUID = re.compile(r"[\da-f]{8}(?:-[\da-f]{4}){3}-[\da-f]{12}", re.IGNORECASE)
_NUMBER = re.compile(r"(?:(?<!\w)-|(?<![^\W_]))\d+(?:\.\d+)?(?:[eE][-+]?\d+)?(?![^\W_])")
_LONG = re.compile(r"[\w+/=-]{16,}", re.ASCII)
# A long word as a URL spells it. A random signature has an escaped "+" or "/" in some runs, and none in others.
LONG_IN_URL = re.compile(r"(?:[\w+/=~-]|%2[BF]|%3D|%7E){16,}", re.ASCII | re.IGNORECASE)
# A password hash of bcrypt or phpass. Its random part has a dot in some runs, and none in others.
_PASSWORD_HASH = re.compile(r"(?P<method>\$(?:2[abxy]\$\d\d|[PHS])\$)[\w./]{31,}", re.ASCII)
_PARAMETER = re.compile(r"""(?P<name>[?&](?:amp;)?[\w.-]+=)(?P<value>[^\s&#"'<>]+)""")
_WORDS = re.compile(r"(?:[A-Z]?[a-z]{2,}+|[A-Z]{2,}+(?![a-z])|[-_/=]|(?<=[-_/=])\w{1,6}+(?![^\W_]))+")
_FIRST_WORDS = re.compile(r"(?:[a-z]{3,}[-_/=])*")
_FRACTION = re.compile(r"\.\d*[1-9]|^\d{10}0*[1-9]")
_DAY_S = 86400
# A time counts as just read from the clock unless it is this far ahead, or a day behind.
_CLOCK_SLACK_S = 2
# How much of a value is masked: its times, also its numbers, also its long words, or all of it.
_TIMES, _NUMBERS, _TOKENS, _ALL = range(4)
# A trial compares its state with a few others, again and again.
_MAX_CACHED_VIEWS = 8

Leaf = str | None
# {(table, key, path): (the old time, the new time)}
_TimeUpdates = dict[tuple[str, str, str], tuple[re.Match[str], re.Match[str]]]


@dataclass(frozen=True)
class Fact:
    """A row change in which the values that vary between runs are masked.

    kind:   "touch" means an update that changes only timestamps
    values: (path, masked text) for each value of a new row, or for each value that an update changed
    renewed: the same for the times that an update has only moved forward, to about now or within their day
    masks:  what has masked the values
    """

    table: str
    kind: Literal["insert", "update", "delete", "touch"]
    key: str = field(repr=False)
    values: tuple[tuple[str, Leaf], ...] = field(repr=False)
    change: Change = field(compare=False, repr=False)
    renewed: tuple[tuple[str, Leaf], ...] = field(default=(), repr=False)
    masks: Masks | None = field(default=None, compare=False, repr=False)

    def masked(self, raw_path: str, text: str) -> str:
        """Mask a text like the value at one of this row's paths."""
        if self.masks is None:
            return text
        return self.masks.masked_value(self.table, self.key, raw_path, text)

    def without(self, paths: Collection[str]) -> Fact | None:
        """Return the fact without these paths, or None if nothing is left of an update."""
        if not paths:
            return self
        values = tuple((path, leaf) for path, leaf in self.values if path not in paths)
        renewed = tuple((path, leaf) for path, leaf in self.renewed if path not in paths)
        kind = "touch" if self.kind == "update" and not values else self.kind
        if kind == "touch" and not renewed:
            return None
        return Fact(self.table, kind, self.key, values, self.change, renewed, self.masks)


View = Counter[Fact]


class Masks:
    """The masks that hide values which vary between identical runs. There is one per column or JSON path in a column.

    Each updated row has separate masks, since a column may hold a random value in one row and a sum in another.
    """

    def __init__(self) -> None:
        # {(table, key, path): how much of its value is masked}. The default is `_TIMES`.
        self._levels: dict[tuple[str, str, str], int] = {}
        # {(table, key, path): {a parameter of the URLs in its value: how much of that parameter is masked}}
        self._parameter_levels: dict[tuple[str, str, str], dict[str, int]] = {}
        self._numbered_tables: set[str] = set()  # tables with JSON whose names are ids
        # {(table, the path of a JSON object that has random names): its other names}
        self._fixed_names: dict[tuple[str, str], set[str]] = {}
        self._exact_times: set[str] = set()  # times that are compared exactly
        # For each column of times: whether its updates are computed from stored times, and not from the clock.
        self._is_computed: dict[tuple[str, str], bool] = {}
        self._unsteady: set[tuple[str, str]] = set()  # times that only some runs renew
        self._now = time.time()
        self._views: deque[tuple[State, View]] = deque(maxlen=_MAX_CACHED_VIEWS)

    def learn(self, states: Sequence[State]) -> None:
        """Add the minimum masking that makes the values in `states` equal. A missing row or a NULL is never masked."""
        if len(states) < 2:
            return
        self._learn_times(states)
        self._views.clear()
        if any(state != states[0] for state in states):
            self._learn_levels(states)

    def _learn_levels(self, states: Sequence[State]) -> None:
        """Mask more of each value that varies, until the runs look the same.

        The levels mask its times, then also its numbers, then also its long words, and at last all of it.
        """
        self._learn_numbered_tables(states)
        self._learn_names(states)
        self._learn_parameters(states)
        for level in (_TIMES, _NUMBERS, _TOKENS):
            views = list(map(self.view, states))
            if all(view.items() == views[0].items() for view in views):
                return

            # {(table, key, path): for each run, the values found there}
            values_by_location: dict[tuple[str, str, str], list[Counter[str]]] = defaultdict(
                lambda: [Counter() for _ in states]
            )
            for run, view in enumerate(views):
                for fact in view.elements():
                    for path, leaf in fact.values:
                        if leaf is not None:
                            values_by_location[fact.table, fact.key, path][run][leaf] += 1

            for location, values_by_run in values_by_location.items():
                varies = any(_values_vary(values, values_by_run[0]) for values in values_by_run)
                if varies and self._levels.get(location, _TIMES) == level:
                    self._levels[location] = level + 1
                    self._views.clear()

    def _learn_parameters(self, states: Sequence[State]) -> None:
        """Learn a separate mask for each varying parameter of a URL.

        Otherwise a random signature would get the whole URL masked, and hide where the link leads.
        """
        # {((table, key, path), the name of a parameter): for each run, its values}
        parameters: dict[tuple[tuple[str, str, str], str], list[list[str]]] = defaultdict(
            lambda: [[] for _ in states]
        )
        for run, state in enumerate(states):
            for change in state:
                key = "" if change.old is None else change.key
                _, new_values = written(change)
                for raw_path, leaf in new_values.items():
                    for name, value in _PARAMETER.findall(leaf or ""):
                        location = change.table, key, self._masked_path(change.table, raw_path)
                        parameters[location, name][run].append(value)

        for (location, name), values_by_run in parameters.items():
            learned_level = self._parameter_levels.get(location, {}).get(name, _TIMES)
            for level in range(learned_level, _ALL):
                masked_by_run = [
                    Counter(self._mask_text(value, level) for value in values) for values in values_by_run
                ]
                if not any(_values_vary(values, masked_by_run[0]) for values in masked_by_run):
                    break
                self._parameter_levels.setdefault(location, {})[name] = level + 1
                self._views.clear()

    def _learn_numbered_tables(self, states: Sequence[State]) -> None:
        """Learn the tables in which each run has equally many paths, but with other numbers in them."""
        paths_by_run = [
            {(fact.table, path) for fact in self.view(state) for path, _ in fact.values} for state in states
        ]
        for table, path in set().union(*paths_by_run):
            if _NUMBER.search(path) and not all((table, path) in paths for paths in paths_by_run):
                path_counts = {
                    sum(other_table == table for other_table, _ in paths) for paths in paths_by_run
                }
                if len(path_counts) == 1:
                    self._numbered_tables.add(table)
                    self._views.clear()

    def _learn_names(self, states: Sequence[State]) -> None:
        """Learn the JSON objects whose member names are random, such as short ids.

        The sign is that all runs have equally many names there, and that each name is in all runs or in only one.
        """
        # {(table, the path of an object): for each run, the names in that object}
        objects: dict[tuple[str, str], list[set[str]]] = defaultdict(lambda: [set() for _ in states])
        for run, view in enumerate(map(self.view, states)):
            for table, path in {(fact.table, path) for fact in view for path, _ in fact.values}:
                parts = path.split(".")
                for depth in range(1, len(parts)):
                    objects[table, ".".join(parts[:depth])][run].add(parts[depth])

        for location, names_by_run in objects.items():
            common_names = set.intersection(*names_by_run)
            other_names = [name for names in names_by_run for name in names - common_names]
            are_unique = len(set(other_names)) == len(other_names)
            are_equally_many = len({len(names) for names in names_by_run}) == 1
            if other_names and are_unique and are_equally_many:
                self._fixed_names[location] = common_names
                self._views.clear()

    def _without_names(self, table: str, path: str) -> str:
        """Replace the random names in a path with "*"."""
        masked_path, *names = path.split(".")
        for name in names:
            fixed_names = self._fixed_names.get((table, masked_path))
            masked_path += f".{name}" if fixed_names is None or name in fixed_names else ".*"
        return masked_path

    def _learn_times(self, states: Sequence[State]) -> None:
        """Learn which times are compared exactly, which are computed, and which are renewed only now and then.

        A time is computed if an update derives it from a stored time, as in "one month later", and not from the clock.
        """
        exact_times_by_run, updates_by_run = zip(*map(self._times, states), strict=True)
        self._exact_times |= set.intersection(*exact_times_by_run)

        latest_updates: _TimeUpdates = {}
        for updates in updates_by_run:
            latest_updates |= updates
        for location, (_, new_time) in latest_updates.items():
            table, _, path = location
            column = table, path
            is_updated_by_run = [location in updates for updates in updates_by_run]
            # Each update is (the old time, the new time), as matches of TIME. Index 0 of a match is its text.
            new_times = [updates[location][1] for updates in updates_by_run if location in updates]
            # A time that is the same in all runs is computed, unless it is about now: runs within one second may read
            # the same time from the clock. Later runs without faults can still withdraw the conclusion.
            is_same = all(is_updated_by_run) and all(other[0] == new_time[0] for other in new_times)
            is_now = -_DAY_S < (_seconds(new_time) or 0) - time.time() < _CLOCK_SLACK_S
            is_computed = is_same and not is_now
            self._is_computed[column] = is_computed and self._is_computed.get(column, True)

            # A column is unsteady if only some runs renew its time. But the first runs may show no renewal merely
            # because the old time is still the current second. So only the runs after the first renewal count.
            first_renewal = is_updated_by_run.index(True)
            if not all(is_updated_by_run[first_renewal:]):
                self._unsteady.add(column)

    def view(self, state: State) -> View:
        """Return the facts of a state. The caller must not change the result."""
        for cached_state, view in self._views:
            if cached_state == state:
                return view
        view = Counter(filter(None, map(self.fact, state)))
        self._views.appendleft((state, view))
        return view

    def varies(self, fact: Fact, path: str) -> bool:
        location = fact.table, fact.key, path
        return location in self._levels or location in self._parameter_levels

    def listed(self) -> list[str]:
        """Return the columns and paths that are masked."""
        names = {f"{table}.{path}" for table, _, path in (*self._levels, *self._parameter_levels)}
        names |= {f"{table}.{path}" for table, path in self._unsteady}
        names |= {f"{table}.{path}.*" for table, path in self._fixed_names}
        return sorted(names)

    def extent(self) -> int:
        """Return a number that grows whenever more is masked."""
        return (
            sum(self._levels.values())
            + sum(sum(levels.values()) for levels in self._parameter_levels.values())
            + len(self._unsteady)
            + len(self._fixed_names)
            - sum(self._is_computed.values())
        )

    def fact(self, change: Change) -> Fact | None:
        """Return a change with its masks, or None if they hide all of it."""
        table = change.table
        if change.new is None:
            return Fact(table, "delete", change.key, (), change)
        old, new = written(change)
        if change.old is None:
            # A new row's key is left out, since it may be an id that differs in each run.
            return Fact(table, "insert", "", self._masked(table, "", new), change, masks=self)

        # An update's renewed times are kept apart from its other values. A computed time keeps its text, and a time
        # from the clock becomes "<time>". A time that only some runs renew is left out.
        changed_values = {
            path: leaf for path, leaf in new.items() if not self._is_renewed(old.get(path), leaf)
        }
        renewed = tuple(
            (without_tokens(path), leaf if self._is_computed.get((table, path)) else "<time>")
            for path, leaf in sorted(new.items())
            if path not in changed_values and (table, path) not in self._unsteady
        )
        if changed_values:
            values = self._masked(table, change.key, changed_values)
            return Fact(table, "update", change.key, values, change, renewed, self)
        return Fact(table, "touch", change.key, (), change, renewed) if renewed else None

    def _is_renewed(self, old: Leaf, new: Leaf) -> bool:
        """Return whether timestamp `new` is not before `old`, and is either about now or on the same day as `old`."""
        before = TIME.fullmatch(old or "")
        after = TIME.fullmatch(new or "")
        if not (before and after) or (_seconds(after) or 0) < (_seconds(before) or 0):
            return False
        if self._is_ancient(_seconds(after) or 0):
            return False
        return self._mask_time(after) in ("<time>", self._mask_time(before))

    def _is_ancient(self, epoch_s: float) -> bool:
        """Tell whether a time is too old to come from the clock. It may well be a large number instead."""
        return epoch_s < self._now - 400 * _DAY_S

    def _masked(self, table: str, key: str, values: dict[str, Leaf]) -> tuple[tuple[str, Leaf], ...]:
        masked_values = []
        for raw_path, leaf in values.items():
            path = self._masked_path(table, raw_path)
            masked_values.append((path, self._mask_at((table, key, path), leaf) if leaf else leaf))
        return tuple(sorted(masked_values, key=repr))

    def masked_value(self, table: str, key: str, raw_path: str, text: str) -> str:
        """Return one value of a row with its masks."""
        return self._mask_at((table, key, self._masked_path(table, raw_path)), text)

    def _masked_path(self, table: str, raw_path: str) -> str:
        path = without_tokens(raw_path)
        if table in self._numbered_tables:
            path = _NUMBER.sub("#", path)
        if self._fixed_names:
            path = self._without_names(table, path)
        return path

    def _mask_at(self, location: tuple[str, str, str], text: str) -> str:
        if location in self._parameter_levels:
            text = self._mask_parameters(text, self._parameter_levels[location])
        return self._mask_text(text, self._levels.get(location, _TIMES))

    def _mask_parameters(self, text: str, levels: dict[str, int]) -> str:
        def mask(parameter: re.Match[str]) -> str:
            name = parameter["name"]
            if name not in levels:
                return parameter[0]
            return name + self._mask_text(parameter["value"], levels[name])

        return _PARAMETER.sub(mask, text)

    def _mask_text(self, text: str, level: int) -> str:
        if level == _TIMES:
            return TIME.sub(self._mask_time, text)
        if level == _ALL:
            return "*"
        text = _UUID.sub("*", text)
        if level == _TOKENS:
            text = _PASSWORD_HASH.sub(r"\g<method>*", text)
            text = LONG_IN_URL.sub("*", text)
        return _NUMBER.sub("#", TIME.sub("#", text))

    def _mask_time(self, match: re.Match[str]) -> str:
        """Replace a timestamp with a placeholder that gives its distance from now in days.

        Timestamps are always masked, since runs within the same second would not show that they vary.
        """
        if match[0] in self._exact_times:
            return match[0]
        epoch_s = _seconds(match)
        if epoch_s is None:
            return match[0]
        # The boundary between two days lies 17 hours from now, since few things last that long.
        days = math.floor((epoch_s - self._now) / _DAY_S + 0.3)
        return f"<time{days:+}d>" if days not in (-1, 0) else "<time>"

    def _times(self, state: State) -> tuple[set[str], _TimeUpdates]:
        """Return two things about one run: the times that may be fixed data, and the updates from one time to another.

        A time of the first kind is compared exactly, and not masked, if every run has it.
        """
        exact_times = set()
        updates = _TimeUpdates()
        for change in state:
            old, new = written(change)
            for path, leaf in new.items():
                for match in TIME.finditer(leaf or ""):
                    text = match[0]
                    epoch_s = _seconds(match) or self._now
                    # A whole minute that is not near now was chosen by someone, and not read from the clock.
                    is_whole_minute = ":" in text and epoch_s % 60 == 0
                    is_near_now = -_DAY_S < epoch_s - self._now < 3600
                    is_chosen = is_whole_minute and not is_near_now
                    # No two runs read the same fraction of a second from the clock. So if all runs have a time with a
                    # fraction, it is fixed data. That holds only if the path had no value before, and if the time is
                    # not about now.
                    is_about_now = -_DAY_S < epoch_s - time.time() < _CLOCK_SLACK_S
                    is_precise = _FRACTION.search(text) and not is_about_now and not old.get(path)
                    if is_chosen or is_precise or self._is_ancient(epoch_s):
                        exact_times.add(text)
                    # An update counts only if both the old and the new value are a time as a whole.
                    if text == leaf:
                        old_time = TIME.fullmatch(old.get(path) or "")
                        if old_time:
                            updates[change.table, change.key, path] = old_time, match
        return exact_times, updates


def _values_vary(values: Counter[str], reference: Counter[str]) -> bool:
    """Tell whether two runs have different values in one column, and not only different numbers of rows."""
    if values.total() == reference.total():
        return values != reference
    return bool(values and reference and not values & reference)


def written(change: Change) -> tuple[dict[str, Leaf], dict[str, Leaf]]:
    """Return the old and the new values that a change has written, by their paths."""
    before = change.old or {}
    after = change.new or {}
    if not before:
        # The headers of a call hold credentials, traces and counts of retries, and not its work.
        skipped_columns = ("headers", "place") if change.store == "stub" else ()
        row = {column: value for column, value in after.items() if column not in skipped_columns}
        return {}, dict(leaves(row))
    changed_columns = [column for column in {**before, **after} if before.get(column) != after.get(column)]
    old = dict(leaves({column: before[column] for column in changed_columns if column in before}))
    new = dict(leaves({column: after[column] for column in changed_columns if column in after}))
    return old, {path: new.get(path) for path in old | new if old.get(path) != new.get(path)}


def seconds_of(leaf: Leaf) -> float | None:
    """Return the seconds since 1970 if a value is a time."""
    match = TIME.fullmatch(leaf or "")
    return _seconds(match) if match else None


def id_in(text: str) -> str:
    """Return the only UUID or number in a text such as "/orders/7", or else the whole text."""
    ids: list[str] = _UUID.findall(text) or _NUMBER.findall(text)
    return ids[0] if len(ids) == 1 else text


def _seconds(match: re.Match[str]) -> float | None:
    """Convert a match of `TIME` to seconds since 1970. A time without a zone is taken as UTC."""
    try:
        if match["epoch"]:
            moment = datetime.fromtimestamp(int(match["epoch"]), UTC)
        else:
            moment = datetime.fromisoformat(match[0])
    except ValueError:
        return None
    return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()


def leaves(value: object, path: str = "") -> Iterator[tuple[str, Leaf]]:
    """Yield (path, text or None) for each value in a row. Descend into JSON values, even if stored as strings."""
    if isinstance(value, str) and value.lstrip()[:1] in ("[", "{"):
        try:
            value = json.loads(value, parse_float=str, parse_int=str)
        except (ValueError, RecursionError):
            value = str(value)
    if isinstance(value, (dict, list)) and value:
        children = value.items() if isinstance(value, dict) else enumerate(value)
        for name, child in children:
            yield from leaves(child, f"{path}.{name}" if path else str(name))
    elif path:
        yield path, value if value is None or isinstance(value, str) else json.dumps(value)


def without_tokens(text: str, by: str = "*") -> str:
    """Replace UUIDs and other long, random-looking tokens in `text` with the placeholder `by`."""
    if len(text) < 16:
        return text

    def replace(match: re.Match[str]) -> str:
        token = match[0]
        leading_words = _FIRST_WORDS.match(token)
        if _WORDS.fullmatch(token) or not leading_words:
            return token
        return leading_words[0] + by

    return _LONG.sub(replace, _UUID.sub(by, text))
