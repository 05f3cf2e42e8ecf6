"""Decides which fault to try at which exchange, based on runs without faults.

A *point* is a fault together with the exchange that it is aimed at. A *series* is all exchanges of one name in a run,
and `nth` is the position in it. *Routine* exchanges are handshakes and the like, and all others are *work*. A *poll* is
a request that is sent again and again; a message has `is_repeat` set if it only repeats an earlier one of its poll.
A fault that is assumed to repeat another trial is left to the last round of the search.
"""

from __future__ import annotations

import copy
import itertools
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Literal, NamedTuple

from crosswind.applications.results.result import (
    BLIND_SPOTS,
    FAULTS,
    FIRST_RUN,
    PAIRS,
    SAME_POLL,
    THE_END,
    TRIAL_VARIABLE,
    Message,
    Point,
)
from crosswind.clusters.disks.points import is_point
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.proxies.polls import Changes
from crosswind.clusters.proxies.taps import ALSO_BEFORE, SENT, WHEN_IDLE
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import AT_EXCHANGE
from crosswind.harness.scripted.at_exchange import ADVERTISE
from crosswind.reports.account import Account, Effect

# Source, target, side and label.
Name = tuple[str, str, str, str]
# {fault: where it strikes: before a disk call, or at the end of the scenario}
AT_DISK = {"kill": ("call", "end"), "power-off": ("call", "end"), "io-error": ("call",)}
_UNNAMED = {"tls": "is encrypted", "unknown": "is in no protocol that Crosswind knows"}
ALL = "all"
# {fault: the sides of an exchange at which it can strike}
AT_SIDES = {
    fault: ("request", side) if fault in ALSO_BEFORE else (side,) for fault, side in AT_EXCHANGE.items()
}
_ROUTINE = "a routine exchange, such as a handshake or BEGIN, is tried once for each name and link"
_SAME_CRASH = "a crash before a routine request leaves what a crash at its reply leaves"
_SAME_ATTEMPT = "it repeats a poll that changed nothing, or an attempt that failed"
_SHIFTS = "different exchanges have this name, and their number varies, so the faults may have missed one"


class Repeat(NamedTuple):
    """A fault that is assumed to repeat another trial, and so belongs to the last round. Lower ranks go first."""

    point: Point
    assumption: str
    rank: int


# The ranks: a statement whose text no trial had, the last of a series, any other, and one that only some runs have.
NEW_TEXT, LAST_OF_SERIES, ANY, IRREGULAR = range(1, 5)


def fault_names(faults: str | Sequence[str]) -> list[str]:
    """Return the names in the argument `faults`."""
    names = faults if isinstance(faults, (list, tuple, set)) else str(faults).split(",")
    return [str(name).strip() for name in names]


