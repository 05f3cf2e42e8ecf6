"""Injects one fault at a time, each as soon as the system serves again, and heals it once it has had its effect."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import math
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace

from crosswind._polling import until
from crosswind.checkers.run_facts import RunFacts
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.clock import now_s
from crosswind.harness.injection.injector import SERVES_WITHIN_S, Injector
from crosswind.harness.planning.plan import Plan
from crosswind.harness.protocols import Cluster
from crosswind.nemesis import NEMESES
from crosswind.nemesis.bursts import CALM_AT_END_S, FAILOVER_S, pairs
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CLIENT, SERIES, Adaptive, Evidence, Step
from crosswind.nemesis.schedule import Schedule
from crosswind.nemesis.states import POLL_S
from crosswind.nemesis.turns import Turn, Turns

# A fault goes on for so long after it has had its effect, so that clients can see what it has broken.
LINGER_S = 0.5
# A fault that takes no node away lasts until so many operations have succeeded under it, or so long.
EXPOSED, EXPOSED_WITHIN_S = 60, 2.0
# Clients work at least so long on the healed system, so that the next fault finds new data.
CALM_S = 0.3
# How long a crash waits for its point.
APPROACH_S = 3.0
# Beside the wait for a failover: a restart, or the timeout of a client's request.
SLACK_S = 1.0
LEADER_POLL_S = 0.1
_SHORTEST_S = 0.001
# Faults that need one of these can keep a system from serving.
_OUTAGES = frozenset({"kill", "pause", "cut", "members", "throttle", "user-code"})
# Those that need one of these also wait for an election, or for a node to catch up.
_SLOW = frozenset({"elections", "members", "points", "disk-files"})


class BackToBack(Injector):
    """One run's faults, without overlap.

    turns: the faults, until the time is up. Or a schedule, all of whose faults are injected: in its order, none
        earlier and none shorter than it says
    """

    def __init__(
        self,
        turns: Turns | Sequence[Step],
        cluster: Cluster,
        recorder: Recorder,
        plan: Plan,
        after_step: Callable[[], Awaitable[None]],
    ) -> None:
        known, self._aimed = plan.faults(), plan.aimed_faults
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
        self._words = self._turns.words if self._turns else [*dict.fromkeys(it.word for it in self._schedule)]
        self._has_limit, self._may_skip = plan.has_time_limit, plan.may_skip
        self._failover_s = plan.pace * FAILOVER_S / 2
        self._patience_s = 2 * self._failover_s + SLACK_S  # votes may split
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
        """Return also which kinds were proven, and how many operations succeeded before each fault."""
        reached = self._reached
        said = {
            "proven": {word: self._proven[word] for word in self._words if self._proven[word]},
            "unproven": [word for word in self._words if word in reached and not self._proven[word]],
            "not_reached": [word for word in self._words if word not in reached],
            "served_between": self._served_between,
            "ended": self._ended,
            "may_skip": self._may_skip,
        }
        return super().facts | {"back_to_back": said}

    async def run(self) -> None:
        self._began, self._served_before = now_s(), self._recorder.counts["ok"]
        for nemesis in self._adaptive.values():
            await nemesis.begin(self._cluster, self._tried)
        ended = await (self._replay() if self._turns is None else self._take_turns(self._turns))
        self._ended = "stuck" if self.stuck else ended
        if self._ended == "time" and not (self._turns and self._has_limit):
            await self._is_served(self._patience_s)
        await asyncio.sleep(CALM_AT_END_S)

    async def _replay(self) -> str:
        for inject, heal in pairs(self._schedule):
            if self.stuck:
                self.left_out.append(inject.number)
                continue
            await self._is_served(SERVES_WITHIN_S)
            await self._sleep_until(self._began + inject.at_s)
            least_s = 0.0 if inject.target == SERIES else heal.at_s - inject.at_s
            await self._take(Turn(inject, least_s), math.inf)
        return "time"

    async def _take_turns(self, turns: Turns) -> str:
        """Give each kind its turn, round after round, until one no longer fits into the time. Return why they ended.

        A kind without proof gets a second, longer turn at the end of the first round. One that twice in a row finds
        no node to hit, such as an upgrade that is complete, gets no more.
        """
        for number, words in enumerate(turns.rounds()):
            is_first, skipped = number == 0, False
            until_s = math.inf if is_first and not self._has_limit else self._began + self._time_limit_s
            waiting = deque((word, False) for word in words if self._no_target[word] < 2)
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
                # What a user's own fault does, and so when it has had its effect, is not known.
                is_own = self._aimed[word].name not in NEMESES
                turn = turns.next(word, long=is_own or is_again or (not is_first and turns.is_long()))
                left_s = until_s - now_s() - CALM_AT_END_S - SLACK_S
                numbered = replace(turn.inject, number=next(self._numbers))
                await self._take(Turn(numbered, min(turn.least_s, left_s)), APPROACH_S)
                if is_first and not is_again and not self._proven[word]:
                    waiting.append((word, True))
            if skipped:
                break
        return "time"

    def _expected_s(self, word: str) -> float:
        """Estimate how long a turn takes."""
        needs = self._nemesis(self._aimed[word].name).needs
        failovers = 2 if needs & _SLOW else bool(needs & _OUTAGES)
        return self._took_s.get(word, failovers * (self._failover_s + SLACK_S) + LINGER_S)

    async def _is_served(self, within_s: float) -> bool:
        """Wait until clients are served anew and, in a system with leaders, a node leads."""
        if self._is_calm:
            return True
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                await self._is_led(())
                self._is_calm, _ = await asyncio.gather(self._serves(math.inf), asyncio.sleep(CALM_S))
                return self._is_calm
        return False

    async def _is_led(self, without: Collection[str]) -> None:
        """Wait until one of the other nodes leads, if the system has leaders."""
        while "elections" in self._cluster.capabilities:
            said = await self._cluster.statuses()
            if any(it["role"] == "leader" and node not in without for node, it in said.items()):
                return
            await asyncio.sleep(LEADER_POLL_S)

    async def _take(self, turn: Turn, approach_s: float) -> None:
        """Inject one fault, hold it, heal it, and note how it happened."""
        step, since_s, most_s = turn.inject, now_s(), math.inf
        self._reached.add(step.word)
        await self._wait_for_state(step, self._began)
        if adaptive := self._adaptive.get(step.nemesis):
            if step.target == SERIES:
                series = self._series.setdefault(step.word, adaptive.series(self._cluster, step))
                step = replace(next(series), number=step.number, when="")
            if not await adaptive.approach(self._cluster, step, self._serves, approach_s):
                return
        self._is_calm = False
        self._served_between.append(self._recorder.counts["ok"] - self._served_before)
        step = replace(step, at_s=round(since_s - self._began, 3))
        self._note(step, LINGER_S)
        begun = await self.act(step)
        self._no_target[step.word] = 0 if begun.nodes else self._no_target[step.word] + 1
        if adaptive:
            step, most_s = adaptive.resolved(self._cluster, step, begun)
            self._open[step.number] = step
        else:
            await self._operate()
        held_s = now_s()
        try:
            if not self.stuck and step.number not in self._failed:
                await self._hold(step, begun, most_s)
                await asyncio.sleep(max(0.0, held_s + min(turn.least_s, most_s) - now_s()))
        finally:
            heal = self._note(step, now_s() - held_s)
        self._proven[step.word] += (await self.act(heal)).took_effect
        await self._operate()
        self._served_before = self._recorder.counts["ok"]
        self._took_s[step.word] = now_s() - since_s - min(turn.least_s, heal.at_s - step.at_s)

    def _note(self, inject: Step, lasts_s: float) -> Step:
        """Enter a fault in the schedule, and return its heal."""
        heal = replace(inject, at_s=round(inject.at_s + max(lasts_s, _SHORTEST_S), 3), action="heal", when="")
        self._happened[inject.number] = [inject, heal]
        return heal

    async def _hold(self, step: Step, begun: Evidence, most_s: float) -> None:
        """Wait until the active fault has had its effect, or cannot be expected to have one any more.

        Where enough nodes are left, one of them must lead, and clients must be served. Nodes that are paused, slow or
        cut off must also have missed their timeouts.
        """
        force, since_s = in_force(self._cluster), now_s()
        parts_nodes = any(CLIENT not in link for link in force.cut)
        hit = {*force.silenced, *(begun.nodes if parts_nodes else ())}
        stalls = "paused" in force.silenced.values() or "throttle" in self._nemesis(step.nemesis).needs
        least_s = self._failover_s if parts_nodes or stalls else 0.0
        if not hit:
            counts = self._recorder.counts
            enough = counts["ok"] + EXPOSED
            await until(lambda: counts["ok"] >= enough, min(most_s, EXPOSED_WITHIN_S), POLL_S)
        elif _leaves_enough(hit, self._cluster.roles):
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(most_s, self._patience_s)):
                    await self._is_led(hit)
                    await self._serves(math.inf)
        effect_s = now_s() if hit else since_s
        until_s = min(since_s + most_s, max(since_s + least_s, effect_s + LINGER_S))
        await asyncio.sleep(max(0.0, until_s - now_s()))


def _leaves_enough(hit: Collection[str], roles: Mapping[str, str]) -> bool:
    """Return whether at least half of the nodes of each role are not hit, so that the system may go on."""
    sizes = Counter(roles.values())
    return all(2 * count <= sizes[role] for role, count in Counter(map(roles.__getitem__, hit)).items())
