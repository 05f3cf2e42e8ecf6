"""Injects faults one after another. A fault is healed once it has had its effect.

The next fault begins as soon as the system serves clients again. A pair of faults (nemesis/pairs.py) counts as one
turn. Its second fault begins after the first has had its effect, or after the first was healed.

How long a fault lasts depends on what it leaves. With three replicas and `failover_s = 1`, for example:

    a latency              until 60 operations have succeeded under it, but at most 2 s
    a kill of the leader   until another node leads and clients are served, but at most 3 s; and then 0.5 s more
    a pause or partition   the same, but at least 1 s, so that timeouts expire
    a kill of all nodes    0.5 s, since no failover can be expected

A Raft that keeps a quorum must go on. So its fault also stays until a write succeeds, for up to `catch_up_s`.

The first round follows the order of --nemesis, and later rounds are shuffled by the seed. After the first fault, a
fault begins only if it is likely to end within the time limit.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import math
from collections import Counter, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from random import Random
from typing import NamedTuple

from crosswind._polling import until
from crosswind.checkers.run_facts import BackToBackFacts, RunFacts, StartedPair
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.clock import now_s
from crosswind.harness.injection.injector import SERVES_WITHIN_S, Injector
from crosswind.harness.planning.plan import Plan
from crosswind.harness.protocols import Cluster
from crosswind.nemesis import NEMESES
from crosswind.nemesis.bursts import CALM_AT_END_S, FAILOVER_S, pairs
from crosswind.nemesis.does import declared
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CLIENT, SERIES, Adaptive, Evidence, Follows, Nemesis, Step
from crosswind.nemesis.pairs import (
    DURING,
    OTHERS,
    SAME,
    Pair,
    is_aimed,
    is_fragile,
    kinds_in,
    narrowed,
    takes_away,
    wants_leader,
    ways,
)
from crosswind.nemesis.process.kill import Kill
from crosswind.nemesis.schedule import Schedule
from crosswind.nemesis.states import POLL_S
from crosswind.nemesis.targets import aimed_at
from crosswind.nemesis.turns import Turn, Turns

# A fault goes on for this long after it has had its effect, so that clients can see what it has broken.
LINGER_S = 0.5
# A fault that takes no node away lasts until this many operations have succeeded under it, or at most this long.
EXPOSED = 60
EXPOSED_WITHIN_S = 2.0
# Clients work at least this long on the healed system, so that the next fault finds new data.
CALM_S = 0.3
# How long a crash waits for its crash point.
APPROACH_S = 3.0
# The time that is allowed besides a failover, for a restart or for the timeout of a client's request.
SLACK_S = 1.0
LEADER_POLL_S = 0.1
# Before a fault, the clients that hurry must commit this many transactions, or try for this long. Commits are counted
# because reads succeed sooner, while old locks still stand.
RUN_UP = 5
RUN_UP_WITHIN_S = 1.2
_SHORTEST_S = 0.001
# Faults that need one of these can keep a system from serving.
_OUTAGE_CAPABILITIES = frozenset({"kill", "pause", "cut", "members", "throttle", "user-code"})
# Those that need one of these also wait for an election, or for a node to catch up.
_SLOW_CAPABILITIES = frozenset({"elections", "members", "points", "disk-files"})
# A kind of fault is dropped after this many turns in a row in which it found no node to hit.
_MAX_TURNS_WITHOUT_TARGET = 2


class _Action(NamedTuple):
    name: str  # "inject" or "heal"
    started_s: float


class BackToBack(Injector):
    """Injects a run's faults one after another. Only the two faults of a pair may overlap.

    turns: either the kinds of fault to inject until the time limit, or a fixed schedule. All faults of a schedule are
        injected in order. Each may begin later or last longer than scheduled, but never earlier or shorter
    """

    def __init__(
        self,
        turns: Turns | Sequence[Step],
        cluster: Cluster,
        recorder: Recorder,
        plan: Plan,
        after_step: Callable[[], Awaitable[None]],
    ) -> None:
        nemeses = plan.faults()
        self._aimed_faults = plan.aimed_faults
        super().__init__(
            () if isinstance(turns, Turns) else turns,
            cluster,
            recorder,
            plan.length_s,
            done_within_s=math.inf,
            known=nemeses,
            after_step=after_step,
            tried=plan.tried,
        )
        self._turns = turns if isinstance(turns, Turns) else None
        if self._turns is not None:
            self._adaptive = {
                name: nemesis for name, nemesis in nemeses.items() if isinstance(nemesis, Adaptive)
            }
            self._step_numbers = itertools.count()

        # What the plan asks for. A "kind" is a fault's name with its aim, such as "kill" or "kill:api".
        turn_names = self._turns.words if self._turns else list(map(_name_of_turn, _turns_in(self._schedule)))
        self._kinds = kinds_in(turn_names)
        self._requested_pairs = list(dict.fromkeys(filter(Pair.parse, turn_names)))
        self._has_limit = plan.has_time_limit
        self._may_skip = plan.may_skip
        self._failover_s = plan.pace * FAILOVER_S / 2
        self._election_timeout_s = 2 * self._failover_s + SLACK_S  # Two failovers, because votes may split.
        self._has_burst_clients = bool(plan.rushing)
        self._has_background = plan.background_maintenance
        self._has_replicas = plan.subject.has_replicas
        self._stall_limit_s = plan.subject.stall_limit_s
        self._restart_s = plan.budget.restart_s if plan.budget else 0.0
        self._fault_free_s = plan.budget.fault_free_s if plan.budget else 0.0

        # The state of the run.
        self._start_s = 0.0
        self._awaits_failover = plan.budget is not None and plan.budget.awaits_failover
        self._current_action: _Action | None = None  # The inject or heal that is under way.
        self._unavailable_nodes: set[str] = set()  # The active faults have killed, paused or cut off these.
        self._has_recovered = False  # Whether clients have been served since the last fault.
        self._served_before = 0  # How many operations had succeeded when the last fault was healed.
        self._visits: Counter[tuple[str, str]] = Counter()  # {(pair, node): how often the node was chosen}
        self._series: dict[str, Iterator[Step]] = {}  # {kind: the coming faults of its adaptive nemesis}
        self._turns_without_target: Counter[str] = Counter()  # {kind: how many of its last turns hit no node}
        self._last_duration_s: dict[str, float] = {}  # {kind or pair: how long its last turn took}

        # The results, for `facts`.
        self._attempted_kinds: set[str] = set()
        self._proven: Counter[str] = Counter()  # {kind: how many of its faults had a proven effect}
        # The pairs whose second fault began; see checkers/runs/pairs.py.
        self._started_pairs: list[StartedPair] = []
        self._served_between: list[int] = []  # For each turn, how many operations succeeded since the last.
        # Why the faults have ended. It may also be "time", "unserved" or "stuck".
        self._end_reason = "stopped"

    @property
    def schedule(self) -> Schedule:
        """Return the faults as they happened."""
        return tuple(itertools.chain(*self._actual_steps.values()))

    @property
    def facts(self) -> RunFacts:
        """Return the injector's facts, plus the proven kinds and how many operations succeeded before each fault."""
        attempted = self._attempted_kinds
        summary: BackToBackFacts = {
            "proven": {kind: self._proven[kind] for kind in self._kinds if self._proven[kind]},
            "unproven": [kind for kind in self._kinds if kind in attempted and not self._proven[kind]],
            "not_reached": [kind for kind in self._kinds if kind not in attempted],
            "served_between": self._served_between,
            "ended": self._end_reason,
            "may_skip": self._may_skip,
        }
        if self._requested_pairs:
            summary["asked_pairs"] = self._requested_pairs
            summary["pairs"] = self._started_pairs
        facts = super().facts
        facts["back_to_back"] = summary
        return facts

    async def run(self) -> None:
        """Inject the drawn turns, or replay the given schedule, and record why the faults have ended."""
        self._start_s = now_s()
        self._served_before = self._recorder.counts["ok"]
        for nemesis in self._adaptive.values():
            await nemesis.begin(self._cluster, self._tried)

        if self._turns is None:
            end_reason = await self._replay()
        else:
            end_reason = await self._take_turns(self._turns)
        self._end_reason = "stuck" if self.stuck else end_reason

        # Let the system recover from the last fault, unless that could exceed the user's time limit.
        must_keep_limit = self._turns and self._has_limit
        has_ended_normally = self._end_reason == "time"
        if has_ended_normally and not must_keep_limit:
            await self._wait_for_recovery(self._election_timeout_s)
        await asyncio.sleep(CALM_AT_END_S)

    async def _replay(self) -> str:
        """Inject the faults of a fixed schedule. Return why it stopped, as `_take_turns` does."""
        for faults in _turns_in(self._schedule):
            if self.stuck:
                self.left_out += [fault.inject.number for fault in faults]
                continue
            await self._wait_for_recovery(SERVES_WITHIN_S)
            await self._sleep_until(self._start_s + faults[0].inject.at_s)
            await self._take_turn(faults, math.inf)
        return "time"

    async def _take_turns(self, turns: Turns) -> str:
        """Inject each kind of fault once per round, until a fault no longer fits into the time. Return why it stopped.

        If a kind of fault had no proven effect, it is injected again, for longer, at the end of the first round.
        A kind is dropped after two consecutive attempts without a target node. This happens to `upgrade`, for example,
        when all nodes are already upgraded.

        The result is "unserved" if the system did not serve clients again after a fault, and otherwise "time".
        """
        for round_number, turn_names in enumerate(turns.rounds()):
            is_first_round = round_number == 0
            # Unless the user has set a time limit, the first round takes as long as it needs.
            has_no_deadline = is_first_round and not self._has_limit
            until_s = math.inf if has_no_deadline else self._start_s + self._time_limit_s
            # Each item is (name, whether it is a retry).
            queue = deque((name, False) for name in self._turns_of_round(turn_names))
            if not queue:
                break

            is_out_of_time = False
            while queue:
                name, is_retry = queue.popleft()
                # Wait until the system has recovered from the last fault: up to the deadline, if there is one.
                timeout_s = until_s - now_s()
                if math.isinf(timeout_s):
                    timeout_s = SERVES_WITHIN_S + self._election_timeout_s
                if self.stuck or not await self._wait_for_recovery(timeout_s):
                    # Blame the system only if it had time for an election. Otherwise, the run is just out of time.
                    return "unserved" if timeout_s > self._election_timeout_s else "time"

                # Skip a fault that would end too late, unless it is the run's first fault. The round goes on, because
                # a shorter fault may still fit.
                is_first_fault = not self._attempted_kinds
                would_miss_deadline = now_s() + self._expected_s(name) + CALM_AT_END_S > until_s
                if would_miss_deadline and not is_first_fault:
                    is_out_of_time = True
                    continue

                is_long = is_retry or (not is_first_round and turns.is_long())
                is_proven = await self._draw_and_take_turn(turns, name, until_s, long=is_long)
                if is_first_round and not is_retry and not is_proven:
                    queue.append((name, True))
            if is_out_of_time:
                break
        return "time"

    def _turns_of_round(self, names: Sequence[str]) -> list[str]:
        """Return the name of each turn of a round: without dropped kinds, and with repetitions."""
        turn_names = []
        for name in names:
            if self._turns_without_target[name] < _MAX_TURNS_WITHOUT_TARGET:
                turn_names += [name] * self._turn_count(name)
        return turn_names

    async def _draw_and_take_turn(self, turns: Turns, name: str, until_s: float, *, long: bool) -> bool:
        """Carry out the next fault or pair with this name. Return whether each of its faults had a proven effect."""
        drawn_faults = self._draw(turns, name, long=long)
        await self._sleep_until(self._start_s + max(drawn_faults[0].earliest_s, self._fault_free_s))

        # Shorten the faults to the time that is left.
        left_s = until_s - now_s() - CALM_AT_END_S - SLACK_S
        faults = [Turn(fault.inject, min(fault.least_s, left_s)) for fault in drawn_faults]

        started_s = now_s()
        proven_before = self._proven.total()
        await self._take_turn(faults, APPROACH_S)

        # Remember how long this turn took, to estimate the next turn with this name. Each turn draws a new length for
        # its faults, so only the time beyond the drawn length is kept.
        drawn_length_s = max(fault.least_s for fault in faults)
        self._last_duration_s[name] = now_s() - started_s - drawn_length_s
        newly_proven = self._proven.total() - proven_before
        return newly_proven >= len(faults)

    def _turn_count(self, name: str) -> int:
        """Return how many turns in a row a fault or pair gets.

        The answer is 1, except for a pair that restarts a node under a fault within that node, such as a wrong clock.
        Such a turn tests only one node, whereas a fault of links involves both of their ends. So the pair gets a turn
        for each node. If replicas elect a leader, one turn is enough, because the leader is the node that matters.
        For example, `kill-during-clock@same` gets three turns on three shards, and one on a Raft.
        """
        pair = Pair.parse(name)
        if pair is None or pair.on != SAME:
            return 1
        if self._has_replicas and "elections" in self._cluster.capabilities:
            return 1

        first = declared(self._nemesis_of_kind(pair.first))
        second = declared(self._nemesis_of_kind(pair.second))
        is_within_one_node = not takes_away(first) and not first.harms & {"links", "connections"}
        if is_within_one_node and second.restarts:
            return len(aimed_at(self._cluster, self._aimed_faults[pair.first].aim))
        return 1

    def _draw(self, turns: Turns, name: str, *, long: bool) -> list[Turn]:
        """Return the next fault of a kind, or the two faults of a pair."""
        pair = Pair.parse(name)
        if pair is None:
            fault = turns.next(name, long=long or self._is_user_fault(name))
            return [replace(fault, inject=replace(fault.inject, number=next(self._step_numbers)))]

        # A pair cycles through its variants, such as "@same" and "@others".
        variants = ways(pair, self._nemeses, self._cluster.roles)
        variant_names = {str(variant) for variant in variants}
        earlier_turns = sum(started["name"] in variant_names for started in self._started_pairs)
        variant = variants[earlier_turns % len(variants)]

        kinds = (pair.first, pair.second)
        first, second = turns.next_pair(
            variant,
            [self._nemesis_of_kind(kind) for kind in kinds],
            long=[long or self._is_user_fault(kind) for kind in kinds],
            nodes=self._turn_count(name),
        )
        # Number both steps, and link the second to the first, so that a replay finds the pair again.
        first_step = replace(first.inject, number=next(self._step_numbers))
        follows = Follows(first_step.number, variant.when, variant.on)
        second_step = replace(second.inject, number=next(self._step_numbers), follows=follows)
        if self._kills_all_shards(first_step, second_step):
            second_step = replace(second_step, target="all")
        return [replace(first, inject=first_step), replace(second, inject=second_step)]

    def _nemesis_of_kind(self, kind: str) -> Nemesis:
        return self._nemesis(self._aimed_faults[kind].name)

    def _is_user_fault(self, kind: str) -> bool:
        """Return whether a fault is user-defined. The harness cannot tell when such a fault has taken effect."""
        return self._aimed_faults[kind].name not in NEMESES

    def _expected_s(self, name: str) -> float:
        """Estimate how many seconds it takes to inject, hold and heal a fault or a pair of faults.

        With `failover_s = 1`, a latency takes 0.5 s, a kill 2.5 s, and a change of members 4.5 s. After its first turn,
        a fault's measured time replaces this guess.
        """
        if name in self._last_duration_s:
            return self._last_duration_s[name]
        if pair := Pair.parse(name):
            return self._expected_s(pair.first) + self._expected_s(pair.second)

        needs = self._nemesis_of_kind(name).needs
        if needs & _SLOW_CAPABILITIES:
            failovers = 2
        elif needs & _OUTAGE_CAPABILITIES:
            failovers = 1
        else:
            failovers = 0
        does = declared(self._nemesis_of_kind(name))
        restart_s = self._restart_s if does.restarts and does.harms else 0.0
        return failovers * (self._failover_s + SLACK_S) + LINGER_S + restart_s

    async def _wait_for_recovery(self, within_s: float) -> bool:
        """Wait until clients are served again and, if the system has leaders, a node leads. Return False on timeout."""
        if self._has_recovered:
            return True
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                await self._wait_for_leader(())
                self._has_recovered, _ = await asyncio.gather(
                    self._wait_until_served(math.inf), asyncio.sleep(CALM_S)
                )
                return self._has_recovered
        return False

    async def _wait_for_leader(self, without: Collection[str]) -> None:
        """Wait until a node that is not in `without` is the leader. Return at once if the system has no leaders."""
        if "elections" not in self._cluster.capabilities:
            return
        while not any(leader not in without for leader in await self._leaders()):
            await asyncio.sleep(LEADER_POLL_S)

    async def _wait_for_failover(self, max_hold_s: float) -> None:
        """Wait until the remaining nodes serve clients. Give up after two failovers, unless a Raft keeps its quorum.

        For example, a Raft repairs a follower's log for 24 s before it commits again. A heal after 3 s would hide that.
        """
        self.awaits_write = math.isinf(max_hold_s) and bool(self._stall_limit_s) and self._keeps_quorum()
        try:
            await self._wait_for_first_failover()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(max_hold_s, self._election_timeout_s)):
                    await self._wait_for_leader(self._unavailable_nodes)
                    await self._wait_until_served(math.inf)
            if self.awaits_write:
                await self._wait_for_write()
        finally:
            self.awaits_write = False

    async def _wait_for_first_failover(self) -> None:
        """Wait up to the end of the load for a new leader, once, if the run's time budget asks for that."""
        if not self._awaits_failover:
            return
        self._awaits_failover = False
        left_s = self._start_s + self._time_limit_s - now_s()
        with contextlib.suppress(TimeoutError):
            # The caller's usual wait follows this one.
            async with asyncio.timeout(left_s - self._election_timeout_s):
                await self._wait_for_leader(self._unavailable_nodes)

    async def _leaders(self) -> list[str]:
        if "elections" not in self._cluster.capabilities:
            return []
        statuses = await self._cluster.statuses()
        return [node for node, status in statuses.items() if status["role"] == "leader"]

    async def _take_turn(self, faults: Sequence[Turn], approach_s: float) -> None:
        """Carry out one fault, or a pair."""
        self._attempted_kinds.update(fault.inject.word for fault in faults)
        self._served_between.append(self._recorder.counts["ok"] - self._served_before)
        if follows := faults[-1].inject.follows:
            await self._take_pair(faults[0], faults[1], follows, approach_s)
        else:
            async with self._fault_active(faults[0], approach_s) as evidence:
                if evidence is None:  # The fault never began, so it does not count as a turn.
                    self._served_between.pop()
                    return
        self._served_before = self._recorder.counts["ok"]

    async def _take_pair(self, first: Turn, second: Turn, follows: Follows, approach_s: float) -> None:
        """Inject a pair of faults. The second begins while the first is active, or right after it is healed."""
        # If both faults must hit the same node, prefer a node at which both can be aimed.
        candidates: Sequence[str] = aimed_at(self._cluster, first.inject.aim)
        common_nodes = [node for node in aimed_at(self._cluster, second.inject.aim) if node in candidates]
        if follows.on == SAME and common_nodes:
            candidates = common_nodes
        target, is_leader = await self._choose_node(first.inject, candidates, _name_of_turn([first, second]))

        # The task group is the outer `with`, so that the first fault can be healed while the second is still running.
        # That is needed if the first fault blocks the second, for example a partition that blocks a restart.
        async with asyncio.TaskGroup() as group:
            async with self._fault_active(first, approach_s, target, leads=is_leader) as evidence:
                # Leave out the second fault if the first never began, hit no node, or failed.
                has_failed = first.inject.number in self._inject_errors
                if evidence is None or not evidence.nodes or has_failed:
                    return
                hit_nodes = sorted(evidence.nodes, key=lambda node: node != target)  # The target comes first.
                run_second = partial(
                    self._run_second_fault, first.inject, hit_nodes, second, follows, approach_s
                )
                if follows.when == DURING:
                    await self._wait_until_done_or_blocked(first.inject, group.create_task(run_second()))
            # The first fault is healed now.
            if follows.when != DURING:
                await run_second()

    async def _choose_node(self, step: Step, candidates: Sequence[str], pair: str) -> tuple[str, bool]:
        """Choose the target node for one fault of a pair. Return the node and whether it is a leader.

        Each time that a pair is repeated, it hits a node that it has hit least often. This is because the node that
        matters, for example one with a special job, need not be a leader. So if a leads, three turns that want a
        follower hit b, then c, and then one of the two.
        """
        leaders = await self._leaders() if len(self._cluster.nodes) > 1 else []
        with_wanted_role = [node for node in candidates if (node in leaders) == wants_leader(step)]
        candidates = with_wanted_role or candidates
        fewest_visits = min(self._visits[pair, node] for node in candidates)
        least_visited = [node for node in candidates if self._visits[pair, node] == fewest_visits]

        # The step's options seed the choice, so that a replay of the step makes the same one.
        target = Random(repr(sorted(step.options.items()))).choice(least_visited)
        self._visits[pair, target] += 1
        return target, target in leaders

    async def _run_second_fault(
        self, first: Step, hit_nodes: Sequence[str], turn: Turn, follows: Follows, approach_s: float
    ) -> None:
        """Inject and heal a pair's second fault.

        hit_nodes: the nodes that the first fault hit, beginning with its target
        """
        step = turn.inject
        candidates = _second_fault_candidates(aimed_at(self._cluster, step.aim), hit_nodes, follows.on)
        if self.stuck or not candidates:
            return

        nemesis = self._nemesis(step.nemesis)
        # `follows.on` says where the second fault strikes: at the SAME node as the first, at OTHERS, or anywhere ("").
        pair_name = str(Pair(first.word, step.word, follows.when, follows.on))
        target = ""  # Without a target, the fault chooses its nodes as it does outside a pair.
        is_leader = False
        if follows.on:
            # The prefix gives the second fault its own count of visits, apart from that of the first fault.
            target, is_leader = await self._choose_node(step, candidates, f"end of {pair_name}")
        self._started_pairs.append(
            {
                "name": pair_name,
                "node": target,
                "first": first.number,
                "second": step.number,
                "when": follows.when,
                "on": follows.on,
            }
        )

        # If the step was drawn for all nodes, let it hit them all instead of only the target, because some data loss
        # shows only if no node is spared. But keep the single target if either fault is "fragile", which means that
        # the fault may destroy data that a node has acknowledged.
        may_hit_all = follows.on == SAME or self._kills_all_shards(first, step)
        hits_all = may_hit_all and step.target == "all" and step.nemesis not in self._adaptive
        if hits_all and not is_fragile(self._nemesis(first.nemesis), nemesis):
            target = ""

        # A checkpoint must not discard data that a node still has to send to an unavailable node. To test that, let
        # background maintenance, which takes checkpoints, visit the node before it restarts.
        restarts_other_node = follows.on == OTHERS and declared(nemesis).restarts
        if self._has_background and self._unavailable_nodes and restarts_other_node:
            await self._wait_for_maintenance([target] if target else candidates)

        async with self._fault_active(turn, approach_s, target, leads=is_leader):
            pass

        # If the second fault took a node away, that node is back now. Let it work for a while under the first fault.
        if follows.when == DURING and takes_away(declared(nemesis)):
            timeout_s = self._failover_s + SLACK_S if self._has_replicas else 0.0
            min_wait_s = CALM_S if self._kills_all_shards(first, step) else SLACK_S
            await asyncio.gather(self._wait_until_served(timeout_s), asyncio.sleep(min_wait_s))

    async def _wait_for_maintenance(self, nodes: Sequence[str]) -> None:
        """Give background maintenance a moment to visit these nodes. It clears `next_to_restart` when it is done."""
        self.next_to_restart = nodes
        await until(
            lambda: not self.next_to_restart,
            SLACK_S,
            POLL_S,
            what="maintenance on the node that restarts next",
        )
        self.next_to_restart = ()

    def _kills_all_shards(self, first: Step, second: Step) -> bool:
        """Return whether a pair kills a shard during the kill of another, in a system without replicas.

        The second kill then hits all shards, because any of them may coordinate the commits of the dead one.
        """
        is_during = second.follows is not None and second.follows.when == DURING
        return not self._has_replicas and is_during and first.nemesis == second.nemesis == Kill.name

    async def _wait_until_done_or_blocked(self, first: Step, second: asyncio.Task[None]) -> None:
        """Wait until the second fault of a pair has ended, or until the first fault seems to block it.

        For example, a node that restarts during a partition may never become ready. That is not the node's failure.
        """
        # The second fault counts as blocked once its inject or heal has taken longer than a timeout. A heal gets less
        # time if the first fault is likely to block it, because it keeps nodes unavailable or slows them down.
        may_block = self._unavailable_nodes or "throttle" in self._nemesis(first.nemesis).needs
        heal_timeout_s = self._failover_s + SLACK_S if may_block else 2 * self._election_timeout_s
        timeouts_s = {"inject": self._election_timeout_s, "heal": heal_timeout_s}

        def is_blocked() -> bool:
            action = self._current_action
            return action is not None and now_s() - action.started_s > timeouts_s[action.name]

        await until(
            lambda: second.done() or is_blocked(), math.inf, POLL_S, what="the second fault of a pair"
        )

    @contextlib.asynccontextmanager
    async def _fault_active(
        self, turn: Turn, approach_s: float, node: str = "", *, leads: bool = False
    ) -> AsyncIterator[Evidence | None]:
        """Inject a fault and keep it active during the `with` block. Then heal it, and record its steps.

        Yield the evidence of the injection, or None if the condition that triggers the fault never occurred.
        node: the target node, if the fault is part of a pair. leads: whether that node is the leader
        """
        started_s = now_s()
        step = await self._prepare_fault(turn.inject, approach_s, node, leads=leads)
        if step is None:
            yield None
            return

        # Record the fault now with an assumed length, in case the run ends before it is healed.
        self._has_recovered = False
        step = replace(step, at_s=round(started_s - self._start_s, 3))
        self._record_steps(step, LINGER_S)

        # Inject the fault. `effects` lists the links that are cut and the nodes that are silenced, such as by a kill or
        # a pause. Comparing these lists before and after the injection shows what this fault has done.
        adaptive = self._adaptive.get(step.nemesis)
        effects = in_force(self._cluster)
        cut_count_before = len(effects.cut)
        silenced_before = set(effects.silenced.items())
        with self._timed("inject"):
            evidence = await self.act(step)
            if not adaptive:
                await self._run_after_step()
        if evidence.nodes:
            self._turns_without_target[step.word] = 0
        else:
            self._turns_without_target[step.word] += 1
        max_hold_s = math.inf
        if adaptive:
            # Only the injection shows what an adaptive fault really was, such as the point at which a node crashed.
            step, max_hold_s = adaptive.resolved(self._cluster, step, evidence)
            self._active_faults[step.number] = step

        # Keep the fault active until it has had its effect, the caller's `with` block has ended, and its drawn length
        # has passed.
        injected_s = now_s()
        is_injected = not self.stuck and step.number not in self._inject_errors
        try:
            if is_injected:
                separates_nodes = any(CLIENT not in link for link in effects.cut[cut_count_before:])
                newly_silenced = dict(effects.silenced.items() - silenced_before)
                partitioned_nodes = evidence.nodes if separates_nodes else ()
                await self._hold(step, newly_silenced, partitioned_nodes, max_hold_s)
            yield evidence
            left_s = 0.0
            if is_injected:
                left_s = injected_s + min(turn.least_s, max_hold_s) - now_s()
            await asyncio.sleep(max(0.0, left_s))
        finally:
            heal_step = self._record_steps(step, now_s() - injected_s)

        with self._timed("heal"):
            heal_evidence = await self.act(heal_step)
            await self._run_after_step()
        if heal_evidence.took_effect:
            self._proven[step.word] += 1
        if not self._active_faults:
            self._unavailable_nodes.clear()

    async def _prepare_fault(self, step: Step, approach_s: float, node: str, *, leads: bool) -> Step | None:
        """Make a drawn step concrete, and wait for the moment to inject it. Return None if that moment never came."""
        await self._wait_for_state(step, self._start_s)

        adaptive = self._adaptive.get(step.nemesis)
        nemesis = self._nemesis(step.nemesis)
        # A step whose target is SERIES is a placeholder. The adaptive nemesis supplies the real fault.
        if adaptive and step.target == SERIES:
            series = self._series.setdefault(step.word, adaptive.series(self._cluster, step))
            step = replace(next(series), number=step.number, when="", follows=step.follows)
        if node and is_aimed(nemesis):
            step = narrowed(step, nemesis, leads=leads)
            self._aims[step.number] = node

        # If the clients hurry around faults, let them gather speed first. That is left out while nodes are unavailable,
        # and for a fault that must directly follow the healing of another.
        must_begin_at_once = step.follows is not None and step.follows.when != DURING
        can_warm_up = not self._unavailable_nodes and not must_begin_at_once
        if self._has_burst_clients and can_warm_up:
            await self._warm_up()

        if adaptive:
            aimed_step = self._aimed_step(step)
            if not await adaptive.approach(self._cluster, aimed_step, self._wait_until_served, approach_s):
                return None
        return step

    async def _warm_up(self) -> None:
        """Make clients hurry until their transactions commit one after another."""
        target_commits = self._recorder.commits + RUN_UP

        def is_reached() -> bool:
            self._recorder.rush()
            return self._recorder.commits >= target_commits

        await until(is_reached, RUN_UP_WITHIN_S, POLL_S, what="a series of commits")

    @contextlib.contextmanager
    def _timed(self, action: str) -> Iterator[None]:
        self._current_action = _Action(action, now_s())
        try:
            yield
        finally:
            self._current_action = None

    def _record_steps(self, inject: Step, duration_s: float) -> Step:
        """Add a fault's inject and heal steps to the recorded schedule, and return the heal step."""
        heal = replace(
            inject, at_s=round(inject.at_s + max(duration_s, _SHORTEST_S), 3), action="heal", when=""
        )
        self._actual_steps[inject.number] = [inject, heal]
        return heal

    async def _hold(
        self, step: Step, silenced: Mapping[str, str], partitioned: Sequence[str], max_hold_s: float
    ) -> None:
        """Wait until the active fault has had its effect, or until no effect can be expected any more.

        If enough nodes are unaffected, wait until one of them leads and clients are served. If nodes are paused, slow
        or partitioned, also wait long enough for timeouts to expire.

        silenced:    {node: how this fault stopped it, such as "paused"}
        partitioned: the nodes that this fault cut off
        """
        started_s = now_s()
        hit_nodes = {*silenced, *partitioned}
        self._unavailable_nodes |= hit_nodes
        stalls_nodes = "paused" in silenced.values() or "throttle" in self._nemesis(step.nemesis).needs
        min_hold_s = self._failover_s if partitioned or stalls_nodes else 0.0

        # A fault that takes no node away has had its effect once EXPOSED more operations have succeeded under it.
        if not hit_nodes:
            counts = self._recorder.counts
            target_successes = counts["ok"] + EXPOSED
            await until(
                lambda: counts["ok"] >= target_successes,
                min(max_hold_s, EXPOSED_WITHIN_S),
                POLL_S,
                what="operations that succeed under the fault",
            )
        elif self._has_replicas and _allows_failover(self._unavailable_nodes, self._cluster.roles):
            await self._wait_for_failover(max_hold_s)
        effect_at_s = now_s() if hit_nodes else started_s

        # The fault usually lingers after its effect, so that clients can see what it has broken. That is pointless if
        # this fault and an earlier one together have taken all shards away.
        has_earlier_fault = hit_nodes < self._unavailable_nodes
        is_every_node_unavailable = self._unavailable_nodes == set(self._cluster.nodes)
        took_last_shards = not self._has_replicas and has_earlier_fault and is_every_node_unavailable
        linger_s = 0.0 if took_last_shards else LINGER_S

        wanted_end_s = max(started_s + min_hold_s, effect_at_s + linger_s)
        end_s = min(started_s + max_hold_s, wanted_end_s)
        await asyncio.sleep(max(0.0, end_s - now_s()))


