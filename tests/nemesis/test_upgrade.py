"""The order of a rolling upgrade, and what proves it."""

import itertools
from random import Random

import pytest

from crosswind.nemesis.bursts import pairs
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Setting
from crosswind.nemesis.operator.upgrade import Upgrade
from tests.nemesis.fake import NODES, FakeCluster, step, wait


class Versioned(FakeCluster):
    """programs: what the nodes show, one after another; by default the code of their version"""

    def __init__(self, count=2, goes_back=False, programs=()):
        super().__init__()
        self.versions = dict.fromkeys(self.nodes, "123"[:count])
        self.now = dict.fromkeys(self.nodes, "1")
        self.goes_back = goes_back
        self.programs = list(programs)

    def version(self, node):
        return self.now[node]

    def set_version(self, node, version):
        assert self.states[node] != "S", "it must be down"
        self.now[node] = version

    def can_downgrade(self, node):
        return self.goes_back is True or (self.goes_back and min(self.now.values()) < self.now[node])

    async def program(self, node, *, wait):
        assert in_force(self).silenced[node] == "down", "another fault could end it meanwhile"
        return self.programs.pop(0) if self.programs else runs(self.now[node])


def runs(*files, says=None):
    return {"code": {file: f"/bin/{file}" for file in files}, "reported": says}


async def move(cluster, one):
    await Upgrade().inject(cluster, one)
    return await Upgrade().heal(cluster, one)


@pytest.mark.parametrize(
    ("count", "goes_back", "time_s"), list(itertools.product((2, 3), (False, True, "while-mixed"), (3, 200)))
)
def test_all_nodes_reach_the_newest_version_one_at_a_time(count, goes_back, time_s):
    cluster = Versioned(count, goes_back)
    states = []
    planned = pairs(Upgrade(count, goes_back).plan(Random(count), Setting(NODES, time_s), 0))
    times = [one.at_s for pair in planned for one in pair]
    assert times == sorted(set(times))
    assert times[-1] < time_s
    for inject, _ in planned:
        assert wait(move(cluster, inject)).took_effect
        states.append(sorted(map(int, cluster.now.values())))
    assert [count] * len(NODES) in states
    assert all(state[-1] - state[0] <= 1 for state in states)
    assert any(later < earlier for earlier, later in itertools.pairwise(states)) == bool(goes_back)
    assert not in_force(cluster).silenced
    assert not in_force(cluster).injected


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        (runs("sh", "old"), runs("sh", "new"), "proven"),
        (runs("sh", "old"), runs("sh", "old"), "refuted"),
        (runs("old"), runs("old", "helper"), "refuted"),
        (runs("old", "helper"), runs("old"), "refuted"),
        (runs(), runs("new"), "unproven"),
        (runs("same", says="db v1.7"), runs("same", says="db v2.0"), "proven"),
        (runs("old", says="1"), runs("new", says="1"), "refuted"),
        (runs("same", says="2"), runs("same", says="2"), "refuted"),
        (runs("same", says="1.2"), runs("same", says="1.2"), "refuted"),
        (runs("same", says="1"), runs("same", says="20"), "refuted"),
    ],
)
def test_only_other_code_or_the_nodes_own_answer_is_proof(before, after, expected):
    evidence = wait(move(Versioned(programs=[before, after]), step("upgrade", "one", to="next")))
    assert (evidence.took_effect, "refuted" in evidence.facts) == (
        expected == "proven",
        expected == "refuted",
    )


def test_no_node_goes_back_unless_its_class_allows_it():
    cluster = Versioned()
    assert wait(move(cluster, step("upgrade", "leader", to="next"))).nodes == (cluster.leads,)
    assert not wait(move(cluster, step("upgrade", "one", to="previous"))).took_effect
    assert sorted(cluster.now.values()) == ["1", "1", "2"]
