"""Records Raft's messages beside a running cluster."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any

from crosswind._raft_messages import MESSAGES_FILE, InstallSnapshot, Line, Message, encode_line
from crosswind._raft_replication import Replication
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.wire.declaration import Declaration
from crosswind.clusters.wire.interception import Interception, Parcel
from crosswind.clusters.wire.remedy import Remedy
from crosswind.clusters.wire.transcript import Transcript

_FILE = Path(MESSAGES_FILE).name
# A shorter interval costs more requests. A longer one delays the clients for longer while a batch is decoded.
_INTERVAL_S = 0.05
# During a scenario, each message waits for the next request. So this interval adds to the delay of the links.
_INTERCEPTING_INTERVAL_S = 0.005
# While the nodes are silent, a request waits this long for traffic. A leader's silence shows that much later.
_MAX_WAIT_S = 0.2
# The rules hold a whole recording in memory, so that of a long run ends at this size.
MAX_STORED_BYTES = 2**28
# If nodes have sent only unreadable traffic for this long, it is probably Raft's. Otherwise it would still be a gap.
_MAX_UNREADABLE_NS = 3 * 10**9
_MAY_BYPASS = (
    "the nodes must use TCP, and dial each other's `address`. If a node advertises the address that it binds, add"
    ' `network = "hosts"` to the class'
)


class RaftRecorder:
    """Takes the captured traffic regularly, and keeps its messages in a file in `folder`.

    It also implements the protocol RaftLinks of nemesis/raft/ports.py, unless the traffic is only sniffed.
    """

    def __init__(self, declaration: Declaration, folder: Path) -> None:
        self.nodes = list(declaration.ports)
        self._has_decode = declaration.raft.decode is not None
        self._lines: list[Line] = []
        self.snapshots: Counter[str] = Counter()  # {node: how many messages with a snapshot it was given}
        self.transcript = Transcript(declaration, self._add_line)
        self._path = folder / _FILE
        self._is_full = False
        self._replication = Replication()
        self._replication.last_dialed_ns = self.transcript.last_dialed_ns
        self._take: Callable[..., Awaitable[Any]] | None = None
        self._failed_take: Callable[..., Awaitable[Any]] | None = None
        self._following: asyncio.Task[None] | None = None
        self._reading = asyncio.Lock()
        self._end_wait: Callable[[], None] | None = None
        self._is_waiting = False
        # How many callers want the lock. No request waits for traffic meanwhile.
        self._reader_count = 0

    @property
    def voters(self) -> tuple[str, ...]:
        return self.transcript.voters.current()

    def start(self, take: Callable[..., Awaitable[Any]], end_wait: Callable[[], None] | None = None) -> None:
        """Begin to record.

        take:     returns the next batch of a capture. During a scenario, it gets `orders`
        end_wait: makes `take` return at once. If it is given, `take` may get `wait_s`, the time to wait for traffic
        """
        self._end_wait = end_wait
        self._path.write_bytes(b"")
        self._take = take
        self._following = asyncio.create_task(self._follow())

    def follow(self) -> Replication:
        return self._replication

    def stop(self) -> None:
        self._take = None
        if self._following:
            self._following.cancel()

    async def catch_up(self) -> None:
        """Read all traffic up to now."""
        # A batch that was asked for must be read, even if the caller is cancelled.
        await asyncio.shield(self._catch_up())

    async def intercept(self, on_parcel: Callable[[Parcel], None]) -> None:
        async with self.paused():
            self.transcript.interception = Interception(on_parcel, self._stop_waiting)
        # The proxies have let the messages pass that they saw before these first orders.
        await self.catch_up()

    async def stop_intercepting(self) -> None:
        self.transcript.interception = None
        await self.catch_up()
        if self._failed_take:
            # The recording has ended, but only a request without orders makes the proxies pass everything again.
            await self._failed_take()

    def check(self, *, expects_messages: bool) -> None:
        """Raise ClusterError if the mapping is unclear, or if messages are overdue and traffic was not understood."""
        transcript = self.transcript
        if transcript.refusal:
            raise ClusterError(f"Raft: {transcript.refusal}")
        if transcript.has_seen_leader():
            return
        unreadable = transcript.unreadable
        is_from_nodes = unreadable and (unreadable.sender or not transcript.message_count)
        is_overdue = unreadable and transcript.until_ns - unreadable.time_ns > _MAX_UNREADABLE_NS
        if is_from_nodes and is_overdue and not transcript.shared_ports.awaits_prefix:
            raise ClusterError(f"Raft: {self.summary()}")
        if expects_messages and not transcript.message_count and self._why_unread():
            raise ClusterError(f"Raft: {self.summary()}")

    async def is_confirmed(self) -> bool:
        """Return whether further messages would add nothing to `check_confirmed`."""
        await self.catch_up()
        return (
            len(self.voters) == 1 or self.transcript.obstacle() is not None or self.transcript.is_confirmed()
        )

    def check_confirmed(self) -> None:
        """Raise ClusterError unless the messages fit what has happened: a node leads, and operations have succeeded."""
        if len(self.voters) == 1:
            return
        if reason := self.transcript.obstacle() or self.transcript.misfit():
            raise ClusterError(f"Raft: {reason}")
        if field := self.transcript.mapping.unread_field:
            remedy = Remedy(fields={f"Entry.{field}": "command"})
            raise ClusterError(
                f'Raft: no entry has a known command; write {remedy}, or None in place of "command"'
            )
        if self.transcript.message_count and not self.transcript.has_seen_leader():
            raise ClusterError(
                f"Raft: operations succeed, but no call is read as AppendEntries; {self.summary()}"
            )
        if not self.transcript.message_count:
            raise ClusterError(f"Raft: operations succeed, but {self.summary()}")

    def summary(self) -> str:
        """Say what has been read, for a user who waits for a leader."""
        transcript = self.transcript
        count = f"{transcript.message_count or 'no'} messages of Raft were read between the nodes"
        remedy = self._why_unread() or (None if transcript.message_count else _MAY_BYPASS)
        return "; ".join(filter(None, [count, *transcript.mapping.describe(), remedy]))

    def _why_unread(self) -> str | None:
        """Return what may hide Raft's messages, with a remedy."""
        transcript = self.transcript
        if gap := next(iter(transcript.gaps.values()), transcript.unreadable):
            return gap.reason
        if transcript.mapping.unknown_call is not None:
            return transcript.mapping.remedy_for_unknown_call()
        if self._has_decode and transcript.byte_count and not transcript.call_count:
            return f"`decode` found no message in {transcript.byte_count:,} bytes; check where a message ends"
        return None

    @contextlib.asynccontextmanager
    async def paused(self) -> AsyncIterator[None]:
        """Read all traffic up to now, and no more until the block ends."""
        await self.catch_up()
        async with self._locked():
            yield

    async def save(self, into: Path) -> None:
        """Write the recording so far into the folder of the nodes' logs."""
        if self._following is None:
            return
        if self._following.done() and not self._following.cancelled():
            self._following.result()  # This raises an error of our own.
        async with self.paused():
            into.mkdir(parents=True, exist_ok=True)
            await asyncio.to_thread(shutil.copyfile, self._path, into / _FILE)
            if not self._is_full:
                _append(into / _FILE, [*self._lines, *self.transcript.last_lines()])

    async def _follow(self) -> None:
        has_more = False
        while self._take:
            if not has_more:
                await asyncio.sleep(_INTERCEPTING_INTERVAL_S if self.transcript.interception else _INTERVAL_S)
            async with self._reading:
                has_more = await self._read_batch(may_wait=not self._reader_count)

    async def _catch_up(self) -> None:
        async with self._locked():
            # A request that was under way had older orders, so at least one more must follow.
            now_ns = time.monotonic_ns()
            while self._take and self.transcript.until_ns < now_ns:
                await self._read_batch(may_wait=False)

    @contextlib.asynccontextmanager
    async def _locked(self) -> AsyncIterator[None]:
        """Take the lock from `_follow`, which may hold it while it waits for traffic."""
        self._reader_count += 1
        self._stop_waiting()
        try:
            async with self._reading:
                yield
        finally:
            self._reader_count -= 1

    def _stop_waiting(self) -> None:
        if self._is_waiting and self._end_wait:
            self._is_waiting = False
            self._end_wait()

    async def _read_batch(self, *, may_wait: bool) -> bool:
        """Read and store the next batch. Return whether another one is ready."""
        if self._take is None:
            return False
        try:
            batch = await self._next_batch(self._take, may_wait)
            self.transcript.feed(batch)
            self._store()
        except Exception as error:
            # Bytes are missing now, so no later ones can be decoded.
            self._failed_take = self._take
            self._take = None
            self.transcript.note_gap(self.transcript.until_ns, f"the recording ended early: {error}")
            if not isinstance(error, ClusterError | OSError):
                raise
            return False
        return bool(batch["has_more"])

    async def _next_batch(self, take: Callable[..., Awaitable[Any]], may_wait: bool) -> Any:
        if interception := self.transcript.interception:
            take = partial(take, orders=interception.take_orders())
        if not (may_wait and self._end_wait):
            return await take()
        self._is_waiting = True
        try:
            return await take(wait_s=_MAX_WAIT_S)
        finally:
            self._is_waiting = False

    def _add_line(self, line: Line) -> None:
        self._lines.append(line)
        if isinstance(line, Message):
            self._replication.add(line)
        if isinstance(line, Message) and isinstance(line.body, InstallSnapshot) and line.passed_ns:
            self.snapshots[line.receiver] += 1

    def _store(self) -> None:
        if self._lines and not self._is_full and _append(self._path, self._lines) > MAX_STORED_BYTES:
            note = f"only the first {self.transcript.message_count:,} messages were recorded"
            _append(self._path, list(self.transcript.last_lines(note)))
            self._is_full = True
        self._lines.clear()


def _append(path: Path, lines: list[Line]) -> int:
    """Append lines to a file, and return its size."""
    with path.open("ab") as file:
        file.write(b"".join(map(encode_line, lines)))
        return file.tell()
