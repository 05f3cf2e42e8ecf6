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

from crosswind.applications.explore.faults.series import (
    ANY,
    IRREGULAR,
    NEW_TEXT,
    Name,
    Repeat,
    Series,
    name_of,
    series_in,
)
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
from crosswind.clusters.proxies.taps import SENT
from crosswind.clusters.proxies.traps import ALSO_BEFORE, WHEN_IDLE
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import AT_EXCHANGE
from crosswind.harness.scripted.at_exchange import ADVERTISE
from crosswind.reports.account import Account, Effect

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
            for series in series_in(runs, first_run, self._repeats, polls):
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

    def _plan_series(self, series: Series, draft: _Draft, *, is_endless: bool) -> None:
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

    def _plan_point(self, point: Point, series: Series, draft: _Draft) -> None:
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
