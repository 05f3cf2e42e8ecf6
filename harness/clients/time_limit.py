"""Tells a run when a Raft has had all the time that the checkers of liveness will allow it."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from crosswind.checkers.host import Met, judge
from crosswind.checkers.words import NS_PER_S

# The checkers begin a wait a little later than the run does, and they know the host's lag of its last moments.
_MARGIN_NS = NS_PER_S // 2


@dataclass(frozen=True)
class TimeLimit:
    """Implements the protocol of the same name in nemesis/raft/ports.py.

    lag_file: where the host's lag is being recorded; None in the simulator
    """

    seconds: float
    has_pre_vote: bool
    has_check_quorum: bool
    now_ns: Callable[[], int]
    lag_file: Path | None

    def start(self, share: float = 1.0) -> Callable[[], bool]:
        limit_ns = int(share * self.seconds * NS_PER_S) + _MARGIN_NS
        start_ns = self.now_ns()
        next_check_ns = start_ns + limit_ns

        def is_over() -> bool:
            nonlocal next_check_ns
            now_ns = self.now_ns()
            if now_ns <= next_check_ns:
                return False
            if judge(self._lag(), start_ns, now_ns, limit_ns) in (Met.LATE, Met.HOST_TOO_SLOW):
                return True
            next_check_ns = now_ns + _MARGIN_NS
            return False

        return is_over

    def _lag(self) -> list[tuple[int, int]]:
        if self.lag_file is None or not self.lag_file.exists():
            return []
        lag = []
        for line in self.lag_file.read_text().splitlines():
            with contextlib.suppress(ValueError):  # The last line may be half written.
                time_ns, lag_ns = json.loads(line)
                lag.append((time_ns, lag_ns))
        return lag
