"""Decides which order (interleaving) of the actors' steps to try next.

An order is identified by a prefix of steps. After the prefix, each actor runs for as long as it can. Each trial shows
the points at which another actor could have run instead. Each such point gives the prefix of a new order.

A switch stops an actor that could continue. The first round stops each actor where it has read and is about to write.
Switches at other conflicting steps (which use another actor's table or key) follow, and slow replies. An order without
conflicts is still tried, since views and triggers can hide tables. Faults are tried before the orders with two
switches, and only in orders that have no mark but `~`. Orders that seem to repeat others wait for the last round.

An actor is a function of the scenario, or a role that sends requests by itself. A `Choice` records one step of a trial.
A turn is the name of the actor that takes the step, perhaps followed by one of these marks:

- SLOW (`~`): the reply is slow, so it is a later step of its own.
- TO_ITS_END (`*`): the actor goes on for as long as it polls.
- AT_ONCE (`&`): the step is released together with the next one.
- STARTS (`^`): the function only starts. For a role, the order waits for its timer.
- SLOW_PUSH (`>`), QUEUED (`<`): the message or the job that the step causes is held back.
"""

from __future__ import annotations

import heapq
import itertools
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from random import Random
from typing import NamedTuple

from crosswind.applications.explore.races.conflicts import (
    Access,
    accesses_of,
    are_plain_writes,
    may_conflict,
    overlap_may_matter,
    second_locks,
    writes_after_reads,
)
from crosswind.applications.explore.search.queue import Round
from crosswind.applications.results.result import BLIND_SPOTS, FAULTS, ORDERS, Point
from crosswind.harness.scripted.order import (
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
from crosswind.harness.scripted.schedule import MOST_POLLS, NAMES, POLLING_S, Choice
from crosswind.reports.account import Account, Effect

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
# The ranks of orders with a mark. Those without one have 0 to 3 for each switch (see `_switch_rank`).
_RANKS = {TO_ITS_END: -1, SLOW: 8, AT_ONCE: 4, STARTS: 8, SLOW_PUSH: 5, QUEUED: 5}
# The rank of an order in which a periodic worker goes early.
_EARLY_WORKER_RANK = 3


@dataclass(frozen=True, slots=True, order=True)
class Order:
    """An order of steps to try.

    switches: how often the order stops an actor that could continue
    rank: a sort key. It is lower if the switches occur at conflicting steps
    seen: the steps of the earlier trial from which this order was derived, as (turn, label) pairs
    at, actor: this order repeats the first `at` of those steps, and then gives the turn to `actor`
    is_likely: whether it belongs to the first round
    assumption: why it belongs to the last round, if it does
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
        turns = [turn for turn, _ in self.seen[: self.at]]
        if self.actor:
            turns.append(self.actor)
        return spell_order(turns)

    def __str__(self) -> str:
        return self.beginning or FIRST

    def is_followed_by(self, choices: Sequence[Choice]) -> bool:
        """Return whether a trial followed this order. Any function that the order stops must have been able to run."""
        if not self.actor:
            return True
        steps = [(choice.turn, choice.label) for choice in choices[: self.at + 1]]
        if not steps:
            return False
        *earlier_steps, (last_turn, _) = steps
        if earlier_steps != list(self.seen[: self.at]) or last_turn != self.actor:
            return False
        stopped_functions = {actor for actor, _ in self.seen[self.at : self.at + 1]} & set(NAMES)
        return stopped_functions <= {*choices[self.at].ready, *choices[self.at].alike}


class _QueueEntry(NamedTuple):
    priority: tuple[float, ...]
    order: Order


class Orders:
    """The queue of untried orders. Each order is added to the coverage account as soon as it is discovered.

    by_rounds: whether likely orders go before those with fewer switches
    draws: shuffles the rounds after the first
    has_files: whether the actors change files, which they may do after any step
    has_restarts: whether each run needs a restart, so that an order with many samples is too slow for the first round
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
        has_restarts: bool = False,
    ) -> None:
        """Begin with the first order, unless the orders are those of the recovery from `fault`.

        most_switches: orders with more switches are dropped
        """
        self._has_files = has_files
        self._has_restarts = has_restarts
        self.assumed = list[Order]()
        self._by_rounds = by_rounds
        self._random = draws
        self._max_switches = most_switches
        self._account = account
        self.fault = fault
        self._unit = FAULTS if fault else ORDERS
        self._queue: list[_QueueEntry] = []  # a heap
        self._numbers = itertools.count(1)
        # The fewest switches of an order that was taken from the queue, but not checked. It starts above the limit.
        self._min_missed_switches = most_switches + 1
        # The polls that do not end by themselves, and the pairs of steps that have an order with AT_ONCE.
        self._endless_polls: set[tuple[str, ...]] = set()
        self._at_once_pairs: set[frozenset[tuple[str, str, int, bool]]] = set()
        # The turns that wait for a timer.
        self._timer_turns: set[str] = set()
        if fault is None:
            self._add(Order(is_likely=True))

    def recovery(self, fault: Point, choices: Sequence[Choice], hit_at: int) -> Orders:
        """Return the orders that branch from a trial after its fault was triggered. Each has at most one switch."""
        orders = Orders(min(self._max_switches, 1), self._account, fault)
        orders._endless_polls = self._endless_polls
        orders._branch(Order(at=hit_at), choices)
        return orders

    def __len__(self) -> int:
        return len(self._queue)

    @property
    def next_switches(self) -> int:
        return self._queue[0].order.switches if self._queue else self._max_switches + 1

    @property
    def next_round(self) -> int:
        return self._queue[0].order.round if self._queue else Round.REST

    @property
    def likely(self) -> int:
        """Return how many orders of the first round are left."""
        return sum(order.is_likely for _, order in self._queue)

    @property
    def bound(self) -> int:
        """Return the largest n such that all orders with at most n switches were tried, or -1 if there is none."""
        return min([self._min_missed_switches, *(order.switches for _, order in self._queue)]) - 1

    def take(self) -> Order:
        return heapq.heappop(self._queue).order

    def leave_out(self, order: Order, reason: str, choices: Sequence[Choice] = ()) -> None:
        """Record in the coverage account that an order was not checked.

        choices: the steps of the order's trial. If it waited for a polling loop to end, later orders will not wait
        """
        self._endless_polls.update(choice.poll[1:] for choice in choices if choice.poll and choice.polls)
        self._min_missed_switches = min(self._min_missed_switches, order.switches)
        self._account.leave_out(self._unit, self._case(order), reason)

    def tried(self, order: Order, choices: Sequence[Choice]) -> None:
        """Note that an order was followed, and add the orders that branch off it after its prescribed steps.

        choices: the steps of its trial; empty if no branches are wanted
        """
        # The caller makes the entries for an order with a fault, and for one of the last round.
        if not (self.fault or order.assumption):
            self._account.tried(ORDERS, order)
        if not choices:
            return
        # An order gets no branches if it releases two steps at once, since it is then only a sample, or if its last
        # prescribed step was a polling loop that had to be cut off. Both cases are recorded as gaps in the coverage,
        # except for an order of the last round, which has an `assumption`.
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
        seen = [(choice.turn, choice.label) for choice in before]
        switches = sum(choice.switches for choice in before)
        self._timer_turns.add(actor + STARTS)
        self._add(Order(switches, _RANKS[STARTS], next(self._numbers), seen, len(seen), actor + STARTS))

    def _case(self, order: Order) -> str:
        return f"{RACE} {order}{WITH}{self.fault}" if self.fault else str(order)

    def _add(self, order: Order) -> None:
        """Queue an order, or keep it for the last round. An order with too many switches is dropped."""
        if order.switches > self._max_switches:
            return
        # An order that waits for a timer is slow. With a second switch or another delay, it goes to the last round.
        turns = {order.actor, *(turn for turn, _ in order.seen[: order.at])} if self._timer_turns else set()
        waits_for_timer = bool(turns & self._timer_turns)
        if waits_for_timer:
            has_other_delay = any(turn.endswith((SLOW, STARTS)) for turn in turns - self._timer_turns)
            if order.switches > 1 or has_other_delay:
                order = replace(order, assumption=order.assumption or _BESIDE_A_TIMER)

        if order.assumption:
            self._account.leave_out(self._unit, self._case(order), order.assumption, Effect.NONE)
            self.assumed.append(order)
        else:
            self._account.add(self._unit, self._case(order))
            heapq.heappush(self._queue, _QueueEntry(self._priority(order, waits_for_timer), order))

    def _priority(self, order: Order, waits_for_timer: bool) -> tuple[float, ...]:
        """Return the key by which the queue is sorted. Lower keys go first."""
        if not self._by_rounds:
            # Orders that wait for a timer must not use up the budget of the quick ones.
            penalty = 2 if waits_for_timer else 0
            return order.switches + penalty, not order.is_likely
        if order.is_likely:  # the switches of one actor come before the other actor gets to start
            return Round.FIRST, -order.switches
        return order.round, self._random.random() if self._random else 0

    def _note_endless(self, choice: Choice) -> None:
        """Record a gap in coverage for a polling loop that was cut off before it ended.

        The harness cannot tell an endless loop from one that has a high retry limit.
        """
        if choice.poll:
            self._endless_polls.add(choice.poll[1:])
        sentence = (
            f"{choice.actor} still repeated {choice.label} after {MOST_POLLS} requests or {POLLING_S:g} s,"
            f" and {NOT_SEEN_TO_GIVE_UP}; give its retries a lower limit"
        )
        self._account.leave_out(BLIND_SPOTS, sentence, sentence)

    def _branch(self, order: Order, choices: Sequence[Choice]) -> None:
        """Add the orders that begin like the trial of `order`, and differ from it after its prescribed steps."""
        run = _Run(order, choices)
        # A branch after a worker's round without effect is assumed to repeat a branch of an order without that round.
        idle_from = _after_idle_round(choices)
        plain_branches = []
        for index in range(order.at, len(choices)):
            assumption = order.assumption or (_IDLE_ROUND if index >= idle_from else "")
            self._add_variants(run, index, assumption)
            # The other actors at this order's prescribed step were already added, when its parent order was branched.
            if order.actor and index == order.at:
                continue
            self._add_poll_to_its_end(run, index, assumption)
            if not self.fault:
                self._add_early_workers(run, index, assumption)
            for branch in self._other_actors(run, index):
                if assumption or branch.actor in choices[index].alike:
                    self._add(replace(branch, assumption=assumption or ALIKE))
                else:
                    plain_branches.append(branch)

        # A branch can belong to the first round only if `order` belongs to it too, and has no switch.
        is_likely_and_serial = order.is_likely and not order.switches
        likely_numbers = _likeliest(plain_branches, choices) if is_likely_and_serial else set()
        for branch in plain_branches:
            self._add(replace(branch, is_likely=branch.number in likely_numbers))

    def _add_variants(self, run: _Run, index: int, assumption: str) -> None:
        """Add the orders in which a step has a mark, or fewer polls."""
        for variant in self._variants(run.choices, index, run.steps, is_assumed=bool(assumption)):
            switches = run.switches_before[index] + variant.switches
            last_turn = variant.seen[-1][0] if variant.seen else ""
            if AT_ONCE in last_turn:  # two steps at once count as at least one switch
                switches = max(switches, 1)
            rank = run.order.rank + variant.rank
            self._add(
                replace(variant, switches=switches, rank=rank, assumption=assumption or variant.assumption)
            )

    def _add_poll_to_its_end(self, run: _Run, index: int, assumption: str) -> None:
        """Add the order in which a polling actor goes on until it gives up, where it has let another actor go."""
        # `poll` is a tuple: the polling actor, and then what identifies its poll.
        poll = run.choices[index].poll
        if poll and poll[1:] not in self._endless_polls and _lets_others_go(run.choices, index):
            polling_actor = poll[0]
            switches = run.switches_before[index]
            turn = polling_actor + TO_ITS_END
            self._add(self._new_order(run, index, turn, switches, _RANKS[TO_ITS_END], assumption))

    def _add_early_workers(self, run: _Run, index: int, assumption: str) -> None:
        """Add the orders in which a periodic worker goes before this step."""
        choice = run.choices[index]
        # `early` are the workers that could take a step, although nothing has changed for them. `resting` is a worker
        # that has just ended one pass over its work. An order in which it begins a second pass goes to the last round.
        assumptions_by_worker = dict.fromkeys(choice.early, assumption)
        if choice.resting and not assumption:
            assumptions_by_worker[choice.resting] = _SAME_ROUND

        switches = run.switches_before[index]
        if choice.running:  # the previous actor could go on, so to stop it is a switch
            switches += 1
        for worker, worker_assumption in assumptions_by_worker.items():
            if worker and worker != choice.actor:
                rank = run.order.rank + _EARLY_WORKER_RANK
                self._add(self._new_order(run, index, worker, switches, rank, worker_assumption))

    def _other_actors(self, run: _Run, index: int) -> Iterator[Order]:
        """Yield an order for each other actor that could have taken this step, within the limit of switches."""
        choice = run.choices[index]
        # `alike` are functions that could start too, but that equal one in `ready`.
        for actor in (*choice.ready, *choice.alike):
            if actor == choice.actor:
                continue
            switches = run.switches_before[index]
            rank = run.order.rank
            # `running` is the previous actor if it could go on, and otherwise "".
            stops_running_actor = choice.running not in ("", actor)
            if stops_running_actor:
                switches += 1
            if switches > self._max_switches:
                continue
            if stops_running_actor:
                rank += _switch_rank(run, index, actor)
            yield self._new_order(run, index, actor, switches, rank)

    def _new_order(
        self, run: _Run, index: int, turn: str, switches: int, rank: int, assumption: str = ""
    ) -> Order:
        """Return the order that repeats a run's steps before `index`, and then takes this turn."""
        return Order(switches, rank, next(self._numbers), run.steps, index, turn, assumption=assumption)

    def _variants(
        self, choices: Sequence[Choice], index: int, steps: list[tuple[str, str]], *, is_assumed: bool
    ) -> Iterator[Order]:
        """Yield the orders in which step `index` has a mark, or in which its polling loop is shorter.

        Their switches and ranks count only from this step on. The caller adds those of the earlier steps.

        steps:      (turn, label) of each choice
        is_assumed: whether these orders go to the last round. If so, none releases two steps at once
        """
        choice = choices[index]

        def variant(mark: str, switches: int, turn: str, *inserted_steps: tuple[str, str]) -> Order:
            """Return the order that has the steps before `index`, then `inserted_steps`, and then `turn`."""
            prefix = [*steps[:index], *inserted_steps]
            return Order(switches, _RANKS[mark], next(self._numbers), prefix, len(prefix), turn)

        # If this step was a whole polling loop, let the other actors go on after each smaller number of polls.
        poll_counts = range(len(choice.polls) - 1)
        is_long_retry = len(choice.polls) > _FEW_POLLS and not choice.is_varied
        for count in poll_counts:
            polls = [(choice.actor, label) for label in choice.polls[:count]]
            order = variant(TO_ITS_END, 0, choice.actor, *polls)
            is_mid_retry = is_long_retry and count in poll_counts[:-_LAST_POLLS]
            yield replace(order, assumption=_MID_RETRY) if is_mid_retry else order

        # Only a request without a mark can get one. In the recovery from a fault, only SLOW is tried.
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
        if is_assumed:
            return

        for other, may_overlap in self._new_at_once_partners(choices, index):
            order = variant(AT_ONCE, choice.switches, other.actor, (choice.actor + AT_ONCE, choice.label))
            if not may_overlap:
                yield replace(order, assumption=_NO_TRIGGER)
            elif self._has_files:
                # No proxy orders the accesses to files, so two first steps at once belong to the first round.
                yield replace(order, is_likely=index == 0 and not self._has_restarts)
            elif any(step.request and step.request.facts["autocommits"] for step in (choice, other)):
                yield order
            else:
                # Both steps are within transactions. There, the orders with lock waits find most of what an overlap
                # can find. So this order gets a high rank, and is tried late.
                yield replace(order, rank=_RANKS[SLOW] + 1)

    def _new_at_once_partners(self, choices: Sequence[Choice], index: int) -> Iterator[tuple[Choice, bool]]:
        """Yield the steps to release together with this one, each with whether their overlap may matter.

        Each pair of steps is yielded only once in a search.
        """
        choice = choices[index]
        # Each actor's next step, at which it is held now. In reverse order, the earliest step is the one that stays.
        next_steps = {step.actor: step for step in reversed(choices[index + 1 :])}
        for other in next_steps.values():
            may_overlap = overlap_may_matter(choice, other, self._has_files)
            if not (may_overlap or are_plain_writes(choice, other)):
                continue
            # Two equal writes of one actor, as in a loop, are told apart by `_nth_write`.
            pair = frozenset(
                (step.actor, step.label, _nth_write(choices, step), may_overlap) for step in (choice, other)
            )
            if pair not in self._at_once_pairs:
                self._at_once_pairs.add(pair)
                yield other, may_overlap


