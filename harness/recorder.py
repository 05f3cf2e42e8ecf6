"""Writes the history: the only place that makes operations and reads the clock for them."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from crosswind.checkers.history import NEMESIS, Op, OpType
from crosswind.reports.measure import outcome_of


@dataclass
class Recorder:
    """Operations in the order in which they were recorded.

    now_ns: the run's clock
    counts, outcomes: the client completions by type, and by outcome as reports count them
    """

    now_ns: Callable[[], int] = time.monotonic_ns
    ops: list[Op] = field(default_factory=list)
    counts: Counter[str] = field(default_factory=Counter)
    outcomes: Counter[str] = field(default_factory=Counter)

    def invoke(self, process: int, f: str, value: Any, node: str | None) -> Op:
        return self._record(process, "invoke", f, value, node)

    def complete(
        self,
        process: int,
        kind: OpType,
        f: str,
        value: Any,
        node: str | None,
        *,
        error: str | None = None,
        witness: int | None = None,
    ) -> Op:
        self.counts[kind] += 1
        self.outcomes[outcome_of(kind, error)] += 1
        return self._record(process, kind, f, value, node, error, witness)

    def nemesis(self, kind: OpType, name: str, value: dict[str, Any], error: str | None = None) -> None:
        self._record(NEMESIS, kind, name, value, error=error)

    def _record(
        self,
        process: Any,
        kind: OpType,
        f: str,
        value: Any,
        node: str | None = None,
        error: str | None = None,
        witness: int | None = None,
    ) -> Op:
        self.ops.append(Op(len(self.ops), self.now_ns(), process, kind, f, value, node, error, witness))
        return self.ops[-1]
