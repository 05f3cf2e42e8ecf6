"""The target "staggered" shows an election that settles for a better log instead of the best."""

import asyncio
from itertools import islice

import pytest

from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.leader import rotate
from crosswind.nemesis.nemesis import SERIES, Step


def best_log(lengths):
    return max(lengths)


def last_better_log(lengths):
    """Compare each log with that of the oldest process, and not with the best so far."""
    return next((length for length in reversed(lengths) if length > lengths[0]), lengths[0])


class Replicas:
    """A cluster whose logs are only lengths. Each request elects a log, and appends to it on all running nodes."""

    leader_deadline_s = 0.1
    workers = services = ()

    def __init__(self, count, elect=best_log):
        self.nodes = [f"n{number}" for number in range(count)]
        self.running = list(self.nodes)
        self.has_lost_writes = False
        self._lengths = dict.fromkeys(self.nodes, 0)
        self._elect = elect

    def replicas(self, node):
        return self.nodes

    async def leader(self):
        return self.running[0]

    async def kill(self, nodes, *, lose_unsynced):
        self.running = [node for node in self.running if node not in nodes]
        return {node: {"pid": 1, "gone": True} for node in nodes}

    async def launch(self, nodes):
        self.running += nodes

    async def refusals(self, nodes):
        if not self._has_majority():
            await asyncio.Event().wait()
        return {}

    async def serves(self, within_s):
        if not self._has_majority():
            return False
        length = self._elect([self._lengths[node] for node in self.running])
        self.has_lost_writes |= length < max(self._lengths.values())
        self._lengths |= dict.fromkeys(self.running, length + 1)
        return True

    def _has_majority(self):
        return 2 * len(self.running) > len(self.nodes)


@pytest.fixture(autouse=True)
def short_waits(monkeypatch):
    for name in ("LAG_S", "START_S", "DOWN_S"):
        monkeypatch.setattr(rotate, name, 0.001)


async def play(cluster, serves):
    fault = rotate.Rotate()
    step = Step(0, 0, "rotate", "inject", "staggered", {"pick": 0.5})
    await fault.approach(cluster, step, serves, 1)
    await fault.inject(cluster, step)
    evidence = await fault.heal(cluster, step)
    assert sorted(cluster.running) == cluster.nodes
    assert not in_force(cluster).silenced
    return evidence


@pytest.mark.parametrize("count", [5, 6, 7])
@pytest.mark.parametrize(("elect", "loses"), [(best_log, False), (last_better_log, True)])
def test_only_a_wrong_election_loses_writes(count, elect, loses):
    cluster = Replicas(count, elect)
    assert asyncio.run(play(cluster, cluster.serves)).took_effect
    assert cluster.has_lost_writes == loses


def test_without_served_clients_no_node_has_fallen_behind():
    async def never(within_s):
        return False

    assert not asyncio.run(play(Replicas(5), never)).took_effect


@pytest.mark.parametrize(("count", "targets"), [(3, ["all", "all"]), (5, ["staggered", "all"])])
def test_only_large_clusters_are_staggered(count, targets):
    series = rotate.Rotate().series(Replicas(count), Step(0, 0, "rotate", "inject", SERIES, {"pick": 0.5}))
    assert [step.target for step in islice(series, 2)] == targets
