"""Explains operations that read or replaced a value which the register cannot have held at that time.

Every condition is checked against all operations of the object, not only those of the counterexample.
So each statement about a value holds for the whole history.

Times are ranks in the order of all invocations and returns, so -1 is before all operations. An "observer" is an
operation that saw a value: a read, or a cas that succeeded. A "miss" is a cas that found another value.
"""

from __future__ import annotations

import json
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from crosswind.checkers.linear.contradictions.telling import (
    Explanation,
    Scene,
    all_named,
    named,
    outcome,
    precedes,
    value_text,
    with_process,
)
from crosswind.checkers.linear.operations import Operation
from crosswind.checkers.models.register import ANYTHING
from crosswind.checkers.verdict import INITIAL_FLAG

_WRITES = ("write", "put")
_READS = ("read", "get")


def registers(scene: Scene) -> Iterator[Explanation]:
    """Yield the contradictions in the history of a register."""
    values = Values(scene)
    for observer in values.observers:
        yield from _impossible(values, observer)
    yield from _going_back(values)
    yield from _replaced_twice(values)
    yield from _back_and_forth(values)
    yield from _overlapping(values)
    yield from _impossible_misses(values)


@dataclass(frozen=True)
class _Appended:
    """A placeholder for the unknown text that an append left in the register."""

    index: int


class Values:
    """An index of the values that the operations on one register wrote and observed.

    In the model `kv`, nil and "" are the same value. That model also has appends. If a string ends with the argument
    of an append, it may be the result of appends, so this class draws no conclusions about that string.

    makers:    {value: the operations that wrote it, in order of invocation}
    seers:     {value: the operations that read or expected it, in order of invocation}
    observers: the operations of the counterexample that saw a value
    changers:  the acknowledged operations of the counterexample that changed the value
    """

    def __init__(self, scene: Scene) -> None:
        """Index the operations by the value that each wrote (`left`) or observed (`seen`), and the writes by time."""
        self._empty_is_nil = scene.model.name == "kv"
        # The texts that were appended. A string that ends with one of them may be the result of appends.
        appended = {op.argument for op in scene.operations if op.f == "append" and op.argument != ""}
        self._endings = tuple(text for text in appended if isinstance(text, str))
        self.initial = self.of(scene.model.initial)

        self.makers: defaultdict[Any, list[Operation]] = defaultdict(list)
        self.seers: defaultdict[Any, list[Operation]] = defaultdict(list)
        for op in sorted(scene.operations, key=lambda op: op.invoked):
            if self.changes(op):
                self.makers[self.left(op)].append(op)
            if self.sees(op):
                self.seers[self.seen(op)].append(op)
        self.observers = [op for op in scene.core if self.sees(op)]
        self.core = scene.core
        self.changers = [op for op in scene.core if self.changes(op) and not op.crashed]

        # The remaining lists let `overwritten` find, by bisection, a write that lies between two points in time.
        self._acknowledged = sorted(
            (op for writes in self.makers.values() for op in writes if not op.crashed),
            key=lambda op: op.invoked,
        )
        self._invoked = [op.invoked for op in self._acknowledged]
        # For each index in `_acknowledged`: of the writes from that index on, the one that returned first.
        self._first_of_later: list[Operation] = []
        for op in reversed(self._acknowledged):
            first = self._first_of_later[-1] if self._first_of_later else op
            self._first_of_later.append(min(first, op, key=lambda write: write.returned))
        self._first_of_later.reverse()

    def of(self, value: Any) -> Any:
        """Return the value, with "" replaced by nil if the model treats the two as equal."""
        return None if self._empty_is_nil and value == "" else value

    def ambiguous(self, value: Any) -> bool:
        """Return whether the value is nil on a kv key, where nil may also stand for the empty string."""
        return self._empty_is_nil and value is None

    def changes(self, op: Operation) -> bool:
        if op.f == "append":
            return bool(op.argument != "")
        return op.f in _WRITES or (op.f == "cas" and bool(self.seen(op) != self.left(op)))

    def put_together(self, value: Any) -> bool:
        """Return whether the value may be the result of appends."""
        return isinstance(value, _Appended) or (isinstance(value, str) and value.endswith(self._endings))

    def left(self, op: Operation) -> Any:
        """Return the value that an update left in the register."""
        if op.f == "append":
            return _Appended(op.index)
        return self.of(op.argument[1] if op.f == "cas" else op.argument)

    def sees(self, op: Operation) -> bool:
        """Return whether the operation saw a known value that cannot be the result of appends."""
        has_result = op.f in _READS and op.result is not ANYTHING
        if op.crashed or not (has_result or op.f == "cas"):
            return False
        return not self.put_together(self.seen(op))

    def seen(self, op: Operation) -> Any:
        """Return the value that a read returned, or that a cas expected."""
        return self.of(op.argument[0] if op.f == "cas" else op.result)

    def overwritten(self, rank: int, seer: Operation) -> Operation | None:
        """Return an acknowledged write or cas that started after `rank` and completed before `seer` started."""
        for op in self.changers:
            if op.invoked > rank and precedes(op, seer):
                return op
        first_later = bisect_right(self._invoked, rank)
        if first_later < len(self._acknowledged) and precedes(self._first_of_later[first_later], seer):
            return self._first_of_later[first_later]
        return None

    def nothing_written_before(self, seer: Operation) -> bool:
        return not any(precedes(op, seer) for op in self._acknowledged)

    def once(self, value: Any) -> bool:
        """Return whether the value has exactly one origin: a single write, or else the register's initial state."""
        expected_writes = 0 if value == self.initial else 1
        return not self.put_together(value) and len(self.makers.get(value, ())) == expected_writes

    def written_once(self, value: Any) -> str:
        if value == self.initial:
            return f"{value_text(value)} was there at first and was never written"
        return f"{value_text(value)} was written only once ({named(self.makers[value][0])})"


