"""The choice, the order and the record of crash points, on a model of a cluster in virtual time."""

import asyncio
from collections import Counter
from itertools import pairwise

import pytest

from crosswind.checkers.history import History
from crosswind.checkers.runs.coverage import coverage
from crosswind.clusters.machine.clock import VirtualClock
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.errors import PlanError
from crosswind.harness.injection.injector import Injector
from crosswind.harness.planning.plan import Plan
from crosswind.nemesis.disk.crash_points.tally import merged
from crosswind.nemesis.schedule import ScheduleError, draw, from_json, to_json
from crosswind.reports import points

TICK_S = 0.1
USUAL = ("before write log", "before sync log")
RARE = ("after create dump", "after rename dump")
AT_START = "after truncate log"
AT_END = "after remove lock"


class Model:
    """Three replicas that take a snapshot after nine seconds of work, and one node without files."""

    roles = {"a": "db", "b": "db", "c": "db", "api": "api"}
    nodes = tuple(roles)
    workers = ()
    services = ()
    leader_deadline_s = 1.0

    def __init__(self, writes=True, fragile=()):
        self.writes = writes
        self.fragile = fragile
        self.seen = {node: Counter() for node in self.nodes}
        self.tasks = {}
        self.armed = {}
        self.held = {}
        self.pids = Counter()
        self.ready = set()
        self.broken = set()

    async def call(self, node, point):
        if self.writes and node != "api":
            self.seen[node][point] += 1
            if node in self.armed and self.armed[node](point):
                self.held[node] = point
        await asyncio.sleep(TICK_S)
        while node in self.held:
            await asyncio.sleep(TICK_S)

    async def live(self, node):
        await self.call(node, AT_START)
        await self.call(node, "after create lock")
        self.ready.add(node)
        while True:
            for point in USUAL * 45 + RARE:
                await self.call(node, point)

    def replicas(self, node):
        return [name for name in self.nodes if self.roles[name] == self.roles[node]]

    async def leader(self):
        return "a"

    async def points_seen(self):
        return self.seen

    async def arm_points(self, nodes, only="", skip=()):
        self.armed |= dict.fromkeys(nodes, lambda point: point == only if only else point not in skip)

    async def at_points(self, nodes, within_s):
        await asyncio.sleep(within_s)
        return {node: self.held[node] for node in nodes if node in self.held}

    async def leave_points(self, nodes, fail=False):
        for node in nodes:
            self.armed.pop(node, None)
            if self.held.pop(node, None) and node in self.fragile and (fail or node not in self.tasks):
                self.broken.add(node)

    async def launch(self, nodes):
        for node in nodes:
            if node not in {*self.tasks, *self.broken}:
                self.pids[node] += 1
                self.tasks[node] = asyncio.create_task(self.live(node))

    async def refusals(self, nodes):
        while set(nodes) - self.ready - self.broken:
            await asyncio.sleep(TICK_S)
        return dict.fromkeys(self.broken & set(nodes), "has ended")

    async def start_nodes(self, nodes):
        await self.launch(nodes)
        await self.refusals(nodes)
        return {node: {"pid": self.pids[node]} for node in nodes}

    async def kill(self, nodes, lose_unsynced=False):
        self.ready -= set(nodes)
        for node in self.tasks.keys() & nodes:
            self.tasks.pop(node).cancel()
        lost = {"lost_bytes": 0, "lost_files": 0, "lost_entries": 1}
        return {node: {"pid": self.pids[node], "gone": True, **lost} for node in nodes}

    cut_power = pause = kill

    async def stop_nodes(self, nodes):
        await self.kill(nodes)
        await asyncio.gather(*(self.call(node, AT_END) for node in nodes))

    async def mend_disk(self, node):
        return {}


def play(*names, seed=1, limit_s=60, schedule=None, tried=(), **how):
    """Return the injector and the history of a run, after checking that it has left the cluster whole."""
    clock = VirtualClock()
    cluster = Model(**how)
    recorder = Recorder(clock.now_ns)
    schedule = schedule or draw(names, seed, cluster.nodes, (), limit_s)
    injector = Injector(schedule, cluster, recorder, limit_s, tried=tried)

    async def run():
        await cluster.start_nodes(cluster.nodes)
        faults = asyncio.create_task(injector.run())
        while not faults.done():
            recorder.counts["ok"] += 5 * (len(cluster.ready - {"api", *cluster.held}) >= 2)
            await asyncio.sleep(TICK_S)
        await faults
        assert (cluster.armed, cluster.held, cluster.ready | cluster.broken) == ({}, {}, set(cluster.nodes))
        await cluster.kill(cluster.nodes)

    clock.run(run())
    return injector, History(
        ops=recorder.ops, facts={"nemeses": names, "system": "model", "nodes": cluster.nodes}
    )


