"""Asks the nodes for their `state` after each fault and at the end, for checkers/runs/replicas.py."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from typing import NamedTuple

from crosswind._polling import until
from crosswind.checkers.runs.replicas import why_malformed
from crosswind.clusters.user.base import Described
from crosswind.clusters.user.clients.client import describe
from crosswind.harness.clients.comparison import MIN_SIGHTINGS, Comparison, Sample
from crosswind.harness.clients.load import Load
from crosswind.harness.clients.states import NoData, NoPair, WrongShape, shown_index, state_of
from crosswind.harness.clock import now_s
from crosswind.harness.errors import MalformedStateError
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.states import serving
from crosswind.reports.secrets import hide

_POLL_S = 0.05
# Under load, two nodes may never be seen at the same index. So after a fault, the clients rest for up to this long.
# A longer rest finds more equal indices, and leaves less of the run to the clients.
_REST_S = 0.3
# How long the indices get to become equal at the end. Only a system whose indices never do pays this in full.
_LAST_COMPARISON_S = 5.0
# After states have differed, the clients rest for up to this long, so that no write hides the difference.
_CONFIRMATION_S = 3.0
# The time limit of one call of `state`. It is long, since a state may be large.
_STATE_TIMEOUT_S = 30.0
_HELPER = "the class calls `self.state` itself, so it counts as a helper; give such a helper another name"


class _Goal(NamedTuple):
    """The highest index of any replica after the faults, and how many writes had succeeded until then."""

    node: str
    applied: tuple[int, ...]
    write_count: int


class Replicas:
    """Implements the protocol of the same name in nemesis/in_force.py. Without `state`, it only steers the load."""

    def __init__(self, cluster: Described, first_load: Load) -> None:
        self._cluster = cluster
        self._load = first_load
        self._state = cluster.description.state
        self._comparison = Comparison()
        self._facts = self._comparison.facts
        self._nodes_without_replica: set[str] = set()  # `state` has last returned None for these.
        self._nodes_without_pair: set[str] = set()  # `state` has returned something unlike a state for these.
        # The indices of the nodes that gave a state in the last comparison.
        self._indices: dict[str, tuple[int, ...]] = {}
        self._goal: _Goal | None = None
        self._compared_heals = 0  # How many faults had ended before the last comparison.
        self.catch_up_s = cluster.options.catch_up_s

    @property
    def differ(self) -> bool:
        return "difference" in self._facts

    @property
    def why_unusable(self) -> str | None:
        return self._facts.get("unusable")

    async def before_writes(self) -> None:
        """Take the first states, so that the first writes show whether the index grows."""
        if self._state is not None:
            await self._compare_once()
        elif self._cluster.description.has_state_helper:
            self._facts["unusable"] = _HELPER
        else:
            return
        self._load.facts["replicas"] = self._facts

    async def before_faults(self) -> None:
        """Compare the replicas, and go on with that beside the load. Raises MalformedStateError."""
        if self._state is None:
            return
        await self._compare_once()
        if self._has_other_purpose():
            problem = next(iter(self._facts.pop("malformed").values()))
            self._facts["unusable"] = f"{problem}; let `state(node)` return (applied index, data)"
            self._state = None
            return
        if mistake := why_malformed(self._facts):
            raise MalformedStateError(mistake)
        self._load.observers.append(self._beside_load)

    def _has_other_purpose(self) -> bool:
        """Return whether `state` returns nothing like a state, in a class that does not test a Raft.

        Such a class may be older than this method's meaning, and must keep working.
        """
        if self._load.plan.subject.declares_raft or self._facts["agreed"]:
            return False
        return bool(self._nodes_without_pair) and self._nodes_without_pair == set(self._facts["malformed"])

    async def _beside_load(self, stop: asyncio.Event) -> None:
        """Compare in the background, so that no fault has to wait for a comparison."""
        async with asyncio.TaskGroup() as group:
            following = group.create_task(self._follow_faults())
            await stop.wait()
            following.cancel()

    async def before_last_writes(self) -> None:
        """Note the index that all replicas must reach. Some learn of a commit only with the next write."""
        await self._compare_once()
        if self._indices:
            node = max(self._indices, key=lambda node: self._indices[node])
            self._goal = _Goal(node, self._indices[node], self._load.total_write_count)

    async def at_end(self, *, recovered: bool) -> None:
        if self._state is not None:
            if recovered and self._goal and self._load.total_write_count > self._goal.write_count:
                await self._wait_for_goal(self._goal)
            within_s = min(self.catch_up_s, _LAST_COMPARISON_S) if recovered else 0.0
            compared = await self.compare(within_s if len(self._facts["agreed"]) > 1 else 0.0)
            self._facts["missed_at_end"] = sorted(
                set(self._cluster.nodes) - self._nodes_without_replica - compared
            )

    async def _wait_for_goal(self, goal: _Goal) -> None:
        """Wait until each replica has reached an index, and record those that have stood still below it."""
        started_ns = self._load.recorder.now_ns()
        await self._compare_once()
        # The index of a node that has never agreed with another may count something else.
        standing = {
            node: index
            for node, index in self._indices.items()
            if index < goal.applied and self._facts["agreed"][node]
        }

        async def have_all_moved() -> bool:
            await self._compare_once()
            for node, index in list(standing.items()):
                if self._indices.get(node, index) != index:
                    del standing[node]
            return not standing or self.differ

        if standing:
            _: bool = await until(have_all_moved, self.catch_up_s, _POLL_S, what="the replicas to apply")
        # A node that gives no state any more has ended, which another checker judges.
        indices = {node: shown_index(index) for node, index in standing.items() if node in self._indices}
        if indices:
            self._facts["standstill"] = {
                "indices": indices,
                "goal": shown_index(goal.applied),
                "goal_node": goal.node,
                "since_ns": started_ns,
                "until_ns": self._load.recorder.now_ns(),
            }

    async def compare(self, within_s: float) -> set[str]:
        compared: set[str] = set()

        async def is_done() -> bool:
            compared.update(await self._compare_once())
            return compared >= self._running_replicas()

        _: bool = await until(is_done, within_s, _POLL_S, what="the replicas to reach the same index")
        return compared

    @contextlib.contextmanager
    def resting(self) -> Iterator[None]:
        for load in self._load.loads:
            load.holds += 1
        try:
            yield
        finally:
            for load in self._load.loads:
                load.holds -= 1

    async def write_many(self, count: int, within_s: float) -> int:
        loads = self._load.loads
        count_before = self._load.total_write_count

        def written() -> int:
            return self._load.total_write_count - count_before

        for load in loads:
            load.hurries_until = count_before + count
        try:
            await until(lambda: written() >= count, within_s, _POLL_S / 2, what=f"{count} writes")
        finally:
            for load in loads:
                load.hurries_until = 0
        return written()

    async def _follow_faults(self) -> None:
        recorder = self._load.recorder
        seen_heals = 0
        while not self.differ:
            await asyncio.sleep(_POLL_S)
            if recorder.heals > seen_heals:
                seen_heals = recorder.heals
                await self._compare_after_fault()

    async def _compare_after_fault(self) -> None:
        # The first moments after a fault belong to the clients, which may see stale data only then.
        is_served = await serving(lambda: self._load.recorder.counts["ok"], self._cluster.leader_deadline_s)
        compared = await self._compare_once()
        is_complete = compared >= self._running_replicas()
        if is_served and not is_complete and len(self._running_replicas()) > 1:
            async with asyncio.TaskGroup() as group:
                comparing = group.create_task(self.compare(_REST_S))
                # The rest ends when a fault begins, since that needs the load.
                deadline_s = now_s() + _REST_S
                with self.resting():
                    while self._load.is_calm and not comparing.done() and now_s() < deadline_s:
                        await asyncio.wait([comparing], timeout=_POLL_S / 5)

    def _nodes_to_ask(self) -> list[str]:
        if self._state is None or self.differ:
            return []
        return [node for node in self._cluster.nodes if node not in in_force(self._cluster).silenced]

    def _running_replicas(self) -> set[str]:
        return set(self._nodes_to_ask()) - self._nodes_without_replica

    async def _compare_once(self) -> set[str]:
        """Compare the nodes' current states. Return the nodes whose state had a counterpart."""
        compared = await self._take_samples()
        if self._comparison.has_suspicion:
            await self._confirm_difference()
        return compared

    async def _confirm_difference(self) -> None:
        """Compare again and again, until the difference has lasted or is gone."""
        deadline_s = now_s() + _CONFIRMATION_S
        round_count = 0
        with self.resting():
            # With large states, a single round may take longer than the deadline.
            while self._comparison.has_suspicion and (now_s() < deadline_s or round_count < MIN_SIGHTINGS):
                await asyncio.sleep(_POLL_S)
                await self._take_samples()
                round_count += 1
        self._comparison.drop_suspicion()

    async def _take_samples(self) -> set[str]:
        heals = self._load.recorder.heals
        samples = list(filter(None, await asyncio.gather(*map(self._sample, self._nodes_to_ask()))))
        self._indices = {sample.node: sample.state.applied for sample in samples}
        compared = self._comparison.add(samples)
        if compared and heals > self._compared_heals:
            self._compared_heals = heals
            self._facts["after_faults"] = self._facts.get("after_faults", 0) + 1
        return compared

    async def _sample(self, name: str) -> Sample | None:
        """Return a node's state, if it gives the same one twice.

        Many systems tell their index and their data in two calls, between which they may apply an entry.
        """
        cluster = self._cluster
        node = cluster.node(name)
        boot = cluster.starts.get(name, 1)
        problems = self._facts.setdefault("problems", {})
        states = []
        try:
            for _ in range(2):
                assert self._state is not None
                async with asyncio.timeout(_STATE_TIMEOUT_S):
                    answer = await cluster.call(self._state, node)
                if answer is None:
                    self._nodes_without_replica.add(name)
                    return None
                states.append(await asyncio.to_thread(state_of, answer))
        except NoData as error:
            problems[name] = str(error)
            return None
        except WrongShape as error:
            problems[name] = str(error)
            self._facts.setdefault("malformed", {}).setdefault(name, str(error))
            if isinstance(error, NoPair):
                self._nodes_without_pair.add(name)
            return None
        except Exception as error:  # A node may fail in any way. The verdict names one that never answers.
            problems[name] = hide(describe(error))
            return None

        self._nodes_without_replica.discard(name)
        self._facts["agreed"].setdefault(name, 0)
        if states[0] != states[1] or boot != cluster.starts.get(name, 1):
            problems[name] = "two calls in a row gave different answers"
            return None
        problems.pop(name, None)
        return Sample(name, boot, self._load.recorder.now_ns(), states[0], node.version)
