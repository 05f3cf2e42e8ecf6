"""The rules for a leader's decisions: which tasks it offers to a worker, and when it takes an attempt for lost.

Each rule has a time before which the leader must not act, and a later one at which it must have acted.
"""

from __future__ import annotations

import math
from statistics import median

from crosswind.clusters.orchestrator.simulation.drills import own_placement
from crosswind.clusters.orchestrator.simulation.drills.expect import DrillError
from crosswind.clusters.orchestrator.simulation.drills.leader import WORKERS, Options, ScriptedLeader
from crosswind.clusters.orchestrator.simulation.drills.model import AttemptKey, Model, ModelJob, ModelTask
from crosswind.system.orchestrator.pb import jobs_pb2 as pb

OWN_PLACEMENT = f"{own_placement.__file__}:reduce_near_store"
# The shares of a waiting time after which the leader may act, and must act.
EARLIEST = 0.9
LATEST = 1.1
# A leader looks at its leases only now and then, so an attempt may outlive its last report by this many leases.
MAX_SILENT_LEASES = 1.5
SLOW_COMMIT_S = 0.75
STRAGGLER_FACTOR = 3
FIRST_PAUSE_MS = 100
LONGEST_PAUSE_MS = 10_000
SAME_WORKER_PAUSE_MS = 1000


