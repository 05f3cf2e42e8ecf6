"""The checkers, which judge a run's history and its nodes' event logs.

Each is a pure function from a History to a Verdict, so it judges a saved run as well as a fresh one.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal, NamedTuple

from crosswind import _moved
from crosswind.checkers.history import History
from crosswind.checkers.linearizability import linearizability
from crosswind.checkers.raft.at_most_once import at_most_once
from crosswind.checkers.raft.availability import availability
from crosswind.checkers.raft.commitment import leader_completeness
from crosswind.checkers.raft.committed_log import committed_log
from crosswind.checkers.raft.election import one_vote, single_leader
from crosswind.checkers.raft.invariants import invariants
from crosswind.checkers.raft.log import log_matching
from crosswind.checkers.raft.monotone import monotone
from crosswind.checkers.raft.recovery import recovery
from crosswind.checkers.raft.workers import workers
from crosswind.checkers.runs.coverage import coverage
from crosswind.checkers.runs.exits import exits
from crosswind.checkers.runs.logs import logs
from crosswind.checkers.runs.members import members
from crosswind.checkers.runs.progress import progress
from crosswind.checkers.verdict import Verdict

_moved.install(__name__)

Checker = Callable[[History], Verdict]


class _Entry(NamedTuple):
    """A registered checker, and the kinds of run that it applies to. `name` appears in its verdicts.

    of:         the kind of system that the checker applies to:
                "any": every system
                "orchestrator": the checker needs event logs or log indices
                "simulator": the checker also needs a simulated cluster
                "others": only systems without event logs, where the more precise checkers cannot run
    on_request: whether it runs only if a workload or nemesis lists it in its `checkers`
    """

    name: str
    checker: Checker
    of: Literal["any", "orchestrator", "simulator", "others"] = "any"
    on_request: bool = False


# Adding a checker is one line here.
_ALL = (
    _Entry("coverage", coverage),
    _Entry("progress", progress, "others"),
    _Entry("committed-log", committed_log, "orchestrator", on_request=True),
    _Entry("at-most-once", at_most_once, "orchestrator", on_request=True),
    _Entry("single-leader", single_leader, "orchestrator"),
    _Entry("one-vote", one_vote, "orchestrator"),
    _Entry("log-matching", log_matching, "orchestrator"),
    _Entry("leader-completeness", leader_completeness, "orchestrator"),
    _Entry("monotone", monotone, "orchestrator"),
    _Entry("recovery", recovery, "orchestrator"),
    _Entry("workers", workers, "orchestrator"),
    _Entry("exits", exits),
    _Entry("logs", logs, "others", on_request=True),
    _Entry("members", members, "others", on_request=True),
    _Entry("linearizability", linearizability, on_request=True),
    _Entry("availability", availability, "orchestrator", on_request=True),
    _Entry("invariants", invariants, "simulator"),
)
CHECKERS: dict[str, Checker] = {entry.name: entry.checker for entry in _ALL}
# Those of every run: of the orchestrator, in the simulator besides, and of other systems.
RUN_CHECKERS = tuple(it.name for it in _ALL if it.of in ("any", "orchestrator") and not it.on_request)
OF_THE_SIMULATOR = tuple(it.name for it in _ALL if it.of == "simulator" and not it.on_request)
OF_ANY_SYSTEM = tuple(it.name for it in _ALL if it.of in ("any", "others") and not it.on_request)
# Those that other systems cannot have, even on request.
OF_THE_ORCHESTRATOR = tuple(
    it.name for it in _ALL if it.of in ("orchestrator", "simulator") and it.on_request
)