class Selection:
    """The trials that the user asked for. Raises PlanError.

    in_orders: true for a race search. Such a search needs no fault, and parses `trial` itself
    """

    def __init__(
        self,
        faults: str | Sequence[str],
        only: str | re.Pattern[str],
        skip: str | re.Pattern[str],
        repeats: int,
        trial: str,
        *,
        on_disk: bool = False,
        in_orders: bool = False,
    ) -> None:
        """Check the user's selection.

        only, skip: patterns that select trials by their line, as in `explore`
        repeats:    how many exchanges of one name to try
        trial:      the line of the single trial to make, or "" for all
        on_disk:    whether the faults hit disk calls, and not exchanges
        """
        if in_orders:
            trial = ""
        self._on_disk = on_disk
        self._sides: Mapping[str, tuple[str, ...]] = AT_DISK if on_disk else AT_SIDES

        # The names are kept as given, because a fault that fits no exchange is a gap only if the user has named it.
        # A fault that is merely included in "all" is then no gap.
        self._named_faults = fault_names(faults)
        expanded_faults: list[str] = []
        for name in self._named_faults:
            expanded_faults += self._sides if name == ALL else [name]
        self._faults = list(dict.fromkeys(expanded_faults))
        if not self._faults and not in_orders:
            raise self._unknown_fault("")
        for fault in self._faults:
            if fault not in self._sides:
                raise self._unknown_fault(fault)

        if type(repeats) is not int or repeats < 1:
            raise PlanError(f"repeats={repeats!r}: expected a whole number above 0")
        self._only = _pattern("only", only)
        self._skip = _pattern("skip", skip)
        self._repeats = repeats
        self._is_for_later_runs = False
        self._single = Point.parse(trial)
        if trial and not (self._single and self._fits(self._single)):
            example = "kill db -> disk: before write log" if on_disk else "lose-reply api -> db: GET -> ok"
            raise PlanError(f"{TRIAL_VARIABLE}={trial!r}: expected a trial such as '{example}'")

    def for_later_runs(self) -> Selection:
        """Return a selection whose filters know that each line will end with "in a later run"."""
        selection = copy.copy(self)
        selection._is_for_later_runs = True
        return selection

    def _unknown_fault(self, fault: str) -> PlanError:
        where = "at a disk call (`check` selects disk calls)" if self._on_disk else "on one exchange"
        hint = ""
        if fault in AT_DISK:
            hint = ". To try it at each disk call, pass check="
        elif fault.lower().startswith("rac"):
            hint = '. To try the orders of concurrent requests, write "race"'
        return PlanError(
            f"{fault!r} is not a fault {where}; there are: {', '.join(self._sides)}, {ALL}{hint}"
        )

    @property
    def is_single(self) -> bool:
        return self._single is not None

    @property
    def has_faults(self) -> bool:
        return bool(self._faults)

    def _fits(self, point: Point) -> bool:
        sides = self._sides.get(point.fault, ())
        if not self._on_disk:
            return all(fault.fault in self._sides for fault in point.faults)
        if point.then:
            return False
        if point.label == THE_END:
            return "end" in sides
        return bool(sides) and is_point(point.label)

    def plan(
        self,
        runs: Sequence[Sequence[Message]],
        immortal: Collection[str],
        account: Account,
        first_run: Sequence[Message] = (),
        polls: Collection[Name] = (),
        assumed: list[Repeat] | None = None,
    ) -> list[Point]:
        """Add every combination of fault and exchange to the coverage account, and return the fault points to try.

        immortal:  the link endpoints that cannot be killed
        first_run: the cluster's first run, which came before `runs`
        polls:     the names of the exchanges that repeat even when no scenario is running
        assumed:   gets the faults that are assumed to repeat others
        """
        draft = _Draft(account, immortal, _after_work(runs))
        # If the runs had only routine exchanges, such as handshakes, no fault is planned. Otherwise the search could
        # pass although it has tested none of the application's work.
        has_work = any(not message.routine for run in (first_run, *runs) for message in run)
        if has_work:
            for series in _series(runs, first_run, self._repeats, polls):
                self._plan_series(series, draft, is_endless=series.name in polls)
        self._keep_repeats(draft.repeats, immortal, assumed)

        # A trial that the user has named is made even if the runs above lack its exchange. The exception is a program
        # that made no disk call at all. For that, the loop below reports the missing calls, with the remedy.
        made_no_disk_call = self._on_disk and not has_work
        if self._single and not made_no_disk_call:
            account.add(PAIRS if self._single.then else FAULTS, self._single)
            return [self._single]

        # A fault that fits no exchange is a gap if the user has named it. If the runs did no work, all faults are gaps.
        for fault in self._faults:
            if fault not in draft.fitting_faults and (fault in self._named_faults or not has_work):
                account.leave_out(BLIND_SPOTS, fault, self._why_unfit(fault, has_work))
        return draft.points

    def _plan_series(self, series: _Series, draft: _Draft, *, is_endless: bool) -> None:
        """Plan each fault at each exchange of one name.

        is_endless: whether the exchange repeats even when no scenario is running
        """
        source, target, side, label = series.name
        faults = [fault for fault in self._faults if side in self._sides[fault]]
        for nth, fault in itertools.product(_ends_first(series.numbers, self._repeats), faults):
            # A `regular` point must be hit. Only the first occurrence can be regular, since a trial's run may have
            # fewer occurrences than the runs seen here.
            regular = series.regular and nth == 1
            # `distinct` says what `nth` counts. False counts every occurrence, True skips repeated polls, and "changed"
            # counts only the polls that got a new answer. For the first two occurrences, True is replaced by False.
            distinct = series.distinct
            if nth <= 2 and distinct != "changed":
                distinct = False
            for moment in _moments(fault, series.messages[nth - 1]):
                point = Point(fault, source, target, moment, nth, regular, series.first_run, distinct)
                if point != self._single:  # `plan` itself adds the user's single trial to the account.
                    self._plan_point(point, series, draft)

        location = f"{source} -> {target}: {label}"
        if series.first_run:
            location += FIRST_RUN
        if series.repeats:
            for fault in faults:
                case = f"{fault} {location}, its repeats"
                draft.account.leave_out(FAULTS, case, SAME_POLL, Effect.NONE, series.repeats)
                draft.repeats += series.skipped_by(fault, is_endless=is_endless)
        # If the occurrences differ and their number varies, a fault may have hit a different occurrence than intended.
        is_tried = any(draft.trial_counts[fault, label, series.name, series.first_run] for fault in faults)
        if series.shifts and is_tried and not series.routine:
            draft.account.leave_out(BLIND_SPOTS, location, _SHIFTS)

    def _plan_point(self, point: Point, series: _Series, draft: _Draft) -> None:
        """Add one fault point to the plan, leave it to the last round, or record why it is left out."""
        fault = point.fault
        message = series.messages[point.nth - 1]
        if reason := _why_needless(fault, message, draft.immortal):
            draft.account.leave_out(FAULTS, point, reason, Effect.NONE)
            return

        key = fault, point.label, series.name, series.first_run
        # The statements at which this fault is already planned under this name. If empty, it is not planned yet.
        statements = draft.statements[fault, series.name]
        if series.routine:
            # A fault at a routine exchange is tried once, and its later occurrences are left to the last round. A crash
            # right after work is an exception, since the caller may have changed a file since its last exchange.
            is_crash_after_work = fault == "crash" and (series.name, point.nth) in draft.replies_after_work
            is_exception = is_crash_after_work and draft.trial_counts[key] < self._repeats
            is_again = bool(statements) and not is_exception
            if reason := _why_routine(point, message, is_again=is_again):
                draft.account.leave_out(FAULTS, point, reason, Effect.NONE)
                has_new_text = statements and message.statement not in statements
                rank = NEW_TEXT if has_new_text else series.rank(point.nth)
                draft.repeats.append((Repeat(point, reason, rank), message))
                return

        draft.fitting_faults.add(fault)
        statements.add(message.statement)
        if reason := self._why_skipped(point, message, draft.trial_counts[key]):
            draft.account.leave_out(FAULTS, point, reason)
        else:
            draft.account.add(FAULTS, point)
            draft.trial_counts[key] += 1
            draft.points.append(point)

    def pairs(
        self,
        recoveries: Mapping[Point, Sequence[tuple[Message, int]]],
        immortal: Collection[str],
        account: Account,
        assumed: list[Repeat] | None = None,
    ) -> list[Point]:
        """Add each pair of faults to the coverage account, and return the pairs to try.

        Each distinct second fault is tried once before any second fault is tried again.

        recoveries: {a first fault whose trial passed: messages of the recovery from it}. Each message comes with its
            occurrence number, counted from the fault
        """
        # Second faults with the same `key` (fault, link and label) count as alike, and two counters track them.
        # `overall_counts` counts them over all pairs. That count is a pair's rank, so that new keys are tried first.
        # `counts_after_first` counts them after the current first fault only. The option `repeats` limits that count.
        ranks = {}
        overall_counts = Counter[tuple[str, str, str]]()
        for first, messages in recoveries.items():
            counts_after_first = Counter[tuple[str, str, str]]()
            last_numbers = {name_of(message): nth for message, nth in messages}
            for second, message in self._second_faults(messages):
                pair = replace(first, regular=False, then=second)
                key = (second.fault, second.link, second.label)
                if message.is_repeat:
                    assumption = _SAME_ATTEMPT
                elif message.routine:
                    assumption = _why_routine(second, message, is_again=overall_counts[key] > 0)
                else:
                    assumption = ""

                if reason := _why_needless(second.fault, message, immortal):
                    account.leave_out(PAIRS, pair, reason, Effect.NONE)
                elif assumption:
                    account.leave_out(PAIRS, pair, assumption, Effect.NONE)
                    # In the last round, the last occurrence of a name goes before its earlier ones.
                    rank = ANY if second.nth == last_numbers[name_of(message)] else IRREGULAR
                    self._keep_repeats([(Repeat(pair, assumption, rank), message)], immortal, assumed)
                elif reason := self._why_skipped(pair, message, counts_after_first[key]):
                    account.leave_out(PAIRS, pair, reason)
                else:
                    account.add(PAIRS, pair)
                    ranks[pair] = overall_counts[key]
                    overall_counts[key] += 1
                    counts_after_first[key] += 1
        return sorted(ranks, key=lambda pair: ranks[pair])

    def _second_faults(self, messages: Sequence[tuple[Message, int]]) -> Iterator[tuple[Point, Message]]:
        """Yield each selected fault at each message of a recovery that it fits, with that message."""
        for (message, nth), fault in itertools.product(messages, self._faults):
            if message.side in self._sides[fault]:
                for moment in _moments(fault, message):
                    yield Point(fault, message.source, message.target, moment, nth, regular=False), message

    def points(
        self, runs: Sequence[Sequence[Message]], immortal: Collection[str]
    ) -> tuple[list[Point], list[str]]:
        """Return the fault points to try, and sentences that describe the skipped points."""
        account = Account()
        points = self.plan(runs, immortal, account)
        for point in points:
            account.tried(FAULTS, point)
        return points, account.gaps()

    def _keep_repeats(
        self,
        repeats: Sequence[tuple[Repeat, Message]],
        immortal: Collection[str],
        assumed: list[Repeat] | None,
    ) -> None:
        """Add those repeats to `assumed` that apply to their messages, and that the user has selected."""
        if assumed is None:
            return
        for repeat, message in repeats:
            is_needless = _why_needless(repeat.point.faults[-1].fault, message, immortal)
            if not is_needless and not self._why_skipped(repeat.point, message, taken=0):
                assumed.append(repeat)

    def _why_skipped(self, point: Point, message: Message, taken: int) -> str:
        """Return the reason for skipping a fault point, or "".

        taken: how many points with its name were chosen
        """
        if point.faults[-1].fault == "error-reply" and not message.error:
            return message.problem
        if self._single:
            return f"left out, since {TRIAL_VARIABLE} is set"
        if not self._wants(point):
            return "left out by `only` or `skip`"
        return f"repeats={self._repeats} limits the trials of one name" if taken >= self._repeats else ""

    def _why_unfit(self, fault: str, has_work: bool) -> str:
        if has_work:
            activity = {"crash": "made a call", "restart": "was called"}.get(fault)
            return f"no role that can be killed {activity}" if activity else "no exchange fits it"
        if self._on_disk:
            return "the scenario caused no disk call; the program must keep its files in {directory}, where it starts"
        return f"the scenario caused no exchange; connect to app.address(role), or to {{role}} in a command{ADVERTISE}"

    def _wants(self, point: Point) -> bool:
        """Tell whether the filters `only` and `skip` select a point.

        The line of a pair is "FIRST then SECOND". The filters are also applied to its second fault alone.
        """

        def matches(pattern: re.Pattern[str], candidate: Point) -> bool:
            lines = [str(candidate)]
            if self._is_for_later_runs:
                lines.append(str(replace(candidate, later=True)))
            # A line may name an operation in parentheses. A pattern matches the line with or without that part.
            spellings = lines + [re.sub(r" \([^()]*\)", "", line) for line in lines]
            return any(pattern.pattern in spelling or pattern.search(spelling) for spelling in spellings)

        last_fault = point.faults[-1]
        # `only` has selected the first fault already, and would match the line of each of its pairs. So it is compared
        # with the whole line only if the pattern itself has the word "then", and otherwise with the last fault.
        is_about_pairs = re.search(r"\bthen\b", self._only.pattern)
        if not matches(self._only, point if is_about_pairs else last_fault):
            return False
        is_skipped = self._skip.pattern and (matches(self._skip, point) or matches(self._skip, last_fault))
        return not is_skipped


