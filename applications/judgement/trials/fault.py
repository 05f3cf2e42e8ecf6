"""One run of an action with a fault: the fault, the rules, late work, and a check that the application lives."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from crosswind.applications.judgement.actions import Answer, Reply
from crosswind.applications.judgement.comparing.messages import late_writes
from crosswind.applications.judgement.comparing.replies import answered
from crosswind.applications.judgement.experiments import (
    Faulted,
    FaultReport,
    Observation,
    Read,
    Release,
    Restart,
    Run,
    Silence,
)
from crosswind.applications.judgement.learning.controls import good_run, symptom_of
from crosswind.applications.judgement.learning.runs import watch
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.model.lessons import (
    MayHaveTimer,
    NeverGivesUp,
    PoolChecked,
    ServesOthers,
    Steps,
)
from crosswind.applications.judgement.model.model import Model
from crosswind.applications.judgement.rules.alive import not_alive
from crosswind.applications.judgement.rules.evidence import FaultEvidence, Verdict
from crosswind.applications.judgement.rules.under_fault import hits_provider
from crosswind.applications.judgement.trials.gathering import Gathering
from crosswind.applications.judgement.trials.liveness import POOL_SIZE, check_life, fails_early
from crosswind.applications.judgement.trials.task import TIMERS_PENDING, Seen, Task
from crosswind.applications.results.finding import Rule
from crosswind.applications.results.result import SILENCES, Message, Outcome
from crosswind.applications.stores import State, differences
from crosswind.nemesis.nemesis import CLIENT

# How long a program may wait before it repeats a write whose reply it has lost.
_BACKOFF_S = 1.2
_SMALL_POOL = 4
_FAILURE_NOT_WATCHED = (
    "a failed request is watched for late work only if its fault hit a stub or a mail server"
)
_WAITING_NOT_WATCHED = "a request that kept waiting on a silent connection is not watched for late work"


class FaultRun:
    """The steps of one run. They note in `result` what they show."""

    def __init__(self, model: Model, expected: Expected, task: Task, result: Seen) -> None:
        assert task.point
        self._model = model
        self._expected = expected
        self._habits = expected.habits
        self._task = task
        self._point = task.point
        self._link = task.point.faults[-1].link
        self._is_silence = task.point.faults[-1].fault in SILENCES
        self._result = result
        self._gathering = Gathering(model, expected, task, result)

    def steps(self) -> Steps[None]:
        result = self._result
        if self._task.may_assume and ServesOthers(self._expected.title, self._link) in self._model.checks:
            result.outcome = Outcome.WAITED
            return
        yield self._habits.reset(self._expected.case, restarts=self._task.may_restart)
        may_get_late_work = bool(self._habits.memory.pending)
        seen = yield self._faulted()
        report = seen.fault
        assert report
        result.hit = report.hit
        result.notes = report.notes
        if report.missed and not (report.hit and self._is_silence):
            result.outcome = Outcome.NOT_HIT
            if not self._task.is_replay:
                yield from self._recover_after_miss(seen.reply)
            return

        if report.while_silent is None:
            yield from self._after_reply(seen)
        else:
            yield from self._after_waiting(seen.reply, report)
        finding = result.verdict.finding
        if finding and finding.rule is Rule.ALIVE:
            return
        if may_get_late_work and self._task.tolerates_late_work:
            result.verdict = Verdict()
        if not (result.symptom or self._task.is_replay):
            yield from self._check_life()

    def _faulted(self) -> Faulted:
        settings = self._habits.settings
        waits = self._expected.waits
        once = self._expected.once
        # This is long enough for an action without faults, even on a busy machine.
        soon_s = max(1.0, 8 * once.seconds)
        may_hit_late = waits.is_late or not once.messages or once.messages[-1].source != CLIENT
        hit_within_s = max(0.1, waits.quiet_s)
        if may_hit_late or settings.options.depth > 1:
            hit_within_s = settings.patience_s
        silence = Silence(0.1 if self._task.may_assume else settings.late_s, soon_s, waits.is_late)
        is_known_to_hang = not_alive(self._point, "no-answer").name in self._model.confirmed
        return Faulted(
            self._expected.action,
            self._point,
            hit_within_s,
            silence if self._is_silence else None,
            soon_s if is_known_to_hang else None,
        )

    def _recover_after_miss(self, reply: Reply) -> Steps[None]:
        """Bring the application back if a run that its fault has missed did not do the usual work."""
        expected = self._expected
        seen = yield self._habits.wait(
            expected.case, lambda _: expected.waits.quiet_s, expected.waits.within_s
        )
        if not symptom_of(expected, expected.case.actions, Run((reply,), seen.state)):
            return
        # A dead connection of an earlier fault may have ended the action before this one could hit.
        if reply.answer in (Answer.ERROR, Answer.NONE) and self._habits.memory.was_hit:
            health = yield from check_life(expected, self._point, POOL_SIZE, is_known_to_break=False)
            if health.symptom:
                self._result.symptom = health.symptom
                return
            if health.finding:
                yield Restart()
        yield from good_run(expected, expected.case.actions)

    def _may_have_timer(self, reply: Reply) -> bool:
        """Tell whether the request is of a kind that is watched for late work."""
        has_failed = reply.answer in (Answer.ERROR, Answer.REFUSAL)
        return reply.answer is Answer.SUCCESS or (has_failed and hits_provider(self._point, self._expected))

    def _after_waiting(self, reply: Reply, report: FaultReport) -> Steps[None]:
        """Judge a request that has stayed on a silent connection. Its state is not judged, since it was let go."""
        result = self._result
        settings = self._habits.settings
        yield NeverGivesUp(self._link)
        result.messages = report.while_silent or ()
        result.excused.append(
            f"{self._link}: a request waits on a silent connection for over {settings.late_s:g} s; it needs a timeout"
        )
        if settings.late_watch_s:
            result.excused.append(_WAITING_NOT_WATCHED)
        if report.blocked is None:
            yield ServesOthers(self._expected.title, self._link)
        elif self._point.source != CLIENT and not _waits_in_database(report.blocked):
            name = self._expected.action.name
            sentence = f"while one request of {name} waits after {self._point}, others hang too"
            result.verdict = Verdict(not_alive(self._point, "hangs", sentence))
        if self._may_have_timer(reply):
            yield self._timer((yield Read()).state)

    def _after_reply(self, faulted: Observation) -> Steps[None]:
        """Apply the rules, after a watch for late work if this trial needs one."""
        result = self._result
        task = self._task
        reply = faulted.reply
        watch_s = self._habits.settings.late_watch_s
        may_have_timer = self._may_have_timer(reply)
        may_watch = may_have_timer and bool(watch_s) and not task.is_replay
        evidence = FaultEvidence(self._point, reply, ())

        # The judgement of a failure includes a retry, which must wait until the watch has ended.
        is_judged_later = may_watch and task.is_watched and reply.answer is not Answer.SUCCESS
        if not is_judged_later:
            if reply.answer is not Answer.NONE:
                evidence = yield from self._gathering.settle(evidence, self._linger_s(faulted.messages))
            yield from self._gathering.judge(evidence)
        seen = yield Read()
        result.messages = seen.messages
        yield Release()
        if result.symptom:
            return

        if may_watch and (task.is_watched or self._is_still_owed(reply)):
            yield from self._judge_after_watch(reply, watch_s)
        elif may_have_timer:
            result.leftovers = self._leftovers(seen.state)
            result.unusual_reply = self._unusual_reply(reply)
            yield self._timer(seen.state)
        elif watch_s:
            result.excused.append(_FAILURE_NOT_WATCHED)

    def _linger_s(self, messages: Sequence[Message]) -> float:
        """Return how long to wait for a repeat, if the fault hit a write that was sent after the action's reply."""
        late_exchanges = {message.exchange for message in late_writes(messages)}
        has_hit_late = any(message.fault and message.exchange in late_exchanges for message in messages)
        if has_hit_late and self._point.fault != "lose-request":
            return self._habits.rules.within_s or _BACKOFF_S
        return 0.0

    def _is_still_owed(self, reply: Reply) -> bool:
        """Tell whether a reply has only promised the work, which is not done yet, and no time was set for that."""
        finding = self._result.verdict.finding
        if reply.status != "202" or self._habits.rules.within_s or not finding or finding.kind == "doubled":
            return False
        return not self._result.was_hurried

    def _judge_after_watch(self, reply: Reply, watch_s: float) -> Steps[None]:
        """Leave the application alone after its reply, and judge the state that its late work has left."""
        result = self._result
        # The watch is long, so the timers of earlier trials would fire in it.
        if self._habits.memory.pending:
            result.symptom = TIMERS_PENDING
            return
        result.late_changes = (yield from watch(self._habits, watch_s)).changes
        result.was_watched = True

        evidence = FaultEvidence(self._point, reply, (), routine=self._model.routine_changes)
        if reply.answer is Answer.SUCCESS:
            seen = yield Read()
            # The watch was as long as any wait for a repair.
            evidence = replace(
                evidence,
                state=seen.state,
                unrepaired=seen.state,
                messages=seen.messages,
                clock_s=seen.clock_s,
            )
            evidence = replace(evidence, keeps_retrying=self._gathering.keeps_retrying)
        else:
            evidence = yield from self._gathering.settle(evidence)
        yield from self._gathering.judge(evidence)
        result.messages = (yield Read()).messages

        finding = result.verdict.finding
        if finding and any(change.table in finding.tables for change in result.late_changes):
            finding.hint = f"This came late, within {watch_s:g} s after the reply. Look for a timer."
        if self._task.is_watched:
            result.leftovers = frozenset()
        else:
            result.excused.append(
                f"watched for late work for {watch_s:g} s after a 202 whose work was missing"
            )

    def _leftovers(self, state: State) -> frozenset[str]:
        """Return the kinds of changes that a run without faults lacks, also in ignored tables. Any may be a job."""
        view = self._expected.comparison.masks.view
        timed = self._habits.background.timed
        return frozenset(
            f"{found.table}:{found.effect}"
            for found in differences(view(state), view(self._expected.once.state))
            if found.got and found.fact.change.store not in ("stub", "smtp")
            if not (found.is_renewal or timed.hides(found))
        )

    def _unusual_reply(self, reply: Reply) -> str | None:
        """Describe a reply that runs without faults do not give. Its text counts only if theirs never varies."""
        expected = self._expected
        usual_texts = {run.replies[0].text for run in expected.runs_of([expected.action])}
        has_other_text = len(usual_texts) == 1 and reply.text not in usual_texts
        if has_other_text or answered(reply) != answered(expected.once.replies[0]):
            return answered(reply)
        return None

    def _timer(self, state: State) -> MayHaveTimer:
        until_s = self._habits.now_s + self._habits.settings.late_watch_s
        return MayHaveTimer(
            f"{self._expected.title}: {self._point}", state, self._expected.comparison, until_s
        )

    def _check_life(self) -> Steps[None]:
        """Check that the application still works, and add that result to the trial's finding."""
        result = self._result
        is_known = not_alive(self._point, "").name in self._model.confirmed
        runs = self._runs_of_life(is_known_to_break=is_known)
        yield PoolChecked(self._link, self._point.fault)
        health = yield from check_life(self._expected, self._point, runs, is_known_to_break=is_known)
        result.excused += health.notes
        broken = health.finding
        if health.symptom and not self._task.is_fresh:
            result.symptom = health.symptom
        elif health.symptom:
            broken = yield from fails_early(self._expected, self._point, health.symptom)
        if not broken:
            return
        if result.verdict.finding:
            yield Restart()
        result.verdict = replace(result.verdict, finding=broken.beside(result.verdict.finding))

    def _runs_of_life(self, *, is_known_to_break: bool) -> int:
        """Return how many runs in a row must work after this fault."""
        if self._task.repeats_fault:
            return POOL_SIZE
        is_checked = PoolChecked(self._link, self._point.fault) in self._model.checks
        # Runs whose work goes on after the reply are slow, so they are many only where something has broken.
        if (is_checked and not is_known_to_break) or self._expected.waits.is_late:
            return 1
        runs_in_half_a_second = int(0.5 / (self._expected.once.seconds + 0.01))
        return min(POOL_SIZE, max(_SMALL_POOL, runs_in_half_a_second))


def _waits_in_database(messages: Sequence[Message]) -> bool:
    """Tell whether a statement has no reply. A silent connection keeps its locks, so others may wait for its rows."""
    last = {message.exchange: message for message in messages if message.protocol in ("postgres", "mysql")}
    return any(message.side == "request" and not message.one_way for message in last.values())
