"""Splits the history of a run with several workloads. Operation names start with the workload, as in "set/add"."""

from __future__ import annotations

from dataclasses import replace
from typing import cast

from crosswind.checkers.history import NEMESIS, History, Op
from crosswind.checkers.run_facts import RunFacts

# Between the names of workloads in a plan.
AND = "+"
# Facts of the whole run that do not hold for one of its workloads.
_FACTS_OF_WHOLE_RUN = ("workloads", "local")


def prefix_of(workload: str) -> str:
    return f"{workload}/"


def workloads_of(history: History) -> list[str]:
    """Return the names of the workloads that share the history, or an empty list if it has only one workload."""
    return list(map(str, history.facts.get("workloads") or ()))


def part_of(history: History, workload: str) -> History:
    """Return one workload's part of a history that several workloads share, as if it had run alone.

    The part has that workload's operations and facts, and all faults. Operations keep their indices.
    """
    # The parts are cached on the history. It is frozen, so the cache is stored through `vars`.
    parts: dict[str, History] = vars(history).setdefault("_parts", {})
    if workload in parts:
        return parts[workload]

    # In a shared history, the name of each operation begins with a prefix that names its workload.
    prefix = prefix_of(workload)
    ops = []
    for op in history.ops:
        if op.process == NEMESIS:
            ops.append(op)
        elif op.f.startswith(prefix):
            ops.append(_renamed(op, op.f.removeprefix(prefix)))

    common_facts = cast(
        RunFacts, {name: value for name, value in history.facts.items() if name not in _FACTS_OF_WHOLE_RUN}
    )
    part = replace(history, ops=ops, facts=common_facts | history.facts["workloads"][workload])
    vars(part)["_whole"] = history  # `whole_of` reads this.
    parts[workload] = part
    return part


def whole_of(history: History) -> History:
    """Return the full history that `part_of` took this history from, or the history itself if it is not a part."""
    whole: History = vars(history).get("_whole", history)
    return whole


def _renamed(op: Op, f: str) -> Op:
    return Op(op.index, op.time_ns, op.process, op.type, f, op.value, op.node, op.error, op.witness)
