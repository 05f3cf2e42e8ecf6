"""Decides which fault to try at which exchange, based on runs without faults."""

from __future__ import annotations

import itertools
import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Literal, NamedTuple

from crosswind.clusters.disks.points import is_point
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.proxies.polls import Changes
from crosswind.clusters.proxies.taps import ALSO_BEFORE, SENT, WHEN_IDLE
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import AT_EXCHANGE
from crosswind.harness.scripted.at_exchange import ADVERTISE
from crosswind.reports.account import Account, Effect
from crosswind.reports.exploration.result import (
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

# Source, target, side and label.
Name = tuple[str, str, str, str]
# {fault: where it strikes: before a disk call, or at the end of the scenario}
AT_DISK = {"kill": ("call", "end"), "power-off": ("call", "end"), "io-error": ("call",)}
_UNNAMED = {"tls": "is encrypted", "unknown": "is in no protocol that Crosswind knows"}
ALL = "all"
# {fault: the sides of an exchange at which it can strike}
AT_SIDES = {it: ("request", side) if it in ALSO_BEFORE else (side,) for it, side in AT_EXCHANGE.items()}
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
    words = faults if isinstance(faults, (list, tuple, set)) else str(faults).split(",")
    return [str(word).strip() for word in words]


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
        trial = "" if in_orders else trial
        self._on_disk = on_disk
        self._sides: Mapping[str, tuple[str, ...]] = AT_DISK if on_disk else AT_SIDES
        # A fault that the user has named must fit some exchange. Those that only "all" stands for need not.
        self._named = fault_names(faults)
        self._faults = list(
            dict.fromkeys(it for word in self._named for it in (self._sides if word == ALL else [word]))
        )
        for fault in self._faults or ([""] if not in_orders else []):
            if fault not in self._sides:
                where = "at a disk call (`check` selects disk calls)" if on_disk else "on one exchange"
                hint = ". To try it at each disk call, pass check=" if fault in AT_DISK else ""
                hint += '. To try the orders of concurrent requests, write "race"' * fault.lower().startswith(
                    "rac"
                )
                raise PlanError(
                    f"{fault!r} is not a fault {where}; there are: {', '.join(self._sides)}, {ALL}{hint}"
                )
        if type(repeats) is not int or repeats < 1:
            raise PlanError(f"repeats={repeats!r}: expected a whole number above 0")
        self._only = _pattern("only", only)
        self._skip = _pattern("skip", skip)
        self._repeats = repeats
        self._single = Point.parse(trial)
        if trial and not (self._single and self._fits(self._single)):
            example = "kill db -> disk: before write log" if on_disk else "lose-reply api -> db: GET -> ok"
            raise PlanError(f"{TRIAL_VARIABLE}={trial!r}: expected a trial such as '{example}'")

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
        return not point.then and (
            "end" in sides if point.label == THE_END else bool(sides) and is_point(point.label)
        )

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
        points = []
        fitted = set()
        taken = Counter[tuple[str, str, Name, bool]]()
        # {(fault, name): the statements at which it is tried}
        entered: dict[tuple[str, Name], set[str]] = defaultdict(set)
        repeats = list[tuple[Repeat, Message]]()
        after_work = _after_work(runs)
        # Faults at handshakes alone must not make a pass.
        has_work = any(not message.routine for run in (first_run, *runs) for message in run)
        for series in _series(runs, first_run, self._repeats, polls) if has_work else ():
            source, target, side, label = series.name
            faults = [it for it in self._faults if side in self._sides[it]]
            for nth, fault in itertools.product(_ends_first(series.numbers, self._repeats), faults):
                regular = series.regular and nth == 1
                distinct = series.distinct if nth > 2 or series.distinct == "changed" else False
                message = series.messages[nth - 1]
                for moment in _moments(fault, message):
                    point = Point(fault, source, target, moment, nth, regular, series.first_run, distinct)
                    key = fault, moment, series.name, series.first_run
                    if point == self._single:
                        continue
                    if reason := _why_needless(fault, message, immortal):
                        account.leave_out(FAULTS, point, reason, Effect.NONE)
                        continue
                    tried = entered[fault, series.name]
                    # The caller may have changed a file since its last exchange, so this crash is like no other.
                    is_own = (
                        fault == "crash" and (series.name, nth) in after_work and taken[key] < self._repeats
                    )
                    if series.routine and (
                        reason := _why_routine(point, message, bool(tried) and not is_own)
                    ):
                        account.leave_out(FAULTS, point, reason, Effect.NONE)
                        rank = NEW_TEXT if tried and message.statement not in tried else series.rank(nth)
                        repeats.append((Repeat(point, reason, rank), message))
                        continue
                    fitted.add(fault)
                    tried.add(message.statement)
                    if reason := self._why_not(point, message, taken[key]):
                        account.leave_out(FAULTS, point, reason)
                    else:
                        account.add(FAULTS, point)
                        taken[key] += 1
                        points.append(point)
            place = f"{source} -> {target}: {label}{FIRST_RUN * series.first_run}"
            for fault in faults if series.repeats else ():
                account.leave_out(
                    FAULTS, f"{fault} {place}, its repeats", SAME_POLL, Effect.NONE, series.repeats
                )
                repeats += series.skipped_by(fault, is_endless=series.name in polls)
            is_tried = any(taken[fault, label, series.name, series.first_run] for fault in faults)
            if series.shifts and is_tried and not series.routine:
                account.leave_out(BLIND_SPOTS, place, _SHIFTS)
        self._keep(repeats, immortal, assumed)
        if self._single and (has_work or not self._on_disk):
            account.add(PAIRS if self._single.then else FAULTS, self._single)
            return [self._single]
        for fault in (it for it in self._faults if it not in fitted and (it in self._named or not has_work)):
            account.leave_out(BLIND_SPOTS, fault, self._why_unfit(fault, has_work))
        return points

    def pairs(
        self,
        recoveries: Mapping[Point, Sequence[tuple[Message, int]]],
        immortal: Collection[str],
        account: Account,
        assumed: list[Repeat] | None = None,
    ) -> list[Point]:
        """Add each pair of faults to the coverage account, and return the pairs to try.

        Each distinct second fault is tried once before any second fault is tried again.
        recoveries: maps each first fault whose trial passed to the messages seen only during the recovery from it.
            Each message comes with its occurrence number, counted from the fault
        """
        ranks = {}
        seen = Counter[tuple[str, str, str]]()
        for first, messages in recoveries.items():
            taken = Counter[tuple[str, str, str]]()
            lasts = {name_of(message): nth for message, nth in messages}
            for (message, nth), fault in itertools.product(messages, self._faults):
                for moment in _moments(fault, message) if message.side in self._sides[fault] else ():
                    second = Point(fault, message.source, message.target, moment, nth, regular=False)
                    pair = replace(first, regular=False, then=second)
                    key = (fault, second.link, moment)
                    alike = _why_routine(second, message, bool(seen[key])) if message.routine else ""
                    if reason := _why_needless(fault, message, immortal):
                        account.leave_out(PAIRS, pair, reason, Effect.NONE)
                    elif reason := _SAME_ATTEMPT if message.is_repeat else alike:
                        account.leave_out(PAIRS, pair, reason, Effect.NONE)
                        rank = ANY if nth == lasts[name_of(message)] else IRREGULAR
                        self._keep([(Repeat(pair, reason, rank), message)], immortal, assumed)
                    elif reason := self._why_not(pair, message, taken[key]):
                        account.leave_out(PAIRS, pair, reason)
                    else:
                        account.add(PAIRS, pair)
                        ranks[pair] = seen[key]
                        seen[key] += 1
                        taken[key] += 1
        return sorted(ranks, key=ranks.__getitem__)

    def points(
        self, runs: Sequence[Sequence[Message]], immortal: Collection[str]
    ) -> tuple[list[Point], list[str]]:
        """Return the fault points to try, and sentences that describe the skipped points."""
        account = Account()
        points = self.plan(runs, immortal, account)
        for point in points:
            account.tried(FAULTS, point)
        return points, account.gaps()

    def _keep(
        self,
        repeats: Sequence[tuple[Repeat, Message]],
        immortal: Collection[str],
        assumed: list[Repeat] | None,
    ) -> None:
        """Add those repeats to `assumed` that apply to their messages, and that the user has selected."""
        if assumed is not None:
            assumed += [
                it
                for it, message in repeats
                if not _why_needless(it.point.faults[-1].fault, message, immortal)
                if not self._why_not(it.point, message, 0)
            ]

    def _why_not(self, point: Point, message: Message, taken: int) -> str:
        """Return the reason for skipping a fault point, or "". taken: how many points with its name were chosen"""
        if point.faults[-1].fault == "error-reply" and not message.error:
            return message.problem
        if self._single:
            return f"left out, since {TRIAL_VARIABLE} is set"
        if not self._wants(point):
            return "left out by `only` or `skip`"
        return f"repeats={self._repeats} limits the trials of one name" if taken >= self._repeats else ""

    def _why_unfit(self, fault: str, has_work: bool) -> str:
        if has_work:
            does = {"crash": "made a call", "restart": "was called"}.get(fault)
            return f"no role that can be killed {does}" if does else "no exchange fits it"
        if self._on_disk:
            return "the scenario caused no disk call; the program must keep its files in {directory}, where it starts"
        return f"the scenario caused no exchange; connect to app.address(role), or to {{role}} in a command{ADVERTISE}"

    def _wants(self, point: Point) -> bool:
        """Tell whether the filters `only` and `skip` select a point.

        For a pair of faults, the filters are also applied to the second fault alone.
        """

        def found(pattern: re.Pattern[str], line: Point) -> bool:
            # A pattern need not know the operation that a name has in parentheses.
            spellings = str(line), re.sub(r" \([^()]*\)", "", str(line))
            return any(pattern.pattern in it or pattern.search(it) for it in spellings)

        last = point.faults[-1]
        # The first fault was selected already, so a match in the pair's line counts only if it is about pairs.
        is_wanted = found(self._only, point if re.search(r"\bthen\b", self._only.pattern) else last)
        return is_wanted and not (
            self._skip.pattern and (found(self._skip, point) or found(self._skip, last))
        )


def _ends_first(numbers: Sequence[int], most: int) -> list[int]:
    """Put both ends of a series among its first `most` numbers, since a loop often ends with other code."""
    head = (most + 1) // 2
    tail = max(head, len(numbers) - most // 2)
    return [*numbers[:head], *numbers[tail:], *numbers[head:tail]]


def _moments(fault: str, message: Message) -> list[str]:
    """Return a label for each moment at which a fault can hit: before the message, and sometimes also after it."""
    is_sent = fault == "crash" and message.side == "request" and message.one_way
    return [message.label, *[message.label + SENT] * is_sent]


def _why_routine(point: Point, message: Message, is_again: bool) -> str:
    """Return why a fault at a routine message is assumed to repeat another, if it is."""
    if point.fault == "crash" and point.before and not message.one_way:
        return _SAME_CRASH
    return _ROUTINE if is_again else ""


def _after_work(runs: Sequence[Sequence[Message]]) -> set[tuple[Name, int]]:
    """Return the names and numbers of the replies that, in every run, follow an exchange of the caller's work."""
    found = []
    for run in runs:
        numbers = Counter[Name]()
        has_worked = dict[str, bool]()
        places = set[tuple[Name, int]]()
        for message in (it for it in run if it.side == "reply"):
            numbers[name := name_of(message)] += 1
            if has_worked.get(message.source):
                places.add((name, numbers[name]))
            has_worked[message.source] = not (message.routine or message.is_repeat)
        found.append(places)
    return set.intersection(*found) if found else set()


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
        source, flags = (text.pattern, text.flags) if isinstance(text, re.Pattern) else (text, 0)
        return re.compile(re.sub(" +", " ", source), flags)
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
        fewest = min(map(len, self.runs))
        return IRREGULAR if nth > fewest else LAST_OF_SERIES if nth == fewest else ANY

    def skipped_by(self, fault: str, *, is_endless: bool) -> Iterator[tuple[Repeat, Message]]:
        """Yield a fault for each repeated poll that is not among `numbers`.

        If a loop varies in length, a run that reaches its highest number probably ends there.
        """
        source, target, _, label = self.name
        tried = set() if self.distinct else set(self.numbers)
        longest = max(self.runs, key=len)
        for nth, message in enumerate(longest, 1):
            if (message.is_repeat or not self.numbers) and nth not in tried:
                point = Point(fault, source, target, label, nth, False, self.first_run)
                rank = self.rank(nth)
                if not is_endless:
                    rank = LAST_OF_SERIES if nth == len(longest) else max(rank, ANY)
                yield Repeat(point, SAME_POLL, rank), message


def _series(
    runs: Sequence[Sequence[Message]], first_run: Sequence[Message], most_tried: int, polls: Collection[Name]
) -> Iterator[_Series]:
    """Yield a `_Series` for each exchange name in the runs.

    Last come the exchanges that occurred more often in the cluster's first run than in later runs.
    """
    named = list(map(_by_name, runs))
    first = _by_name(first_run)
    work = {name_of(it) for run in (first_run, *runs) for it in run if not it.routine}
    changes = [_by_name(list(_at_new_answers(run))) for run in runs]
    for name in dict.fromkeys(name for run in named for name in run):
        seen = [run.get(name, []) for run in named]
        counts = set(map(len, seen))
        # A steady poll often occurs equally often in two runs, since both are watched for the same time.
        is_fixed = len(counts) == 1 and name not in polls
        if not is_fixed and min(counts):  # their number depends on timing, and not on the first run
            seen.append(first.pop(name, []))
        most = max(map(len, seen))
        # Pools and timers decide when a routine exchange occurs, so no run owes one.
        routine = name not in work
        regular = name in work and min(counts) > 0
        if is_fixed:
            new = {it for run in changes for it in run.get(name, ())}
            numbers = sorted({nth for run in seen for nth in _worth_trying(run, most_tried, new)})
            yield _Series(
                name, _merged(seen), numbers, False, most - len(numbers), routine, regular, runs=seen
            )
            yield from _new_answers(name, changes, routine=routine, of_polls=False)
            continue
        whole = [run for run in seen if run or not min(counts)]  # there may be no first run
        seen = [[it for it in run if not it.is_repeat] for run in seen]
        count = max(map(len, seen))
        shifts = min(map(len, seen)) < count and any(len({it.variant for it in run}) > 1 for run in seen)
        numbers = list(range(1, count + 1))
        yield _Series(
            name, _merged(seen), numbers, count < most, most - count, routine, regular, shifts, runs=whole
        )
        yield from _new_answers(name, changes, routine=routine, of_polls=True)
    for name, messages in first.items():
        count, *later = (sum(not it.is_repeat for it in run.get(name, ())) for run in (first, *named))
        if count > max(later):
            repeats = len(messages) - count
            own = [message for message in messages if not message.is_repeat]
            # If the caller only polled for longer, the later runs have the same poll.
            if max(later) and {it.variant for it in own} <= {
                message.variant for message in messages if message.is_repeat
            }:
                count = 0
                repeats = len(messages)
            yield _Series(
                name,
                own,
                range(1, count + 1),
                repeats > 0,
                repeats,
                name not in work,
                first_run=True,
                runs=[messages],
            )


def _new_answers(
    name: Name, changes: Sequence[Mapping[Name, list[Message]]], *, routine: bool, of_polls: bool
) -> Iterator[_Series]:
    """Yield a series for the new answers that each run has, since no fixed number names the end of a wait loop."""
    changed = [run.get(name, []) for run in changes]
    fewest = min(map(len, changed))
    numbers = {
        nth
        for run in changed
        for nth, it in enumerate(run[:fewest], 1)
        if (of_polls and it.is_repeat) or (it.side == "reply" and not it.harmless)
    }
    if numbers:
        yield _Series(name, _merged(changed), sorted(numbers), "changed", 0, routine, runs=changed)


def _at_new_answers(run: Sequence[Message]) -> Iterator[Message]:
    """Yield the new answers of polls, and the requests that follow them."""
    changes = Changes()
    for it in run:
        entry = {"source": it.source, "side": it.side, "number": it.exchange, "content": it.variant}
        entry |= {"label": it.label, "answer": it.answer}
        if not changes.is_repeat(
            entry | {"harmless": it.harmless, "routine": it.routine, "one_way": it.one_way}
        ):
            yield it


def _worth_trying(run: Sequence[Message], most_tried: int, new: Collection[Message]) -> Iterator[int]:
    """Yield the numbers of the exchanges to try, for a name that occurs equally often in every run.

    If there are few, all are tried, since they may come from different lines of code. If there are many, repeated
    exchanges are skipped. Only the last one in each series is tried, since it may come from the code after the loop.
    So may those at a `new` answer.
    """
    for nth, (message, following) in enumerate(itertools.zip_longest(run, run[1:]), 1):
        if (
            len(run) <= most_tried
            or message in new
            or not (message.is_repeat and following and following.is_repeat)
        ):
            yield nth


def _merged(runs: Sequence[Sequence[Message]]) -> list[Message]:
    """Merge the messages of several runs position by position.

    Each merged message allows every fault that the message at that position allows in any of the runs.
    """
    places = ([it for it in place if it] for place in itertools.zip_longest(*runs))
    return [
        replace(max(place, key=lambda it: bool(it.error)), then_idle=any(it.then_idle for it in place))
        for place in places
    ]


def _by_name(run: Sequence[Message]) -> dict[Name, list[Message]]:
    named = defaultdict(list)
    for message in run:
        named[name_of(message)].append(message)
    return named


def name_of(message: Message) -> Name:
    return message.source, message.target, message.side, message.label


def unnamed_links(messages: Sequence[Message]) -> dict[Pair, str]:
    """Return a sentence for each link with traffic that no parser could name."""
    return {
        (it.source, it.target): _why_unnamed(it)
        for it in sorted(
            (message for message in messages if message.protocol in _UNNAMED), key=lambda it: bool(it.problem)
        )
    }


def _why_unnamed(message: Message) -> str:
    link = f"{message.source} -> {message.target}"
    is_tls = message.protocol == "tls"
    if is_tls and message.problem:
        return f"{link}: {message.problem}"
    remedy = f'for names, pass decrypt="{link}"' if is_tls else message.problem
    said = (
        f"{link}: the traffic {_UNNAMED[message.protocol]}, so it has no names and was explored only by turns"
    )
    return said + (f"; {remedy}" if remedy else "")


def unnamed(messages: Sequence[Message]) -> list[str]:
    """Return a list of sentences, one for each link with traffic that no parser recognized."""
    return list(unnamed_links(messages).values())
