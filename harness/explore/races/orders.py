"""Decides which order (interleaving) of the actors' steps to try next.

An order is identified by a prefix of steps. After the prefix, each actor runs for as long as it can. Each trial shows
the points at which another actor could have run instead. Each such point gives the prefix of a new order.

A switch stops an actor that could continue. The first round stops each actor where it has read and is about to write.
Switches at other conflicting steps (which use another actor's table or key) follow, and slow replies. An order without
conflicts is still tried, since views and triggers can hide tables. Faults are tried before the orders with two
switches, and only in orders that have no mark but `~`. Orders that seem to repeat others wait for the last round.
"""

from __future__ import annotations

import heapq
import itertools
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from random import Random

from crosswind.clusters.facts import Facts
from crosswind.harness.explore.search.queue import Round
from crosswind.harness.scripted.schedule import MOST_POLLS, NAMES, POLLING_S, Choice
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.account import Account, Effect
from crosswind.reports.exploration.order import (
    AT_ONCE,
    QUEUED,
    RACE,
    SLOW,
    SLOW_PUSH,
    STARTS,
    TO_ITS_END,
    WITH,
    spell_order,
)
from crosswind.reports.exploration.result import BLIND_SPOTS, FAULTS, ORDERS, Point

FIRST = "the first order"
NOT_SEEN_TO_GIVE_UP = "was not seen to give up"
ALIKE = "an equal function starts there in another order"
_MID_RETRY = "the others go on in the middle of a long retry, as they do near its end in another order"
_IDLE_ROUND = "a worker has found nothing to do, and the rest is as in an order without that"
_SAME_ROUND = "a periodic worker does nothing new in a second round over the same data"
_BESIDE_A_TIMER = (
    "an order that waits for a timer is slow, and one switch at a request is assumed to show its races"
)
_NO_TRIGGER = "a plain write is atomic, unless a trigger or a rule makes it read"
# How often steps are released at once, and how often in the last round.
SAMPLES = 30
FEW_SAMPLES = 10
_SAMPLED = (
    "a statement that reads and writes is not atomic, and whether two overlap is up to the server;"
    f" releasing them at once {SAMPLES} times is only a sample"
)
_OF_FILES = (
    f"no proxy stands before files and SQLite; sending the requests at once {SAMPLES} times is only a sample"
)
# Of a retry with up to so many further requests, the others go on after each. Of a longer one, before the last few.
_FEW_POLLS = 10
_LAST_POLLS = 3
# The ranks of orders with a mark. Those without one have 0 to 3 for each switch.
_RANKS = {TO_ITS_END: -1, SLOW: 8, AT_ONCE: 4, STARTS: 8, SLOW_PUSH: 5, QUEUED: 5}
# The rank of an order in which a periodic worker goes early.
_EARLY = 3
# The server, the table or key (None: any), and whether the step writes it.
_Access = tuple[str, int | None, bool]


@dataclass(frozen=True, slots=True, order=True)
class Order:
    """An order of steps to try.

    switches: how often the order stops an actor that could continue
    rank: a sort key. It is lower if the switches occur at conflicting steps
    seen: the steps of the earlier trial from which this order was derived, as (turn, label) pairs
    at, actor: this order repeats the first `at` of those steps, and then gives the turn to `actor`
    is_likely: whether it belongs to the first round. assumption: why it belongs to the last round, if it does
    """

    switches: int = 0
    rank: int = 0
    number: int = 0
    seen: Sequence[tuple[str, str]] = field(default=(), compare=False)
    at: int = 0
    actor: str = ""
    is_likely: bool = field(default=False, compare=False)
    assumption: str = field(default="", compare=False)

    @property
    def round(self) -> int:
        if self.is_likely:
            return Round.FIRST
        if self.switches > 1 or self.rank > _RANKS[AT_ONCE]:
            return Round.REST + max(0, self.switches - 1)
        return Round.WRITES if self.rank < 2 else Round.READS

    @property
    def beginning(self) -> str:
        return spell_order(
            [*(actor for actor, _ in self.seen[: self.at]), *([self.actor] if self.actor else [])]
        )

    def __str__(self) -> str:
        return self.beginning or FIRST

    def is_followed_by(self, choices: Sequence[Choice]) -> bool:
        """Return whether a trial followed this order. Any function that the order stops must have been able to run."""
        if not self.actor:
            return True
        taken = [(choice.turn, choice.label) for choice in choices[: self.at + 1]]
        if not taken or taken[:-1] != list(self.seen[: self.at]) or taken[-1][0] != self.actor:
            return False
        overtaken = {actor for actor, _ in self.seen[self.at : self.at + 1]} & set(NAMES)
        return overtaken <= {*choices[self.at].ready, *choices[self.at].alike}


