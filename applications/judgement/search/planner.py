"""Plans the faults of an action that the stores judge."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from crosswind.applications.explore.faults.later import LaterExchanges
from crosswind.applications.explore.faults.points import Selection
from crosswind.applications.explore.faults.recovery import calls_in
from crosswind.applications.explore.faults.series import ANY, IRREGULAR, Repeat, name_of
from crosswind.applications.explore.faults.source import Exchanges
from crosswind.applications.explore.profile.runs import polls_in, statement_of, timer_replies, timers_in
from crosswind.applications.explore.running.attempt import Attempt
from crosswind.applications.explore.running.runner import LATER_RUNS
from crosswind.applications.judgement.learning.controls import good_run
from crosswind.applications.judgement.search.runner import CaseRunner
from crosswind.applications.results.result import (
    FAULTS,
    PAIRS,
    SILENCES,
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
    """Lists the exchanges of an action, and the faults to try at them.

    is_thinned: whether probably redundant faults wait for the last round
    assumed:    the faults that wait for the last round, each with the reason
    """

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
        """Plan the faults from the last two runs without faults."""
        expected = self._runner.expected
        runs = [run.messages for run in expected.runs_of(expected.case.actions)]
        usual_runs = self._without_background(runs)[-2:]
        usual_messages = [message for run in usual_runs for message in run]
        idle_messages = expected.habits.background.idle
        polls = polls_in([*usual_messages, *idle_messages])

        immortal = self._runner.cluster.immortal()
        points = selection.plan(usual_runs, immortal, self._result.account, (), polls, self.assumed)
        self._note_assumptions()
        if not selection.is_single:
            points = self._put_off_redundant(points, usual_messages, idle_messages)
            points_with_background = selection.plan(runs[-2:], immortal, Account(), (), polls)
            self._put_off_unprompted(points_with_background, planned=points)
            # A fault at the action's own request is not tried in the last round either.
            self.assumed[:] = [
                repeat for repeat in self.assumed if not _is_own_request(repeat.point, self._stores)
            ]
            # A caller that does not give up on a hang does not on a late reply either, so the hangs come first.
            points.sort(key=lambda point: point.fault == "late-reply")

        self._later = LaterExchanges(runs[0], runs[-2:], calls_in(idle_messages), self.assumed)
        self._names = {name_of(message) for run in (*runs[-2:], idle_messages) for message in run}
        self._has_news = any(map(self._is_news, runs))
        return Exchanges(points, usual_runs, timers_in(idle_messages))

    def _note_assumptions(self) -> None:
        max_faults = "one fault" if self._application.settings.options.depth == 1 else "two faults"
        self._result.assume(
            f"a bug needs at most {max_faults}",
            "what an action does without faults is right, and so is doing it twice when it is sent twice",
            "a value that varies without faults, such as a new id, is right",
            "an exchange does not occur without faults if no run without faults had it",
        )

    def _put_off_redundant(
        self, points: Sequence[Point], usual_messages: Sequence[Message], idle_messages: Sequence[Message]
    ) -> list[Point]:
        """Leave the probably redundant points to the last round, and return the others."""
        changes = [change for run in self._runner.expected.alone for change in run.state]
        has_files = any(change.store in ("file", "sqlite") for change in changes)
        thinning = _Thinning(
            points,
            usual_messages,
            idle_messages,
            self._stores,
            is_thinned=self._is_thinned,
            has_files=has_files,
        )

        kept = []
        for point in points:
            if reason := thinning.reason_to_skip(point):
                self._result.account.leave_out(FAULTS, point, reason, Effect.NONE)
                self.assumed.append(Repeat(point, reason, ANY if point.regular else IRREGULAR))
            else:
                kept.append(point)
        return kept

    def _put_off_unprompted(self, points: Sequence[Point], planned: Sequence[Point]) -> None:
        """Leave the points at the exchanges of timers to the last round."""
        known = set(planned) | {repeat.point for repeat in self.assumed}
        self.assumed += [Repeat(point, _UNPROMPTED, IRREGULAR) for point in points if point not in known]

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
        return [[message for message in run if message.exchange not in timers] for run in runs]

    def later(self, selection: Selection) -> list[Point]:
        """Look for exchanges that only some runs have. A reset of the stores leaves a program's memory as it is."""
        if not self._has_news:
            return []

        cluster = self._runner.cluster
        points: list[Point] = []
        for _ in range(LATER_RUNS):
            expected = self._runner.expected
            run = self._application.run(good_run(expected, expected.case.actions))
            background = cluster.traffic.background.beside([[single.messages for single in expected.alone]])
            prompted = [message for message in run.messages if statement_of(message) not in background]
            if self._is_news(prompted):
                work = list(filter(self._is_work, prompted))
                points += self._later.join(work, selection, cluster.immortal(), self._result.account)
        self._has_news = False
        return points

    def _is_work(self, message: Message) -> bool:
        return not (message.routine or _is_own_request(message, self._stores))

    def _is_news(self, run: Sequence[Message]) -> bool:
        """Tell whether a run has a name that the plan lacks, apart from the exchange that a fault has hit."""
        hit_exchanges = {message.exchange for message in run if message.fault}
        work = (
            message for message in run if self._is_work(message) and message.exchange not in hit_exchanges
        )
        return any(name_of(message) not in self._names for message in work)

    def record(self, point: Point, made: Attempt) -> None:
        """Add a trial to the result of the case."""
        # Only programs can remember a fault, and the runner may have made this very trial more than once.
        made.was_hit = bool(self._application.model.habits.layout.programs)
        if not point.later and self._is_news(made.faulted):
            self._has_news = True
        if made.trial.outcome is Outcome.WAITED:
            self._result.account.leave_out(PAIRS if point.then else FAULTS, point, _PATIENT, Effect.NONE)
        else:
            self._result.record(made.trial)


