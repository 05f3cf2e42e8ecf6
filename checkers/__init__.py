"""The checkers, which judge a run's history and its nodes' event logs.

Each is a pure function from a History to a Verdict, so it judges a saved run as well as a fresh one.

This file registers the checkers of a run. judging.py checks a history against a model, and cli.py does that for files.
history.py and verdict.py define what goes in and what comes out. The folders hold:

    formats/       readers and writers of history files
    prepare/       the steps that prepare a history for judging
    classics/      the simple checkers of Jepsen's standard workloads: sets, counters, queues, logs, the bank
    jobs/          the checker of job schedulers
    models/        the sequential models of objects, such as registers and queues
    linear/        the algorithms that decide linearizability
    transactions/  the checkers of transactions, in the manner of Elle
    online/        the checks that run while a long history is still being written
    own/           support for user-defined checks
    raft/          the checkers of Raft, which read the event logs of our nodes, or the messages of anybody's
    runs/          the checks of a run itself, such as whether its faults took effect
    kernels/       support for running loops over arrays as compiled code
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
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
from crosswind.checkers.raft.messages.verdicts import COMMITTED_LOG, RULES, by_all_sources
from crosswind.checkers.raft.monotone import monotone
from crosswind.checkers.raft.quorum import quorum
from crosswind.checkers.raft.recovery import recovery
from crosswind.checkers.raft.workers import workers
from crosswind.checkers.runs.catch_up import catch_up
from crosswind.checkers.runs.coverage import coverage
from crosswind.checkers.runs.exits import exits
from crosswind.checkers.runs.logs import logs
from crosswind.checkers.runs.members import members
from crosswind.checkers.runs.progress import progress
from crosswind.checkers.runs.replicas import replicas
from crosswind.checkers.verdict import Verdict

_moved.install(__name__)

Checker = Callable[[History], Verdict]


class _Registration(NamedTuple):
    """A registered checker, and the kinds of run that it applies to. `name` appears in its verdicts.

    applies_to: the kind of system that the checker applies to:
                "any": every system
                "orchestrator": the checker needs event logs or log indices
                "simulator": the checker also needs a simulated cluster
                "others": only systems without event logs, where the more precise checkers cannot run
    on_request: whether it runs only if a workload or nemesis lists it in its `checkers`
    """

    name: str
    checker: Checker
    applies_to: Literal["any", "orchestrator", "simulator", "others"] = "any"
    on_request: bool = False


# Adding a checker is one line here.
_ALL = (
    _Registration("coverage", coverage),
    _Registration("progress", progress, "others"),
    _Registration("committed-log", committed_log, "orchestrator", on_request=True),
    _Registration("at-most-once", at_most_once, "orchestrator", on_request=True),
    _Registration("single-leader", single_leader, "orchestrator"),
    _Registration("one-vote", one_vote, "orchestrator"),
    _Registration("log-matching", log_matching, "orchestrator"),
    _Registration("leader-completeness", leader_completeness, "orchestrator"),
    _Registration("monotone", monotone, "orchestrator"),
    _Registration("recovery", recovery, "orchestrator"),
    _Registration("workers", workers, "orchestrator"),
    _Registration("exits", exits),
    _Registration("logs", logs, "others", on_request=True),
    _Registration("members", members, "others", on_request=True),
    _Registration("replicas", replicas, "others", on_request=True),
    _Registration("catch-up", catch_up, "others", on_request=True),
    _Registration("linearizability", linearizability, on_request=True),
    _Registration("availability", availability, "orchestrator", on_request=True),
    _Registration("quorum", quorum, "orchestrator", on_request=True),
    _Registration("invariants", invariants, "simulator"),
)
CHECKERS: dict[str, Checker] = {entry.name: entry.checker for entry in _ALL}
# These also judge any system whose Raft messages were recorded.
OF_RAFT = (*RULES, COMMITTED_LOG)
CHECKERS |= {name: partial(by_all_sources, name, CHECKERS[name]) for name in OF_RAFT}


def _names(*kinds: str, on_request: bool) -> tuple[str, ...]:
    return tuple(entry.name for entry in _ALL if entry.applies_to in kinds and entry.on_request == on_request)


# The checkers of every run of the orchestrator, the further ones in the simulator, and those of other systems.
RUN_CHECKERS = _names("any", "orchestrator", on_request=False)
OF_THE_SIMULATOR = _names("simulator", on_request=False)
OF_ANY_SYSTEM = _names("any", "others", on_request=False)
# The checkers that other systems cannot have, even on request.
OF_THE_ORCHESTRATOR = _names("orchestrator", "simulator", on_request=True)
