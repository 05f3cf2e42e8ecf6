"""Which controls a trial gets, and when its failure stands, on an application that is written out."""

from collections import Counter
from dataclasses import replace
from functools import partial
from itertools import count, cycle

import pytest

from crosswind.applications.judgement import experiments as do
from crosswind.applications.judgement.actions import Action, Answer, Case, NotJudged, Reply, Rules
from crosswind.applications.judgement.experiments import Moment, Observation
from crosswind.applications.judgement.model.waits import Waits, is_over, is_restless
from crosswind.applications.judgement.rules.evidence import Verdict
from crosswind.applications.judgement.session import Session
from crosswind.applications.judgement.trials import race, running
from crosswind.applications.judgement.trials.confirmation import Controlled, NeedsRun, confirm, first_result
from crosswind.applications.judgement.trials.loop import MAX_SETBACKS, settle
from crosswind.applications.judgement.trials.task import Task
from crosswind.applications.results.finding import Finding, Rule
from crosswind.applications.stores import Change
from tests.applications.judgement.written import SETTINGS, Written

OK = Reply(Answer.SUCCESS, "200")
VOTE = Action("vote", print)
RACE = Task(Case((VOTE, VOTE)))
SWEEP = Change("sweeps", "", None, {"kind": "daily"})


def votes(number):
    return [Change("polls", "1", {"votes": 0}, {"votes": number})]


class Poll(Written):
    """Its trials end in these states, in turn."""

    def __init__(self, *ends):
        super().__init__(votes(1), votes(2), (OK, OK), [], trial_replies=(OK, OK))
        self._ends = cycle(ends)
        self.session = Session(self, SETTINGS)

    def perform(self, experiment):
        if isinstance(experiment, do.Ordered):
            self.end = next(self._ends)
        return super().perform(experiment)

    def settle(self, task=RACE):
        model = self.session.model
        conclusion = self.session.run(settle(model, task, first_result))
        if not conclusion.first.run.finding:
            return conclusion
        return self.session.run(settle(model, task, partial(confirm, confirmed=()), [conclusion.first.run]))

    def counts(self):
        return Counter(map(type, self.experiments))


def test_a_race_that_passes_costs_three_requests_once_and_no_control_after_it():
    poll = Poll(votes(2))
    for _ in range(5):
        assert not poll.settle().first.run.finding
    assert poll.counts()[do.Ordered] == 5
    assert poll.counts()[do.Send] == 3


def test_a_later_case_takes_over_the_runs_and_the_checksums_of_its_actions():
    poll = Poll(votes(2))
    poll.settle()
    poll.settle(Task(Case((VOTE, VOTE), variant="again")))
    assert poll.counts()[do.Send] == 3
    assert poll.counts()[do.Verify] == 1


def test_runs_that_no_checksum_has_followed_are_checked_later():
    poll = Poll(votes(2))
    poll.settle()
    other = Action("other", print)
    poll.settle(Task(Case((other, other))))
    checks = [experiment for experiment in poll.experiments if isinstance(experiment, do.Verify)]
    assert [check.will_repeat for check in checks] == [True, False, True]


def test_a_failure_is_repeated_in_turn_with_its_control():
    poll = Poll(votes(1))
    assert poll.settle().repetition.run.finding.name == "serial:vote+vote:polls"
    assert poll.counts()[do.Ordered] == 5
    assert poll.counts()[do.Send] == 3 + 2 * 5


@pytest.mark.parametrize("odd_run", range(5))
def test_a_failure_keeps_the_rule_that_most_of_its_runs_break(odd_run):
    poll = Poll(votes(1))
    runs = [poll.session.run(settle(poll.session.model, RACE, first_result)).first.run for _ in range(5)]
    runs[odd_run].finding.rule = Rule.ACKNOWLEDGED
    conclusion = confirm(RACE, runs, confirmed=())
    assert conclusion.repetition.run.finding.rule is Rule.SERIAL
    assert conclusion.note == "another run of this trial broke the rule `acknowledged`"


@pytest.mark.parametrize(("second_end", "goes_on"), [(votes(1), True), (votes(2), False)])
def test_slow_repetitions_go_on_only_while_each_one_fails(second_end, goes_on):
    poll = Poll(votes(1), second_end)
    runs = [poll.session.run(settle(poll.session.model, RACE, first_result)).first.run for _ in range(2)]
    runs[1].trial.seconds = 100
    decision = confirm(RACE, [*runs, Controlled()], confirmed=())
    assert isinstance(decision, NeedsRun) == goes_on


def test_a_rare_failure_needs_forty_controls():
    conclusion = Poll(votes(1), *[votes(2)] * 4).settle()
    assert conclusion.repetition.run.finding
    assert conclusion.note == "came back in 3 of 15 runs, and in none of 40 controls"