class Timing:
    """What a leader has been told in one term, and what it may therefore decide."""

    def __init__(self, leader: ScriptedLeader, model: Model, options: Options) -> None:
        self._leader = leader
        self._model = model
        self._options = options
        # {cloud: when a worker there last called}
        self._heard_s: dict[str, float] = {}
        # {attempt: when its lease began}
        self._renewed_s: dict[AttemptKey, float] = {}
        # The attempts whose expiry is in the log.
        self._expiring: set[AttemptKey] = set()
        # {log index: when it was appended}, and {log index: the first request for a task after that}
        self._appended_s: dict[int, float] = {}
        self._noticed_s: dict[int, float] = {}

    def note_entry(self, index: int) -> None:
        self._appended_s[index] = self._leader.now_s

    def note_request(self, worker: str) -> None:
        """Note that a worker has asked for a task, at which the leader sees which entries still wait."""
        leader = self._leader
        self._heard_s[WORKERS[worker]] = leader.now_s
        for index in range(leader.replica.applied_index + 1, leader.last_index + 1):
            if index in self._appended_s:
                self._noticed_s.setdefault(index, leader.now_s)

    def note_report(self, key: AttemptKey) -> None:
        self._heard_s[self._model.attempts[key].cloud] = self._leader.now_s
        self._renewed_s[key] = self._leader.now_s

    def note_stall(self) -> None:
        """Begin all leases anew, because a stalled leader could not receive any report."""
        self._renewed_s.clear()

    def check_leases(self) -> None:
        """Check that no attempt has outlived its lease. Call this before time passes."""
        now_s = self._leader.now_s
        lease_s = self._options.lease_s
        for key in self._model.running:
            silent_s = now_s - self._renewed_s.setdefault(key, now_s)
            if silent_s > MAX_SILENT_LEASES * lease_s and key not in self._expiring:
                raise DrillError(
                    f"{key} still runs after {silent_s:.1f} s without a report; its lease is {lease_s:g} s"
                )

    def check_expiry(self, keys: list[AttemptKey]) -> None:
        """Check the attempts that the leader proposes to end."""
        if not keys:
            raise DrillError("the leader fills its log with expiries of no attempt")
        now_s = self._leader.now_s
        lease_s = self._options.lease_s
        for key in keys:
            silent_s = now_s - self._renewed_s.get(key, now_s)
            if silent_s < EARLIEST * lease_s:
                raise DrillError(
                    f"the leader takes {key} for lost {silent_s:.1f} s into a lease of {lease_s:g} s"
                )
            self._renewed_s[key] = now_s
            self._expiring.add(key)

    def check_offer(self, worker: str, offered: list[AttemptKey]) -> None:
        """Check the candidates that the leader proposes for a worker. Call this before `note_entry` for them."""
        self.note_request(worker)
        now_s = self._leader.now_s
        oldest_index = self._leader.replica.applied_index + 1
        if offered:
            delay_s = now_s - self._noticed_s.get(oldest_index, now_s)
            if delay_s > LATEST * SLOW_COMMIT_S:
                raise DrillError(
                    f"the leader gives out a task while an entry has waited {delay_s:.1f} s to commit"
                )
            allowed = self._startable(worker, EARLIEST)
            for key in offered:
                if key not in allowed:
                    raise DrillError(
                        f"the leader offers {key} to {worker}, which must not get it now; {self._why(key)}"
                    )

        may_be_slow = now_s - self._appended_s.get(oldest_index, now_s) > EARLIEST * SLOW_COMMIT_S
        due = [] if may_be_slow else self._startable(worker, LATEST)
        # An attempt that is almost due may come first. One of a newer job may not, or old jobs could starve.
        if due and (not offered or offered[0] in due[1:]):
            raise DrillError(f"the leader does not offer {due[0]} first to {worker}; {self._why(due[0])}")

    def _why(self, key: AttemptKey) -> str:
        """Describe what decides whether an attempt may start."""
        placement = f"the placement is {self._options.placement.rpartition(':')[2]}"
        previous = self._model.attempts.get(key._replace(number=key.number - 1))
        if previous is None:
            return placement
        since_ms = self._leader.wall_ms - (previous.ended_ms or previous.started_ms)
        state = pb.AttemptState.Name(previous.state)
        return f"{placement}, and the attempt before, on {previous.worker_id}, has been {state} for {since_ms} ms"

    def _startable(self, worker: str, share: float) -> list[AttemptKey]:
        """Return the attempts that the worker can get, best first, if each waiting time is multiplied by `share`."""
        waiting = []
        stragglers = []
        for job in self._model.active:
            if not self._is_placed(job, worker, share):
                continue
            tasks = job.phases[job.phase]
            for task in tasks:
                if not task.allows_attempt:
                    continue
                key = job.key(task, len(task.attempts) + 1)
                if not task.running and self._has_paused(task, worker, share):
                    waiting.append(key)
                elif task.running and self._straggles(task.attempts[-1], tasks, worker, share):
                    stragglers.append(key)
        return waiting + stragglers

    def _is_placed(self, job: ModelJob, worker: str, share: float) -> bool:
        options = self._options
        if options.placement == "any" or WORKERS[worker] == options.store_cloud:
            return True
        if options.placement == OWN_PLACEMENT:
            return job.phase != pb.REDUCE
        return (
            self._leader.now_s - self._heard_s.get(options.store_cloud, -math.inf) > share * options.lease_s
        )

    def _has_paused(self, task: ModelTask, worker: str, share: float) -> bool:
        if not task.attempts:
            return True
        last = task.attempts[-1]
        pause_ms = SAME_WORKER_PAUSE_MS if last.worker_id == worker else 0
        if last.state == pb.ATTEMPT_FAILED:
            pause_ms += min(FIRST_PAUSE_MS << (last.number - 1), LONGEST_PAUSE_MS)
        waited_ms = self._leader.wall_ms - last.ended_ms
        # If the wall clock was set back, the task must not wait until it has caught up.
        return waited_ms < 0 or waited_ms >= share * pause_ms

    def _straggles(self, attempt: pb.Attempt, tasks: list[ModelTask], worker: str, share: float) -> bool:
        if attempt.state != pb.ATTEMPT_RUNNING or attempt.worker_id == worker:
            return False
        durations_ms = [task.winner.ended_ms - task.winner.started_ms for task in tasks if task.winner]
        if len(durations_ms) < len(tasks) / 2:
            return False
        limit_ms = max(STRAGGLER_FACTOR * median(durations_ms), 1000 * self._options.straggler_s)
        return self._leader.wall_ms - attempt.started_ms > share * limit_ms