def _as_json(value: Any) -> str:
    return json.dumps(value, default=str)


def _kind(observer: Operation, kind: str) -> str:
    return "impossible-cas" if observer.f == "cas" else kind


def _impossible(values: Values, observer: Operation) -> Iterator[Explanation]:
    """Yield a contradiction if the value that `observer` saw was never written, was written later, or was stale."""
    value = values.seen(observer)
    writes = values.makers.get(value, [])
    possible_writes = [op for op in writes if op.invoked < observer.returned]
    if value != values.initial and not writes:
        message = f"{outcome(observer)}, but no successful write of {value_text(value)} is recorded"
        if values.initial is None and values.nothing_written_before(observer):
            # No write had completed yet, so the likeliest cause is that the register did not start empty.
            message += (
                f"; if {value_text(value)} was there at first, judge with {INITIAL_FLAG} {_as_json(value)}"
            )
        yield Explanation(_kind(observer, "never-written"), message)
    elif value != values.initial and not possible_writes:
        yield Explanation(
            _kind(observer, "read-before-write"),
            f"{outcome(observer)}, but {with_process(writes[0])}, the first of that value,"
            " started only after it completed",
        )
    else:
        yield from _stale(values, observer, possible_writes)


def _stale(values: Values, observer: Operation, writes: list[Operation]) -> Iterator[Explanation]:
    """Yield a contradiction if the value that `observer` saw had been overwritten before `observer` started.

    writes: the writes of that value that started before `observer` returned; none if it is the initial value
    """
    value = values.seen(observer)
    # A crashed write has NEVER as its return, so no write counts as having started after it.
    last_written = max((op.returned for op in writes), default=-1)
    overwriter = values.overwritten(last_written, observer)
    if overwriter is None:
        return
    message = f"{outcome(observer)}, but {with_process(overwriter)} completed before it started"
    if writes:
        write_names = named(writes[0]) if len(writes) == 1 else f"each of {all_named(writes)}"
        overwriter_function = overwriter.called or overwriter.f
        message += (
            f", and {write_names} completed before {overwriter_function} #{overwriter.index} started,"
            f" so {value_text(value)} was gone"
        )
    elif value is not None:
        # Nobody had written the value, so it is the initial value. The message points that out unless the value is nil.
        message += f", and no write of {value_text(value)} had started"
    yield Explanation(_kind(observer, "stale-read"), message)


