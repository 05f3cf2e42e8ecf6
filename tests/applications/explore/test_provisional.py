"""When the search watches whether the application repairs a confirmed failure."""

from contextlib import nullcontext

import pytest

from crosswind.applications.explore.running.attempt import Attempt, Plan
from crosswind.applications.explore.search.loop import TrialSearch
from crosswind.applications.explore.search.queue import Round
from crosswind.applications.explore.search.stopping import Stopped
from crosswind.applications.results.result import Outcome, Trial

WATCH_S = 20


class Source:
    """A source with one trial in each of two rounds. It adds what the search does with it to `events`."""

    def __init__(self, name, events, outcome=Outcome.OK, after_watch=Outcome.FAIL):
        self.name = name
        self.events = events
        self.outcome = outcome
        self.after_watch = after_watch
        self.rounds = [Round.FIRST, Round.WRITES]
        self.recorded = []

    def due(self):
        return self.rounds[0] if self.rounds else None

    def next(self):
        self.events.append(f"{self.name} {self.rounds.pop(0).name}")
        return Plan(None)

    def attempt(self, plan, job_attempt):
        if self.outcome is None:
            raise Stopped
        return Attempt(Trial(None, self.outcome))

    def confirm(self, plan, failed):
        return failed

    def watch_cost_s(self, confirmed):
        return WATCH_S

    def postpone_watch(self, confirmed):
        self.events.append(f"postpone {self.name}")

    def watch(self, plan, confirmed):
        self.events.append(f"watch {self.name}")
        return Attempt(Trial(None, self.after_watch))

    def symptoms(self, trial):
        return {self.name}

    def learn(self, plan, attempt):
        self.recorded.append(attempt.trial.outcome)

    def working(self):
        return nullcontext()


def search(*sources, spare_s=100, has_time=lambda: True):
    TrialSearch(sources, 1, None, has_time=has_time, can_postpone=lambda seconds: seconds < spare_s).run()


@pytest.mark.parametrize(
    ("spare_s", "expected"),
    [
        (50, "a FIRST, postpone a, b FIRST, postpone b, c FIRST, watch a, watch b"),
        (30, "a FIRST, postpone a, b FIRST, postpone b, watch a, c FIRST, watch b"),
        (10, "a FIRST, watch a, b FIRST, watch b, c FIRST"),
    ],
)
def test_the_first_round_goes_before_the_watches_as_long_as_they_still_fit(spare_s, expected):
    events = []
    failing = [Source(name, events, Outcome.FAIL) for name in "ab"]
    search(*failing, Source("c", events), spare_s=spare_s)
    assert ", ".join(events[:-3]) == expected


def test_a_repaired_failure_is_not_recorded_and_confirms_no_later_one():
    repaired = Source("a", [], Outcome.FAIL, after_watch=Outcome.OK)
    search(repaired, Source("b", []))
    assert repaired.recorded == [Outcome.OK, Outcome.OK]


def test_a_search_without_time_for_trials_still_makes_its_watch():
    events = []
    search(Source("a", events, Outcome.FAIL), Source("b", events), has_time=lambda: len(events) < 2)
    assert events == ["a FIRST", "postpone a", "watch a"]


def test_an_interrupted_search_keeps_a_provisional_failure_as_not_confirmed():
    failing = Source("a", [], Outcome.FAIL)
    with pytest.raises(Stopped):
        search(failing, Source("interrupted", [], outcome=None))
    assert failing.recorded == [Outcome.FLAKY]
