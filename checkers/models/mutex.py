"""Models of locks: a plain lock as in Knossos, a reentrant lock, a lock with increasing fencing tokens,
and a semaphore.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Sequence
from itertools import pairwise
from typing import Any

from crosswind.checkers.linear.operations import IMPOSSIBLE, Effect, Model, Operation
from crosswind.checkers.prepare.returns import answer, nothing, unless_false

_REFUSABLE = dict.fromkeys(("acquire", "release"), unless_false(nothing))


def step(state: Any, operation: Operation) -> Any:
    """Allow `acquire` while the lock is free, and `release` while any process holds it."""
    if operation.f == "acquire":
        return IMPOSSIBLE if state else True
    return False if state else IMPOSSIBLE


def fenced_step(state: Any, operation: Operation) -> Any:
    """Apply an operation: `acquire` must return a higher token than all earlier ones, and only the holder may release.

    The state is (the holder or None, the highest token issued).
    """
    holder, token = state
    if operation.f == "release":
        return (None, token) if holder == operation.process else IMPOSSIBLE
    if holder is not None:
        return IMPOSSIBLE
    if operation.crashed:
        return operation.process, token
    return (operation.process, operation.result) if operation.result > token else IMPOSSIBLE


def reentrant_step(state: Any, operation: Operation) -> Any:
    """Allow `acquire` while the lock is free or the same process holds it, and `release` only by the holder.

    The state is (the holder or None, its number of acquires minus its number of releases).
    """
    holder, times = state
    if operation.f == "acquire":
        return (operation.process, times + 1) if holder in (None, operation.process) else IMPOSSIBLE
    if holder != operation.process:
        return IMPOSSIBLE
    return (holder, times - 1) if times > 1 else (None, 0)


def semaphore_step(state: Any, operation: Operation) -> Any:
    """Apply an operation: `acquire` takes one or more permits if enough are left, and `release` gives them back.

    The state is the number of permits left.
    """
    permits = operation.argument or 1
    if operation.f == "release":
        return state + permits
    return state - permits if state >= permits else IMPOSSIBLE


def effects(operations: Sequence[Operation]) -> list[Effect]:
    """Return the dependencies that say which lock operations must be removed together when a history is shrunk.

    An acquire is removed together with the release that follows it in every linearization, and with all operations
    between the two. All other operations must stay. The rest of this text explains why that is sound.

    Consider a moment at which the number of completed acquires is one more than the number of invoked releases.
    The lock is then certainly held, and exactly these acquires and releases have taken effect. With one release less or
    one acquire more, acquires and releases could not alternate.

    These moments divide the history into sections, which no linearization can interleave. Each section has as many
    releases as acquires, except that the first has one more acquire.

    In a section with a single acquire, the release (if any) comes first and the acquire last. Take the acquire of one
    such section, and the release of the next such section. Only whole sections lie between the two. If the acquire,
    the release and those sections are removed, the remaining acquires and releases still alternate.
    """
    # An Effect is (the names that an operation produces, the names that it depends on). Operations that produce and
    # depend on the same name are removed together. With None as its produced names, an operation must stay.
    effects: list[Effect] = [(None, ())] * len(operations)
    # The positions of the operations that are removed together. The first is the acquire, which names the group.
    group: list[int] | None = None
    for number, section in enumerate(_sections(operations)):
        acquires = [position for position in section if operations[position].f == "acquire"]
        # A section with several acquires can neither end a group nor begin one. It joins the current group as a whole.
        if len(acquires) > 1:
            if group is not None:
                group += section
            continue

        # The release of this section ends the current group.
        if group is not None:
            group += [position for position in section if position not in acquires]
            for position in group:
                effects[position] = ((group[0],), (group[0],))

        # The acquire of this section begins the next group. The acquire of the first section begins a group only if
        # that section has no release.
        begins_group = number > 0 or len(section) == 1
        group = list(acquires) if begins_group else None
    return effects


def _sections(operations: Sequence[Operation]) -> list[list[int]]:
    """Split the history at the moments when the lock is certainly held, and return the positions in each section.

    Operations after the last such moment are left out.
    """
    # An acquire counts from its return, and a release from its invocation. So a crashed acquire never counts.
    moments = [
        (op.returned if op.f == "acquire" else op.invoked, position)
        for position, op in enumerate(operations)
        if op.f == "release" or not op.crashed
    ]
    sections: list[list[int]] = []
    section: list[int] = []
    balance = 0  # acquires minus releases
    for _, position in sorted(moments):
        section.append(position)
        balance += 1 if operations[position].f == "acquire" else -1
        if balance == 1:
            sections.append(section)
            section = []
    return sections


def needless(operations: Sequence[Operation]) -> Collection[int]:
    """Return the positions of the crashed acquires and releases that can be removed without changing the verdict.

    Acquires and releases must alternate, which limits how many crashed ones a linearization can use. A release needs an
    acquire before it. A crashed acquire is useful only if a release or a completed acquire comes later.
    If more operations crashed than can be used, the earliest are kept, since they can replace any later ones.
    """
    returned = Counter(op.f for op in operations if not op.crashed)
    crashed: dict[str, list[int]] = {"acquire": [], "release": []}
    for position in sorted(range(len(operations)), key=lambda position: operations[position].invoked):
        if operations[position].crashed:
            crashed[operations[position].f].append(position)
    crashed_acquires = crashed["acquire"]
    crashed_releases = crashed["release"]

    # There can be at most one more acquire than releases, and at most as many releases as acquires.
    useful_acquires = max(0, returned["release"] + len(crashed_releases) + 1 - returned["acquire"])
    possible_acquires = returned["acquire"] + min(useful_acquires, len(crashed_acquires))
    useful_releases = max(0, possible_acquires - returned["release"])
    return {*crashed_acquires[useful_acquires:], *crashed_releases[useful_releases:]}


def holder_effects(operations: Sequence[Operation]) -> list[Effect]:
    """Return which operations must be removed together when shrinking the history of a lock with an owner.

    An acquire is removed together with the matching release of the same process. Other processes get the lock only
    after all acquires have been released, so the remaining history stays valid. If operations of one process overlap,
    none of its operations can be removed, since their order is unknown.
    """
    # An Effect is (the names that an operation produces, the names that it depends on). An acquire and its release
    # share the acquire's position as a name. With None as its produced names, an operation must stay.
    effects: list[Effect] = [(None, ())] * len(operations)
    by_process: defaultdict[int, list[int]] = defaultdict(list)
    for position in sorted(range(len(operations)), key=lambda position: operations[position].invoked):
        by_process[operations[position].process].append(position)

    for positions in by_process.values():
        if any(
            operations[earlier].returned > operations[later].invoked for earlier, later in pairwise(positions)
        ):
            continue
        unreleased: list[int] = []
        for position in positions:
            if operations[position].f == "acquire":
                unreleased.append(position)
                effects[position] = ((position,), (position,))
            elif unreleased:
                acquire = unreleased.pop()
                effects[position] = ((acquire,), (acquire,))
    return effects


def semaphore_effects(operations: Sequence[Operation]) -> list[Effect]:
    """Return which operations of a semaphore may be removed when a history is shrunk.

    Any acquire may be removed, since that only leaves more permits. Releases must stay.
    """
    return [((position,), ()) if op.f == "acquire" else (None, ()) for position, op in enumerate(operations)]


MUTEX = Model(
    "mutex",
    "a lock: acquire and release",
    False,
    step,
    functions=frozenset({"acquire", "release"}),
    effects=effects,
    needless=needless,
    returns=_REFUSABLE,
)
REENTRANT_MUTEX = Model(
    "reentrant-mutex",
    "a lock that its holder may acquire again: acquire and release",
    (None, 0),
    reentrant_step,
    functions=frozenset({"acquire", "release"}),
    effects=holder_effects,
    by_process=True,
    returns=_REFUSABLE,
)
SEMAPHORE = Model(
    "semaphore",
    "a semaphore with one permit, or as many as --initial says: acquire and release",
    1,
    semaphore_step,
    functions=frozenset({"acquire", "release"}),
    blind=frozenset({"release"}),
    effects=semaphore_effects,
    returns=_REFUSABLE,
)
FENCED_MUTEX = Model(
    "fenced-mutex",
    "a lock whose holders get growing fencing tokens: acquire and release",
    (None, -1),
    fenced_step,
    functions=frozenset({"acquire", "release"}),
    effects=holder_effects,
    by_process=True,
    returns=_REFUSABLE | {"acquire": unless_false(answer)},
)