def _going_back(values: Values) -> Iterator[Explanation]:
    """Yield a contradiction if an operation (`late`) saw an older value than an earlier operation (`early`) did.

    A value is certainly older if all its writes that `late` may have seen returned before the first write of the other
    value started. Also yield a contradiction if `late` saw a value that a cas had replaced.
    """
    for late in values.observers:
        old_value = values.seen(late)
        old_writes = [op for op in values.makers.get(old_value, ()) if op.invoked < late.returned]
        old_last_returned = max((op.returned for op in old_writes), default=-1)
        for early in values.observers:
            new_value = values.seen(early)
            # The initial value may have been there from the start, so it is never certainly the newer one.
            if not precedes(early, late) or new_value in (old_value, values.initial):
                continue
            new_writes = values.makers.get(new_value)
            if not new_writes or new_writes[0].invoked < old_last_returned:
                continue  # the value that `early` saw is not certainly the newer one

            message = f"{outcome(early)}, and later {outcome(late)}"
            if old_writes:
                write_names = (
                    named(old_writes[0]) if len(old_writes) == 1 else f"each of {all_named(old_writes)}"
                )
                message += (
                    f", though {write_names} completed before {named(new_writes[0])} started,"
                    f" so {value_text(old_value)} was gone"
                )
            elif old_value is not None:
                message += f", though no write of {value_text(old_value)} had started"
            yield Explanation(_kind(late, "reads-go-back"), message)
        yield from _replaced(values, late)


def _replaced(values: Values, late: Operation) -> Iterator[Explanation]:
    """Yield a contradiction if the operation `late` saw a value that a cas had already replaced.

    This applies only to values that were written once, since any other value may have been written again.
    """
    value = values.seen(late)
    if not values.once(value):
        return
    for op in values.observers:
        replaces_value = op.f == "cas" and values.seen(op) == value and value != values.left(op)
        if replaces_value and precedes(op, late):
            yield Explanation(
                _kind(late, "stale-read"),
                f"{outcome(late)}, but {with_process(op)} succeeded before it started,"
                f" and {values.written_once(value)},"
                f" so {value_text(value)} was gone",
            )


def _replaced_twice(values: Values) -> Iterator[Explanation]:
    """Yield a contradiction if more compare-and-sets replaced a value than the register can have held it."""
    for value, observers in values.seers.items():
        swaps = [op for op in observers if op.f == "cas" and values.left(op) != value]
        writes = values.makers.get(value, [])
        is_initial = value == values.initial
        times_held = len(writes) + 1 if is_initial else len(writes)
        if len(swaps) <= times_held:
            continue
        if not any(op in swaps for op in values.core):
            continue  # this contradiction is not the one that the counterexample shows
        times = "once" if len(writes) == 1 else f"{len(writes)} times"
        written = f"was written only {times} ({all_named(writes)})" if writes else "was never written"
        initial_clause = ", apart from being there at first" if is_initial else ""
        yield Explanation(
            "impossible-cas",
            f"{all_named(swaps, with_process)} all succeeded in replacing {value_text(value)},"
            f" but it {written}{initial_clause}",
        )


def _back_and_forth(values: Values) -> Iterator[Explanation]:
    """Yield a contradiction if a value that was written only once was seen both before and after another value."""
    for middle in values.observers:
        for value in dict.fromkeys(values.seen(op) for op in values.observers):
            if value == values.seen(middle):
                continue
            its_observers = [op for op in values.observers if values.seen(op) == value]
            early = next((op for op in its_observers if precedes(op, middle)), None)
            late = next((op for op in its_observers if precedes(middle, op)), None)
            if early is not None and late is not None and values.once(value):
                yield Explanation(
                    _kind(late, "reads-go-back"),
                    f"{outcome(early)}, later {outcome(middle)}, and later {outcome(late)}:"
                    f" back to {value_text(value)}, but"
                    f" {values.written_once(value)}",
                )


@dataclass(frozen=True)
class _Zone:
    """The span during which the register must have held a value that was written only once (its zone).

    first: among the operations that wrote or saw the value, the one that returned first; None for the initial value
    last:  among the same operations, the one that was invoked last
    """

    value: Any
    first: Operation | None
    last: Operation

    @property
    def start(self) -> int:
        return self.first.returned if self.first is not None else -1

    @property
    def lasts(self) -> bool:
        """Return whether the span has a length. Otherwise the register may have held the value for an instant only."""
        return self.start < self.last.invoked

    def describe(self) -> str:
        since = f"the end of {with_process(self.first)}" if self.first is not None else "the first"
        return f"{value_text(self.value)} from {since} to the beginning of {with_process(self.last)}"


