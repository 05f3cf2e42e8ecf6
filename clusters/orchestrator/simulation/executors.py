"""The part of a simulated worker that runs jobs: the real executor and the real attempts, without processes.

An attempt is blocking code, so it cannot wait on the virtual clock. It runs in one instant, in which it does all its
reads. Its uploads, removals and report are only noted. They then happen one by one, as events, so a kill or a pause
can come between any two of them.
"""

from __future__ import annotations

import asyncio
import io
import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import IO, Any

from crosswind.clusters.orchestrator.simulation.draws import Draws
from crosswind.clusters.orchestrator.simulation.store import SimBucket
from crosswind.clusters.orchestrator.simulation.stub import SimConversation
from crosswind.system.orchestrator.jobs.client import WorkClient
from crosswind.system.orchestrator.mapreduce.attempt import Attempt, Outcome
from crosswind.system.orchestrator.mapreduce.bucket import ObjectInfo
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.worker.children import Children
from crosswind.system.orchestrator.worker.executor import Executor

# The ranges of milliseconds that an attempt computes, and that one request to the store takes.
COMPUTE_MS = (20, 300)
STORE_MS = (5, 150)
# One in so many attempts is a straggler, and takes this long.
STRAGGLER_EVERY = 25
STRAGGLER_MS = (1000, 4000)
# One in so many uploads ends with an error. Half of these have stored their object all the same.
FAILED_UPLOAD_EVERY = 12
# The same for stored runs without the knob `varies_jobs`.
RARELY_FAILED_UPLOAD_EVERY = 40
# After one in so many uploads the whole worker stalls, as when it swaps, and often for longer than its lease.
STALL_EVERY = 40
STALL_MS = (1000, 3000)


class SimExecutor:
    """One run of a worker's executor, from the worker's start to its end.

    conversations: {node: the worker's connection to it}
    """

    def __init__(
        self,
        worker: str,
        cluster_id: str,
        conversations: Mapping[str, SimConversation],
        bucket: SimBucket,
        draws: Draws,
        failed_upload_every: int = RARELY_FAILED_UPLOAD_EVERY,
    ) -> None:
        self._gate = _Gate()
        pausable: dict[str, Any] = {
            node: _PausableConversation(conversation, self._gate)
            for node, conversation in conversations.items()
        }
        addresses = {node: node for node in conversations}
        leader = WorkClient(addresses, cluster_id=cluster_id, converse=lambda node, _: pausable[node])
        self._children = _SimChildren(bucket, draws, self._gate, failed_upload_every)
        self._task = asyncio.create_task(Executor(worker, leader, self._children, accepts_code=False).run())

    def pause(self) -> None:
        """Hold back all that the worker does. It keeps its attempt, and goes on with it after `resume`."""
        self._gate.is_open.clear()

    def resume(self) -> None:
        self._gate.is_open.set()

    def kill(self) -> None:
        self._task.cancel()
        self._children.end_child()


class _Gate:
    """What a worker passes before and after each of its steps. It holds the worker during a pause or a stall."""

    def __init__(self) -> None:
        self.is_open = asyncio.Event()
        self.is_open.set()
        self._now_s = asyncio.get_running_loop().time
        self._stalled_until_s = 0.0

    def stall(self, seconds: float) -> None:
        self._stalled_until_s = self._now_s() + seconds

    async def wait(self) -> None:
        if self._now_s() < self._stalled_until_s:
            await asyncio.sleep(self._stalled_until_s - self._now_s())
        await self.is_open.wait()


class _PausableConversation:
    def __init__(self, conversation: SimConversation, gate: _Gate) -> None:
        self._conversation = conversation
        self._gate = gate

    async def ask(self, method: str, message: Any, timeout_s: float) -> Any:
        await self._gate.wait()
        response = await self._conversation.ask(method, message, timeout_s)
        await self._gate.wait()
        return response