class Orders:
    """The queue of untried orders. Each order is added to the coverage account as soon as it is discovered.

    by_rounds: whether likely orders go before those with fewer switches. draws: shuffles the rounds after the first
    has_files: whether the actors change files, which they may do after any step
    assumed: the orders for the last round, until the source takes them
    """

    def __init__(
        self,
        most_switches: int,
        account: Account,
        fault: Point | None = None,
        *,
        by_rounds: bool = False,
        draws: Random | None = None,
        has_files: bool = False,
    ) -> None:
        self._has_files = has_files
        self.assumed = list[Order]()
        self._by_rounds = by_rounds
        self._draws = draws
        self._most = most_switches
        self._account = account
        self.fault = fault
        self._unit = FAULTS if fault else ORDERS
        self._queue: list[tuple[tuple[float, ...], Order]] = []
        self._numbers = itertools.count(1)
        # The fewest switches of an order that was taken, and not tried.
        self._missed = most_switches + 1
        # The polls that do not end by themselves, and the pairs of steps that have an order with AT_ONCE.
        self._endless: set[tuple[str, ...]] = set()
        self._paired: set[frozenset[tuple[str, str, int, bool]]] = set()
        # The turns that wait for a timer.
        self._timers: set[str] = set()
        if fault is None:
            self._add(Order(is_likely=True))

    def recovery(self, fault: Point, choices: Sequence[Choice], hit_at: int) -> Orders:
        """Return the orders that branch from a trial after its fault was triggered. Each has at most one switch."""
        orders = Orders(min(self._most, 1), self._account, fault)
        orders._endless = self._endless
        orders._branch(Order(at=hit_at), choices)
        return orders

    def __len__(self) -> int:
        return len(self._queue)

    @property
    def next_switches(self) -> int:
        return self._queue[0][1].switches if self._queue else self._most + 1

    @property
    def next_round(self) -> int:
        return self._queue[0][1].round if self._queue else Round.REST

    @property
    def likely(self) -> int:
        """Return how many orders of the first round are left."""
        return sum(it.is_likely for _, it in self._queue)

    @property
    def bound(self) -> int:
        """Return the largest n such that all orders with at most n switches were tried, or -1 if there is none."""
        return min([self._missed, *(it.switches for _, it in self._queue)]) - 1

    def take(self) -> Order:
        return heapq.heappop(self._queue)[1]

    def leave_out(self, order: Order, reason: str, choices: Sequence[Choice] = ()) -> None:
        """Record in the coverage account that an order was not checked.

        choices: the steps of the order's trial. If it waited for a polling loop to end, later orders will not wait
        """
        self._endless.update(choice.poll[1:] for choice in choices if choice.poll and choice.polls)
        self._missed = min(self._missed, order.switches)
        self._account.leave_out(self._unit, self._case(order), reason)

    def tried(self, order: Order, choices: Sequence[Choice]) -> None:
        """Note that an order was followed, and add the orders that branch off it after its prescribed steps."""
        if not (self.fault or order.assumption):  # the outcome of a fault's trial decides its entry
            self._account.tried(ORDERS, order)
        if not choices:
            return
        if order.assumption:
            if AT_ONCE not in order.beginning and not choices[order.at].is_endless:
                self._branch(order, choices)
        elif AT_ONCE in order.beginning:
            self._account.leave_out(ORDERS, order, _OF_FILES if self._has_files else _SAMPLED)
        elif choices[order.at].is_endless:
            self._note_endless(choices[order.at])
        else:
            self._branch(order, choices)

    def await_timer(self, actor: str, before: Sequence[Choice]) -> None:
        """Add the order that waits for a role's timer after these steps."""
        seen = [(it.turn, it.label) for it in before]
        switches = sum(it.switches for it in before)
        self._timers.add(actor + STARTS)
        self._add(Order(switches, _RANKS[STARTS], next(self._numbers), seen, len(seen), actor + STARTS))

    def _case(self, order: Order) -> str:
        return f"{RACE} {order}{WITH}{self.fault}" if self.fault else str(order)

    def _add(self, order: Order) -> None:
        turns = {order.actor, *(turn for turn, _ in order.seen[: order.at])} if self._timers else set()
        waits = bool(turns & self._timers)
        if waits and (order.switches > 1 or any(it.endswith((SLOW, STARTS)) for it in turns - self._timers)):
            order = replace(order, assumption=order.assumption or _BESIDE_A_TIMER)
        if order.switches <= self._most and order.assumption:
            self._account.leave_out(self._unit, self._case(order), order.assumption, Effect.NONE)
            self.assumed.append(order)
        elif order.switches <= self._most:
            self._account.add(self._unit, self._case(order))
            if not self._by_rounds:
                # Orders that wait for a timer must not use up the budget of the quick ones.
                key: tuple[float, ...] = order.switches + (2 if waits else 0), not order.is_likely
            elif order.is_likely:  # the switches of one actor come before the other actor gets to start
                key = Round.FIRST, -order.switches
            else:
                key = order.round, self._draws.random() if self._draws else 0
            heapq.heappush(self._queue, (key, order))

    def _note_endless(self, choice: Choice) -> None:
        """Record a gap in coverage for a polling loop that was cut off before it ended.

        The harness cannot tell an endless loop from one that has a high retry limit.
        """
        if choice.poll:
            self._endless.add(choice.poll[1:])
        said = (
            f"{choice.actor} still repeated {choice.label} after {MOST_POLLS} requests or {POLLING_S:g} s,"
            f" and {NOT_SEEN_TO_GIVE_UP}; give its retries a lower limit"
        )
        self._account.leave_out(BLIND_SPOTS, said, said)

    def _branch(self, order: Order, choices: Sequence[Choice]) -> None:
        seen = [(it.turn, it.label) for it in choices]
        accesses = list(map(_accesses, choices))
        # {actor: {access: the first and the last step that has it}}
        spans: dict[str, dict[_Access, list[int]]] = defaultdict(dict)
        for at, choice in enumerate(choices):
            for access in accesses[at]:
                spans[choice.actor].setdefault(access, [at, at])[1] = at
        spent = [0, *itertools.accumulate(it.switches for it in choices)]
        branches = []
        idle_from = _after_idle_round(choices)
        for at in range(order.at, len(choices)):
            choice = choices[at]
            assumption = order.assumption or (_IDLE_ROUND if at >= idle_from else "")
            for new in self._marked(choices, at, seen, is_assumed=bool(assumption)):
                switches = max(spent[at] + new.switches, int(AT_ONCE in new.seen[-1][0]) if new.seen else 0)
                why = assumption or new.assumption
                self._add(replace(new, switches=switches, rank=order.rank + new.rank, assumption=why))
            if order.actor and at == order.at:  # the trial that it branches from has added the other actors
                continue
            if choice.poll and choice.poll[1:] not in self._endless and _lets_others_go(choices, at):
                turn = choice.poll[0] + TO_ITS_END
                self._add(
                    Order(
                        spent[at], _RANKS[TO_ITS_END], next(self._numbers), seen, at, turn, False, assumption
                    )
                )
            workers = dict.fromkeys(choice.early, assumption) | (
                {} if assumption else {choice.resting: _SAME_ROUND}
            )
            for actor in (it for it in workers if it not in ("", choice.actor) and not self.fault):
                switches = spent[at] + bool(choice.running)
                rank = order.rank + _EARLY
                self._add(Order(switches, rank, next(self._numbers), seen, at, actor, False, workers[actor]))
            for actor in (it for it in (*choice.ready, *choice.alike) if it != choice.actor):
                is_switch = choice.running not in ("", actor)
                if spent[at] + is_switch > self._most:
                    continue
                coming = [it for it, (_, last) in spans[actor].items() if last > at]
                past = [it for it, (first, _) in spans[choice.actor].items() if first < at]
                # The likeliest race is at a conflicting step that follows another, or a look at the same data.
                follows = _conflict(past, coming) or _conflict(past, accesses[at], or_reads=True)
                rank = order.rank + is_switch * (2 * (not _conflict(accesses[at], coming)) + (not follows))
                new = Order(spent[at] + is_switch, rank, next(self._numbers), seen, at, actor)
                if assumption or actor in choice.alike:
                    self._add(replace(new, assumption=assumption or ALIKE))
                else:
                    branches.append(new)
        likely = _likeliest(branches, choices) if order.is_likely and not order.switches else set()
        for new in branches:
            self._add(replace(new, is_likely=new.number in likely))

    def _marked(
        self, choices: Sequence[Choice], at: int, seen: list[tuple[str, str]], *, is_assumed: bool
    ) -> Iterator[Order]:
        """Yield the variants of a step that have a mark, or fewer polls. Their switches and ranks count from it."""
        choice = choices[at]

        def variant(mark: str, switches: int, turn: str, *between: tuple[str, str]) -> Order:
            steps = [*seen[:at], *between]
            return Order(switches, _RANKS[mark], next(self._numbers), steps, len(steps), turn)

        counts = range(len(choice.polls) - 1)
        is_long_retry = len(choice.polls) > _FEW_POLLS and not choice.is_varied
        for count in counts:
            new = variant(TO_ITS_END, 0, choice.actor, *((choice.actor, it) for it in choice.polls[:count]))
            yield (
                replace(new, assumption=_MID_RETRY)
                if is_long_retry and count in counts[:-_LAST_POLLS]
                else new
            )
        if choice.mark or not choice.is_request:
            return
        if choice.request and choice.request.may_be_slow:
            yield variant(SLOW, choice.switches + 1, choice.actor + SLOW)
        if self.fault:
            return
        for mark in choice.delays:
            yield variant(mark, choice.switches + 1, choice.actor + mark)
        for actor in choice.overtakers:
            yield variant(STARTS, choice.switches + 1, actor, (choice.actor + STARTS, "starts"))
        # The step at which each other actor is held. It may come much later in this order.
        held = {it.actor: it for it in reversed(choices[at + 1 :])}
        for other in () if is_assumed else held.values():
            may_overlap = _may_overlap(choice, other, self._has_files)
            if not (may_overlap or _are_plain_writes(choice, other)):
                continue
            pair = frozenset(
                (it.actor, it.label, _nth_write(choices, it), may_overlap) for it in (choice, other)
            )
            if pair not in self._paired:
                self._paired.add(pair)
                new = variant(AT_ONCE, choice.switches, other.actor, (choice.actor + AT_ONCE, choice.label))
                if not may_overlap:
                    yield replace(new, assumption=_NO_TRIGGER)
                    continue
                # Within transactions, the orders with lock waits show most of what an overlap can.
                is_late = not (
                    self._has_files
                    or any(it.request and it.request.facts["autocommits"] for it in (choice, other))
                )
                yield replace(
                    new, is_likely=self._has_files and not at, rank=_RANKS[SLOW] + 1 if is_late else new.rank
                )


