"""Runs drains: final reads that repeat until no data is left, such as polling a log to its end."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Any, Protocol

from crosswind.checkers.history import Op
from crosswind.clusters.user.clients.threads import sleep
from crosswind.workloads.workload import Drain, Operation, Reads, Stalled

# The pauses after an answer that has no new data, and after a failure.
EMPTY_PAUSE_S = 0.02
FAILED_PAUSE_S = 0.25


class Asking(Protocol):
    """A client that runs one operation at a time. invocation: the history index of its last invocation"""

    invocation: int

    async def ask_drawn(self, draw: Callable[[Any], Operation]) -> Op: ...


@dataclass
class Drained:
    """The result of a drain.

    ops: the history indices of its successful invocations. unfinished: why it did not finish, or "" if it finished
    """

    ops: list[int] = field(default_factory=list)
    unfinished: str = ""
    refused: bool = False


async def run_drain(
    drain: Drain,
    caller: Asking,
    *,
    declines: Collection[str],
    within_s: float,
    now_s: Callable[[], float],
    is_refusal: Callable[[Op], bool] = lambda answer: False,
) -> Drained:
    """Run a drain until it has read everything.

    A drain is a generator that yields operations and is sent their results. After a failed operation, the client is
    replaced, so the drain starts again from its beginning.

    declines:   the errors that count as normal answers
    is_refusal: returns whether an answer is a follower's refusal. Followers are not required to serve reads
    """
    drained = Drained()
    deadline_s = now_s() + within_s
    last_error = ""
    reads: Reads | None = None
    answer: Op | None = None

    def next_operation(client: Any) -> Operation:
        """Give the last answer to the drain's generator, and return the operation that it asks for next."""
        nonlocal reads
        try:
            if reads is None or answer is None:
                reads = drain(client)
                return next(reads)
            return reads.send(answer.value if answer.type == "ok" else None)
        except StopIteration:
            raise _Done from None

    while now_s() < deadline_s:
        previous_answer = answer
        try:
            answer = await caller.ask_drawn(next_operation)
        except _Done:
            return drained
        except Stalled as stalled:
            drained.unfinished = f"{stalled}{last_error}"
            return drained

        if answer.type == "ok":
            drained.ops.append(caller.invocation)
            # An answer that repeats has brought no new data, so wait a moment before the next read.
            is_repeated = previous_answer is not None and (
                (previous_answer.f, previous_answer.value) == (answer.f, answer.value)
            )
            if is_repeated:
                await sleep(EMPTY_PAUSE_S)
        elif answer.error in declines:
            await sleep(EMPTY_PAUSE_S)
        elif is_refusal(answer):
            drained.refused = True
            return drained
        else:
            reads = None  # The next operation starts the drain again.
            last_error = f"; the last error: {answer.f}: {answer.error}"
            await sleep(FAILED_PAUSE_S)
    drained.unfinished = f"it took over {within_s:.0f} s; raise catch_up_s if it needs longer{last_error}"
    return drained


class _Done(Exception):
    """The drain has no further operation."""
