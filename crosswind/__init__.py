"""Crosswind: tests distributed systems under faults, and judges what their clients saw.

    import crosswind

    def test_my_database_survives_partitions():
        crosswind.run(MyDb, workload="register", nemesis="partition")

`MyDb` describes the system under test; `crosswind new` writes an example. Nothing else is imported until it is used.
"""

from __future__ import annotations

import sys
from importlib import import_module
from typing import TYPE_CHECKING

from crosswind import _moved

_moved.install()

# With `python -m crosswind.checkers`, Python imports that package and its libraries before any line of its __main__.py
# runs. An error in these imports must be reported as an internal error too.
if sys.argv[:1] == ["-m"] and "crosswind.checkers" in getattr(sys, "orig_argv", ()):
    sys.excepthook = import_module("crosswind._bugs").end_process

if TYPE_CHECKING:
    from crosswind.applications.api import ExplorationFailed, IncompleteExploration, explore
    from crosswind.applications.explore.disk.command import Command
    from crosswind.applications.explore.running.scenario import new_key
    from crosswind.applications.judgement.actions import Rules
    from crosswind.applications.results.result import Exploration
    from crosswind.checkers.formats.reading import read_history
    from crosswind.checkers.history import History, HistoryError
    from crosswind.checkers.judging import judge
    from crosswind.checkers.verdict import Anomaly, Validity, Verdict
    from crosswind.clusters.disks.disk import Disk
    from crosswind.clusters.errors import ClusterError
    from crosswind.clusters.proxies.exchanges import Parser
    from crosswind.harness.api import run
    from crosswind.harness.by_hand.client import ClusterClient, ClusterUnavailable
    from crosswind.harness.errors import PlanError, RehearsalError
    from crosswind.harness.recording import Recording
    from crosswind.harness.run import Result
    from crosswind.harness.scripted import App, Crashed, NoEffect, NotInTime, eventually, start
    from crosswind.nemesis.raft.cluster import RaftCluster
    from crosswind.nemesis.raft.scenario import raft_scenario
    from crosswind.reports.stored.record import RecordError
    from crosswind.system.interface import Compacted, Fail, Fault, Node, Start, System
    from crosswind.system.program import Program
    from crosswind.system.program_client.client import ProgramClient
    from crosswind.system.raft import Raft
    from crosswind.system.servers import (
        External,
        Kafka,
        Minio,
        MongoDB,
        MySQL,
        Postgres,
        RabbitMQ,
        Redis,
        Stub,
    )
    from crosswind.system.sql.client import SqlClient

__all__ = [
    "Anomaly",
    "App",
    "ClusterClient",
    "ClusterError",
    "ClusterUnavailable",
    "Command",
    "Compacted",
    "Crashed",
    "Disk",
    "Exploration",
    "ExplorationFailed",
    "External",
    "Fail",
    "Fault",
    "History",
    "HistoryError",
    "IncompleteExploration",
    "Kafka",
    "Minio",
    "MongoDB",
    "MySQL",
    "NoEffect",
    "Node",
    "NotInTime",
    "Parser",
    "PlanError",
    "Postgres",
    "Program",
    "ProgramClient",
    "RabbitMQ",
    "Raft",
    "RaftCluster",
    "RecordError",
    "Recording",
    "Redis",
    "RehearsalError",
    "Result",
    "Rules",
    "SqlClient",
    "Start",
    "Stub",
    "System",
    "Validity",
    "Verdict",
    "eventually",
    "explore",
    "judge",
    "new_key",
    "raft_scenario",
    "read_history",
    "run",
    "start",
]
# {module: its public names}
_HOMES = {
    "applications.api": ("ExplorationFailed", "IncompleteExploration", "explore"),
    "applications.explore.disk.command": ("Command",),
    "applications.explore.running.scenario": ("new_key",),
    "applications.judgement.actions": ("Rules",),
    "applications.results.result": ("Exploration",),
    "checkers.formats.reading": ("read_history",),
    "checkers.history": ("History", "HistoryError"),
    "checkers.judging": ("judge",),
    "checkers.verdict": ("Anomaly", "Validity", "Verdict"),
    "clusters.disks.disk": ("Disk",),
    "clusters.errors": ("ClusterError",),
    "clusters.proxies.exchanges": ("Parser",),
    "harness.api": ("run",),
    "harness.by_hand.client": ("ClusterClient", "ClusterUnavailable"),
    "harness.errors": ("PlanError", "RehearsalError"),
    "harness.recording": ("Recording",),
    "harness.run": ("Result",),
    "harness.scripted": ("App", "Crashed", "NoEffect", "NotInTime", "eventually", "start"),
    "nemesis.raft.cluster": ("RaftCluster",),
    "nemesis.raft.scenario": ("raft_scenario",),
    "reports.stored.record": ("RecordError",),
    "system.interface": ("Compacted", "Fail", "Fault", "Node", "Start", "System"),
    "system.sql.client": ("SqlClient",),
    "system.program": ("Program",),
    "system.program_client.client": ("ProgramClient",),
    "system.raft": ("Raft",),
    "system.servers": (
        "External",
        "Kafka",
        "Minio",
        "MongoDB",
        "MySQL",
        "Postgres",
        "RabbitMQ",
        "Redis",
        "Stub",
    ),
}


def _find(name: str) -> object:
    """Import a public name when it is first used."""
    for module, names in _HOMES.items():
        if name in names:
            return getattr(import_module(f"crosswind.{module}"), name)
    raise AttributeError(f"module 'crosswind' has no attribute {name!r}")


if not TYPE_CHECKING:  # A type checker that saw `__getattr__` would accept any name.
    __getattr__ = _find


def __dir__() -> list[str]:
    return [*__all__, *(name for name in globals() if name.startswith("__"))]
