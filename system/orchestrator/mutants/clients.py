"""Bugs of sessions, of the answers to clients and workers, and of the client."""

from __future__ import annotations

from typing import Any

from crosswind.system.orchestrator.client import Client, Refused
from crosswind.system.orchestrator.control_plane.replica import Replica
from crosswind.system.orchestrator.control_plane.requests import Refusal, Requests
from crosswind.system.orchestrator.control_plane.state_machine import Applied, StateMachine
from crosswind.system.orchestrator.mutants.mutant import Mutant, Place, before
from crosswind.system.orchestrator.pb.worker_pb2 import HeartbeatResponse
from crosswind.system.orchestrator.raft.log import LogEntry
from crosswind.system.orchestrator.raft.records import Recovered
from crosswind.system.orchestrator.raft.roles import State

MACHINE = "crosswind.system.orchestrator.control_plane.state_machine:StateMachine"
REPLICA = "crosswind.system.orchestrator.control_plane.replica:Replica"
REQUESTS = "crosswind.system.orchestrator.control_plane.requests:Requests"
_note_boot = before(REPLICA, "_note_boot")
_apply_once = before(MACHINE, "_apply_once")
_response = before(REQUESTS, "_response")


def _apply_every_time(self: StateMachine, index: int, command: dict[str, Any]) -> Applied:
    if command.get("client") not in self.sessions:
        return Applied(index, "no-session", {})
    return Applied(index, "applied", self._execute(index, command))


def _boot_without_answers(self: Replica, recovered: Recovered) -> None:
    """Forget the stored answer of every client session when the node restarts."""
    _note_boot(self, recovered)
    machine = self.machine
    last_index = recovered.log.last_index
    apply = machine.apply

    def forget() -> None:
        for session in machine.sessions.values():
            session.sequence = -1
            session.result = None

    # The entries up to `last_index` are replayed after the restart, and would bring the answers back.
    def apply_and_forget(entry: LogEntry) -> Applied:
        applied = apply(entry)
        if entry.index <= last_index:
            forget()
        return applied

    forget()
    machine.apply = apply_and_forget  # type: ignore[method-assign]


def _timed_out_is_failed(self: Client, message: str, node: str) -> Exception:
    return Refused(message, node)


def _know_the_last_only(self: StateMachine, index: int, command: dict[str, Any]) -> Applied:
    """Detect only duplicates of the session's last command, so that a late copy of an older command is applied."""
    session = self.sessions.get(command["client"])
    if session is not None and command["seq"] < session.sequence:
        return Applied(index, "applied", self._execute(index, command))
    applied: Applied = _apply_once(self, index, command)
    return applied


def _change_the_answer(self: Requests, request: Any, applied: Applied) -> Any:
    """Corrupt the compare-and-set result that is stored in the client's session, on the leader only."""
    response = _response(self, request, applied)
    if "swapped" in applied.result:
        applied.result["swapped"] = False
    return response


def _acknowledge_at_once(self: Requests, worker_id: str) -> HeartbeatResponse | Refusal:
    """Answer a heartbeat from the leader's memory. The next report carries it, but that may never commit."""
    status = self._replica.status()
    if status.role is not State.LEADER:
        return self.redirect(status.leader_id)
    self._hear(worker_id)
    return HeartbeatResponse(known=worker_id in self._replica.machine.workers)


CLIENTS = (
    Mutant(
        "R05",
        "applied-again",
        "a command that is sent again is applied again",
        ("etcd#18424", "RedisRaft#13"),
        Place(MACHINE, "_apply_once", _apply_every_time),
    ),
    Mutant(
        "R06",
        "sessions-in-memory",
        "the table of answered commands does not survive a restart",
        ("openraft#2096",),
        Place(REPLICA, "_note_boot", _boot_without_answers),
    ),
    Mutant(
        "R07",
        "timeout-is-failure",
        "the client reports a timeout as a definite failure",
        ("jepsen#596", "ZeroFS#487"),
        Place("crosswind.system.orchestrator.client:Client", "doubtful", _timed_out_is_failed),
        only_simulated=True,
    ),
    Mutant(
        "R08",
        "late-copy",
        "a late copy of a command takes effect, if the session has applied another since",
        ("Ongaro's dissertation, 6.3",),
        Place(MACHINE, "_apply_once", _know_the_last_only),
    ),
    Mutant(
        "R09",
        "changed-answer",
        "the leader changes replicated state while it answers",
        ("Raft paper, 2",),
        Place(REQUESTS, "_response", _change_the_answer),
    ),
    Mutant(
        "R10",
        "early-heartbeat",
        "the leader acknowledges a worker's heartbeat before it is committed",
        ("this orchestrator",),
        Place(REQUESTS, "_heartbeat", _acknowledge_at_once),
        unseen="a worker goes offline only if several leaders in a row lose its heartbeats",
    ),
)