class _SimChildren(Children):
    """Runs each attempt as a task of the virtual loop."""

    def __init__(self, bucket: SimBucket, draws: Draws, gate: _Gate, failed_upload_every: int) -> None:
        self._failed_upload_every = failed_upload_every
        self._bucket = bucket
        self._draws = draws
        self._gate = gate
        self._child: asyncio.Task[None] | None = None

    async def run(self, assignment: pb.Assignment) -> Outcome:
        self.end_child()
        outcome: asyncio.Future[Outcome] = asyncio.get_running_loop().create_future()
        self._child = asyncio.create_task(self._attempt(assignment, outcome))
        self._child.add_done_callback(_end_run_on_error)
        return await asyncio.shield(outcome)

    async def discard(self, assignment: pb.Assignment) -> None:
        await self._take(STORE_MS)
        # The removal succeeds in only half of the cases. The real worker does not insist on it, and a store that has
        # made the attempt fail often makes the removal fail too.
        if self._draws.below(2):
            self._bucket.remove(info.key for info in self._bucket.objects(assignment.attempt_prefix))

    async def wait(self) -> None:
        if self._child is not None:
            await asyncio.wait([self._child])

    async def kill(self) -> None:
        self.end_child()

    async def close(self) -> None:
        self.end_child()

    def end_child(self) -> None:
        if self._child is not None:
            self._child.cancel()
            self._child = None

    async def _attempt(self, assignment: pb.Assignment, outcome: asyncio.Future[Outcome]) -> None:
        is_straggler = self._draws.below(STRAGGLER_EVERY) == 0
        await self._take(STRAGGLER_MS if is_straggler else COMPUTE_MS)
        if slow_s := self._slow_s(assignment):
            await asyncio.sleep(slow_s)
            await self._gate.wait()
        notes = _Notes(self._bucket)
        Attempt(_for_this_process(assignment), notes, notes.report).run()

        for step in notes.steps:
            if isinstance(step, pb.Result):
                step.ClearField("seconds")  # it is real time, which differs from run to run
                step.ClearField("lines_read")  # a longer log entry would change the steps of stored schedules
            if isinstance(step, pb.Result | pb.Failure):
                outcome.set_result(step)
            elif not await self._change_store(step):
                if not outcome.done():
                    outcome.set_result(pb.Failure(message="the object store did not answer in time"))
                return

    def _slow_s(self, assignment: pb.Assignment) -> float:
        """Return how long the built-in job `records` would sleep at the slow record in this attempt's split."""
        arguments = json.loads(assignment.program.arguments or "{}")
        split = assignment.split
        lines = self._bucket.contents.get(split.key, b"")[split.start : split.end].decode().splitlines()
        return float(arguments["slow_s"]) if arguments.get("slow_at") in lines else 0.0

    async def _change_store(self, change: Callable[[], None]) -> bool:
        """Let a request to the store take its time. Return whether the store has confirmed it."""
        await self._take(STORE_MS)
        is_confirmed = self._draws.below(self._failed_upload_every) != 0
        # A request that the store has not confirmed still takes effect in half of the cases.
        if is_confirmed or self._draws.below(2):
            change()
        if self._draws.below(STALL_EVERY) == 0:
            self._gate.stall(self._draws.between(*STALL_MS) / 1000)
        return is_confirmed

    async def _take(self, range_ms: tuple[int, int]) -> None:
        await asyncio.sleep(self._draws.between(*range_ms) / 1000)
        await self._gate.wait()


class _Notes:
    """A bucket that passes reads on. It notes its changes and the attempt's report, in order."""

    def __init__(self, bucket: SimBucket) -> None:
        self._bucket = bucket
        self.steps: list[Callable[[], None] | Outcome] = []

    def read(self, key: str, start: int = 0, end: int | None = None, *, etag: str = "") -> Iterator[bytes]:
        return self._bucket.read(key, start, end, etag=etag)

    def objects(self, prefix: str) -> list[ObjectInfo]:
        return self._bucket.objects(prefix)

    def write(self, key: str, content: IO[bytes]) -> None:
        self.steps.append(partial(self._bucket.write, key, io.BytesIO(content.read())))

    def remove(self, keys: Iterable[str]) -> None:
        self.steps.append(partial(self._bucket.remove, list(keys)))

    def report(self, outcome: Outcome) -> None:
        self.steps.append(outcome)


def _for_this_process(assignment: pb.Assignment) -> pb.Assignment:
    """Return the assignment without the arguments that make the built-in job `records` sleep in real time, or exit."""
    arguments = json.loads(assignment.program.arguments or "{}")
    for name in ("map_delay_s", "reduce_delay_s", "slow_s"):
        arguments.pop(name, None)
    if "exit_at" in arguments:
        arguments["fail_at"] = arguments.pop("exit_at")
    changed = pb.Assignment()
    changed.CopyFrom(assignment)
    changed.program.arguments = json.dumps(arguments)
    return changed


def _end_run_on_error(child: asyncio.Task[None]) -> None:
    """Raise a child's exception in the loop. Otherwise its attempt would only seem to take forever."""
    if not child.cancelled():
        child.result()
