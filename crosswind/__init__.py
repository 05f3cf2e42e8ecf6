"""Crosswind: tests distributed systems under faults, and judges what their clients saw.

    import crosswind

    def test_my_database_survives_partitions():
        crosswind.run(MyDb, workload="register", nemesis="partition")

`MyDb` describes the system under test; `crosswind new` writes an example. Nothing else is imported until it is used.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from crosswind.harness.recording import Recording
    from crosswind.clusters.disks.disk import Disk
    from crosswind.harness.api import run
    from crosswind.system.interface import Fail, Fault, Node, Start
    from crosswind.system.program import Program

__all__ = ["Disk", "Fail", "Fault", "Node", "Program", "Recording", "Start", "run"]
_HOMES = {
    "Disk": "crosswind.clusters.disks.disk",
    "Program": "crosswind.system.program",
    "Recording": "crosswind.harness.recording",
    "run": "crosswind.harness.api",
}


def __getattr__(name: str) -> Any:
    if name not in __all__:
        raise AttributeError(f"module 'crosswind' has no attribute {name!r}")
    return getattr(import_module(_HOMES.get(name, "crosswind.system.interface")), name)
