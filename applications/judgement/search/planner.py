"""Plans the faults of an action that the stores judge."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from crosswind.applications.explore.faults.later import LaterExchanges
from crosswind.applications.explore.faults.points import ANY, IRREGULAR, Repeat, Selection, name_of
from crosswind.applications.explore.faults.recovery import calls_in
from crosswind.applications.explore.faults.source import Exchanges
from crosswind.applications.explore.profile.runs import polls_in, statement_of, timer_replies, timers_in
from crosswind.applications.explore.running.attempt import Attempt
from crosswind.applications.explore.running.runner import LATER_RUNS
from crosswind.applications.judgement.learning.controls import good_run
from crosswind.applications.judgement.search.runner import CaseRunner
from crosswind.applications.judgement.trials.task import SILENCES
from crosswind.applications.results.result import (
    FAULTS,
    PAIRS,
    Exploration,
    Message,
    Outcome,
    Point,
)
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.account import Account, Effect

# These differ from lose-reply only in how the connections end, which the caller's library handles for the whole link.
_ONCE_A_LINK = ("close", "close-idle", "reset-idle", "restart")
_OWN_REQUEST = "a fault between the action and the application shows only what the action does about it"
_BY_THE_LINK = (
    "a fault that only ends connections in another way is tried once for each link; name it to try all"
)
_AT_A_READ = "this exchange changes nothing, so one lost reply and one error stand for its other faults"
_SAME_CRASH = "a crash before a request leaves what a crash after the exchange before it leaves"
# A script that polls may have the same name when it takes a job, so more than the first is tried.
_TIMER_TRIALS = 3
_AT_A_TIMER = "an exchange that idle workers have too is tried only a few times"
_UNPROMPTED = "the service also sends this without any request, and only some runs have it"
_PATIENT = "the caller was seen to keep waiting on this link, while other requests were served"


class CasePlanner:
    """Lists the exchanges of an action. is_thinned: whether probably redundant faults wait for the last round"""

    def __init__(self, runner: CaseRunner, result: Exploration, *, is_thinned: bool) -> None:
        self._runner = runner
        self._application = runner.application
        self._result = result
        self._is_thinned = is_thinned
        self.assumed: list[Repeat] = []

    @property
    def _stores(self) -> Collection[str]:
        return self._application.model.habits.layout.stores

    def survey(self, selection: Selection) -> Exchanges:
        runner, result = self._runner, self._result
        runs = [it.messages for it in runner.expected.runs_of(runner.expected.case.actions)]
        usual = self._without_background(runs)[-2:]
        seen, idle = [it for run in usual for it in run], runner.expected.habits.background.idle
        polls = polls_in([*seen, *idle])
        points = selection.plan(usual, runner.cluster.immortal(), result.account, (), polls, self.assumed)
        result.assume(
            f"a bug needs at most {'one fault' if self._application.settings.options.depth == 1 else 'two faults'}",
            "what an action does without faults is right, and so is doing it twice when it is sent twice",
            "a value that varies without faults, such as a new id, is right",
            "an exchange does not occur without faults if no run without faults had it",
        )
        if not selection.is_single:
            has_files = any(
                it.store in ("file", "sqlite") for run in runner.expected.alone for it in run.state
            )
            why_not = _thinning(
                points, seen, idle, self._stores, is_thinned=self._is_thinned, has_files=has_files
            )
            for point in filter(why_not, points):
                result.account.leave_out(FAULTS, point, why_not(point), Effect.NONE)
                self.assumed.append(Repeat(point, why_not(point), ANY if point.regular else IRREGULAR))
            unprompted = selection.plan(runs[-2:], runner.cluster.immortal(), Account(), (), polls)
            known = {*points, *(it.point for it in self.assumed)}
            self.assumed += [Repeat(it, _UNPROMPTED, IRREGULAR) for it in unprompted if it not in known]
            self.assumed[:] = [it for it in self.assumed if not _is_own_request(it.point, self._stores)]
            # A caller that does not give up on a hang does not on a late reply either, so the hangs come first.
            points = sorted((it for it in points if not why_not(it)), key=lambda it: it.fault == "late-reply")
        self._later = LaterExchanges(runs[0], runs[-2:], calls_in(idle), self.assumed)
        self._names = {name_of(it) for run in (*runs[-2:], idle) for it in run}
        self._has_news = any(map(self._is_news, runs))
        return Exchanges(points, usual, timers_in(idle))

    def _without_background(self, runs: Sequence[Sequence[Message]]) -> list[list[Message]]:
        """Return the runs without the exchanges of a service's timers. A poll that finds a job in each run stays."""
        cluster = self._runner.cluster
        background = cluster.traffic.background.beside([runs])
        timers = {
            reply.exchange: f"{reply.source} -> {reply.target}: {reply.label}"
            for reply in timer_replies(runs, background)
        }
        for name in timers.values():
            self._result.account.leave_out(FAULTS, f"the faults at {name}", _UNPROMPTED, Effect.NONE)
        return [[it for it in run if it.exchange not in timers] for run in runs]

    def later(self, selection: Selection) -> list[Point]:
        """Look for exchanges that only some runs have. A reset of the stores leaves a program's memory as it is."""
        runner, account, points = self._runner, self._result.account, list[Point]()
        for _ in range(LATER_RUNS if self._has_news else 0):
            expected = runner.expected
            run = self._application.run(good_run(expected, expected.case.actions)).messages
            background = runner.cluster.traffic.background.beside([[it.messages for it in expected.alone]])
            if self._is_news(own := [it for it in run if statement_of(it) not in background]):
                own = [it for it in own if not (it.routine or _is_own_request(it, self._stores))]
                points += self._later.join(own, selection, runner.cluster.immortal(), account)
        self._has_news = False
        return points

    def _is_news(self, run: Sequence[Message]) -> bool:
        """Tell whether a run has a name that the plan lacks, apart from the exchange that a fault has hit."""
        hit, stores = {it.exchange for it in run if it.fault}, self._stores
        own = (it for it in run if not (it.routine or it.exchange in hit or _is_own_request(it, stores)))
        return any(name_of(it) not in self._names for it in own)

    def record(self, point: Point, made: Attempt) -> None:
        # Only programs can remember a fault, and the runner may have made this very trial more than once.
        made.was_hit = bool(self._application.model.habits.layout.programs)
        self._has_news |= not point.later and self._is_news(made.faulted)
        if made.trial.outcome is Outcome.WAITED:
            self._result.account.leave_out(PAIRS if point.then else FAULTS, point, _PATIENT, Effect.NONE)
        else:
            self._result.record(made.trial)


