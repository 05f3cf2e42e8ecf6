"""Explains reads of a whole list, set or string that lack an element or contain an impossible element.

Every condition is checked against all operations of the object, not only those of the counterexample.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from itertools import accumulate, combinations, pairwise
from typing import Any

from crosswind.checkers.linear.contradictions.telling import Scene, Told, all_named, before, by, did, said
from crosswind.checkers.linear.operations import Operation


def lists(scene: Scene) -> Iterator[Told]:
    appends: defaultdict[Any, list[Operation]] = defaultdict(list)
    for op in sorted(scene.operations, key=lambda op: op.invoked):
        if op.f == "append":
            appends[op.argument].append(op)
    reads = scene.returned("read")
    for read in reads:
        yield from _out_of_nowhere(read, appends)
        yield from _lost(scene, read)
        yield from _misplaced(read, appends)
    yield from _diverging(reads)


def _elements(read: Operation) -> tuple[Any, ...]:
    return read.result or ()


def _repeated(element: Any, elements: tuple[Any, ...]) -> str:
    """Describe how often and where an element occurs in a list, because a message may show only part of the list."""
    first, second, *more = (at for at, it in enumerate(elements, 1) if it == element)
    often = f"in {2 + len(more)} places, first" if more else "twice,"
    return f"element {said(element)} {often} at positions {first} and {second}"


def _out_of_nowhere(read: Operation, appends: dict[Any, list[Operation]]) -> Iterator[Told]:
    for element, times in Counter(_elements(read)).items():
        mine = appends.get(element, [])
        if not mine:
            yield Told(
                "never-appended", f"{did(read)}, but no successful append of {said(element)} is recorded"
            )
        elif mine[0].invoked > read.returned:
            yield Told(
                "read-before-append",
                f"{did(read)}, but {by(mine[0])}, the first of {said(element)}, began only after it had"
                " ended",
            )
        elif times > len(mine):
            yield Told(
                "duplicate-element",
                f"{did(read)}, which has {_repeated(element, read.result)}, but it was appended only by"
                f" {all_named(mine, by)}",
            )


def _lost(scene: Scene, read: Operation) -> Iterator[Told]:
    there = set(_elements(read))
    for op in scene.returned("append"):
        if before(op, read) and op.argument not in there:
            shown = any(op.argument in _elements(other) for other in scene.operations if other.f == "read")
            yield Told(
                "stale-read" if shown else "lost-append",
                f"{did(read)} without {said(op.argument)}, but {by(op)} completed before it started",
            )


def _misplaced(read: Operation, appends: dict[Any, list[Operation]]) -> Iterator[Told]:
    """Yield a contradiction if a read shows elements in an order that contradicts the real-time order of appends.

    Only elements that were appended exactly once are compared.
    """
    single = [appends[e][0] for e in _elements(read) if len(appends.get(e, ())) == 1]
    latest = list(accumulate(single, _later))
    for (earlier, _), op in zip(pairwise(latest), single[1:], strict=True):
        if before(op, earlier):
            yield Told(
                "append-order",
                f"{did(read)}, which has {said(earlier.argument)} before {said(op.argument)}, but {by(op)}"
                f" completed before {by(earlier)} started",
            )


def _later(one: Operation, two: Operation) -> Operation:
    return max(one, two, key=lambda op: op.invoked)


def _longer(one: Operation, two: Operation) -> Operation:
    return max(one, two, key=lambda op: len(_elements(op)))


def _diverging(reads: Sequence[Operation]) -> Iterator[Told]:
    ordered = sorted(reads, key=lambda op: len(_elements(op)))
    for short, long in pairwise(ordered):
        if _elements(long)[: len(_elements(short))] != _elements(short):
            yield Told(
                "reads-diverge",
                f"{did(short)}, and {did(long)}: neither is the beginning of the other",
            )
    by_end = sorted(reads, key=lambda op: op.returned)
    ends = [op.returned for op in by_end]
    longest = list(accumulate(by_end, _longer))
    for late in by_end:
        earlier = bisect_left(ends, late.invoked)
        if earlier and len(_elements(longest[earlier - 1])) > len(_elements(late)):
            early = longest[earlier - 1]
            yield Told(
                "reads-go-back",
                f"{did(late)}, but {did(early)} before it started, and nothing is ever removed",
            )


def sets(scene: Scene) -> Iterator[Told]:
    adds: defaultdict[Any, list[Operation]] = defaultdict(list)
    removes: defaultdict[Any, list[Operation]] = defaultdict(list)
    for op in sorted(scene.operations, key=lambda op: op.invoked):
        if op.f in ("add", "remove"):
            (adds if op.f == "add" else removes)[op.argument].append(op)
    for op in scene.returned("read"):
        if isinstance(op.result, tuple):
            element, _ = Counter(op.result).most_common(1)[0]
            told = f"{did(op)}, which has {_repeated(element, op.result)}; a set has an element once"
            yield Told("duplicate-element", told)
    looks = [_Look(op) for op in scene.returned("read", "contains")]
    touched = dict.fromkeys(op.argument for op in scene.core if op.f in ("add", "remove"))
    for look in looks:
        for element in dict.fromkeys([*touched, *look.named()]):
            has = look.has(element)
            if has is not None:
                tell = _there if has else _missing
                yield from tell(look.op, element, adds.get(element, []), removes.get(element, []))
    for one, two in combinations(looks, 2):
        yield from _two_looks(one, two, removes)


class _Look:
    """The result of a `read` or a `contains` operation on a set."""

    def __init__(self, op: Operation) -> None:
        self.op = op

    def named(self) -> Sequence[Any]:
        if self.op.f == "contains":
            return (self.op.argument,)
        return sorted(self.op.result, key=repr)

    def has(self, element: Any) -> bool | None:
        """Return whether the operation saw the element; None if it did not ask about that element."""
        if self.op.f == "read":
            return element in self.op.result
        return bool(self.op.result == (element, True)) if self.op.argument == element else None


def _there(look: Operation, element: Any, adds: list[Operation], removes: list[Operation]) -> Iterator[Told]:
    begun = [op for op in adds if op.invoked < look.returned]
    if not adds:
        yield Told("never-added", f"{did(look)}, but no successful add of {said(element)} is recorded")
    elif not begun:
        yield Told(
            "read-before-add",
            f"{did(look)}, but {by(adds[0])}, the first of {said(element)}, started only after it completed",
        )
    else:
        last = max(op.returned for op in begun)
        for op in removes:
            if op.invoked > last and before(op, look):
                yield Told(
                    "removed-yet-there",
                    f"{did(look)}, but {by(op)} completed before it started, and {all_named(begun)}"
                    f" completed before the remove started, so {said(element)} was gone",
                )


def _missing(
    look: Operation, element: Any, adds: list[Operation], removes: list[Operation]
) -> Iterator[Told]:
    begun = [op for op in removes if op.invoked < look.returned]
    last = max((op.returned for op in begun), default=-1)
    for op in adds:
        if op.invoked > last and before(op, look):
            gone = (
                f"{all_named(begun)} completed before that started"
                if begun
                else ("no remove of it had started")
            )
            yield Told(
                "lost-element",
                f"{did(look)} without {said(element)}, but {by(op)} completed before it started, and {gone}",
            )


def _two_looks(one: _Look, two: _Look, removes: dict[Any, list[Operation]]) -> Iterator[Told]:
    """Yield a contradiction if the later read lost an element, or if each read has an element that the other lacks.

    An element is ignored if its removal started before both reads had returned.
    """
    until = max(one.op.returned, two.op.returned)
    only: list[Any] = []
    for look, other in ((one, two), (two, one)):
        lasting = (
            element
            for element in look.named()
            if look.has(element)
            and other.has(element) is False
            and not any(op.invoked < until for op in removes.get(element, ()))
        )
        element = next(lasting, None)
        if element is not None and before(look.op, other.op):
            yield Told(
                "reads-go-back",
                f"{did(other.op)} without {said(element)}, but {did(look.op)} before it started, and no"
                " remove of it had started",
            )
        only.append(element)
    if None not in only:
        yield Told(
            "reads-diverge",
            f"{did(one.op)}, with {said(only[0])} and without {said(only[1])}, and {did(two.op)}, with"
            f" {said(only[1])} and without {said(only[0])}, though no remove of either had started",
        )


def texts(scene: Scene) -> Iterator[Told]:
    """Yield contradictions for a string in a key-value store: a part is missing, or was never written."""
    parts = {text for op in scene.operations if isinstance(text := _written(op), str) and text}
    for get in scene.returned("get", "read"):
        if isinstance(get.result, str) and not _adds_up(get.result, parts):
            yield Told(
                "never-written", f"{did(get)}, but no texts that were ever written or appended add up to that"
            )
    yield from _only_appended(scene)


def _written(op: Operation) -> Any:
    if op.f == "cas":
        return op.argument[1]
    return op.argument if op.f in ("put", "write", "append") else None


def _adds_up(text: str, parts: Collection[str]) -> bool:
    lengths = {len(part) for part in parts}
    reached = [True, *[False] * len(text)]
    for end in range(1, len(text) + 1):
        reached[end] = any(
            length <= end and reached[end - length] and text[end - length : end] in parts
            for length in lengths
        )
    return reached[-1]


def _only_appended(scene: Scene) -> Iterator[Told]:
    if any(op.f in ("put", "write", "cas") for op in scene.operations):
        return
    gets = [op for op in scene.returned("get") if isinstance(op.result or "", str)]
    for get in gets:
        for op in scene.returned("append"):
            if before(op, get) and op.argument not in (get.result or ""):
                yield Told(
                    "lost-append",
                    f"{did(get)}, which lacks {said(op.argument)}, but {by(op)} completed before it started,"
                    " and there were only appends",
                )
    for one, two in combinations(gets, 2):
        short, long = sorted((one, two), key=lambda op: len(op.result or ""))
        if not (long.result or "").startswith(short.result or ""):
            yield Told(
                "reads-diverge", f"{did(short)}, and {did(long)}: neither is the beginning of the other"
            )
        elif before(long, short) and long.result != short.result:
            yield Told(
                "reads-go-back",
                f"{did(short)}, but {did(long)} before it started, and there were only appends",
            )
