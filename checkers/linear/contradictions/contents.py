"""Explains reads of a whole list, set or string that lack an element or contain an impossible element.

Every condition is checked against all operations of the object, not only those of the counterexample.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from itertools import accumulate, combinations, pairwise
from typing import Any

from crosswind.checkers.linear.contradictions.telling import (
    Explanation,
    Scene,
    all_named,
    outcome,
    precedes,
    value_text,
    with_process,
)
from crosswind.checkers.linear.operations import Operation


def lists(scene: Scene) -> Iterator[Explanation]:
    """Yield the contradictions in the history of an append-only list."""
    appends: defaultdict[Any, list[Operation]] = defaultdict(list)
    for op in sorted(scene.operations, key=lambda op: op.invoked):
        if op.f == "append":
            appends[op.argument].append(op)
    reads = scene.returned("read")
    for read in reads:
        yield from _impossible_elements(read, appends)
        yield from _lost(scene, read)
        yield from _misplaced(read, appends)
    yield from _diverging(reads)


def _elements(read: Operation) -> tuple[Any, ...]:
    return read.result or ()


def _repeated(element: Any, elements: tuple[Any, ...]) -> str:
    """Describe how often and where an element occurs in a list, because a message may show only part of the list."""
    first, second, *more = (position for position, other in enumerate(elements, 1) if other == element)
    how_often = f"in {2 + len(more)} places, first" if more else "twice,"
    return f"element {value_text(element)} {how_often} at positions {first} and {second}"


def _impossible_elements(read: Operation, appends: dict[Any, list[Operation]]) -> Iterator[Explanation]:
    """Yield a contradiction for each element that a read shows although it was not appended, or not that often.

    appends: {element: the operations that appended it, in order of invocation}
    """
    for element, times in Counter(_elements(read)).items():
        its_appends = appends.get(element, [])
        if not its_appends:
            yield Explanation(
                "never-appended",
                f"{outcome(read)}, but no successful append of {value_text(element)} is recorded",
            )
        elif its_appends[0].invoked > read.returned:
            yield Explanation(
                "read-before-append",
                f"{outcome(read)}, but {with_process(its_appends[0])}, the first of {value_text(element)},"
                " began only after it had ended",
            )
        elif times > len(its_appends):
            yield Explanation(
                "duplicate-element",
                f"{outcome(read)}, which has {_repeated(element, read.result)}, but it was appended only by"
                f" {all_named(its_appends, with_process)}",
            )


def _lost(scene: Scene, read: Operation) -> Iterator[Explanation]:
    returned_elements = set(_elements(read))
    for append in scene.returned("append"):
        if precedes(append, read) and append.argument not in returned_elements:
            was_ever_read = any(
                append.argument in _elements(other) for other in scene.operations if other.f == "read"
            )
            yield Explanation(
                "stale-read" if was_ever_read else "lost-append",
                f"{outcome(read)} without {value_text(append.argument)},"
                f" but {with_process(append)} completed before it started",
            )


def _misplaced(read: Operation, appends: dict[Any, list[Operation]]) -> Iterator[Explanation]:
    """Yield a contradiction if a read shows elements in an order that contradicts the real-time order of appends.

    Only elements that were appended exactly once are compared.
    """
    appends_in_list_order = [
        appends[element][0] for element in _elements(read) if len(appends.get(element, ())) == 1
    ]
    # An append is misplaced if it completed before the start of an append that stands earlier in the list. Of all the
    # earlier appends, we need to check only the append that started last. latest_so_far[i] is the append that started
    # last among appends_in_list_order[: i + 1].
    latest_so_far = list(accumulate(appends_in_list_order, _later))
    for earlier, op in zip(latest_so_far[:-1], appends_in_list_order[1:], strict=True):
        if precedes(op, earlier):
            yield Explanation(
                "append-order",
                f"{outcome(read)}, which has {value_text(earlier.argument)} before {value_text(op.argument)},"
                f" but {with_process(op)}"
                f" completed before {with_process(earlier)} started",
            )


def _later(one: Operation, two: Operation) -> Operation:
    return max(one, two, key=lambda op: op.invoked)


def _longer(one: Operation, two: Operation) -> Operation:
    return max(one, two, key=lambda op: len(_elements(op)))


def _diverging(reads: Sequence[Operation]) -> Iterator[Explanation]:
    """Yield a contradiction if one read is no prefix of a longer one, or if a later read is shorter."""
    # A prefix of a prefix is a prefix too, so it is enough to compare neighbours in the order of length.
    ordered = sorted(reads, key=lambda op: len(_elements(op)))
    for shorter_read, longer_read in pairwise(ordered):
        if _elements(longer_read)[: len(_elements(shorter_read))] != _elements(shorter_read):
            yield Explanation(
                "reads-diverge",
                f"{outcome(shorter_read)}, and {outcome(longer_read)}: neither is the beginning of the other",
            )

    # Compare each read with the longest of the reads that completed before it started.
    by_return = sorted(reads, key=lambda op: op.returned)
    returns = [op.returned for op in by_return]
    longest_so_far = list(accumulate(by_return, _longer))
    for late in by_return:
        completed_before = bisect_left(returns, late.invoked)
        if not completed_before:
            continue
        early = longest_so_far[completed_before - 1]
        if len(_elements(early)) > len(_elements(late)):
            yield Explanation(
                "reads-go-back",
                f"{outcome(late)}, but {outcome(early)} before it started, and nothing is ever removed",
            )


def sets(scene: Scene) -> Iterator[Explanation]:
    """Yield the contradictions in the history of a set.

    `scene.core` holds the operations of the counterexample, and `scene.returned` selects completed ones among them.
    """
    adds: defaultdict[Any, list[Operation]] = defaultdict(list)
    removes: defaultdict[Any, list[Operation]] = defaultdict(list)
    for op in sorted(scene.operations, key=lambda op: op.invoked):
        if op.f == "add":
            adds[op.argument].append(op)
        elif op.f == "remove":
            removes[op.argument].append(op)

    for op in scene.returned("read"):
        # A set's read normally has a frozenset as its result. It has a tuple only if an element occurs twice.
        if isinstance(op.result, tuple):
            element, _ = Counter(op.result).most_common(1)[0]
            message = f"{outcome(op)}, which has {_repeated(element, op.result)}; a set has an element once"
            yield Explanation("duplicate-element", message)

    observations = [_Observation(op) for op in scene.returned("read", "contains")]
    changed_elements = dict.fromkeys(op.argument for op in scene.core if op.f in ("add", "remove"))
    for observation in observations:
        # Check the elements that were added or removed, and those that the operation mentions, each only once.
        for element in dict.fromkeys([*changed_elements, *observation.elements()]):
            is_present = observation.has(element)
            # None means that a `contains` asked about another element, so there is nothing to check.
            if is_present is not None:
                check = _wrongly_present if is_present else _wrongly_missing
                yield from check(observation.op, element, adds.get(element, []), removes.get(element, []))

    for first, second in combinations(observations, 2):
        yield from _compare_observations(first, second, removes)


class _Observation:
    """The result of a `read` or a `contains` operation on a set."""

    def __init__(self, op: Operation) -> None:
        self.op = op

    def elements(self) -> Sequence[Any]:
        """Return the elements that the operation returned or asked about."""
        if self.op.f == "contains":
            return (self.op.argument,)
        return sorted(self.op.result, key=repr)

    def has(self, element: Any) -> bool | None:
        """Return whether the operation saw the element; None if it did not ask about that element."""
        if self.op.f == "read":
            return element in self.op.result
        return bool(self.op.result == (element, True)) if self.op.argument == element else None


def _wrongly_present(
    read: Operation, element: Any, adds: list[Operation], removes: list[Operation]
) -> Iterator[Explanation]:
    """Yield a contradiction if a read saw an element that was not added yet, or was removed after its last add.

    adds, removes: all operations that added or removed that element, in order of invocation
    """
    possible_adds = [op for op in adds if op.invoked < read.returned]
    if not adds:
        yield Explanation(
            "never-added", f"{outcome(read)}, but no successful add of {value_text(element)} is recorded"
        )
    elif not possible_adds:
        yield Explanation(
            "read-before-add",
            f"{outcome(read)}, but {with_process(adds[0])}, the first of {value_text(element)},"
            " started only after it completed",
        )
    else:
        last_add_returned = max(op.returned for op in possible_adds)
        for op in removes:
            if op.invoked > last_add_returned and precedes(op, read):
                yield Explanation(
                    "removed-yet-there",
                    f"{outcome(read)}, but {with_process(op)} completed before it started,"
                    f" and {all_named(possible_adds)}"
                    f" completed before the remove started, so {value_text(element)} was gone",
                )


def _wrongly_missing(
    read: Operation, element: Any, adds: list[Operation], removes: list[Operation]
) -> Iterator[Explanation]:
    """Yield a contradiction if a read lacks an element that was added before the read, and after its last remove.

    adds, removes: all operations that added or removed that element, in order of invocation
    """
    possible_removes = [op for op in removes if op.invoked < read.returned]
    # Without any remove, -1 is before every invocation.
    last_remove_returned = max((op.returned for op in possible_removes), default=-1)
    for op in adds:
        if op.invoked > last_remove_returned and precedes(op, read):
            if possible_removes:
                why_not_removed = f"{all_named(possible_removes)} completed before that started"
            else:
                why_not_removed = "no remove of it had started"
            yield Explanation(
                "lost-element",
                f"{outcome(read)} without {value_text(element)},"
                f" but {with_process(op)} completed before it started, and {why_not_removed}",
            )


def _compare_observations(
    first: _Observation, second: _Observation, removes: dict[Any, list[Operation]]
) -> Iterator[Explanation]:
    """Yield a contradiction if the later read lost an element, or if each read has an element that the other lacks.

    An element is ignored if its removal started before both reads had returned, since that explains the difference.
    """
    both_returned = max(first.op.returned, second.op.returned)

    def only_in(observation: _Observation, other: _Observation) -> Any:
        """Return an element that `observation` has and `other` lacks, or None."""
        for element in observation.elements():
            differs = observation.has(element) and other.has(element) is False
            if differs and not any(op.invoked < both_returned for op in removes.get(element, ())):
                return element
        return None

    only_first = only_in(first, second)
    only_second = only_in(second, first)
    # Either read may be the earlier one, so both directions are tried.
    for element, early, late in ((only_first, first.op, second.op), (only_second, second.op, first.op)):
        if element is not None and precedes(early, late):
            yield Explanation(
                "reads-go-back",
                f"{outcome(late)} without {value_text(element)}, but {outcome(early)} before it started, and no"
                " remove of it had started",
            )
    if only_first is not None and only_second is not None:
        yield Explanation(
            "reads-diverge",
            f"{outcome(first.op)}, with {value_text(only_first)} and without {value_text(only_second)},"
            f" and {outcome(second.op)}, with"
            f" {value_text(only_second)} and without {value_text(only_first)}, though no remove of either had started",
        )


def texts(scene: Scene) -> Iterator[Explanation]:
    """Yield contradictions for a string in a key-value store: a part is missing, or was never written."""
    parts = {text for text in map(_written, scene.operations) if isinstance(text, str) and text}
    for get in scene.returned("get", "read"):
        if isinstance(get.result, str) and not _adds_up(get.result, parts):
            yield Explanation(
                "never-written",
                f"{outcome(get)}, but no texts that were ever written or appended add up to that",
            )
    yield from _only_appended(scene)


def _written(op: Operation) -> Any:
    if op.f == "cas":
        return op.argument[1]
    return op.argument if op.f in ("put", "write", "append") else None


def _adds_up(text: str, parts: Collection[str]) -> bool:
    """Return whether `text` is a concatenation of parts. A part may be used any number of times."""
    lengths = {len(part) for part in parts}
    reached = [True] + [False] * len(text)  # reached[i] says whether text[:i] is such a concatenation
    for end in range(1, len(text) + 1):
        reached[end] = any(
            length <= end and reached[end - length] and text[end - length : end] in parts
            for length in lengths
        )
    return reached[-1]


def _only_appended(scene: Scene) -> Iterator[Explanation]:
    """Yield the contradictions for a string that only grew: a get lacks an append, or two gets disagree.

    Yield nothing if any operation may have replaced the string. A get of nil counts as a get of "".
    """
    if any(op.f in ("put", "write", "cas") for op in scene.operations):
        return
    gets = [op for op in scene.returned("get") if isinstance(op.result or "", str)]
    for get in gets:
        for op in scene.returned("append"):
            if precedes(op, get) and op.argument not in (get.result or ""):
                yield Explanation(
                    "lost-append",
                    f"{outcome(get)}, which lacks {value_text(op.argument)},"
                    f" but {with_process(op)} completed before it started,"
                    " and there were only appends",
                )

    for first, second in combinations(gets, 2):
        shorter_get, longer_get = sorted((first, second), key=lambda op: len(op.result or ""))
        if not (longer_get.result or "").startswith(shorter_get.result or ""):
            yield Explanation(
                "reads-diverge",
                f"{outcome(shorter_get)}, and {outcome(longer_get)}: neither is the beginning of the other",
            )
        elif precedes(longer_get, shorter_get) and longer_get.result != shorter_get.result:
            yield Explanation(
                "reads-go-back",
                f"{outcome(shorter_get)}, but {outcome(longer_get)} before it started, and there were only appends",
            )
