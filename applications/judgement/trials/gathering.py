"""Gathers the evidence that the rules for faults ask for, until they have a verdict."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from crosswind.applications.judgement.actions import Answer, Reply
from crosswind.applications.judgement.experiments import ExpireKeys, Observation, Read, Send
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.model.lessons import Repairs, Steps
from crosswind.applications.judgement.model.model import Model
from crosswind.applications.judgement.rules import FAULT_RULES, judge
from crosswind.applications.judgement.rules.atomic import allowed_ends
from crosswind.applications.judgement.rules.evidence import (
    FaultEvidence,
    NeedsRepair,
    NeedsRetry,
    Retry,
    Verdict,
)
from crosswind.applications.judgement.rules.under_fault import compare
from crosswind.applications.judgement.trials.liveness import MAX_FAILURES
from crosswind.applications.judgement.trials.settling import keeps_retrying, wait_for_end, was_hurried
from crosswind.applications.judgement.trials.task import TIMERS_PENDING, Seen, Task
from crosswind.applications.stores import State

# How long the stores must stay unchanged after a repair. The timer that has made it may go on to do harm.
_AFTER_REPAIR_S = 0.5


class Gathering:
    """The evidence of one run with a fault. `result` gets the verdict, or the symptom that voids the run."""

    def __init__(self, model: Model, expected: Expected, task: Task, result: Seen) -> None:
        self._model = model
        self._expected = expected
        self._task = task
        self._result = result
        # The tables of a new finding. Only the first wait for a repair is for them.
        self._examined = task.examined
        # Whether a worker was still repeating a write when the last wait ended.
        self.keeps_retrying = False

    def settle(self, evidence: FaultEvidence, linger_s: float = 0.0) -> Steps[FaultEvidence]:
        """Wait for the work of the action, and return the evidence with the state that it has left."""
        may_be_undone = evidence.reply.answer is not Answer.SUCCESS
        seen = yield from self._wait([self._expected.once.state], linger_s, may_be_undone=may_be_undone)
        return replace(self._at_end_of(seen, evidence), state=seen.state, messages=seen.messages)

    def judge(self, evidence: FaultEvidence) -> Steps[None]:
        while not self._result.symptom:
            repairable = self._model.repaired_tables(self._expected.title) | self._examined
            evidence = replace(evidence, repairable=repairable)
            match judge(FAULT_RULES, evidence, self._expected):
                case Verdict() as verdict:
                    self._result.verdict = verdict
                    return
                case NeedsRetry(locks):
                    evidence = yield from self._with_retry(evidence, locks)
                case NeedsRepair() as need:
                    evidence = yield from self._with_repair(evidence, need)

    def _wait(self, ends: Sequence[State], linger_s: float, *, may_be_undone: bool) -> Steps[Observation]:
        seen = yield wait_for_end(self._expected, ends, linger_s, may_be_undone=may_be_undone)
        self._result.was_hurried |= was_hurried(self._expected, ends, seen)
        self.keeps_retrying = keeps_retrying(self._expected, seen)
        return seen

    def _at_end_of(self, seen: Observation, evidence: FaultEvidence) -> FaultEvidence:
        return replace(evidence, keeps_retrying=self.keeps_retrying, clock_s=seen.clock_s)

    def _with_retry(self, evidence: FaultEvidence, locks: frozenset[str]) -> Steps[FaultEvidence]:
        self._result.was_retried = True
        reply = yield from self._send_again(evidence)
        expired = locks if reply.answer is not Answer.SUCCESS else frozenset()
        if expired:
            yield ExpireKeys(expired)
            reply = yield from self._send_again(evidence)
        seen = yield from self._wait(allowed_ends(self._expected), 0.0, may_be_undone=False)
        return replace(self._at_end_of(seen, evidence), retry=Retry(reply, seen.state, expired))

    def _send_again(self, evidence: FaultEvidence) -> Steps[Reply]:
        """Send the action until it gives no error, or changes something."""
        view = self._expected.comparison.view
        before = yield Read()
        # After a restart, each connection of a pool may fail once.
        for _ in range(MAX_FAILURES if evidence.point.fault == "restart" else 2):
            sent = yield Send(self._expected.action)
            if sent.reply.answer is not Answer.ERROR or view((yield Read()).state) != view(before.state):
                break
        return sent.reply

    def _with_repair(self, evidence: FaultEvidence, need: NeedsRepair) -> Steps[FaultEvidence]:
        """Wait until the application has repaired some tables, or has had its time."""
        expected = self._expected
        habits = expected.habits
        # A timer of an earlier trial could make the repair, and so hide a bug of this one.
        if habits.memory.pending and not self._task.is_replay:
            self._result.symptom = TIMERS_PENDING
            return evidence

        def repaired_in(state: State) -> frozenset[str]:
            differences = compare(evidence, expected, state, need.wanted).differences
            return need.tables - {difference.table for difference in differences if not difference.is_renewal}

        def stay_s(seen: Observation) -> float | None:
            is_repaired = repaired_in(seen.state) == need.tables
            return max(expected.waits.quiet_s, _AFTER_REPAIR_S) if is_repaired else None

        seconds = self._task.examining_s if self._examined else habits.settings.late_watch_s
        self._examined = frozenset()
        seen = yield habits.wait(expected.case, stay_s, seconds)
        state = seen.state
        if self._may_succeed_now(evidence.retry, state):
            evidence = yield from self._with_retry(evidence, frozenset())
            assert evidence.retry
            state = evidence.retry.state
        repaired = repaired_in(state)
        yield Repairs(expected.title, repaired)
        self._result.excused += [
            f"{expected.action.name} can leave `{table}` wrong after a fault;"
            " the application repairs that by itself within late_watch_s"
            for table in sorted(repaired)
        ]

        # Without a repair, late work is left to the watch after the search, which has a control that lasts as long.
        if retry := evidence.retry:
            return replace(
                evidence, retry=replace(retry, state=state if repaired else retry.state, is_final=True)
            )
        return replace(evidence, state=state if repaired else evidence.state, unrepaired=evidence.state)

    def _may_succeed_now(self, retry: Retry | None, state: State) -> bool:
        """Tell whether the stores have changed since a retry failed, as when a timer has ended a hold."""
        if not retry or retry.reply.answer is Answer.SUCCESS:
            return False
        view = self._expected.comparison.view
        return view(state) != view(retry.state)