def _overlapping(values: Values) -> Iterator[Explanation]:
    """Yield a contradiction where the register must have held two values at once.

    This uses the zones of Gibbons and Korach (1997). Take a value that was written only once, and all operations that
    wrote or saw it. The register held that value from their first return to their last invocation.
    """
    seen_values = {values.seen(op) for op in values.observers}
    written_values = {values.left(op) for op in values.core if values.changes(op)}
    possible_zones = [_zone(values, value) for value in sorted(seen_values | written_values, key=repr)]
    zones = [zone for zone in possible_zones if zone is not None]
    lasting_zones = [zone for zone in zones if zone.lasts]
    brief_zones = [zone for zone in zones if not zone.lasts]

    # The register holds the value of a lasting zone throughout that zone, so two lasting zones must not overlap.
    for number, zone in enumerate(lasting_zones):
        for other in lasting_zones[:number]:
            if max(zone.start, other.start) < min(zone.last.invoked, other.last.invoked):
                yield Explanation(
                    "two-values-at-once",
                    f"the register must have held {other.describe()}, and {zone.describe()}: these times overlap, and"
                    f" {values.written_once(zone.value)}, and {values.written_once(other.value)}",
                )

    # The register may hold the value of a brief zone for a single instant, but that instant must lie outside every
    # lasting zone. So a brief zone must not lie entirely within a lasting zone.
    for lasting in lasting_zones:
        for brief in brief_zones:
            if _within(brief, lasting):
                yield _no_room(values, lasting, brief)


def _zone(values: Values, value: Any) -> _Zone | None:
    """Return the span during which a value was held; None if it was written more than once, or perhaps never."""
    observers = values.seers.get(value, [])
    writes = values.makers.get(value, [])
    if not values.once(value) or (not observers and all(op.crashed for op in writes)):
        return None
    operations = [*writes, *observers]
    if not operations:
        return None
    first = min(operations, key=lambda op: op.returned) if writes else None
    return _Zone(value, first, max(operations, key=lambda op: op.invoked))


def _within(short: _Zone, long: _Zone) -> bool:
    return (
        short.first is not None
        and short.last.invoked > long.start
        and short.first.returned < long.last.invoked
    )


def _no_room(values: Values, long: _Zone, short: _Zone) -> Explanation:
    assert short.first is not None  # _within has checked that
    since = (
        f"{with_process(short.last)} started only after the end of {named(long.first)}, and "
        if long.first
        else ""
    )
    return Explanation(
        "two-values-at-once",
        f"the register must have held {long.describe()}, which leaves no time for {value_text(short.value)}:"
        f" {since}{with_process(short.first)} had completed before the beginning of {named(long.last)}; and"
        f" {values.written_once(short.value)}, and {values.written_once(long.value)}",
    )


def _impossible_misses(values: Values) -> Iterator[Explanation]:
    """Yield a contradiction where a cas failed although the register can only have held the expected value.

    A cas on a kv key treats nil and "" as different values, but `values` does not. So a cas that expected either
    of the two is not judged there.
    """
    misses = [op for op in values.core if op.f == "miss" and not op.crashed]
    for miss in misses:
        value, _ = miss.argument
        # Skip a cas on a kv key if it expected "" (the first test) or nil (the second test). See the docstring.
        if values.of(value) != value or values.ambiguous(value):
            continue

        # The writes of other values that may have taken effect before the cas.
        other_writes = []
        for other_value, writes in values.makers.items():
            if other_value != value:
                other_writes += [op for op in writes if op.invoked < miss.returned]
        last_other_returned = max((op.returned for op in other_writes), default=-1)

        # In both messages, "than" continues the phrase "found something else".
        if not other_writes and value == values.initial:
            yield Explanation(
                "impossible-miss",
                f"{outcome(miss)} than {value_text(value)}, but no write of another value had started",
            )
        for write in values.makers.get(value, ()):
            # If this write of the expected value came after all other writes and before the cas, then the register held
            # the expected value, and the cas should have succeeded.
            if precedes(write, miss) and write.invoked > last_other_returned:
                yield Explanation(
                    "impossible-miss",
                    f"{outcome(miss)} than {value_text(value)},"
                    f" but {with_process(write)} completed before it started, and"
                    " everything that wrote another value had completed before that or started after it",
                )
                break