def _after_idle_round(choices: Sequence[Choice]) -> int:
    """Return the step before which a worker that went early has ended a whole round without effect, or the length."""
    for at, first in enumerate(choices):
        if first.actor in first.early:
            turn = list(next(itertools.groupby(choices[at:], lambda it: it.turn))[1])
            is_over = all(
                first.actor not in choice.ready + choice.early for choice in choices[at + len(turn) :][:1]
            )
            if not first.mark and is_over and all(it.request and it.request.is_fruitless for it in turn):
                return at + len(turn)
    return len(choices)


def _likeliest(branches: Sequence[Order], choices: Sequence[Choice]) -> set[int]:
    """Return the numbers of those branches of a serial order that belong to the first round.

    They let another actor start, or switch between a read and a write, or between two locks. If there is no such step,
    the best other switch takes its place, so that the actors overlap.
    """
    windows = {*_writes_after_reads(choices), *_second_locks(choices)}
    switching = [branch for branch in branches if branch.switches]
    chosen = [it for it in switching if it.at in windows] or sorted(switching)[:1]
    return {it.number for it in (*chosen, *(branch for branch in branches if not branch.at))}


def _second_locks(choices: Sequence[Choice]) -> list[int]:
    """Return the second write of the first transaction, if another function may take the same locks in reverse."""
    commit = next((at for at, it in enumerate(choices) if it.label.startswith("COMMIT of")), None)
    if commit is None or choices[0].alike:
        return []
    locks = {it for it in _accesses(choices[commit]) if it[2]}
    return [at for at in range(commit) if not locks.isdisjoint(_accesses(choices[at]))][1:2]


