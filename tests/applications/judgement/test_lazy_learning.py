"""Waits, probes and restarts are left out only where earlier runs show that they are needless. The clock is virtual."""

import base64
import json
from dataclasses import replace
from types import SimpleNamespace

import pytest

from crosswind.applications.judgement import experiments as do
from crosswind.applications.judgement.actions import Case, Postponed
from crosswind.applications.judgement.learning.preparing import prepare
from crosswind.applications.judgement.model.job_rows import JobRows
from crosswind.applications.judgement.model.lessons import MayHaveTimer, NeedsRestart
from crosswind.applications.judgement.model.waits import is_over
from crosswind.applications.judgement.trials.task import Task
from crosswind.applications.stores import Change, Masks, Stores
from crosswind.applications.stores.tracker import Store
from tests.applications.judgement.test_judgement_loop import SWEEP, VOTE, Poll, votes


def jobs(*states):
    return [Change("jobs", str(key), None, {"id": key, "state": state}) for key, state in enumerate(states)]


@pytest.mark.parametrize(
    ("seen", "now", "are_finished"),
    [
        ([["new"], ["done"]], ["done", "done"], True),
        ([["new"], ["done"]], ["done", "new"], False),
        ([["new"], ["done"]], ["running"], False),
        ([["new"], ["done"]], [], False),
        ([[0], [1]], [1], True),
        ([[10], [20]], [10], False),
        ([["new"], []], ["new"], False),
        ([["new"]], ["new"], False),
        ([["new", "new"], ["done", "new"]], ["new"], False),
    ],
)
def test_jobs_are_finished_only_in_a_stage_that_none_has_left(seen, now, are_finished):
    rows = JobRows()
    rows.fit([Masks().view(tuple(jobs(*states))) for states in seen])
    assert rows.are_finished(Masks().view(tuple(jobs(*now)))) is are_finished


class Later(Poll):
    """Each wait shows the state that `state_at` gives for the time since the reply."""

    def __init__(self, *ends):
        super().__init__(*ends)
        self.now_s = 0.0
        self.waits_s = []

    def state_at(self, state, age_s):
        """Add a job for each request. The last one takes 0.28 s."""
        earlier = ["done"] if self._is_trial or self._sent == 2 else []
        return (*state, *jobs(*earlier, "new" if age_s < 0.275 else "done"))

    def perform(self, experiment):
        seen = replace(super().perform(experiment), began_s=self.now_s, ended_s=self.now_s)
        if not isinstance(experiment, do.Wait):
            return seen
        at_reply = seen.state
        timeline = ()
        while not (timeline and is_over(experiment, seen)):
            self.now_s += 0.02
            state = self.state_at(at_reply, self.now_s - seen.began_s)
            if not timeline or state != seen.state:
                timeline += (do.Moment(self.now_s, state, is_change=bool(timeline)),)
            seen = replace(seen, ended_s=self.now_s, state=state, timeline=timeline)
        self.waits_s.append(seen.seconds)
        return seen


def test_only_the_first_run_waits_long_after_its_jobs_have_finished():
    poll = Later(votes(2))
    assert not poll.settle().first.run.finding
    first_s, *later_s = poll.waits_s
    assert max(later_s) < first_s - 0.1


def test_a_job_that_is_slower_than_the_first_is_still_awaited():
    class Slowing(Later):
        def state_at(self, state, age_s):
            return super().state_at(state, age_s / 4 if self.waits_s else age_s)

    poll = Slowing(votes(2))
    expected = poll.session.run(prepare(poll.session.model, Case((VOTE, VOTE))))
    assert {run.state[-1].new["state"] for run in expected.all_runs()} == {"done"}
    assert not poll.counts()[do.Idle]


@pytest.mark.slow
@pytest.mark.parametrize("is_mended", [False, True], ids=["bug", "twin"])
def test_a_new_difference_gets_the_whole_wait_although_its_jobs_have_finished(is_mended):
    class Mending(Later):
        def state_at(self, state, age_s):
            return super().state_at(votes(2) if is_mended and self._is_trial and age_s > 4 else state, age_s)

    assert bool(Mending(votes(1)).settle().first.run.finding) is not is_mended


@pytest.mark.slow
@pytest.mark.parametrize("total", [1, 2], ids=["bug", "twin"])
def test_a_task_of_the_start_in_the_first_run_is_neither_probed_nor_awaited_again(total):
    class Starting(Later):
        def state_at(self, state, age_s):
            return (*state, SWEEP) if not self.waits_s and age_s > 0.2 else state

    poll = Starting(votes(total))
    assert bool(poll.settle().first.run.finding) == (total == 1)
    assert not poll.counts()[do.Idle]
    assert not poll.session.model.cases["vote+vote"].waits.gap_s


@pytest.mark.slow
@pytest.mark.parametrize(("stage", "is_probed"), [("running", False), ("new", True), ("done", True)])
def test_a_late_row_is_probed_for_a_buffer_unless_a_job_was_running(stage, is_probed):
    class Indexing(Later):
        def state_at(self, state, age_s):
            job_stage = "new" if age_s < 0.1 else stage if age_s < 0.3 else "done"
            return (*state, *jobs(job_stage), *([SWEEP] if age_s > 0.2 else []))

    poll = Indexing(votes(2))
    assert not poll.settle().first.run.finding
    assert (poll.counts()[do.Send] > 3) is is_probed
    assert "sweeps" in poll.session.model.cases["vote+vote"].changes


@pytest.mark.parametrize("does_timer_fire", [False, True])
def test_a_known_action_needs_a_restart_only_if_a_timer_of_an_earlier_trial_shows(does_timer_fire):
    class Resending(Poll):
        def control(self, count):
            reply, state = super().control(count)
            fires = does_timer_fire and self.session.model.habits.memory.pending
            return reply, [*state, SWEEP] if fires else state

    poll = Resending(votes(2))
    poll.settle()
    poll.session.append(MayHaveTimer("an earlier trial", (), None, 100))
    expected = poll.session.run(prepare(poll.session.model, Case((VOTE,))))
    assert poll.counts()[do.Restart] == does_timer_fire
    assert expected.changes == ["polls"]
    assert not list(expected.comparison.noise)


def test_a_case_that_turns_out_to_need_restarts_is_postponed_once_and_then_gets_them():
    class Caching(Poll):
        def perform(self, experiment):
            if not isinstance(experiment, do.Locate):
                return super().perform(experiment)
            self.session.append(NeedsRestart(VOTE.name))
            return do.Observation(experiment, located=experiment.case)

    poll = Caching(votes(1))
    task = Task(Case((VOTE, VOTE), locate=print))
    with pytest.raises(Postponed):
        poll.settle(task)
    assert not poll.counts()[do.Send]
    assert poll.settle(task).repetition.run.finding
    assert {step.roles for step in poll.experiments if isinstance(step, do.Reset)} == {("api",)}


def test_a_session_is_recognised_within_base64_but_its_user_is_no_session():
    ids = {"session": "5e55" * 16, "users": "05e4" * 8, "training_sessions": "7a17" * 16}
    changes = [Change(table, key, None, {"id": key}) for table, key in ids.items()]
    tracker = SimpleNamespace(delta=dict, changes=lambda delta: changes, close=list)
    cookie = base64.b64encode(json.dumps({"token": ids["session"], "sub": ids["users"]}).encode()).decode()
    with Stores([Store("db", "exchanges", tracker=lambda remarks: tracker)]) as stores:
        stores.read()
        assert stores.tables_named_by([cookie, "x" * 17, "\xe4" * 20]) == {"session"}