def _second_fault_candidates(nodes: Sequence[str], hit_nodes: Sequence[str], on: str) -> Sequence[str]:
    """Return those of `nodes` that a pair's second fault may hit. hit_nodes begins with the first fault's target."""
    if on == OTHERS:
        unharmed_nodes = [node for node in nodes if node not in hit_nodes]
        return unharmed_nodes or [node for node in nodes if node != hit_nodes[0]]
    if on == SAME:
        return [node for node in hit_nodes if node in nodes][:1]
    return nodes


def _turns_in(schedule: Sequence[Step]) -> list[list[Turn]]:
    """Return the faults of a schedule, with the two faults of each pair grouped together.

    A fault whose partner is missing from the schedule counts as a single fault.
    """
    turns: dict[int, list[Turn]] = {}
    for inject, heal in pairs(schedule):
        min_length_s = 0.0 if inject.target == SERIES else heal.at_s - inject.at_s
        if inject.follows and len(turns.get(inject.follows.step, ())) == 1:
            turns[inject.follows.step].append(Turn(inject, min_length_s))
        else:
            turns[inject.number] = [Turn(replace(inject, follows=None), min_length_s)]
    return list(turns.values())


def _name_of_turn(faults: Sequence[Turn]) -> str:
    first = faults[0].inject
    last = faults[-1].inject
    if not last.follows:
        return first.word
    return str(Pair(first.word, last.word, last.follows.when, last.follows.on))


def _allows_failover(hit_nodes: Collection[str], roles: Mapping[str, str]) -> bool:
    """Return whether at least half of the nodes of each role are not hit, so that the system may go on.

    For example, one of two APIs and one of three databases may be down together, but not two of the databases.
    """
    role_sizes = Counter(roles.values())
    hits_by_role = Counter(roles[node] for node in hit_nodes)
    return all(hits <= role_sizes[role] / 2 for role, hits in hits_by_role.items())
