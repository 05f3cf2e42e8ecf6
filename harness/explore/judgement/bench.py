"""One cluster on which actions run again and again, each time from the same state."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future, wait
from contextlib import ExitStack
from dataclasses import dataclass, replace
from functools import partial
from itertools import filterfalse, pairwise

from crosswind.harness.explore.judgement.actions import Action, Answer, Reply, Rules, folder
from crosswind.harness.explore.judgement.noise import Noise, of_files
from crosswind.harness.explore.judgement.replies import with_status
from crosswind.harness.explore.running.traffic import Traffic
from crosswind.harness.explore.state import Masks, Snapshot, State, Stores, View, stores_of
from crosswind.harness.explore.state.file_places import places_of
from crosswind.harness.explore.state.file_store import Files
from crosswind.harness.scripted import App
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.exploration.result import Message

# How long the stores must stay unchanged until unknown work counts as ended: with a worker, which may poll once a
# second; in the first run of an action; and where all work has ended before the reply.
_WORKER_QUIET_S, _FIRST_QUIET_S, _POLL_S = 1.3, 0.3, 0.02
# How long work may be late after a fault, if some goes on after the reply, and if none was seen to.
_LATE_WITHIN_S, _WITHIN_S = 5.0, 0.1
# How long, and how often, idle workers are watched.
_IDLE_S, _IDLE_LOOKS = 2.2, 11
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

    @property
    def pause_s(self) -> float:
        """Return the longest time without a message of the actions, such as a sleep before the first query."""
        own = [it.time_s for it in self.messages if it.source == CLIENT]
        if not own:
            return self.seconds
        times = [it.time_s for it in self.messages if own[0] <= it.time_s <= own[-1] and not it.is_repeat]
        return max([self.seconds - (own[-1] - own[0]), *(b - a for a, b in pairwise(times))])


class Bench:
    """Runs actions on a cluster, and reads and resets the cluster's stores.

    is_late: whether the application keeps working after it replies. gap_s: the longest pause seen during that work
    timers:  the expiring keys that change without any action, such as workers' locks. They are left out of all states
    idle:    the messages that were seen while no action was running
    recover_s: how long the application may keep failing after a fault
    """

    recover_s = 5.0

    def __init__(self, app: App, rules: Rules, traffic: Traffic, stack: ExitStack) -> None:
        self.app, self.rules, self.traffic = app, rules, traffic
        found, files = stores_of(app), folder(app)
        self.kinds = {app.roles.get(it.name, it.name): it.kind for it in found}
        self.programs = [it for it, role in app.roles.items() if role not in {*self.kinds, *app.external}]
        self._has_worker = self.is_late = any(not app.node(it).address for it in self.programs)
        self.gap_s, self._seen = 0.0, set[str]()
        if rules.prepare:
            rules.prepare(app)
            time.sleep(rules.quiet_s or (_WORKER_QUIET_S if self._has_worker else 0))
        places, restart = places_of(app), partial(self.restart, self.programs)
        open_files = partial(Files, places, restart, rules.ignore) if places else None
        self.stores = stack.enter_context(Stores(found, [files], open_files))
        self.noise = Noise(app, self.stores, self.programs)
        self.timers: set[str] = set()
        traffic.begin()
        for _ in range(_IDLE_LOOKS if self._has_worker else 0):
            time.sleep(_IDLE_S / _IDLE_LOOKS)
            self.timers |= {it.table for it in self.stores.read() if it.expires}
        self.idle = traffic.read() if self._has_worker else []
        # Otherwise a recording would take each request that is logged for one that writes.
        if self.stores.files and (self.stores.files.has_open_files or of_files(self.read())):
            self.noise.at_rest()
            self.stores.reset()

    def forget_muted(self, runs: Iterable[list[Run]]) -> None:
        """Take the files that are no longer judged out of earlier runs."""
        if files := self.stores.files:
            for some in runs:
                some[:] = [replace(it, state=tuple(filterfalse(files.is_muted, it.state))) for it in some]

    def read(self) -> State:
        return tuple(it for it in self.stores.read() if it.table not in self.timers)

    @property
    def quiet_s(self) -> float:
        """Return how long the stores must stay unchanged before the work counts as done, if its result is unknown."""
        if self.rules.quiet_s:
            return self.rules.quiet_s
        least_s = _WORKER_QUIET_S if self._has_worker else _FIRST_QUIET_S if self.is_late else _POLL_S
        return max(least_s, 2 * self.gap_s)

    @property
    def pause_s(self) -> float:
        """Return how long to wait for more changes when a state could be either final or intermediate."""
        return max(2 * self.gap_s, 0.1) if self.is_late else 0.0

    @property
    def within_s(self) -> float:
        return self.rules.within_s or max(_LATE_WITHIN_S if self.is_late else _WITHIN_S, 2 * self.quiet_s)

    def reset(self, start: Snapshot | None, *, restarts: bool = True) -> None:
        self.app.settle()
        self.stores.reset(start)
        if restarts:
            self.restart(self.rules.restart)

    def restart(self, names: Sequence[str]) -> None:
        if names:
            with self.app.killed(*names):
                pass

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

    def settle(self, patience: Callable[[State], float | None], within_s: float = 0.0) -> State:
        """Wait until the stores stop changing, and return their state.

        patience: a function that returns how many seconds a state must stay unchanged to count as final.
            It returns None if expected changes are still missing. This method waits up to `within_s` for those changes
        """
        self.app.settle()
        state, began_s = self.read(), time.monotonic()
        changed_s = began_s
        while True:
            stay_s, now_s = patience(state), time.monotonic()
            until_s = (
                max(began_s + within_s, changed_s + self.quiet_s) if stay_s is None else changed_s + stay_s
            )
            if now_s >= min(until_s, began_s + within_s + self.quiet_s + _RESTLESS_S):
                return state
            time.sleep(_POLL_S)
            before, state = state, self.read()
            if state != before and _work(state) != _work(before):
                if not within_s:  # no fault has delayed it
                    self.is_late, self.gap_s = True, max(self.gap_s, time.monotonic() - changed_s)
                changed_s = time.monotonic()

    def run(self, actions: Sequence[Action], start: Snapshot | None, is_end: Callable[[State], bool]) -> Run:
        """Run actions in sequence without a fault. is_end: returns whether earlier runs ended in a given state"""
        self.reset(start)
        self.traffic.begin()
        replies, calls, took_s, state = [], list[str](), 0.0, State()
        for place, action in enumerate(actions, 1):
            began_s = time.monotonic()
            replies.append(self.perform(action))
            took_s, calls = max(took_s, time.monotonic() - began_s), calls or self.calls()
            least_s = 0 if action.name in self._seen else _FIRST_QUIET_S
            self._seen.add(action.name)

            def patience(
                now: State, is_last: bool = place == len(actions), least_s: float = least_s
            ) -> float:
                return _POLL_S if is_last and is_end(now) else max(least_s, self.quiet_s)

            state = self.settle(patience)
            self.is_late |= len(actions) == 1 and bool(self.late_work())
        self.traffic.read()
        return Run(tuple(replies), state, calls, [*self.traffic.messages], took_s)

    def late_work(self) -> list[Message]:
        """Return the replies to background requests that may write and that came after the action had its reply."""
        self.traffic.read()
        messages = self.traffic.messages
        last = max((at for at, it in enumerate(messages) if it.source == CLIENT), default=len(messages))
        return [it for it in messages[last + 1 :] if it.side == "reply" and not (it.routine or it.harmless)]


def _work(state: State) -> View:
    """Return a state without the times that a heartbeat keeps renewing."""
    return View({it: count for it, count in Masks().view(state).items() if it.kind != "touch"})