def _writes_after_reads(choices: Sequence[Choice]) -> Iterator[int]:
    """Yield the steps at which an actor writes, and may rely on something that it has read before.

    That is so if it has read the same table since it last wrote it, or since its last write a table that another actor
    writes. A view can hide both, so its first write after a read counts too. So does a commit, since a write with
    a condition has read as well. A loop counts once.
    """
    for actor in dict.fromkeys(it.actor for it in choices):
        theirs = list({access for it in choices if it.actor != actor for access in _accesses(it)})
        unwritten = set[_Access]()
        recent = set[_Access]()
        labels = set[str]()
        for at, choice in enumerate(choices):
            if choice.actor != actor or not choice.is_request:
                continue
            accesses = _accesses(choice)
            if not any(writes for *_, writes in accesses):
                unwritten.update(accesses)
                recent.update(accesses)
                continue
            relies = (
                _conflict(list(unwritten), accesses)
                or _conflict(list(recent), theirs)
                or (recent and not labels)
            )
            if (relies or choice.label.startswith("COMMIT")) and choice.label not in labels:
                labels.add(choice.label)
                yield at
            unwritten -= {(server, table, False) for server, table, _ in accesses}
            recent.clear()


def _lets_others_go(choices: Sequence[Choice], at: int) -> bool:
    """Return whether another actor takes over from a polling actor at step `at`.

    The result is False if the order forced the polling actor to keep polling in the previous step.
    """
    before = choices[at - 1]
    choice = choices[at]
    was_kept = before.poll is not None and before.poll[0] == before.actor and before.actor not in before.ready
    return choice.actor != before.actor and not was_kept


