"""Explains lock violations: two holders at once, the release of a free lock, or a token that does not increase.

Every condition is checked against all operations of the object, not only those of the counterexample.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterator
from itertools import combinations, permutations

from crosswind.checkers.linear.contradictions.telling import (
    Explanation,
    Scene,
    named,
    outcome,
    precedes,
    value_text,
    with_process,
)
from crosswind.checkers.linear.operations import NEVER, Operation


def mutex(scene: Scene) -> Iterator[Explanation]:
    """Yield the contradictions in the history of a plain lock, which any process may release."""
    releases = [op for op in scene.operations if op.f == "release"]
    acquires = scene.returned("acquire")
    # Two acquires need a release between them, which must overlap the span from the first start to the last end.
    for acquire, other in combinations(acquires, 2):
        start = min(acquire.invoked, other.invoked)
        end = max(acquire.returned, other.returned)
        if not any(release.returned > start and release.invoked < end for release in releases):
            yield Explanation(
                "two-holders",
                f"{with_process(acquire)} and {with_process(other)} both completed,"
                " and no release was in progress between the start"
                " of the first and the end of the last, so both held the lock at the same time",
            )
    yield from _unbalanced(scene)


def _unbalanced(scene: Scene) -> Iterator[Explanation]:
    """Yield a contradiction where the counts of acquires and releases so far cannot belong to a lock.

    At any time, a lock has been acquired as often as it has been released, or once more. When an acquire returns, all
    completed acquires have taken effect, and at most the releases that have started. These two counts are compared.
    When a release returns, the completed releases are compared with the started acquires in the same way.
    """
    functions = ("acquire", "release")
    invocations = {f: sorted(op.invoked for op in scene.operations if op.f == f) for f in functions}
    returns = {f: sorted(op.returned for op in scene.operations if op.f == f) for f in functions}
    for op in sorted(scene.returned(*functions), key=lambda op: op.returned):
        completed_count = bisect_right(returns[op.f], op.returned)
        opposite = "release" if op.f == "acquire" else "acquire"
        opposite_started_count = bisect_right(invocations[opposite], op.returned)
        if op.f == "acquire" and completed_count > opposite_started_count + 1:
            yield Explanation(
                "two-holders",
                f"when {with_process(op)} completed, {completed_count} acquires had completed,"
                f" but only {opposite_started_count} releases had"
                f" started, so two held the lock at the same time{_describe_holder(scene, op)}",
            )
        elif op.f == "release" and completed_count > opposite_started_count:
            yield Explanation(
                "released-while-free",
                f"when {with_process(op)} completed, {completed_count} releases had completed,"
                f" but only {opposite_started_count} acquires had"
                " started, so the lock was free",
            )


def _describe_holder(scene: Scene, late: Operation) -> str:
    """Return a clause that names the acquire which still held the lock when `late` completed; "" if that is unclear."""
    early = [op for op in scene.returned("acquire") if op.returned < late.returned]
    if not early:
        return ""
    holder = max(early, key=lambda op: op.returned)
    if any(op.f == "release" and holder.returned < op.invoked < late.returned for op in scene.operations):
        return ""
    return f": after {with_process(holder)} completed, no release had started"


def fenced_mutex(scene: Scene) -> Iterator[Explanation]:
    """Yield the contradictions in the history of a lock whose holders get growing tokens."""
    acquires = scene.returned("acquire")
    for acquire, other in combinations(acquires, 2):
        early, late = (acquire, other) if acquire.returned < other.returned else (other, acquire)
        if acquire.result == other.result:
            yield Explanation(
                "token-not-growing",
                f"{with_process(acquire)} and {with_process(other)} were both given the token"
                f" {value_text(acquire.result)}",
            )
        elif precedes(early, late) and late.result < early.result:
            yield Explanation(
                "token-not-growing",
                f"{outcome(late)}, but {with_process(early)}, which completed before it started, had been given"
                f" {value_text(early.result)}: tokens grow",
            )
    yield from _across_processes(scene, acquires)
    yield from _released_unheld(scene)


def reentrant_mutex(scene: Scene) -> Iterator[Explanation]:
    held_until = _held_until(scene)
    for one, two in combinations(scene.returned("acquire"), 2):
        if one.process != two.process:
            yield from _two_holders(one, two, held_until)


def _across_processes(scene: Scene, acquires: list[Operation]) -> Iterator[Explanation]:
    """Yield a contradiction if two processes held the lock at once, or if the later holder got no greater token.

    The result of an acquire is its token.
    """
    held_until = _held_until(scene)
    for acquire, other in permutations(acquires, 2):
        if acquire.process == other.process:
            continue
        if overlaps := list(_two_holders(acquire, other, held_until)):
            yield from overlaps
        elif other.result <= acquire.result and acquire.returned < held_until(other):
            # `acquire` completed before the process of `other` began to release the lock. The two processes did not
            # hold the lock at once, so `acquire` came first, and `other` should have got the greater token.
            yield Explanation(
                "token-not-growing",
                f"{outcome(other)}, but {with_process(acquire)}, which returned {value_text(acquire.result)},"
                " completed before process"
                f" {other.process} started to release the lock, so it came first: tokens grow",
            )


def _two_holders(
    one: Operation, two: Operation, held_until: Callable[[Operation], int]
) -> Iterator[Explanation]:
    if max(one.returned, two.returned) < min(held_until(one), held_until(two)):
        yield Explanation(
            "two-holders",
            f"{with_process(one)} and {with_process(two)} both completed before either process started to"
            " release the lock,"
            " so both held it at the same time",
        )


def _held_until(scene: Scene) -> Callable[[Operation], int]:
    """Return a function that maps an acquire to the earliest rank at which its process may have released the lock."""
    releases: defaultdict[int, list[Operation]] = defaultdict(list)
    for op in scene.operations:
        if op.f == "release":
            releases[op.process].append(op)

    def held_until(acquire: Operation) -> int:
        release_ranks = (op.invoked for op in releases[acquire.process] if op.returned > acquire.invoked)
        return min(release_ranks, default=NEVER)

    return held_until


def _released_unheld(scene: Scene) -> Iterator[Explanation]:
    """Yield a contradiction where a process released a lock that it had not acquired, or had released already."""
    for release in scene.returned("release"):
        same_process = [op for op in scene.operations if op.process == release.process and op is not release]
        acquires = [op for op in same_process if op.f == "acquire" and op.invoked < release.returned]
        if not acquires:
            yield Explanation(
                "released-unheld",
                f"{outcome(release)}, but its process had never started to acquire the lock",
            )
            continue

        # Look for another release between the process's last acquire and this release.
        last_acquired = max(op.returned for op in acquires)
        for other in same_process:
            if other.f == "release" and last_acquired < other.invoked and precedes(other, release):
                yield Explanation(
                    "released-unheld",
                    f"{outcome(release)}, but {named(other)} of the same process had given up the lock before,"
                    " and it had not started to acquire it again",
                )
