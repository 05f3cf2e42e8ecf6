"""Detects, before any fault, whether a client uses the same data for two workloads.

For example, a client may generate ids by incrementing its counter, or may watch all keys. Each workload is then correct
alone, but together they would make the system look broken. So the workloads write one at a time, while the others read.
A client that lists all keys is a special case, because overwriting a key does not change the list. In that case, the
overlap is detected when the other workload's key appears in the list.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping, Sequence

from crosswind.checkers.words import listed
from crosswind.harness.clients.load import Caller, Load
from crosswind.harness.clients.roll_call import RollCall
from crosswind.harness.errors import SharedDataError

# A workload's own write may show late, but only once. So many writes in a row must each change the answer.
PROOFS = 3
SHOWS_WITHIN_S = 0.2
MOST_READS = 12
CHANGED = "writes of {writer} change what {reader} reads"
FOREIGN = "{reader} reads data that it never wrote"


class _Reader:
    """One workload's view of its data."""

    def __init__(self, load: Load, caller: Caller) -> None:
        self.load = load
        self._caller = caller
        self._seen: set[str] = set()

    async def has_news(self) -> bool:
        """Read until an answer repeats, and return whether any answer was new. Raises SharedDataError.

        If the answers never repeat, they prove nothing, and the result is False.
        """
        known = len(self._seen)
        read = self.load.workload.probe()
        if not read:
            return False
        for _ in range(MOST_READS):
            answer = await self._caller.ask(*read)
            if answer.type == "ok":
                if self.load.workload.is_foreign(answer.value):
                    raise _refusal([it for it in self.load.loads if it is not self.load], self.load, FOREIGN)
                if repr(answer.value) in self._seen:
                    return len(self._seen) > known
                self._seen.add(repr(answer.value))
            elif answer.error in self.load.workload.declines:
                return len(self._seen) > known
        return False


async def expect_apart(calls: Mapping[Load, RollCall], deadline_s: float) -> None:
    """Raise SharedDataError if the writes of one workload change what another reads."""
    async with contextlib.AsyncExitStack() as stack:
        readers = [
            _Reader(load, await stack.enter_async_context(call.caller())) for load, call in calls.items()
        ]
        await _with_news(readers)
        writers: list[Load] = []
        for own in readers:
            writers.insert(0, own.load)
            await own.load.command(deadline_s)
            await asyncio.sleep(SHOWS_WITHIN_S * (own is readers[-1]))
            for reader in await _with_news(readers):
                for writer in writers if reader is not own else ():
                    if writer is not reader.load and await _changes(writer, reader, deadline_s):
                        raise _refusal([writer], reader.load, CHANGED)


async def _with_news(readers: Sequence[_Reader]) -> list[_Reader]:
    async with asyncio.TaskGroup() as group:
        reads = [group.create_task(reader.has_news()) for reader in readers]
    return [reader for reader, read in zip(readers, reads, strict=True) if read.result()]


async def _changes(writer: Load, reader: _Reader, deadline_s: float) -> bool:
    for _ in range(PROOFS):
        await writer.command(deadline_s)
        await asyncio.sleep(SHOWS_WITHIN_S)
        if not await reader.has_news():
            return False
    return True


def _refusal(writers: Sequence[Load], reader: Load, why: str) -> SharedDataError:
    names = (*(writer.workload.name for writer in writers), reader.workload.name)
    why = why.format(writer=names[0], reader=names[-1])
    reader.facts["shared_data"] = list(names)
    return SharedDataError(
        f"{listed(names)} cannot share a run: {why}. Make the Client keep their data apart,"
        f" or run each workload separately with --workload={','.join(names)}",
        names,
    )
