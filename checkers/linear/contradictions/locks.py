"""Explains lock violations: two holders at once, the release of a free lock, or a token that does not increase.

Every condition is checked against all operations of the object, not only those of the counterexample.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterator
from itertools import combinations, permutations

from crosswind.checkers.linear.contradictions.telling import Scene, Told, before, by, did, named, said
from crosswind.checkers.linear.operations import NEVER, Operation


def mutex(scene: Scene) -> Iterator[Told]:
    releases = [op for op in scene.operations if op.f == "release"]
    acquires = scene.returned("acquire")
    for one, two in combinations(acquires, 2):
        latest = max(one.returned, two.returned)
        if not any(op.returned > min(one.invoked, two.invoked) and op.invoked < latest for op in releases):
            yield Told(
                "two-holders",
                f"{by(one)} and {by(two)} both completed, and no release was in progress between the start"
                " of the first and the end of the last, so both held the lock at the same time",
            )
    yield from _counted(scene)


def _counted(scene: Scene) -> Iterator[Told]:
    """Yield a contradiction if, at some point, there were more releases than acquires, or at least two fewer."""
    functions = ("acquire", "release")
    begins = {f: sorted(op.invoked for op in scene.operations if op.f == f) for f in functions}
    ends = {f: sorted(op.returned for op in scene.operations if op.f == f) for f in functions}
    for op in sorted(scene.returned(*functions), key=lambda op: op.returned):
        ended = bisect_right(ends[op.f], op.returned)
        begun = bisect_right(begins["release" if op.f == "acquire" else "acquire"], op.returned)
        if op.f == "acquire" and ended > begun + 1:
            yield Told(
                "two-holders",
                f"when {by(op)} completed, {ended} acquires had completed, but only {begun} releases had"
                f" started, so two held the lock at the same time{_holder(scene, op)}",
            )
        elif op.f == "release" and ended > begun:
            yield Told(
                "released-while-free",
                f"when {by(op)} completed, {ended} releases had completed, but only {begun} acquires had"
                " started, so the lock was free",
            )


def _holder(scene: Scene, late: Operation) -> str:
    early = [op for op in scene.returned("acquire") if op.returned < late.returned]
    if not early:
        return ""
    holder = max(early, key=lambda op: op.returned)
    if any(op.f == "release" and holder.returned < op.invoked < late.returned for op in scene.operations):
        return ""
    return f": after {by(holder)} completed, no release had started"


def fenced_mutex(scene: Scene) -> Iterator[Told]:
    acquires = scene.returned("acquire")
    for one, two in combinations(acquires, 2):
        early, late = (one, two) if one.returned < two.returned else (two, one)
        if one.result == two.result:
            yield Told(
                "token-not-growing",
                f"{by(one)} and {by(two)} were both given the token {said(one.result)}",
            )
        elif before(early, late) and late.result < early.result:
            yield Told(
                "token-not-growing",
                f"{did(late)}, but {by(early)}, which completed before it started, had been given"
                f" {said(early.result)}: tokens grow",
            )
    yield from _tokens(scene, acquires)
    yield from _unheld(scene)


def reentrant_mutex(scene: Scene) -> Iterator[Told]:
    held_until = _held_until(scene)
    for one, two in combinations(scene.returned("acquire"), 2):
        if one.process != two.process:
            yield from _two_holders(one, two, held_until)


def _tokens(scene: Scene, acquires: list[Operation]) -> Iterator[Told]:
    held_until = _held_until(scene)
    for one, two in permutations(acquires, 2):
        if one.process == two.process:
            continue
        if told := list(_two_holders(one, two, held_until)):
            yield from told
        elif two.result <= one.result and one.returned < held_until(two):
            yield Told(
                "token-not-growing",
                f"{did(two)}, but {by(one)}, which returned {said(one.result)}, completed before process"
                f" {two.process} started to release the lock, so it came first: tokens grow",
            )


def _two_holders(one: Operation, two: Operation, held_until: Callable[[Operation], int]) -> Iterator[Told]:
    if max(one.returned, two.returned) < min(held_until(one), held_until(two)):
        yield Told(
            "two-holders",
            f"{by(one)} and {by(two)} both completed before either process started to release the lock,"
            " so both held it at the same time",
        )


def _held_until(scene: Scene) -> Callable[[Operation], int]:
    """Return a function that maps an acquire to the earliest rank at which its process may have released the lock."""
    releases: defaultdict[int, list[Operation]] = defaultdict(list)
    for op in scene.operations:
        if op.f == "release":
            releases[op.process].append(op)

    def held_until(acquire: Operation) -> int:
        mine = (op.invoked for op in releases[acquire.process] if op.returned > acquire.invoked)
        return min(mine, default=NEVER)

    return held_until


def _unheld(scene: Scene) -> Iterator[Told]:
    for release in scene.returned("release"):
        mine = [op for op in scene.operations if op.process == release.process and op is not release]
        acquires = [op for op in mine if op.f == "acquire" and op.invoked < release.returned]
        if not acquires:
            yield Told(
                "released-unheld", f"{did(release)}, but its process had never started to acquire the lock"
            )
            continue
        ended = max(op.returned for op in acquires)
        for other in mine:
            if other.f == "release" and ended < other.invoked and before(other, release):
                yield Told(
                    "released-unheld",
                    f"{did(release)}, but {named(other)} of the same process had given up the lock before,"
                    " and it had not started to acquire it again",
                )