class _Run:
    """The steps of one trial of an order, indexed for the search for its branches."""

    def __init__(self, order: Order, choices: Sequence[Choice]) -> None:
        self.order = order
        self.choices = choices
        self.steps = [(choice.turn, choice.label) for choice in choices]
        self.accesses = list(map(accesses_of, choices))
        self.switches_before = [0, *itertools.accumulate(choice.switches for choice in choices)]
        # {actor: {access: the index of the first step that has it}}, and the same for the last step
        self._first_steps: dict[str, dict[Access, int]] = defaultdict(dict)
        self._last_steps: dict[str, dict[Access, int]] = defaultdict(dict)
        for index, choice in enumerate(choices):
            for access in self.accesses[index]:
                self._first_steps[choice.actor].setdefault(access, index)
                self._last_steps[choice.actor][access] = index

    def accesses_before(self, index: int, actor: str) -> list[Access]:
        return [access for access, first in self._first_steps[actor].items() if first < index]

    def accesses_after(self, index: int, actor: str) -> list[Access]:
        return [access for access, last in self._last_steps[actor].items() if last > index]


def _switch_rank(run: _Run, index: int, actor: str) -> int:
    """Rank the switch that lets `actor` go before step `index`: from 0 if a race is likely, to 3 if it is unlikely.

    Two signs make a race likely. The stronger is that the remaining steps of `actor` conflict with this step. The
    weaker is that the stopped actor may rely on its earlier steps: they conflict with the remaining steps of `actor`,
    or they have used the same data as this step.
    """
    step_accesses = run.accesses[index]
    earlier_accesses = run.accesses_before(index, run.choices[index].actor)
    overtaking_accesses = run.accesses_after(index, actor)
    rank = 0
    if not may_conflict(step_accesses, overtaking_accesses):
        rank += 2
    if not (
        may_conflict(earlier_accesses, overtaking_accesses)
        or may_conflict(earlier_accesses, step_accesses, or_reads=True)
    ):
        rank += 1
    return rank