@dataclass
class _Draft:
    """A plan while `Selection.plan` makes it.

    replies_after_work: see `_after_work`
    fitting_faults:     the faults that fit at least one exchange
    trial_counts:       {(fault, moment, name, whether in the first run): the number of points chosen}
    statements:         {(fault, name): the statements at which it is tried}
    repeats:            the faults that are assumed to repeat others, each with its message
    """

    account: Account
    immortal: Collection[str]
    replies_after_work: set[tuple[Name, int]]
    points: list[Point] = field(default_factory=list)
    fitting_faults: set[str] = field(default_factory=set)
    trial_counts: Counter[tuple[str, str, Name, bool]] = field(default_factory=Counter)
    statements: dict[tuple[str, Name], set[str]] = field(default_factory=lambda: defaultdict(set))
    repeats: list[tuple[Repeat, Message]] = field(default_factory=list)


def _ends_first(numbers: Sequence[int], limit: int) -> list[int]:
    """Put both ends of a series among its first `limit` numbers, since a loop often ends with other code."""
    head_end = (limit + 1) // 2
    tail_start = max(head_end, len(numbers) - limit // 2)
    return [*numbers[:head_end], *numbers[tail_start:], *numbers[head_end:tail_start]]


def _moments(fault: str, message: Message) -> list[str]:
    """Return a label for each moment at which a fault can hit: before the message, and sometimes also after it."""
    if fault == "crash" and message.side == "request" and message.one_way:
        return [message.label, message.label + SENT]
    return [message.label]


def _why_routine(point: Point, message: Message, is_again: bool) -> str:
    """Return why a fault at a routine message is assumed to repeat another, if it is."""
    if point.fault == "crash" and point.before and not message.one_way:
        return _SAME_CRASH
    return _ROUTINE if is_again else ""


def _after_work(runs: Sequence[Sequence[Message]]) -> set[tuple[Name, int]]:
    """Return (name, nth) of each reply that, in every run, comes right after an exchange in which its caller did work.

    An exchange is work unless it is routine, or repeats a poll. The `source` of a reply is the caller.
    """
    replies_by_run = []
    for run in runs:
        counts = Counter[Name]()
        has_worked = dict[str, bool]()  # {a caller: whether its latest exchange was work}
        replies = set[tuple[Name, int]]()
        for message in run:
            if message.side != "reply":
                continue
            name = name_of(message)
            counts[name] += 1
            if has_worked.get(message.source):
                replies.add((name, counts[name]))
            has_worked[message.source] = not (message.routine or message.is_repeat)
        replies_by_run.append(replies)
    return set.intersection(*replies_by_run) if replies_by_run else set()


def _why_needless(fault: str, message: Message, immortal: Collection[str]) -> str:
    """Return why a fault does not apply to a message, if it does not."""
    match fault:
        case "crash" if message.source in immortal:
            reason = "the caller is no role that can be killed"
        case "restart" if message.target in immortal:
            reason = "the server is no role that can be killed"
        case "late-reply" if message.one_way:
            reason = "the caller does not wait for a pushed message"
        case "error-reply" if not (message.error or message.problem):
            reason = "no transient error is known that a real server or gateway can give here"
        case _ if fault in WHEN_IDLE and not message.then_idle:
            reason = "the connection is not idle then: a request is in flight, or the connection ends next"
        case _:
            reason = ""
    return reason


def _pattern(name: str, text: str | re.Pattern[str]) -> re.Pattern[str]:
    try:
        if isinstance(text, re.Pattern):
            return re.compile(re.sub(" +", " ", text.pattern), text.flags)
        return re.compile(re.sub(" +", " ", text))
    except (re.error, TypeError) as error:
        raise PlanError(f"{name}={text!r}: expected a text or a regular expression ({error})") from None


@dataclass(frozen=True, slots=True)
class _Series:
    """The exchanges in a run that have the same name.

    numbers: the numbers of the occurrences to try
    messages: one message for each of these numbers
    distinct: whether repeated polls are skipped when occurrences are numbered
    repeats: how many occurrences are not tried because they only repeat a poll
    regular: whether the exchange occurred in every run
    shifts:  whether the occurrences differ from each other, and their count also varies between runs
    runs:    all messages of this name in each run, with the repeats
    """

    name: Name
    messages: Sequence[Message]
    numbers: Sequence[int]
    distinct: bool | Literal["changed"]
    repeats: int
    routine: bool
    regular: bool = False
    shifts: bool = False
    first_run: bool = False
    runs: Sequence[Sequence[Message]] = ()

    def rank(self, nth: int) -> int:
        """Return the rank of an occurrence in the last round."""
        min_count = min(map(len, self.runs))
        if nth > min_count:
            return IRREGULAR
        return LAST_OF_SERIES if nth == min_count else ANY

    def skipped_by(self, fault: str, *, is_endless: bool) -> Iterator[tuple[Repeat, Message]]:
        """Yield the fault, for the last round, at each repeated poll that is not among `numbers`.

        is_endless: whether the poll also goes on while no scenario runs. If not, it is a loop of varying length. The
            last poll of the longest run probably ends that loop, so its fault is tried before the others
        """
        source, target, _, label = self.name
        # With `distinct`, `numbers` count without the repeated polls, so they cover none of the positions below.
        tried_numbers = set() if self.distinct else set(self.numbers)
        longest_run = max(self.runs, key=len)
        for nth, message in enumerate(longest_run, 1):
            if (message.is_repeat or not self.numbers) and nth not in tried_numbers:
                point = Point(fault, source, target, label, nth, regular=False, first_run=self.first_run)
                rank = self.rank(nth)
                if not is_endless:
                    rank = LAST_OF_SERIES if nth == len(longest_run) else max(rank, ANY)
                yield Repeat(point, SAME_POLL, rank), message


def _series(
    runs: Sequence[Sequence[Message]], first_run: Sequence[Message], max_tried: int, polls: Collection[Name]
) -> Iterator[_Series]:
    """Yield a `_Series` for each exchange name in the runs.

    Last come the exchanges that occurred more often in the cluster's first run than in later runs.

    max_tried: how many exchanges of one name the user wants to try
    polls:     the names that repeat even when no scenario is running
    """
    runs_by_name = list(map(_by_name, runs))
    first_run_by_name = _by_name(first_run)
    work_names = {name_of(message) for run in (first_run, *runs) for message in run if not message.routine}
    # For each run, by name: the messages at which a poll got a new answer, and the requests that followed.
    new_answers = [_by_name(list(_at_new_answers(run))) for run in runs]

    for name in dict.fromkeys(name for run in runs_by_name for name in run):
        occurrences = [run.get(name, []) for run in runs_by_name]
        is_in_every_run = all(occurrences)
        # Pools and timers decide when a routine exchange occurs, so it is not regular even if every run had it.
        routine = name not in work_names
        regular = is_in_every_run and not routine
        # A poll often occurs equally often in two runs, only because both were watched for the same time. So its
        # number does not count as fixed.
        has_fixed_count = len(set(map(len, occurrences))) == 1 and name not in polls
        if has_fixed_count:
            at_new_answers = {message for run in new_answers for message in run.get(name, ())}
            numbers = sorted(
                {nth for run in occurrences for nth in _worth_trying(run, max_tried, at_new_answers)}
            )
            yield _Series(
                name,
                _merged(occurrences),
                numbers,
                distinct=False,
                repeats=len(occurrences[0]) - len(numbers),
                routine=routine,
                regular=regular,
                runs=occurrences,
            )
        else:
            # The number of these exchanges depends on timing, so it means nothing if the first run has more of them.
            # If all other runs have the name, the first run therefore counts as one more ordinary run. Its messages are
            # removed from `first_run_by_name`, so that the last loop below makes no separate series of them.
            in_first_run = first_run_by_name.pop(name, []) if is_in_every_run else []
            yield _varying_series(name, occurrences, in_first_run, routine=routine, regular=regular)
        yield from _new_answers(name, new_answers, routine=routine, of_polls=not has_fixed_count)

    for name, messages in first_run_by_name.items():
        max_later_count = max(len(_without_repeats(run.get(name, []))) for run in runs_by_name)
        if len(_without_repeats(messages)) > max_later_count:
            yield _first_run_series(
                name, messages, routine=name not in work_names, recurs=max_later_count > 0
            )


def _varying_series(
    name: Name, occurrences: list[list[Message]], in_first_run: list[Message], *, routine: bool, regular: bool
) -> _Series:
    """Return the series of a name whose count varies. Its exchanges are numbered without the repeated polls.

    occurrences:  the messages of this name in each run
    in_first_run: those in the cluster's first run, which counts too if every other run has the name
    """
    is_in_every_run = all(occurrences)
    compared_runs = [*occurrences, in_first_run] if is_in_every_run else occurrences
    max_count = max(map(len, compared_runs))
    distinct_runs = list(map(_without_repeats, compared_runs))
    distinct_count = max(map(len, distinct_runs))
    count_varies = min(map(len, distinct_runs)) < distinct_count
    contents_differ = any(len({message.variant for message in run}) > 1 for run in distinct_runs)
    return _Series(
        name,
        _merged(distinct_runs),
        numbers=list(range(1, distinct_count + 1)),
        distinct=distinct_count < max_count,
        repeats=max_count - distinct_count,
        routine=routine,
        regular=regular,
        shifts=count_varies and contents_differ,
        runs=compared_runs if in_first_run else occurrences,
    )


def _first_run_series(name: Name, messages: list[Message], *, routine: bool, recurs: bool) -> _Series:
    """Return the series of a name that the first run has more often than later runs.

    recurs: whether a later run has the name too
    """
    distinct_messages = _without_repeats(messages)
    repeated_variants = {message.variant for message in messages if message.is_repeat}
    # If a later run has the name too, and each of these messages is part of a poll, the caller only polled for longer
    # in the first run. The faults of the later runs cover that poll, so none of these is tried.
    is_only_longer_poll = recurs and all(
        message.variant in repeated_variants for message in distinct_messages
    )
    count = 0 if is_only_longer_poll else len(distinct_messages)
    repeats = len(messages) - count
    return _Series(
        name,
        distinct_messages,
        numbers=range(1, count + 1),
        distinct=repeats > 0,
        repeats=repeats,
        routine=routine,
        first_run=True,
        runs=[messages],
    )


def _without_repeats(messages: Sequence[Message]) -> list[Message]:
    return [message for message in messages if not message.is_repeat]


def _new_answers(
    name: Name, new_answers: Sequence[Mapping[Name, list[Message]]], *, routine: bool, of_polls: bool
) -> Iterator[_Series]:
    """Yield at most one series, which counts only the polls that got a new answer and the requests that follow them.

    A loop that waits for something ends after a varying number of polls. So a fault cannot be aimed at its end by the
    number of polls, but it can by the number of new answers.

    new_answers: for each run, the messages at new answers by name
    of_polls:    whether the number of this name's exchanges varies. If so, the ordinary series skips its repeats
    """
    runs = [run.get(name, []) for run in new_answers]
    # Only the positions that every run has can be aimed at.
    min_count = min(map(len, runs))
    # A position is worth a fault if its reply may have written, or if the ordinary series skips it as a repeat.
    numbers = set()
    for run in runs:
        for nth, message in enumerate(run[:min_count], 1):
            has_written = message.side == "reply" and not message.harmless
            if has_written or (of_polls and message.is_repeat):
                numbers.add(nth)
    if numbers:
        yield _Series(
            name, _merged(runs), sorted(numbers), distinct="changed", repeats=0, routine=routine, runs=runs
        )


def _at_new_answers(run: Sequence[Message]) -> Iterator[Message]:
    """Yield the new answers of polls, and the requests that follow them."""
    changes = Changes()
    for message in run:
        # `Changes` is also used by the proxies, so it takes a message in the form of their log entries.
        entry = {
            "source": message.source,
            "side": message.side,
            "number": message.exchange,
            "content": message.variant,
            "label": message.label,
            "answer": message.answer,
            "harmless": message.harmless,
            "routine": message.routine,
            "one_way": message.one_way,
        }
        if not changes.is_repeat(entry):
            yield message


def _worth_trying(
    run: Sequence[Message], max_tried: int, at_new_answers: Collection[Message]
) -> Iterator[int]:
    """Yield the numbers of the exchanges to try, for a name that occurs equally often in every run.

    If there are few, all are tried, since they may come from different lines of code. If there are many, repeated
    exchanges are skipped, with two exceptions: the last of several repeats in a row, and those at a new answer. These
    may come from the code after the loop.
    """
    for nth, (message, next_message) in enumerate(itertools.zip_longest(run, run[1:]), 1):
        is_amid_repeats = message.is_repeat and next_message and next_message.is_repeat
        if len(run) <= max_tried or message in at_new_answers or not is_amid_repeats:
            yield nth


def _merged(runs: Sequence[Sequence[Message]]) -> list[Message]:
    """Merge the messages of several runs position by position.

    Each merged message allows every fault that the message at that position allows in any of the runs.
    """
    merged_messages = []
    for at_position in itertools.zip_longest(*runs):
        messages = [message for message in at_position if message]
        with_error = max(messages, key=lambda message: bool(message.error))
        merged_messages.append(replace(with_error, then_idle=any(message.then_idle for message in messages)))
    return merged_messages


def _by_name(run: Sequence[Message]) -> dict[Name, list[Message]]:
    messages_by_name = defaultdict(list)
    for message in run:
        messages_by_name[name_of(message)].append(message)
    return messages_by_name


def name_of(message: Message) -> Name:
    return message.source, message.target, message.side, message.label


def unnamed_links(messages: Sequence[Message]) -> dict[Pair, str]:
    """Return a sentence for each link with traffic that no parser could name."""
    unnamed_messages = [message for message in messages if message.protocol in _UNNAMED]
    # Each link keeps the sentence of its last message. So the messages that explain a problem are sorted last.
    unnamed_messages.sort(key=lambda message: bool(message.problem))
    return {(message.source, message.target): _why_unnamed(message) for message in unnamed_messages}


def _why_unnamed(message: Message) -> str:
    link = f"{message.source} -> {message.target}"
    is_tls = message.protocol == "tls"
    if is_tls and message.problem:
        return f"{link}: {message.problem}"
    remedy = f'for names, pass decrypt="{link}"' if is_tls else message.problem
    sentence = (
        f"{link}: the traffic {_UNNAMED[message.protocol]}, so it has no names and was explored only by turns"
    )
    return sentence + (f"; {remedy}" if remedy else "")


def unnamed(messages: Sequence[Message]) -> list[str]:
    """Return a list of sentences, one for each link with traffic that no parser recognized."""
    return list(unnamed_links(messages).values())