def _is_own_request(point: Point | Message, stores: Collection[str]) -> bool:
    return point.source == CLIENT and point.target not in stores


def _thinning(
    points: Sequence[Point],
    seen: Sequence[Message],
    idle: Sequence[Message],
    stores: Collection[str],
    *,
    is_thinned: bool,
    has_files: bool,
) -> Callable[[Point], str]:
    """Return a function that gives the reason for skipping a fault point, or "" if the point must be tried."""
    replies = [it for it in seen if it.side == "reply" or it.one_way]
    writes = {
        (it.source, it.target, it.label.partition(" -> ")[0])
        for it in replies
        if not (it.harmless or it.routine)
    }

    timers = {*map(name_of, idle)}

    def is_write(point: Point) -> bool:
        return (point.source, point.target, point.request) in writes

    # The last write of a link stands for it, or else its last exchange.
    ranked = sorted(points, key=lambda it: (it.regular, is_write(it), not it.before))
    chosen = {(it.fault, it.link): it for it in ranked}

    def why_not(point: Point) -> str:
        if _is_own_request(point, stores):
            return _OWN_REQUEST
        is_idle = (point.source, point.target, *point.message) in timers
        if is_idle and point.nth > (_TIMER_TRIALS if is_write(point) else 1):
            return _AT_A_TIMER
        if not is_thinned:
            return ""
        if is_idle and point.fault not in ("lose-reply", *_ONCE_A_LINK):
            return _AT_A_TIMER
        return why_alike(point)

    def why_alike(point: Point) -> str:
        if point.fault == "crash" and has_files and (is_write(point) or not point.before):
            return ""  # a file may change between any two exchanges
        if point.fault == "crash" and point.before:
            return _SAME_CRASH
        if point.fault in _ONCE_A_LINK or (point.fault in SILENCES and not is_write(point)):
            return "" if chosen[point.fault, point.link] is point else _BY_THE_LINK
        return "" if is_write(point) or point.fault in ("lose-reply", "error-reply") else _AT_A_READ

    return why_not
