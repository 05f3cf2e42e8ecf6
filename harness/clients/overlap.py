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

# A workload's own write may show late, but only once. So this many writes in a row must each change the answer.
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
        self._seen_answers: set[str] = set()

    async def has_news(self) -> bool:
        """Read until an answer repeats, and return whether any answer was new. Raises SharedDataError.

        If the answers never repeat, they prove nothing, and the result is False.
        """
        answers_before = len(self._seen_answers)
        read = self.load.workload.probe()
        if not read:
            return False

        for _ in range(MOST_READS):
            answer = await self._caller.ask(*read)
            if answer.type == "ok":
                if self.load.workload.is_foreign(answer.value):
                    other_loads = [load for load in self.load.loads if load is not self.load]
                    raise _shared_data_error(other_loads, self.load, FOREIGN)
                if repr(answer.value) in self._seen_answers:
                    return len(self._seen_answers) > answers_before
                self._seen_answers.add(repr(answer.value))
            elif answer.error in self.load.workload.declines:
                # A decline is a normal answer without data, such as "the queue is empty", so there is no more to read.
                return len(self._seen_answers) > answers_before
        return False


async def expect_apart(calls: Mapping[Load, RollCall], deadline_s: float) -> None:
    """Raise SharedDataError if the writes of one workload change what another reads."""
    async with contextlib.AsyncExitStack() as stack:
        readers = [
            _Reader(load, await stack.enter_async_context(roll_call.caller()))
            for load, roll_call in calls.items()
        ]
        await _readers_with_news(readers)  # The first reads only learn what is already there.

        # The workloads take turns, and each writes once. If another workload then reads something new, every workload
        # that has written so far is a suspect, because a write may become visible late.
        suspects: list[Load] = []  # The latest writer comes first.
        for current in readers:
            suspects.insert(0, current.load)
            await current.load.command(deadline_s)
            is_last_write = current is readers[-1]
            # A write that becomes visible late is noticed in a later turn. No turn follows the last write, so wait
            # a moment for that write.
            await asyncio.sleep(SHOWS_WITHIN_S if is_last_write else 0)

            for reader in await _readers_with_news(readers):
                if reader is current:
                    continue
                for writer in suspects:
                    if writer is not reader.load and await _writes_change_reads(writer, reader, deadline_s):
                        raise _shared_data_error([writer], reader.load, CHANGED)


async def _readers_with_news(readers: Sequence[_Reader]) -> list[_Reader]:
    async with asyncio.TaskGroup() as group:
        reads = [group.create_task(reader.has_news()) for reader in readers]
    return [reader for reader, read in zip(readers, reads, strict=True) if read.result()]


async def _writes_change_reads(writer: Load, reader: _Reader, deadline_s: float) -> bool:
    for _ in range(PROOFS):
        await writer.command(deadline_s)
        await asyncio.sleep(SHOWS_WITHIN_S)
        if not await reader.has_news():
            return False
    return True


def _shared_data_error(writers: Sequence[Load], reader: Load, template: str) -> SharedDataError:
    """Record in the run's facts which workloads share data, and return the error to raise."""
    names = (*(writer.workload.name for writer in writers), reader.workload.name)
    reason = template.format(writer=names[0], reader=names[-1])
    reader.facts["shared_data"] = list(names)
    return SharedDataError(
        f"{listed(names)} cannot share a run: {reason}. Make the Client keep their data apart,"
        f" or run each workload separately with --workload={','.join(names)}",
        names,
    )
