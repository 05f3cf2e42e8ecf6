"""One cluster on which actions run again and again, each time from the same state."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, wait
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial

from crosswind._log import waiting_for
from crosswind.harness.explore.judgement.actions import Action, Answer, Case, Reply, Rules, folder
from crosswind.harness.explore.judgement.comparison import Comparison
from crosswind.harness.explore.judgement.file_noise import FileNoise, of_files
from crosswind.harness.explore.judgement.pace import Kind, Pace
from crosswind.harness.explore.judgement.recovery import Recovery
from crosswind.harness.explore.judgement.replies import with_status
from crosswind.harness.explore.running.background import statement_of
from crosswind.harness.explore.running.stopwatch import timed
from crosswind.harness.explore.running.traffic import Traffic, workers_of
from crosswind.harness.explore.state import Difference, Snapshot, State, Stores, View, differences, stores_of
from crosswind.harness.explore.state.file_places import places_of
from crosswind.harness.explore.state.file_store import Files
from crosswind.harness.explore.state.noise import Noise, patterns_of
from crosswind.harness.scripted import App
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.exploration.result import Message

# How long the stores must stay unchanged until unknown work counts as ended: with a worker, which may poll once a
# second; in the first run of an action; and where all work has ended before the reply.
_WORKER_QUIET_S, _FIRST_QUIET_S, _POLL_S = 1.3, 0.3, 0.02
# How long work may be late after a fault, if some goes on after the reply, and if none was seen to.
_LATE_WITHIN_S, _WITHIN_S = 5.0, 0.1
# How long, and how often, an idle application is watched.
IDLE_S, _IDLE_LOOKS = 2.2, 11
# How much longer a state that never stops changing is watched.
_RESTLESS_S = 5.0


@dataclass(frozen=True, slots=True)
class Run:
    """The result of running actions in sequence. calls: the labels of the exchanges that the first action sent"""

    replies: tuple[Reply, ...]
    state: State
    calls: Sequence[str] = ()
    messages: Sequence[Message] = ()
    seconds: float = 0.0
    # The state after the first of two actions.
    halfway: State = ()
    # The time from the start of the last action to its last change.
    work_s: float = 0.0


class Bench:
    """Runs actions on a cluster, and reads and resets the cluster's stores.

    case:    the case whose turn it is. The waits, the credentials and the restarts depend on it
    noise:   what timers and chance were seen to change. sequences: the columns that go on despite resets and restarts
    probes:  the last run of actions from a start, until a case learns from it
    awaited: the actions whose late work was watched for longer than usual
    idle:    the messages that were seen while no action was running. timers: their labels
    timed:   what was seen to change then. polled: by action, the polls that have seen its work
    late_kinds, waited_s: what has changed during the waits, and their time, since a trial has last cleared them
    recover_s: how long the application may keep failing after a fault
    """

    recover_s = 5.0

    def __init__(self, app: App, rules: Rules, traffic: Traffic, stack: ExitStack) -> None:
        self.app, self.rules, self.traffic = app, rules, traffic
        found, files = stores_of(app), folder(app)
        self.kinds = {app.roles.get(it.name, it.name): it.kind for it in found}
        # The outside services, whose work no transaction takes back.
        self.providers = {role for role, kind in self.kinds.items() if kind in ("stub", "smtp")}
        self.programs = [it for it, role in app.roles.items() if role not in {*self.kinds, *app.external}]
        self._workers = workers_of(app) - self.kinds.keys()
        self.case, self.noise = Case(()), Noise()
        self.recovery, self.pace = Recovery(self._restart_afresh), Pace(self.noise)
        self.probes: dict[tuple[tuple[Action, ...], int], Run] = {}
        self.sequences: set[tuple[str, str]] = set()
        self.awaited: set[Action] = set()
        self._plain = Comparison(rules, (), self.noise)
        # The names of the actions that have run, with the labels of the writes that they did not wait for.
        self._unawaited: dict[str, set[str]] = {}
        # Those whose work went on after a poll.
        self._queuing: set[str] = set()
        self._is_restless, self._changed_s = False, 0.0
        self.idle: list[Message] = []
        self.timed, self.late_kinds, self.waited_s = Noise(), set[Kind](), 0.0
        self.polled: dict[str, set[str]] = {}
        self.timers: set[str] = set()
        self._watched: set[tuple[int, Action | None]] = set()
        if rules.prepare:
            rules.prepare(app)
            time.sleep(rules.quiet_s or (_WORKER_QUIET_S if self._workers else 0))
        places, restart = places_of(app), partial(self.restart, self.programs)
        open_files = partial(Files, places, restart, rules.ignore) if places else None
        self.stores = stack.enter_context(Stores(found, [files], open_files))
        self.file_noise = FileNoise(app, self.stores, self.programs)
        if self._workers and self.watch_idle(None):
            self.idle = [*traffic.messages]
        # Otherwise a recording would take each request that is logged for one that writes.
        if self.stores.files and (self.stores.files.has_open_files or of_files(self.read())):
            self.file_noise.at_rest()
            self.stores.reset()

    def read(self) -> State:
        return self.stores.read()

    @timed("waits")
    @waiting_for("the idle application to show its background work")
    def watch_idle(self, start: Snapshot | None, after: Action | None = None) -> bool:
        """Learn what changes without a request. Return False if that was watched before.

        after: an action to run before the reset, since it may leave writes in a buffer
        """
        if (id(start), after) in self._watched:
            return False
        self._watched |= {(id(start), after), (id(start), None)}
        self.recovery.end_timers(self.case)
        if after:
            self.run([after], start, lambda _: False)
        self.reset(start, restarts=False)
        self.traffic.begin()
        for _ in range(_IDLE_LOOKS):
            time.sleep(IDLE_S / _IDLE_LOOKS)
            for it in differences(self._plain.masks.view(self.read()), View()):
                self.noise.add(patterns_of(it))
                self.timed.add(patterns_of(it))
        seen = self.traffic.read()
        self.timers |= {it.label for it in seen}
        # A job that was left in the stores is done once, while a timer comes in each half of the time.
        halves = [
            {(it.label, it.statement) for it in seen if (it.time_s < IDLE_S / 2) is is_first}
            for is_first in (True, False)
        ]
        ticks = [it for it in seen if all((it.label, it.statement) in half for half in halves)]
        self.idle += ticks
        self.traffic.background.ticking |= {statement_of(it) for it in ticks if _may_have_written(it)}
        return True

    @property
    def gap_s(self) -> float:
        """Return the longest pause that was seen in the late work of the case."""
        return self.pace.gap_s(it.name for it in self.case.actions)

    @property
    def _goes_on(self) -> bool:
        return bool(self.gap_s) or any(
            self._unawaited.get(it.name, set()) - self.timers for it in self.case.actions
        )

    @property
    def is_late(self) -> bool:
        """Tell whether work may go on after a reply. A fault may give a worker a job that it otherwise lacks."""
        return bool(self._workers) or self._goes_on

    @property
    def is_asleep(self) -> bool:
        """Tell whether no role can be expected to mend a state: the case has no late work, and workers are silent."""
        self.traffic.read()
        if self.rules.within_s or self.rules.quiet_s or self._goes_on or self.late_work():
            return False
        return bool(self._workers) and self.traffic.background.pollers.are_asleep

    @property
    def quiet_s(self) -> float:
        """Return how long the stores must stay unchanged before the work counts as done, if its result is unknown."""
        if self.rules.quiet_s or not self._goes_on:
            return self.rules.quiet_s or _POLL_S
        is_polled = self._workers or (self.gap_s and self.awaited.intersection(self.case.actions))
        return max(_WORKER_QUIET_S if is_polled else _FIRST_QUIET_S, 2 * self.gap_s)

    @property
    def pause_s(self) -> float:
        """Return how long to wait for more changes when a state could be either final or intermediate."""
        gap_s = self.pace.gap_s((it.name for it in self.case.actions), only_unannounced=True)
        return max(2 * gap_s, 0.1) if self.is_late else 0.0

    @property
    def within_s(self) -> float:
        return self.rules.within_s or max(_LATE_WITHIN_S if self.is_late else _WITHIN_S, 2 * self.quiet_s)

    @property
    def restarted(self) -> Sequence[str]:
        """Return the roles that are restarted with each reset."""
        names = {self.case.name, *(it.name for it in self.case.actions)}
        return self.programs if names & self.recovery.forgetful else self.rules.restart

    @timed("resets")
    def reset(self, start: Snapshot | None, *, restarts: bool = True) -> None:
        self.app.settle()
        if restarts and self.restarted:
            self.stores.reset(start)  # a service may fill its cache when it starts
            self.restart(self.restarted)
        fresh = self.case.credentials.refresh(self, start) if self.case.credentials else start
        if fresh is not start or not (restarts and self.restarted):
            self.stores.reset(fresh)
        self.recovery.resets += 1

    @timed("restarts")
    @waiting_for("the services to restart")
    def restart(self, names: Sequence[str]) -> None:
        if names:
            with self.app.killed(*names):
                self.recovery.resets = 0
                self.traffic.read()
            self.traffic.background.pollers.note_restart()
        if set(names).issuperset(self.programs):
            self.recovery.successes.clear()

    def _restart_afresh(self) -> None:
        self.stores.reset(self.case.start)
        self.restart(self.programs)

    def begin(self, action: Action) -> Future[Reply]:
        """Start an action in a thread of its own, so that one which hangs can be left behind."""
        future = Future[Reply]()

        def perform() -> None:
            try:
                future.set_result(action.perform(self.app))
            except BaseException as error:
                future.set_exception(error)

        threading.Thread(target=perform, name="action", daemon=True).start()
        return future

    def end(self, future: Future[Reply], since: int, wait_s: float | None = None) -> Reply:
        """Wait for an action's reply. since: how many messages had been read when it began"""
        if not wait([future], wait_s or self.rules.timeout_s).done:
            return Reply(Answer.NONE)
        return with_status(future.result(), self.calls(since))

    def perform(self, action: Action, wait_s: float | None = None) -> Reply:
        self.traffic.read()
        since = len(self.traffic.messages)
        return self.end(self.begin(action), since, wait_s)

    def calls(self, since: int = 0) -> list[str]:
        """Return the latest label of each exchange that the test's client began at message index `since` or later."""
        self.traffic.read()
        own = [it for it in self.traffic.messages[since:] if it.source == CLIENT]
        asked = {it.exchange for it in own if it.side == "request"}
        return [*{it.exchange: it.label for it in own if it.exchange in asked}.values()]

    @timed("waits")
    @waiting_for("the application to finish its work")
    def settle(
        self, patience: Callable[[State], float | None], within_s: float = 0.0, action: str = ""
    ) -> State:
        """Wait until the stores stop changing, and return their state.

        patience: a function that returns how many seconds a state must stay unchanged to count as final.
            It returns None if expected changes are still missing. This method waits up to `within_s` for those changes
        action:   the name of the action that has just run without a fault, to learn its pace
        """
        self.app.settle()
        state, began_s = self.read(), time.monotonic()
        changed_s, last_s = began_s, began_s + within_s + self.quiet_s + _RESTLESS_S
        while True:
            stay_s, now_s = patience(state), time.monotonic()
            until_s = (
                max(began_s + within_s, changed_s + self.quiet_s) if stay_s is None else changed_s + stay_s
            )
            if now_s >= min(until_s, last_s):
                self._is_restless, self._changed_s = now_s < until_s, changed_s
                self.waited_s += now_s - began_s
                return state
            time.sleep(_POLL_S)
            before, state = state, self.read()
            if state != before and (new := self._work(state)) != (old := self._work(before)):
                if action:
                    self.pace.note(action, old, new, time.monotonic() - changed_s)
                self.late_kinds.update(map(self.pace.kind_of, differences(new, old)))
                changed_s = time.monotonic()

    def work_in(self, state: State) -> list[Difference]:
        return differences(self._work(state), View())

    def _work(self, state: State) -> View:
        """Return a state without what timers change, and without the times that a heartbeat keeps renewing."""
        return View({it: count for it, count in self._plain.view(state).items() if it.kind != "touch"})

    def run(
        self,
        actions: Sequence[Action],
        start: Snapshot | None,
        is_end: Callable[[State], bool],
        is_halfway: Callable[[State], bool] = lambda _: False,
        linger_s: float = 0.0,
    ) -> Run:
        """Run one action, or two in sequence, without a fault.

        is_end, is_halfway: tell whether earlier runs had a state at their end, or after the first of two actions
        linger_s: how long the run lasts at least
        """
        until_s = time.monotonic() + linger_s
        self.reset(start)
        self.traffic.begin()
        replies, states, calls, took_s = [], [], list[str](), 0.0
        for action, is_known in zip(actions, (is_halfway, is_end)[-len(actions) :], strict=True):
            began_s = time.monotonic()
            replies.append(self.perform(action))
            took_s, calls = max(took_s, time.monotonic() - began_s), calls or self.calls()
            states.append(self._await_work(action, is_known, until_s if is_known is is_end else 0.0))
            if self._is_restless and self.watch_idle(start):
                return self.run(actions, start, is_end, is_halfway)
        work_s = self._changed_s - began_s
        run = Run(tuple(replies), states[-1], calls, [*self.traffic.messages], took_s, states[0], work_s)
        self.probes[tuple(actions), id(start)] = run
        return run

    def _await_work(self, action: Action, is_known: Callable[[State], bool], until_s: float) -> State:
        is_first, replied_s = action.name not in self._unawaited, time.monotonic()
        unpolled, pollers = self.read(), self.traffic.background.pollers
        tables = {it.table for it in self._work(unpolled)}
        awaits_polls = not self.rules.quiet_s and (is_first or action.name in self._queuing)

        def patience(state: State) -> float:
            nonlocal unpolled
            self.traffic.read()
            if not pollers.have_looked(tables, replied_s):
                unpolled = state
            if time.monotonic() < until_s:
                return math.inf
            if is_known(state):
                return _POLL_S
            if awaits_polls and pollers.are_due(tables, replied_s):
                return math.inf
            first_s = _WORKER_QUIET_S if is_first and self._workers and not self.is_asleep else _FIRST_QUIET_S
            return self.rules.quiet_s or max(first_s if is_first else 0.0, self.quiet_s)

        state = self.settle(patience, max(1.0, until_s - time.monotonic()), action.name)
        if self._work(state) != self._work(unpolled):
            self._queuing.add(action.name)
        self.polled.setdefault(action.name, set()).update(pollers.of(tables, replied_s))
        jobs = (it for it in self.traffic.messages if it.source in self._workers and _may_have_written(it))
        self._unawaited.setdefault(action.name, set()).update(it.label for it in (*self.late_work(), *jobs))
        return state

    def late_work(self) -> list[Message]:
        """Return the replies to background requests that may write and that came after the action had its reply."""
        self.traffic.read()
        messages = self.traffic.messages
        last = max((at for at, it in enumerate(messages) if it.source == CLIENT), default=len(messages))
        return [it for it in messages[last + 1 :] if _may_have_written(it)]


def _may_have_written(it: Message) -> bool:
    return it.side == "reply" and not (it.routine or it.harmless)
