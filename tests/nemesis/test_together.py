"""Several nemeses at once, on the same nodes."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from random import Random

import pytest

from crosswind.clusters.machine.clock import VirtualClock
from crosswind.nemesis import NEMESES, targets
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Evidence, Setting, Step
from crosswind.nemesis.schedule import draw
from crosswind.nemesis.targets import links_among
from tests.nemesis.fake import NODES, WORKERS, FakeCluster, step, wait
from tests.nemesis.test_upgrade import Versioned

A, B, C = NODES
CUT = step("partition", "isolate-leader", 1, of="leader", cannot="speak")
PAUSE = step("pause", "leader", 2)
KILL = step("kill", "leader", 3, lose_unsynced=True)


def inject(cluster: FakeCluster, asked: Step) -> Evidence:
    return wait(NEMESES[asked.nemesis].inject(cluster, asked))


def inject_in_virtual_time(cluster: FakeCluster, asked: Step) -> Evidence:
    """Inject a fault that waits until its deadline, without waiting."""
    said = []

    async def play() -> None:
        said.append(await NEMESES[asked.nemesis].inject(cluster, asked))

    VirtualClock().run(play())
    return said[0]


def heal(cluster: FakeCluster, asked: Step) -> Evidence:
    return wait(NEMESES[asked.nemesis].heal(cluster, asked))


def test_a_paused_node_that_is_killed_and_healed_in_either_order() -> None:
    for order in ((KILL, PAUSE), (PAUSE, KILL)):
        cluster = FakeCluster()
        paused = inject(cluster, step("pause", "one", 2))
        killed = inject(cluster, step("kill", "one", 3, lose_unsynced=True))
        assert paused.nodes == killed.nodes == (A,)
        ended = [heal(cluster, asked) for asked in order]
        assert all(evidence.took_effect for evidence in ended), [evidence.summary for evidence in ended]
        assert cluster.states[A] == "S"
        assert in_force(cluster).silenced == {}


def test_a_node_that_two_faults_killed_and_a_third_paused_runs_in_the_end() -> None:
    """The second start finds it running, and paused: that is not for a start to end."""
    cluster = FakeCluster()
    first, second = (step("kill", "one", number, lose_unsynced=True) for number in (3, 4))
    paused = step("pause", "one", 5)
    killed = inject(cluster, first)
    in_force(cluster).injected[second.number] = killed  # by another fault that had chosen it before
    heal(cluster, first)
    assert inject(cluster, paused).nodes == killed.nodes == (A,)
    heal(cluster, second)
    heal(cluster, paused)
    assert cluster.states[A] == "S"
    assert in_force(cluster).silenced == {}


def test_a_pause_spares_what_is_down() -> None:
    cluster = FakeCluster()
    inject(cluster, KILL)
    paused = inject(cluster, PAUSE)
    assert paused.took_effect
    assert paused.nodes == (B,)
    assert heal(cluster, KILL).took_effect
    assert heal(cluster, PAUSE).took_effect
    assert set(cluster.states.values()) == {"S"}


def test_a_paused_node_says_nothing_that_a_cut_could_hold_back() -> None:
    cluster = FakeCluster()
    inject(cluster, step("pause", "one", 2, pick=0.5))
    assert inject(cluster, CUT).took_effect
    assert heal(cluster, CUT).took_effect
    heal(cluster, step("pause", "one", 2))


def test_nor_does_one_that_is_paused_after_the_cut() -> None:
    cluster = FakeCluster()
    cluster.mute = [(B, A)]  # nothing yet
    assert not inject(cluster, CUT).took_effect
    inject(cluster, step("pause", "one", 2, pick=0.5))
    assert heal(cluster, CUT).took_effect


def test_nor_does_one_that_was_paused_for_a_part_of_the_cut() -> None:
    cluster = FakeCluster()
    cluster.mute = [(B, A)]
    inject(cluster, CUT)
    inject(cluster, step("pause", "one", 2, pick=0.5))
    heal(cluster, step("pause", "one", 2))
    assert heal(cluster, CUT).took_effect
    inject(cluster, CUT)
    assert not heal(cluster, CUT).took_effect, "the next cut has no such excuse"


def test_a_cut_avoids_links_between_nodes_that_are_down() -> None:
    cluster = FakeCluster()
    killed = step("kill", "one", 3, lose_unsynced=True)  # A
    one_link = step("partition", "cut-one-link", 1, of="leader", cannot="speak")  # A and B, if they are up
    cluster.leads = B
    cluster.mute = [link for link in links_among(NODES) if A in link]
    inject(cluster, killed)
    assert inject(cluster, one_link).nodes == (B, C)
    assert heal(cluster, one_link).took_effect
    assert inject(cluster, CUT).took_effect, "a link to a node that is down may carry nothing"
    assert heal(cluster, CUT).took_effect


def test_a_cut_waits_until_a_node_is_up_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(targets, "FREE_DEADLINE_S", 5.0)
    cluster = FakeCluster()
    everybody = step("kill", "all", 3, lose_unsynced=True)
    isolated = step("partition", "all-isolated", 1, of="leader", cannot="speak")

    async def play() -> None:
        await NEMESES["kill"].inject(cluster, everybody)
        cutting = asyncio.create_task(NEMESES["partition"].inject(cluster, isolated))
        await asyncio.sleep(1.0)
        assert not cluster.cuts
        await NEMESES["kill"].heal(cluster, everybody)
        assert (await cutting).took_effect

    VirtualClock().run(play())


def test_outages_leave_a_cut_time_to_hold_something_back() -> None:
    for seed in range(100):
        schedule = draw(["partition", "kill", "pause"], seed, NODES, WORKERS, 12)
        begins = [one for one in schedule if one.action == "inject"]
        cuts = [one.at_s for one in begins if one.nemesis == "partition"]
        for outage in begins:
            if outage.nemesis != "partition":
                assert not any(cut <= outage.at_s < cut + 0.399 for cut in cuts), (seed, outage)
        assert all(one.at_s < 12 for one in schedule)


def test_the_isolated_leader_is_not_paused_as_the_leader_where_it_leads_no_more() -> None:
    cluster = FakeCluster()
    inject(cluster, PAUSE)
    cluster.leads = C
    begun = inject(cluster, CUT)
    assert begun.nodes == (C,)
    assert begun.took_effect
    heal(cluster, PAUSE)
    assert heal(cluster, CUT).took_effect


def test_no_node_is_removed_while_another_one_is_missing() -> None:
    """The last one would have no majority."""
    cluster = FakeCluster()
    removal = step("membership", "one", 4)
    inject(cluster, KILL)
    begun = inject(cluster, removal)
    assert not begun.took_effect
    assert "other faults never left all nodes alone" in begun.summary
    heal(cluster, KILL)
    assert inject(cluster, removal).took_effect
    assert heal(cluster, removal).took_effect


@pytest.fixture
def no_lingering(monkeypatch: pytest.MonkeyPatch) -> None:
    """End a removed node at once, because a fake node sends nothing that the others could hear."""
    monkeypatch.setattr("crosswind.nemesis.operator.membership.LINGERS_S", 0.0)


@pytest.mark.parametrize(("node", "asked"), [(A, (B, C)), (B, (A,))])
@pytest.mark.usefixtures("no_lingering")
def test_during_a_partition_the_other_side_is_asked_to_remove_a_node(node, asked) -> None:
    cluster = FakeCluster()
    removal = replace(step("membership", "one", 4), aim=node)
    assert inject(cluster, CUT).nodes == (A,)
    assert inject(cluster, removal).took_effect
    assert cluster.calls[-1] == ("ask", node, asked)
    heal(cluster, CUT)
    assert heal(cluster, removal).took_effect
    assert ("add", node) in cluster.calls


@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.usefixtures("no_lingering")
def test_a_minority_that_agrees_is_asked_until_it_is_a_majority_of_the_rest(size) -> None:
    cluster = FakeCluster([f"n-{it}" for it in range(size)])
    change = step("membership-partition", "majority")
    cluster.expels_alone = True
    minority = inject(cluster, change).nodes
    assert heal(cluster, change).took_effect
    added = {call[1] for call in cluster.calls if call[0] == "add"}
    assert size - len(added) == 2 * len(minority) - 1
    assert added.isdisjoint(minority)


@pytest.mark.parametrize("size", [3, 4, 5])
def test_only_a_minority_is_ever_wiped(size) -> None:
    cluster = FakeCluster([f"n-{it}" for it in range(size)])
    cluster.capabilities -= {"elections"}
    for number in range(size):
        wipe = step("wipe", "one", number, pick=number / size)
        inject(cluster, wipe)
        assert heal(cluster, wipe).took_effect
    assert len(cluster.damaged) == (size - 1) // 2


def test_a_node_keeps_its_files_unless_the_others_serve_without_it() -> None:
    cluster = FakeCluster()
    wipe = step("wipe", "one", pick=0.5)
    in_force(cluster).succeeded = lambda: 0
    inject_in_virtual_time(cluster, wipe)
    assert "so it kept its files" in heal(cluster, wipe).summary
    assert not cluster.damaged
    assert cluster.states[B] == "S"


@pytest.mark.parametrize("can_join", [False, True])
def test_a_wiped_node_that_refuses_is_added_again_or_ends_the_faults(can_join) -> None:
    cluster = FakeCluster()
    wipe = step("wipe", "one", pick=0.5)
    cluster.starts_empty = False
    cluster.capabilities -= set() if can_join else {"members"}
    inject(cluster, wipe)
    healed = heal(cluster, wipe)
    assert (healed.took_effect, healed.is_last, ("add", B) in cluster.calls) == (True, not can_join, can_join)


class Throttled(Versioned):
    def __init__(self):
        super().__init__()
        self.slowed = set()

    async def slow_down(self, node, share):
        self.slowed.add(node)
        return {node: {"slices": 9, "ran_ms": 1000 * share, "stood_ms": 1000 * (1 - share)}}

    async def speed_up(self, node):
        self.slowed.discard(node)
        return {node: {"slices": 9, "ran_ms": 100, "stood_ms": 900}}


@pytest.mark.slow
def test_whatever_is_drawn_everything_is_whole_again_at_the_end() -> None:
    names = [name for name in NEMESES if name not in ("none", "swarm")]  # whose faults are the others'
    # These need an injector.
    names = [
        name
        for name in names
        if not name.startswith(("crash-point", "rotate", "raft", "catch-up", "idle-restart", "snapshot-kill"))
    ]

    async def play(cluster: FakeCluster, schedule: tuple[Step, ...]) -> None:
        for one in schedule:
            nemesis = NEMESES[one.nemesis]
            await (nemesis.inject if one.action == "inject" else nemesis.heal)(cluster, one)
            if cluster.leads is None or cluster.states[cluster.leads] != "S":
                cluster.leads = next((node for node in NODES if cluster.states[node] == "S"), None)

    for seed in range(20):
        cluster = Throttled()
        VirtualClock().run(play(cluster, draw(names, seed, NODES, WORKERS, 30)))
        assert set(cluster.states.values()) == {"S"}
        assert not cluster.cuts
        assert not cluster.delays
        assert not cluster.holds
        assert not cluster.losing
        assert not cluster.delaying
        assert not cluster.armed
        assert not cluster.flipped
        assert 2 * len(cluster.damaged) < len(NODES)
        assert not cluster.skewed
        assert not cluster.slowed
        assert not any(cluster.shapes.values())
        assert in_force(cluster).silenced == {}
        assert in_force(cluster).injected == {}
        assert in_force(cluster).cut == []


@pytest.mark.parametrize("seed", range(5))
def test_the_first_wipe_hits_the_first_node(seed) -> None:
    cluster = FakeCluster()
    wipe = NEMESES["wipe"].plan(Random(seed), Setting(cluster.nodes, 20, {"wipe"}), 0)[0]
    assert inject_in_virtual_time(cluster, wipe).nodes == (cluster.nodes[0],)