def _is_own_request(point: Point | Message, stores: Collection[str]) -> bool:
    return point.source == CLIENT and point.target not in stores


class _Thinning:
    """Says which fault points of one action are probably redundant.

    usual_messages: those of the action's runs without faults
    idle_messages:  those that the application sends without any request
    """

    def __init__(
        self,
        points: Sequence[Point],
        usual_messages: Sequence[Message],
        idle_messages: Sequence[Message],
        stores: Collection[str],
        *,
        is_thinned: bool,
        has_files: bool,
    ) -> None:
        self._stores = stores
        self._is_thinned = is_thinned
        self._has_files = has_files
        self._idle_names = {name_of(message) for message in idle_messages}
        replies = [message for message in usual_messages if message.side == "reply" or message.one_way]
        self._writes = {
            (reply.source, reply.target, reply.label.partition(" -> ")[0])
            for reply in replies
            if not (reply.harmless or reply.routine)
        }
        # The last write of a link stands for it, or else its last exchange.
        best_last = sorted(points, key=lambda point: (point.regular, self._is_write(point), not point.before))
        self._point_of_link = {(point.fault, point.link): point for point in best_last}

    def reason_to_skip(self, point: Point) -> str | None:
        """Return why a point may be skipped, or None if it must be tried."""
        if _is_own_request(point, self._stores):
            return _OWN_REQUEST

        is_idle = (point.source, point.target, *point.message) in self._idle_names
        max_idle_trials = _TIMER_TRIALS if self._is_write(point) else 1
        if is_idle and point.nth > max_idle_trials:
            return _AT_A_TIMER
        if not self._is_thinned:
            return None
        if is_idle and point.fault not in ("lose-reply", *_ONCE_A_LINK):
            return _AT_A_TIMER
        return self._why_alike(point)

    def _why_alike(self, point: Point) -> str | None:
        """Return why another point stands for this one, or None."""
        is_write = self._is_write(point)
        if point.fault == "crash" and self._has_files and (is_write or not point.before):
            return None  # a file may change between any two exchanges
        if point.fault == "crash" and point.before:
            return _SAME_CRASH
        if point.fault in _ONCE_A_LINK or (point.fault in SILENCES and not is_write):
            stands_for_link = self._point_of_link[point.fault, point.link] is point
            return None if stands_for_link else _BY_THE_LINK
        if is_write or point.fault in ("lose-reply", "error-reply"):
            return None
        return _AT_A_READ

    def _is_write(self, point: Point) -> bool:
        return (point.source, point.target, point.request) in self._writes