def _may_overlap(first: Choice, second: Choice, has_files: bool) -> bool:
    """Tell whether two steps are writes of different actors whose overlap may differ from both serial orders."""
    if not (
        first.request and second.request and second.is_request and second.actor in first.ready + first.alike
    ):
        return False
    a = first.request.facts
    b = second.request.facts
    if (
        has_files
        and first.actor != second.actor
        and (first.label == second.label or a["source"] == b["source"] == CLIENT)
    ):
        return True
    if (
        first.actor == second.actor
        or a["target"] != b["target"]
        or not (a["is_compound"] or b["is_compound"])
    ):
        return False
    # The second may have found nothing to do only because the first had ended.
    may_write = a["calls_function"] or not first.request.is_fruitless
    return may_write and (_may_disturb(a, b) or _may_disturb(b, a))


def _are_plain_writes(first: Choice, second: Choice) -> bool:
    """Tell whether two actors are ready to write to one SQL server, each outside a transaction."""
    others = {*first.ready, *first.alike} - {first.actor}
    if not (first.request and second.request and second.is_request and second.actor in others):
        return False
    a = first.request.facts
    b = second.request.facts
    return a["target"] == b["target"] and all(it["writes"] and it["autocommits"] for it in (a, b))


def only_in_first_run(first: Sequence[Choice], later: Sequence[Choice]) -> Iterator[str]:
    """Yield the functions' writes that a later run has less often, and that may follow a check.

    The check is a read of their data, or a look into memory that has kept another function from the same write.
    """
    steps = [[it for it in run if it.is_request and it.actor in set(NAMES)] for run in (first, later)]
    more = Counter(it.label for it in steps[0]) - Counter(it.label for it in steps[1])
    read = set[_Access]()
    actors = {it.actor for it in steps[0]}
    for choice in steps[0]:
        is_spared = len(actors) > more[choice.label]
        for server, table, writes in _accesses(choice):
            if not writes:
                read.add((server, table, True))
            elif (
                choice.label in more
                and ((server, table, True) in read or (is_spared and table is not None))
                and not choice.label.startswith("COMMIT")
            ):
                yield choice.label


def _may_disturb(write: Facts, compound: Facts) -> bool:
    """Tell whether a statement's effect can show in the middle of one that reads and writes."""
    if not (compound["is_compound"] and (write["writes"] or write["is_compound"])):
        return False
    is_seen_by_function = write["calls_function"] or write["label"].startswith("COMMIT")
    return bool(write["autocommits"] or (compound["calls_function"] and is_seen_by_function))


def _nth_write(choices: Sequence[Choice], choice: Choice) -> int:
    """Count the earlier steps of the same actor and label that had an effect."""
    earlier = itertools.takewhile(lambda it: it is not choice, choices)
    alike = (it.request for it in earlier if (it.actor, it.label) == (choice.actor, choice.label))
    return sum(not it.is_fruitless for it in alike if it)


def _accesses(choice: Choice) -> list[_Access]:
    if choice.request is None:
        return []
    facts = choice.request.facts
    return [(facts["target"], it, facts["writes"]) for it in facts["touches"] or [None]]


def _conflict(ours: Sequence[_Access], theirs: Sequence[_Access], *, or_reads: bool = False) -> bool:
    return any(
        a[0] == b[0] and (a[1] == b[1] or None in (a[1], b[1])) and (or_reads or a[2] or b[2])
        for a, b in itertools.product(ours, theirs)
    )
