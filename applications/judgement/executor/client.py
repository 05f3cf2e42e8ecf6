"""Performs actions: plainly, with a fault, or two of them in an order."""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import closing

from crosswind.applications.explore.races.scenario import OrderedScenario
from crosswind.applications.explore.running.cluster import Cluster
from crosswind.applications.explore.running.scenario import Stuck
from crosswind.applications.judgement.actions import Action, Answer, Reply
from crosswind.applications.judgement.comparing.messages import client_calls
from crosswind.applications.judgement.comparing.replies import with_status
from crosswind.applications.judgement.executor.timers import Turns
from crosswind.applications.judgement.experiments import (
    Faulted,
    FaultReport,
    Observation,
    Ordered,
    Send,
    Silence,
    TakeTurns,
)
from crosswind.applications.judgement.settings import Settings
from crosswind.applications.results.result import Message, Trial
from crosswind.applications.stores import Stores
from crosswind.harness.scripted import App, NoEffect
from crosswind.harness.scripted.blocks import Block
from crosswind.harness.scripted.schedule import Trace
from crosswind.nemesis.nemesis import CLIENT


class Client:
    """The part of the executor that sends requests."""

    def __init__(self, cluster: Cluster, settings: Settings) -> None:
        self._cluster = cluster
        self._settings = settings
        self._faults: list[Block] = []

    def send(self, experiment: Send) -> Observation:
        first_message = len(self._messages())
        reply = self._end(self._begin(experiment.action))
        messages = self._messages()
        reply = with_status(reply, client_calls(messages[first_message:]))
        return Observation(experiment, replies=(reply,), messages=messages, first_message=first_message)

    def send_with_fault(self, experiment: Faulted) -> Observation:
        trial = Trial(experiment.point)
        while_silent = None
        blocked = None
        has_missed = False
        try:
            with self._cluster.faults(trial, experiment.hit_within_s) as self._faults:
                future = self._begin(experiment.action)
                if experiment.silence and self._keeps_waiting(future, experiment.silence):
                    blocked = self._send_beside(future, experiment.action, experiment.silence)
                    while_silent = self._messages()
                    self.release()
                reply = self._end(future, experiment.timeout_s)
                reply = with_status(reply, client_calls(self._messages()))
        except NoEffect:
            has_missed = True
        report = FaultReport(trial.hit, has_missed, tuple(trial.notes), while_silent, blocked)
        return Observation(experiment, replies=(reply,), messages=self._messages(), fault=report)

    def take_turns(self, experiment: TakeTurns, stores: Stores) -> Observation:
        return Turns(experiment, self._cluster, self._begin, self._settings.rules.timeout_s).perform(stores)

    def release(self) -> None:
        for fault in self._faults:
            fault.release()

    def send_in_order(self, experiment: Ordered) -> Observation:
        actions = experiment.actions
        replies: dict[int, Reply] = {}

        def race(app: App, key: str) -> None:
            starts = itertools.count()

            def actor(place: int | None) -> Callable[[], None]:
                def perform() -> None:
                    # Of two equal functions, A always starts first.
                    index = next(starts) if place is None else place
                    replies[index] = actions[index].perform(app)

                return perform

            app.together(*([actor(None)] * 2 if actions[0] == actions[1] else [actor(0), actor(1)]))

        trace = self._run_in_order(race, experiment)
        replies_with_status = []
        for index, actor_name in enumerate("AB"):
            calls = [
                f"{step.label} -> {step.outcome}"
                for step in trace.steps
                if step.actor == actor_name and step.link.startswith(f"{CLIENT} ")
            ]
            replies_with_status.append(with_status(replies.get(index, Reply(Answer.NONE)), calls))
        return Observation(
            experiment, replies=tuple(replies_with_status), messages=self._messages(), trace=trace
        )

    def _run_in_order(self, race: Callable[[App, str], None], experiment: Ordered) -> Trace:
        with closing(OrderedScenario(race, 6 * self._settings.rules.timeout_s)) as scenario:
            scenario.order = experiment.order
            scenario.pause_s = max(runs[-1].seconds for runs in experiment.usual)
            scenario.background = self._cluster.traffic.background.beside(
                [run.messages for run in runs] for runs in experiment.usual
            )
            try:
                scenario.run(self._cluster.app)
            except Stuck:
                pass
            except AssertionError:  # the server ends a deadlock by an error, which the replies show
                if not scenario.traces[-1].deadlock:
                    raise
            return scenario.traces[-1] if scenario.traces else Trace()

    def _messages(self) -> tuple[Message, ...]:
        self._cluster.traffic.read()
        return tuple(self._cluster.traffic.messages)

    def _begin(self, action: Action) -> Future[Reply]:
        """Start an action in a thread of its own, so that one which hangs can be left behind."""
        future = Future[Reply]()
        app = self._cluster.app

        def perform() -> None:
            try:
                future.set_result(action.perform(app))
            except BaseException as error:
                future.set_exception(error)

        threading.Thread(target=perform, name="action", daemon=True).start()
        return future

    def _end(self, future: Future[Reply], timeout_s: float | None = None) -> Reply:
        if wait([future], timeout_s or self._settings.rules.timeout_s).done:
            return future.result()
        return Reply(Answer.NONE)

    def _keeps_waiting(self, future: Future[Reply], silence: Silence) -> bool:
        """Tell whether the caller stays on a connection that has gone silent."""
        fault = self._faults[-1]
        until_s = time.monotonic() + self._settings.patience_s + silence.answer_s
        while not fault.hit and time.monotonic() < until_s:
            time.sleep(0.01)
        until_s = time.monotonic() + silence.give_up_s
        while fault.hit and fault.is_silent():
            if time.monotonic() >= until_s:
                return True
            # A caller may answer at its own time limit, and keep the connection.
            if future.done() and not silence.outlasts_reply:
                return False
            time.sleep(0.02)
        return False

    def _send_beside(
        self, first: Future[Reply], action: Action, silence: Silence
    ) -> tuple[Message, ...] | None:
        """Send the action again while its first request waits. Return its messages if it gets no answer either."""
        first_message = len(self._messages())
        # A command that was ended at its timeout is done, but has no answer.
        if first.done() and first.result().answer is not Answer.NONE:
            return None
        if self._end(self._begin(action), silence.answer_s).answer is not Answer.NONE:
            return None
        return self._messages()[first_message:]
