"""Repeats the final reads of a system whose reads may be stale, until they show all writes or the time is up.

Whether a read is too old can depend on all operations of its key, and on the other nodes' answers. So the workload's
checker decides, and no simpler rule that might accept a read which the checker later rejects.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace

from crosswind.checkers.history import History, HistoryError
from crosswind.checkers.run_facts import FinalReads
from crosswind.checkers.runs.stale_reads import OF_FRESH_READS, rejects_final_reads
from crosswind.harness.clients.load import Load
from crosswind.harness.clock import now_s

# The pause between two rounds doubles, because each round reads all keys at all nodes.
FIRST_PAUSE_S = 0.25


class CatchingUp:
    """The final reads of one workload whose reads may be stale.

    is_data_missing: whether the latest round of reads lacked a write
    """

    def __init__(self, load: Load) -> None:
        self._load = load
        workload = load.workload
        self._checkers = [name for name in (*workload.checkers, workload.model) if name in OF_FRESH_READS]
        self.is_data_missing = False

    async def final_reads(self, read_all: Callable[[], Awaitable[FinalReads]], within_s: float) -> FinalReads:
        """Return the first round of `read_all` that lacks no write, or else the first that began after `within_s`."""
        deadline_s = now_s() + within_s
        pause_s = FIRST_PAUSE_S
        while True:
            is_last_round = now_s() >= deadline_s
            reads = await read_all()
            if is_last_round or not self._checkers:
                return reads
            self.is_data_missing = await asyncio.to_thread(self._lacks_writes, reads)
            if not self.is_data_missing:
                return reads
            await asyncio.sleep(max(0.0, min(pause_s, deadline_s - now_s())))
            pause_s *= 2

    def _lacks_writes(self, reads: FinalReads) -> bool:
        prefix = self._load.prefix
        ops = [
            replace(op, f=op.f.removeprefix(prefix))
            for op in self._load.recorder.recorded()
            if op.f.startswith(prefix)
        ]
        history = History(ops, facts={"final_reads": reads})
        try:
            return any(rejects_final_reads(name, history) for name in self._checkers)
        except HistoryError:
            return False  # More reads cannot mend that. The run's verdict will report it.