def crashes(history, *keys):
    return [tuple(map(fault.evidence.get, keys)) for fault in history.faults() if "point" in fault.evidence]


@pytest.mark.parametrize("seed", range(3))
def test_every_point_gets_its_turn_and_a_bare_majority_starts_first(seed):
    injector, history = play("crash-point", seed=seed, limit_s=150)
    wanted = {("load", point) for point in USUAL + RARE}
    assert set(crashes(history, "phase", "point")) >= wanted | {("recovery", AT_START), ("shutdown", AT_END)}
    assert len(set(crashes(history, "harm"))) == 4
    assert not injector.errors
    for fault in history.faults():
        assert "api" not in fault.nodes
        if fault.target == "all" and fault.evidence.get("harm") == "kill":
            first, at = (set(fault.evidence[key]) for key in ("first", "at"))
            assert len(first) == 2
            assert first <= at or at <= first
    counted = sum(sum(row["tried"].values()) for row in injector.facts["crash_points"])
    assert counted == len(crashes(history))


def test_a_power_loss_tells_of_lost_names_even_if_no_byte_is_lost():
    _, history = play("crash-point-power", limit_s=8)
    assert "of directories" in next(iter(history.faults())).summary


def test_a_crash_during_start_does_not_hide_the_later_calls():
    _, history = play("crash-point-kill", limit_s=200)
    assert ("start", "after create lock") in crashes(history, "phase", "point")


def test_a_run_prefers_what_earlier_runs_have_not_tried():
    for done, other in (USUAL, USUAL[::-1]):
        row = {"phase": "load", "point": done, "seen": 9, "tried": {"kill": 1}}
        _, history = play("crash-point-kill", limit_s=8, tried=merged([row], [row]))
        assert crashes(history, "point", "harm")[:2] == [(other, "kill")] * 2


@pytest.mark.parametrize("names", [["crash-point"], ["crash-point-kill:db", "crash-point-stall", "kill"]])
def test_faults_of_processes_take_turns_and_the_schedule_repeats_them(names):
    injector, history = play(*names)
    assert {fault.word for fault in history.faults()} == set(names)
    assert all(one.healed_ns <= two.inject_ns for one, two in pairwise(history.faults()))
    _, again = play(schedule=from_json(to_json(injector.schedule)))
    assert crashes(again, "phase", "point", "harm") == crashes(history, "phase", "point", "harm")
    assert [fault.step for fault in again.faults()] == [fault.step for fault in history.faults()]


def test_a_run_that_reaches_no_point_proves_nothing():
    _, history = play("crash-point", writes=False)
    assert not any(fault.took_effect for fault in history.faults())
    assert "node.directory" in repr(coverage(history))


@pytest.mark.parametrize(("harm", "excused"), [("error", ["b"]), ("kill", []), ("power", [])])
def test_only_an_error_excuses_a_node_that_refuses_to_start(harm, excused):
    injector, history = play(f"crash-point-{harm}", fragile=["b"])
    *before, last = history.faults()
    assert not any(fault.evidence["refused"] for fault in before)
    assert (list(last.evidence["refused"]), last.evidence["excused"], injector.errors) == (["b"], excused, [])


def test_a_loss_is_blamed_on_the_first_crash_of_most_nodes_after_the_write():
    faults = list(play("crash-point")[1].faults())
    for at, fault in enumerate(faults[:8]):
        blamed = points.blamed(faults, fault.inject_ns, faults[-1].healed_ns, lost=True)
        wide = (one for one in faults[at:] if len(one.nodes) == 3 and "went on" not in one.summary)
        assert blamed is next(wide)
    assert points.blamed(faults, 0, faults[0].inject_ns - 1, lost=True) is None


def test_names_of_files_stay_text():
    assert "&lt;b&gt;" in points.table(
        [{"phase": "load", "point": "before write <b>", "seen": 1, "tried": {}}]
    )


def test_bad_input_is_refused_before_the_run():
    steps = to_json(draw(["crash-point"], 1, ["a"], (), 10))
    steps[0]["options"]["point"] = "rename"
    with pytest.raises(ScheduleError, match="such as 'after rename"):
        from_json(steps)
    with pytest.raises(PlanError, match="crash-point"):
        Plan("append", ("crash-point",), 1, cluster="simulator")
