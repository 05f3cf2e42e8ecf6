"""Injects faults one after another. A fault is healed once it has had its effect.

The next fault begins as soon as the system serves clients again. A pair of faults (nemesis/pairs.py) counts as one
turn. Its second fault begins after the first has had its effect, or after the first was healed.

If a fault kills, pauses or partitions at most half of a role's nodes, it lasts until another node leads and clients
are served, if the data has replicas.
A pause or partition also lasts at least `failover_s`, so that timeouts expire. A fault that leaves all
nodes connected lasts until enough operations have succeeded during it. The first round follows the order of
--nemesis, and later rounds are shuffled by the seed. After the first fault, a fault begins only if it is likely to
end within the time limit.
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
from typing import Any

from crosswind._polling import until
from crosswind.checkers.run_facts import RunFacts
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.clock import now_s
from crosswind.harness.injection.injector import SERVES_WITHIN_S, Injector
from crosswind.harness.planning.plan import Plan
from crosswind.harness.protocols import Cluster
from crosswind.nemesis import NEMESES
from crosswind.nemesis.bursts import CALM_AT_END_S, FAILOVER_S, pairs
from crosswind.nemesis.does import declared
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CLIENT, SERIES, Adaptive, Evidence, Follows, Step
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

# A fault goes on for so long after it has had its effect, so that clients can see what it has broken.
LINGER_S = 0.5
# A fault that takes no node away lasts until so many operations have succeeded under it, or so long.
EXPOSED = 60
EXPOSED_WITHIN_S = 2.0
# Clients work at least so long on the healed system, so that the next fault finds new data.
CALM_S = 0.3
# How long a crash waits for its point.
APPROACH_S = 3.0
# Beside the wait for a failover: a restart, or the timeout of a client's request.
SLACK_S = 1.0
LEADER_POLL_S = 0.1
# Clients that hurry commit so often before a fault, or try so long. Reads succeed sooner, while old locks still stand.
RUN_UP = 5
RUN_UP_WITHIN_S = 1.2
_SHORTEST_S = 0.001
# Faults that need one of these can keep a system from serving.
_OUTAGES = frozenset({"kill", "pause", "cut", "members", "throttle", "user-code"})
# Those that need one of these also wait for an election, or for a node to catch up.
_SLOW = frozenset({"elections", "members", "points", "disk-files"})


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
        known = plan.faults()
        self._aimed = plan.aimed_faults
        super().__init__(
            () if isinstance(turns, Turns) else turns,
            cluster,
            recorder,
            plan.length_s,
            done_within_s=math.inf,
            known=known,
            after_step=after_step,
            tried=plan.tried,
        )
        self._turns = turns if isinstance(turns, Turns) else None
        if self._turns is not None:
            self._adaptive = {name: it for name, it in known.items() if isinstance(it, Adaptive)}
            self._numbers = itertools.count()
        asked = self._turns.words if self._turns else list(map(_word_of, _turns_in(self._schedule)))
        self._words = kinds_in(asked)
        self._asked_pairs = list(dict.fromkeys(filter(Pair.parse, asked)))
        self._pairs: list[dict[str, Any]] = []  # those whose second half began (checkers/runs/pairs.py)
        self._away: set[str] = set()  # the nodes that the active faults have ended, paused or cut off
        # While an inject or a heal is under way: when it began, and which of the two it is.
        self._acting: tuple[float, str] | None = None
        self._has_limit = plan.has_time_limit
        self._may_skip = plan.may_skip
        self._failover_s = plan.pace * FAILOVER_S / 2
        self._patience_s = 2 * self._failover_s + SLACK_S  # votes may split
        self._rushes = bool(plan.rushing)
        self._has_background = plan.background_maintenance
        self._has_replicas = plan.subject.has_replicas
        self._visits: Counter[tuple[str, str]] = Counter()  # {(pair, node): how often it was chosen}
        self._series: dict[str, Iterator[Step]] = {}
        self._proven: Counter[str] = Counter()
        self._no_target: Counter[str] = Counter()  # {word: how many of its last turns hit no node}
        self._reached: set[str] = set()
        self._took_s: dict[str, float] = {}  # {word: how long its last turn took}
        self._served_between: list[int] = []
        self._served_before = 0  # operations that had succeeded when the last fault was healed
        self._began = 0.0
        self._is_calm = False  # clients have been served since the last fault
        self._ended = "stopped"  # why the faults have ended: also "time", "unserved" or "stuck"

    @property
    def schedule(self) -> Schedule:
        """Return the faults as they happened."""
        return tuple(itertools.chain(*self._happened.values()))

    @property
    def facts(self) -> RunFacts:
        """Return the injector's facts, plus the proven kinds and how many operations succeeded before each fault."""
        reached = self._reached
        said = {
            "proven": {word: self._proven[word] for word in self._words if self._proven[word]},
            "unproven": [word for word in self._words if word in reached and not self._proven[word]],
            "not_reached": [word for word in self._words if word not in reached],
            "served_between": self._served_between,
            "ended": self._ended,
            "may_skip": self._may_skip,
        } | ({"asked_pairs": self._asked_pairs, "pairs": self._pairs} if self._asked_pairs else {})
        return super().facts | {"back_to_back": said}

    async def run(self) -> None:
        self._began = now_s()
        self._served_before = self._recorder.counts["ok"]
        for nemesis in self._adaptive.values():
            await nemesis.begin(self._cluster, self._tried)
        ended = await (self._replay() if self._turns is None else self._take_turns(self._turns))
        self._ended = "stuck" if self.stuck else ended
        if self._ended == "time" and not (self._turns and self._has_limit):
            await self._is_served(self._patience_s)
        await asyncio.sleep(CALM_AT_END_S)

    async def _replay(self) -> str:
        for halves in _turns_in(self._schedule):
            if self.stuck:
                self.left_out += [half.inject.number for half in halves]
                continue
            await self._is_served(SERVES_WITHIN_S)
            await self._sleep_until(self._began + halves[0].inject.at_s)
            await self._take(halves, math.inf)
        return "time"

    async def _take_turns(self, turns: Turns) -> str:
        """Inject each kind of fault once per round, until a fault no longer fits into the time. Return why it stopped.

        If a kind of fault had no proven effect, it is injected again, for longer, at the end of the first round.
        A kind is dropped after two consecutive attempts without a target node. This happens to `upgrade`, for example,
        when all nodes are already upgraded.
        """
        for number, words in enumerate(turns.rounds()):
            is_first = number == 0
            skipped = False
            until_s = math.inf if is_first and not self._has_limit else self._began + self._time_limit_s
            waiting = deque(
                (word, False) for word in words if self._no_target[word] < 2 for _ in range(self._times(word))
            )
            if not waiting:
                break
            while waiting:
                word, is_again = waiting.popleft()
                within_s = SERVES_WITHIN_S + self._patience_s if math.isinf(until_s) else until_s - now_s()
                if self.stuck or not await self._is_served(within_s):
                    return "unserved" if within_s > self._patience_s else "time"
                if self._reached and now_s() + self._expected_s(word) + CALM_AT_END_S > until_s:
                    skipped = True
                    continue
                halves = self._draw(turns, word, long=is_again or (not is_first and turns.is_long()))
                await self._sleep_until(self._began + halves[0].earliest_s)
                left_s = until_s - now_s() - CALM_AT_END_S - SLACK_S
                since_s = now_s()
                proven = self._proven.total()
                await self._take(
                    [Turn(halve.inject, min(halve.least_s, left_s)) for halve in halves], APPROACH_S
                )
                self._took_s[word] = now_s() - since_s - min(max(halve.least_s for halve in halves), left_s)
                if is_first and not is_again and self._proven.total() - proven < len(halves):
                    waiting.append((word, True))
            if skipped:
                break
        return "time"

    def _times(self, word: str) -> int:
        """Return how many turns in a row a fault or pair gets.

        A fault of links involves both of their ends. But a restart under a fault within one node, such as a wrong
        clock, says nothing about the other nodes. So it visits each, unless replicas elect the node that matters.
        """
        pair = Pair.parse(word)
        if (
            pair is None
            or pair.on != SAME
            or (self._has_replicas and "elections" in self._cluster.capabilities)
        ):
            return 1
        first, second = (declared(self._nemesis(self._aimed[kind].name)) for kind in pair[:2])
        is_within = not takes_away(first) and not first.harms & {"links", "connections"}
        return (
            len(aimed_at(self._cluster, self._aimed[pair.first].aim)) if is_within and second.restarts else 1
        )

    def _draw(self, turns: Turns, word: str, *, long: bool) -> list[Turn]:
        """Return the next fault of a kind, or the two faults of a pair. A pair cycles through its variants."""
        pair = Pair.parse(word)
        if pair is None:
            halves = [turns.next(word, long=long or self._is_own(word))]
        else:
            places = ways(pair, self._known, self._cluster.roles)
            way = places[sum(it["name"] in map(str, places) for it in self._pairs) % len(places)]
            faults = [self._nemesis(self._aimed[kind].name) for kind in pair[:2]]
            longs = [long or self._is_own(kind) for kind in pair[:2]]
            halves = turns.next_pair(way, faults, long=longs, nodes=self._times(word))
        steps = [replace(half.inject, number=next(self._numbers)) for half in halves]
        if pair is not None:
            steps[1] = replace(steps[1], follows=Follows(steps[0].number, way.when, way.on))
            if self._ends_all_shards(*steps):
                steps[1] = replace(steps[1], target="all")
        return [replace(half, inject=step) for half, step in zip(halves, steps, strict=True)]

    def _is_own(self, word: str) -> bool:
        """Return whether a fault is user-defined. The harness cannot tell when such a fault has taken effect."""
        return self._aimed[word].name not in NEMESES

    def _expected_s(self, word: str) -> float:
        """Estimate how many seconds it takes to inject, hold and heal a fault or a pair of faults."""
        if pair := Pair.parse(word):
            return self._took_s.get(word, self._expected_s(pair.first) + self._expected_s(pair.second))
        needs = self._nemesis(self._aimed[word].name).needs
        failovers = 2 if needs & _SLOW else bool(needs & _OUTAGES)
        return self._took_s.get(word, failovers * (self._failover_s + SLACK_S) + LINGER_S)

    async def _is_served(self, within_s: float) -> bool:
        """Wait until clients are served again and, if the system has leaders, a node leads. Return False on timeout."""
        if self._is_calm:
            return True
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                await self._is_led(())
                self._is_calm, _ = await asyncio.gather(self._serves(math.inf), asyncio.sleep(CALM_S))
                return self._is_calm
        return False

    async def _is_led(self, without: Collection[str]) -> None:
        """Wait until a node that is not in `without` is the leader. Return at once if the system has no leaders."""
        while "elections" in self._cluster.capabilities and not set(await self._leaders()) - set(without):
            await asyncio.sleep(LEADER_POLL_S)

    async def _leaders(self) -> list[str]:
        said = await self._cluster.statuses() if "elections" in self._cluster.capabilities else {}
        return [node for node, it in said.items() if it["role"] == "leader"]

    async def _take(self, halves: Sequence[Turn], approach_s: float) -> None:
        """Carry out one fault, or a pair."""
        self._reached.update(half.inject.word for half in halves)
        self._served_between.append(self._recorder.counts["ok"] - self._served_before)
        if follows := halves[-1].inject.follows:
            await self._take_pair(halves[0], halves[1], follows, approach_s)
        else:
            async with self._active(halves[0], approach_s) as begun:
                if begun is None:
                    self._served_between.pop()
                    return
        self._served_before = self._recorder.counts["ok"]

    async def _take_pair(self, one: Turn, two: Turn, follows: Follows, approach_s: float) -> None:
        """Inject a pair of faults. The second begins while the first is active, or right after it is healed."""
        among = aimed_at(self._cluster, one.inject.aim)
        shared = [it for it in aimed_at(self._cluster, two.inject.aim) if it in among]
        word = _word_of([one, two])
        node, leads = await self._choose(one.inject, shared if follows.on == SAME and shared else among, word)
        async with asyncio.TaskGroup() as group:
            async with self._active(one, approach_s, node, leads=leads) as begun:
                if begun is None or not begun.nodes or one.inject.number in self._failed:
                    return
                hit = sorted(begun.nodes, key=lambda it: it != node)
                follow = partial(self._follow, one.inject, hit, two, follows, approach_s)
                if follows.when == DURING:
                    await self._is_done_or_hindered(one.inject, group.create_task(follow()))
            if follows.when != DURING:
                await follow()

    async def _choose(self, step: Step, among: Sequence[str], pair: str) -> tuple[str, bool]:
        """Choose the target node for one fault of a pair. Return the node and whether it is a leader.

        A pair that comes again goes to the next node, since a node with a special job need not be a leader.
        """
        leaders = await self._leaders() if len(self._cluster.nodes) > 1 else []
        fitting = [it for it in among if (it in leaders) == wants_leader(step)] or among
        fewest = min(self._visits[pair, it] for it in fitting)
        fitting = [it for it in fitting if self._visits[pair, it] == fewest]
        node = Random(repr(sorted(step.options.items()))).choice(fitting)
        self._visits[pair, node] += 1
        return node, node in leaders

    async def _follow(
        self, first: Step, hit: Sequence[str], turn: Turn, follows: Follows, approach_s: float
    ) -> None:
        """Inject and heal a pair's second fault. hit: the first fault's target node, followed by the nodes it hit"""
        step = turn.inject
        among: Sequence[str] = aimed_at(self._cluster, step.aim)
        if follows.on == OTHERS:
            among = [it for it in among if it not in hit] or [it for it in among if it != hit[0]]
        elif follows.on == SAME:
            among = [it for it in hit if it in among][:1]
        if self.stuck or not among:
            return
        fault = self._nemesis(step.nemesis)
        name = str(Pair(first.word, step.word, follows.when, follows.on))
        node, leads = await self._choose(step, among, f"end of {name}") if follows.on else ("", False)
        made = {"first": first.number, "second": step.number, "when": follows.when, "on": follows.on}
        self._pairs.append({"name": name, "node": node, **made})
        # A fault of all nodes hits that one too, and some losses show only if no node is spared.
        may_be_wide = follows.on == SAME or self._ends_all_shards(first, step)
        stays_wide = may_be_wide and step.target == "all" and step.nemesis not in self._adaptive
        if stays_wide and not is_fragile(self._nemesis(first.nemesis), fault):
            node = ""
        if self._has_background and self._away and follows.on == OTHERS and declared(fault).restarts:
            # A checkpoint must keep what a node still owes to the one that is away.
            self.next_to_restart = [node] if node else among
            await until(
                lambda: not self.next_to_restart,
                SLACK_S,
                POLL_S,
                what="maintenance on the node that restarts next",
            )
            self.next_to_restart = ()
        async with self._active(turn, approach_s, node, leads=leads):
            pass
        # Its node is to work under the first half too.
        if follows.when == DURING and takes_away(declared(fault)):
            within_s = self._failover_s + SLACK_S if self._has_replicas else 0.0
            least_s = CALM_S if self._ends_all_shards(first, step) else SLACK_S
            await asyncio.gather(self._serves(within_s), asyncio.sleep(least_s))

    def _ends_all_shards(self, first: Step, second: Step) -> bool:
        """Return whether a pair kills all other shards while one is dead. Any of them may coordinate its commits."""
        is_during = second.follows is not None and second.follows.when == DURING
        return not self._has_replicas and is_during and first.nemesis == second.nemesis == Kill.name

    async def _is_done_or_hindered(self, first: Step, second: asyncio.Task[None]) -> None:
        """Wait until the second fault of a pair has ended, or until the first fault seems to block it.

        For example, a node that restarts during a partition may never become ready. That is not the node's failure.
        """
        may_block = self._away or "throttle" in self._nemesis(first.nemesis).needs
        heal_s = self._failover_s + SLACK_S if may_block else 2 * self._patience_s
        limits_s = {"inject": self._patience_s, "heal": heal_s}

        def is_hindered() -> bool:
            return self._acting is not None and now_s() - self._acting[0] > limits_s[self._acting[1]]

        await until(
            lambda: second.done() or is_hindered(), math.inf, POLL_S, what="the second fault of a pair"
        )

    @contextlib.asynccontextmanager
    async def _active(
        self, turn: Turn, approach_s: float, node: str = "", *, leads: bool = False
    ) -> AsyncIterator[Evidence | None]:
        """Inject a fault and keep it active during the `with` block. Then heal it, and record its steps.

        Yield the evidence of the injection, or None if the condition that triggers the fault never occurred.
        node: the target node, if the fault is part of a pair. leads: whether that node is the leader
        """
        step = turn.inject
        since_s = now_s()
        most_s = math.inf
        await self._wait_for_state(step, self._began)
        adaptive = self._adaptive.get(step.nemesis)
        fault = self._nemesis(step.nemesis)
        if adaptive and step.target == SERIES:
            series = self._series.setdefault(step.word, adaptive.series(self._cluster, step))
            step = replace(next(series), number=step.number, when="", follows=step.follows)
        if node and is_aimed(fault):
            step = narrowed(step, fault, leads=leads)
            self._aims[step.number] = node
        if self._rushes and not self._away and (step.follows is None or step.follows.when == DURING):
            await self._run_up()
        if adaptive and not await adaptive.approach(
            self._cluster, self._aimed_step(step), self._serves, approach_s
        ):
            yield None
            return
        self._is_calm = False
        step = replace(step, at_s=round(since_s - self._began, 3))
        self._note(step, LINGER_S)
        force = in_force(self._cluster)
        cuts = len(force.cut)
        silenced = set(force.silenced.items())
        with self._timed("inject"):
            begun = await self.act(step)
            if not adaptive:
                await self._operate()
        self._no_target[step.word] = 0 if begun.nodes else self._no_target[step.word] + 1
        if adaptive:
            step, most_s = adaptive.resolved(self._cluster, step, begun)
            self._open[step.number] = step
        held_s = now_s()
        try:
            if is_sound := not self.stuck and step.number not in self._failed:
                parts_nodes = any(CLIENT not in link for link in force.cut[cuts:])
                silences = dict(force.silenced.items() - silenced)
                await self._hold(step, silences, begun.nodes if parts_nodes else (), most_s)
            yield begun
            await asyncio.sleep(max(0.0, held_s + min(turn.least_s, most_s) - now_s()) if is_sound else 0.0)
        finally:
            heal = self._note(step, now_s() - held_s)
        with self._timed("heal"):
            has_effect = (await self.act(heal)).took_effect
            await self._operate()
        self._proven[step.word] += has_effect
        if not self._open:
            self._away.clear()

    async def _run_up(self) -> None:
        """Make clients hurry until their transactions commit one after another."""
        enough = self._recorder.commits + RUN_UP

        def is_reached() -> bool:
            self._recorder.rush()
            return self._recorder.commits >= enough

        await until(is_reached, RUN_UP_WITHIN_S, POLL_S, what="a series of commits")

    @contextlib.contextmanager
    def _timed(self, action: str) -> Iterator[None]:
        self._acting = now_s(), action
        try:
            yield
        finally:
            self._acting = None

    def _note(self, inject: Step, lasts_s: float) -> Step:
        """Add a fault's inject and heal steps to the recorded schedule, and return the heal step."""
        heal = replace(inject, at_s=round(inject.at_s + max(lasts_s, _SHORTEST_S), 3), action="heal", when="")
        self._happened[inject.number] = [inject, heal]
        return heal

    async def _hold(
        self, step: Step, silences: Mapping[str, str], parted: Sequence[str], most_s: float
    ) -> None:
        """Wait until the active fault has had its effect, or until no effect can be expected any more.

        If enough nodes are unaffected, wait until one of them leads and clients are served. If nodes are paused, slow
        or partitioned, also wait long enough for timeouts to expire.
        silences: {node: how this fault stopped it, such as "paused"}. parted: the nodes that this fault partitioned
        """
        hit = {*silences, *parted}
        since_s = now_s()
        self._away |= hit
        stalls = "paused" in silences.values() or "throttle" in self._nemesis(step.nemesis).needs
        least_s = self._failover_s if parted or stalls else 0.0
        if not hit:
            counts = self._recorder.counts
            enough = counts["ok"] + EXPOSED
            await until(
                lambda: counts["ok"] >= enough,
                min(most_s, EXPOSED_WITHIN_S),
                POLL_S,
                what="operations that succeed under the fault",
            )
        elif self._has_replicas and _leaves_enough(self._away, self._cluster.roles):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(most_s, self._patience_s)):
                    await self._is_led(self._away)
                    await self._serves(math.inf)
        effect_s = now_s() if hit else since_s
        is_all_away = not self._has_replicas and hit < self._away == set(self._cluster.nodes)
        linger_s = 0.0 if is_all_away else LINGER_S
        until_s = min(since_s + most_s, max(since_s + least_s, effect_s + linger_s))
        await asyncio.sleep(max(0.0, until_s - now_s()))


def _turns_in(schedule: Sequence[Step]) -> list[list[Turn]]:
    """Return the faults of a schedule, with the two faults of each pair grouped together.

    A fault whose partner is missing from the schedule counts as a single fault.
    """
    turns: dict[int, list[Turn]] = {}
    for inject, heal in pairs(schedule):
        least_s = 0.0 if inject.target == SERIES else heal.at_s - inject.at_s
        if inject.follows and len(turns.get(inject.follows.step, ())) == 1:
            turns[inject.follows.step].append(Turn(inject, least_s))
        else:
            turns[inject.number] = [Turn(replace(inject, follows=None), least_s)]
    return list(turns.values())


def _word_of(halves: Sequence[Turn]) -> str:
    first = halves[0].inject
    last = halves[-1].inject
    return (
        str(Pair(first.word, last.word, last.follows.when, last.follows.on)) if last.follows else first.word
    )


def _leaves_enough(hit: Collection[str], roles: Mapping[str, str]) -> bool:
    """Return whether at least half of the nodes of each role are not hit, so that the system may go on."""
    sizes = Counter(roles.values())
    return all(2 * count <= sizes[role] for role, count in Counter(map(roles.__getitem__, hit)).items())
