"""Splits the history of a run with several workloads. Operation names start with the workload, as in "set/add"."""

from __future__ import annotations

from dataclasses import replace
from typing import cast

from crosswind.checkers.history import NEMESIS, History, Op
from crosswind.checkers.run_facts import RunFacts

# Between the names of workloads in a plan.
AND = "+"
# Facts of the whole run that do not hold for one of its workloads.
_OF_THE_WHOLE = ("workloads", "local")


def prefix_of(workload: str) -> str:
    return f"{workload}/"


def workloads_of(history: History) -> list[str]:
    """Return the names of the workloads that share the history, or an empty list if it has only one workload."""
    return list(map(str, history.facts.get("workloads") or ()))


def part_of(history: History, workload: str) -> History:
    """Return one workload's part of a shared history, as if it had run alone.

    The part has that workload's operations and facts, and all faults. Operations keep their indices.
    """
    kept: dict[str, History] = vars(history).setdefault("_parts", {})
    if workload not in kept:
        prefix = prefix_of(workload)
        ops = [
            op if op.process == NEMESIS else _named(op, op.f.removeprefix(prefix))
            for op in history.ops
            if op.process == NEMESIS or op.f.startswith(prefix)
        ]
        facts = cast(RunFacts, {name: it for name, it in history.facts.items() if name not in _OF_THE_WHOLE})
        kept[workload] = replace(history, ops=ops, facts=facts | history.facts["workloads"][workload])
        vars(kept[workload])["_whole"] = history
    return kept[workload]


def whole_of(history: History) -> History:
    """Return the full history that `part_of` took this history from, or the history itself if it is not a part."""
    whole: History = vars(history).get("_whole", history)
    return whole


def _named(op: Op, f: str) -> Op:
    return Op(op.index, op.time_ns, op.process, op.type, f, op.value, op.node, op.error, op.witness)
