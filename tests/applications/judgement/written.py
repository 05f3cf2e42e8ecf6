"""An executor without any server. Its application does what a test has written out."""

import time
from dataclasses import dataclass, field, replace

from crosswind.applications.explore.search.options import Options
from crosswind.applications.judgement import experiments as do
from crosswind.applications.judgement.actions import Action, Answer, Case, Reply, Rules
from crosswind.applications.judgement.experiments import FaultReport, Layout, Moment, Observation
from crosswind.applications.judgement.session import Session
from crosswind.applications.judgement.settings import Settings
from crosswind.applications.judgement.trials.confirmation import first_result
from crosswind.applications.judgement.trials.loop import settle
from crosswind.applications.judgement.trials.task import Task
from crosswind.applications.results.result import Point
from crosswind.harness.scripted.schedule import Trace

SETTINGS = Settings.of(Rules(late_watch_s=0), Options(seed=1, trial=""))


@dataclass
class Written:
    """One run ends in the state `once`, and two in `twice`, with `replies`. A trial ends in the state `end`."""

    once: list
    twice: list
    replies: tuple
    end: list
    workers: frozenset = frozenset()
    # What a trial gets.
    trial_replies: tuple = ()
    messages: list = field(default_factory=list)
    deadlock: str = ""
    experiments: list = field(default_factory=list)
    _sent: int = 0
    _is_trial: bool = False

    def control(self, count):
        """Return the reply and the state of a run without faults, after so many actions."""
        return self.replies[count - 1], (self.once, self.twice)[count - 1]

    def retry(self):
        return Reply(Answer.SUCCESS, "200")

    def perform(self, experiment):
        is_first = not self.experiments
        self.experiments.append(experiment)
        now_s = len(self.experiments) / 1000
        seen = Observation(experiment, now_s, now_s, time.time())
        match experiment:
            case do.Start() if is_first:
                return replace(seen, layout=Layout({"bank": "stub"}, ("api",), self.workers))
            case do.Reset():
                self._sent = 0
                self._is_trial = False
            case do.Faulted() | do.Ordered():
                self._is_trial = True
                trace = Trace(deadlock=self.deadlock)
                return replace(seen, replies=self.trial_replies, fault=FaultReport(hit=True), trace=trace)
            case do.Send() if self._is_trial:
                return replace(seen, replies=(self.retry(),))
            case do.Send():
                self._sent += 1
                reply, self._state = self.control(self._sent)
                return replace(seen, replies=(reply,))
            case do.ExpireKeys(tables):
                self.end = [change for change in self.end if change.table not in tables]
            case do.Wait() | do.Read():
                state = tuple(self.end if self._is_trial else self._state)
                messages = tuple(self.messages) if self._is_trial else ()
                return replace(seen, state=state, timeline=(Moment(now_s, state),), messages=messages)
        return seen

    def first_attempt(self, task):
        session = Session(self, SETTINGS)
        return session.run(settle(session.model, task, first_result)).first.run.trial

    def race(self, replies, name="redeem"):
        self.trial_replies = tuple(replies)
        return self.first_attempt(Task(Case((Action(name, print),) * 2))).finding

    def under_fault(self, reply, target="db", label="x", name="order"):
        self.trial_replies = (reply,)
        case = Case((Action(name, print, ("former",)),))
        return self.first_attempt(Task(case, Point("crash", "api", target, label))).finding