def _after_idle_round(choices: Sequence[Choice]) -> int:
    """Return the index of the step after the first pass without effect of a worker that went early.

    If there is no such pass, return the number of steps.
    """
    for start, first in enumerate(choices):
        if first.mark or first.actor not in first.early:
            continue
        end = start
        while end < len(choices) and choices[end].turn == first.turn:
            end += 1
        could_go_on = end < len(choices) and first.actor in choices[end].ready + choices[end].early
        had_no_effect = all(step.request and step.request.is_fruitless for step in choices[start:end])
        if had_no_effect and not could_go_on:
            return end
    return len(choices)


def _likeliest(branches: Sequence[Order], choices: Sequence[Choice]) -> set[int]:
    """Return the numbers of those branches of a serial order that belong to the first round.

    They let another actor start, or switch between a read and a write, or between two locks. If there is no such step,
    the best other switch takes its place, so that the actors overlap.
    """
    likely_steps = {*writes_after_reads(choices), *second_locks(choices)}
    switching = [branch for branch in branches if branch.switches]
    likely_switches = [branch for branch in switching if branch.at in likely_steps] or sorted(switching)[:1]
    other_starts = [branch for branch in branches if branch.at == 0]
    return {branch.number for branch in likely_switches + other_starts}


def _lets_others_go(choices: Sequence[Choice], index: int) -> bool:
    """Return whether another actor takes over from a polling actor at this step.

    The result is False if the order forced the polling actor to keep polling in the previous step.
    """
    previous = choices[index - 1]
    was_polling = previous.poll is not None and previous.poll[0] == previous.actor
    was_forced = was_polling and previous.actor not in previous.ready
    return choices[index].actor != previous.actor and not was_forced


def _nth_write(choices: Sequence[Choice], choice: Choice) -> int:
    """Count the earlier steps of the same actor and label that had an effect."""
    count = 0
    for earlier in choices:
        if earlier is choice:
            break
        is_same_step = earlier.actor == choice.actor and earlier.label == choice.label
        if is_same_step and earlier.request and not earlier.request.is_fruitless:
            count += 1
    return count