@pytest.mark.slow
def test_a_failure_in_the_work_that_never_comes_back_is_neither_confirmed_nor_a_pass():
    conclusion = Poll(votes(1), *[votes(2)] * 99).settle()
    assert conclusion.first.run.finding
    assert not conclusion.repetition
    assert conclusion.note == "came back in 0 of 35 repetitions"


def test_a_row_of_another_table_that_never_comes_back_is_chance_and_is_named():
    poll = Poll([*votes(2), SWEEP], *[votes(2)] * 99)
    assert not poll.settle().first.run.finding
    assert [pattern.table for pattern in poll.session.model.cases["vote+vote"].omissions.patterns] == [
        "sweeps"
    ]


def test_a_failure_is_repeated_in_its_whole_order_but_begins_anew_in_the_planned_one(monkeypatch):
    monkeypatch.setattr(
        running, "describe_order", lambda trial, trace: setattr(trial, "order", "A:1 B:2 A:2")
    )
    poll = Poll([*votes(2), SWEEP], *[votes(2)] * 99)
    poll.settle(replace(RACE, order="A:1 B:1"))
    orders = [experiment.order for experiment in poll.experiments if isinstance(experiment, do.Ordered)]
    assert orders == ["A:1 B:1", "A:1 B:2 A:2", "A:1 B:2 A:2", "A:1 B:1"]


class Ticking(Poll):
    """A timer counts in another column of the row. A serial run takes as long as a watch of the idle application."""

    now_s = reset_s = 0.0

    def perform(self, experiment):
        seen = replace(super().perform(experiment), began_s=self.now_s, polling=do.Polling(has_timers=True))
        match experiment:
            case do.Reset():
                self.reset_s = self.now_s
            case do.Send() | do.Ordered() | do.Idle():
                self.now_s += do.IDLE_S / 2
            case do.Wait():
                while not is_over(experiment, self._now(seen)):
                    self.now_s += 0.01
        return self._now(seen)

    def _now(self, seen):
        row = {
            "votes": seen.state[0].new["votes"] if seen.state else 0,
            "age": int(self.now_s - self.reset_s),
        }
        state = (Change("polls", "1", {"votes": 0, "age": 0}, row),)
        return replace(seen, ended_s=self.now_s, state=state, timeline=(Moment(seen.began_s, state),))


@pytest.mark.parametrize(("total", "columns"), [(2, None), (1, ("votes",))], ids=["twin", "bug"])
def test_a_timer_that_fires_equally_often_in_equally_long_controls_is_no_finding(total, columns):
    finding = Ticking(votes(total)).settle().first.run.finding
    assert (finding and finding.parts[0].columns) == columns


@pytest.mark.slow
def test_the_budget_ends_a_trial_whose_controls_keep_differing():
    numbers = count()

    class Restless(Poll):
        def control(self, sent):
            reply, state = super().control(sent)
            return reply, [*state, replace(SWEEP, table=f"table{next(numbers)}")]

    poll = Restless(votes(1))
    with pytest.raises(NotJudged, match="differs in a new way"):
        poll.settle()
    assert poll.counts()[do.Ordered] == MAX_SETBACKS


def test_a_new_rule_gets_its_controls_and_its_confirmation_from_the_loop(monkeypatch):
    def no_second_vote(trial, expected):
        if trial.state[0].new["votes"] > 1:
            return Verdict(
                Finding(Rule.SERIAL, expected.case.name, "one voter has voted twice", kind="twice")
            )
        return None

    monkeypatch.setattr(race, "RACE_RULES", (*race.RACE_RULES, no_second_vote))
    poll = Poll(votes(2))
    assert poll.settle().repetition.run.finding.name == "serial:vote+vote:twice"
    assert poll.counts()[do.Send] > 3


def waited(stay_s, *changes_s, until_s):
    wait = do.Wait(lambda _: stay_s, within_s=5, quiet_s=1, work=Counter)
    timeline = (Moment(0, ()), *(Moment(at_s, (), is_change=True) for at_s in changes_s))
    return wait, Observation(wait, 0, until_s, timeline=timeline)


@pytest.mark.parametrize(
    ("stay_s", "changes_s", "end_s"),
    [(0.3, [], 0.3), (0.3, [0.2], 0.5), (None, [], 5), (None, [4.5], 5.5), (20, [], 11)],
    ids=["right", "changed", "missing", "late", "never-final"],
)
def test_when_a_wait_is_over(stay_s, changes_s, end_s):
    assert not is_over(*waited(stay_s, *changes_s, until_s=end_s - 0.01))
    assert is_over(*waited(stay_s, *changes_s, until_s=end_s + 0.01))
    assert is_restless(*waited(stay_s, *changes_s, until_s=end_s + 0.01)) == (stay_s == 20)


def test_a_pause_in_the_work_makes_the_same_wait_longer():
    _, seen = waited(0, 0.4, until_s=0.5)
    assert Waits(Rules()).quiet_s == 0.02
    assert Waits(Rules()).during(seen).quiet_s == 0.8
