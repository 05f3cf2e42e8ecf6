"""What a Raft's random faults do if nobody is served under them: on a model in virtual time, and on real stores."""

import asyncio
import shutil

import pytest

from benchmarks.scenarios.bugs import Edit, build
from benchmarks.scenarios.liveness_bugs import CALLS_UNDER_LOCK, COMMITS_WITH_ALL
from crosswind.checkers.history import History
from crosswind.checkers.verdict import Validity
from crosswind.clusters.machine.clock import VirtualClock
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.clients.time_limit import TimeLimit
from crosswind.harness.injection.raft_injector import RaftInjector
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Step
from crosswind.system.loading import word_of
from tests.harness.injection.test_back_to_back import TICK_S, Model
from tests.systems.stores import described as stores

needs_go = pytest.mark.skipif(not shutil.which("go"), reason="needs Go")


class NeedsAllNodes(Model):
    def serves(self):
        return super().serves() and not self.out


class WithTimeout(Model):
    """Serves only while its links are delayed by less than `timeout_ms`."""

    def __init__(self, timeout_ms):
        super().__init__()
        self.timeout_ms = timeout_ms
        self.extra_ms = 0

    def serves(self):
        return self.extra_ms < self.timeout_ms

    async def delay(self, links, extra_ms, jitter_ms):
        self.extra_ms = extra_ms
        return {}

    async def undelay(self, links):
        self.extra_ms = 0
        return {}


def faults_of(nemesis, target, length_s, **options):
    """Return a schedule of two such faults."""
    return [
        Step(number, 1 + 5 * number + offset_s, nemesis, action, target, {"pick": 0.0, **options})
        for number in range(2)
        for action, offset_s in (("inject", 0), ("heal", length_s))
    ]


def play(cluster, schedule, *, is_drawn=True, has_equal_nodes=True):
    """Return the injector, and for how many whole seconds each fault lasted."""
    clock = VirtualClock()
    plan = Plan("register", (schedule[0].nemesis,), 1, system=word_of(stores.Led), time_limit_s=10)
    recorder = Recorder(clock.now_ns)
    in_force(cluster).limit = TimeLimit(15, False, False, clock.now_ns, None)
    injector = RaftInjector(
        schedule,
        cluster,
        recorder,
        plan,
        done_within_s=1.0,
        after_step=lambda: asyncio.sleep(0),
        is_drawn=is_drawn,
        has_equal_nodes=has_equal_nodes,
    )

    async def run():
        faults = asyncio.create_task(injector.run())
        while not faults.done():
            recorder.invoke(0, "write", ["k", 1], None)
            await asyncio.sleep(TICK_S)
            recorder.complete(0, "ok" if cluster.serves() else "fail", "write", ["k", 1], None)
        await faults

    clock.run(run())
    assert injector.errors == []
    faults = History(ops=recorder.ops).faults()
    return injector, [int((fault.heal_ns - fault.injected_ns) / 1e9) for fault in faults]


@pytest.mark.parametrize(
    ("cluster", "target", "length_s", "expected_s"),
    [
        pytest.param(Model(election_s=1), "leader", 2.2, [2, 2], id="served"),
        pytest.param(Model(election_s=6.2), "leader", 2.2, [6, 6], id="slow"),
        pytest.param(NeedsAllNodes(), "leader", 2.2, [22, 2], id="stuck"),
        pytest.param(NeedsAllNodes(), "leader", 0.3, [0, 0], id="short"),
        pytest.param(Model(), "all", 2.2, [2, 2], id="no-quorum"),
    ],
)
def test_an_outage_of_a_minority_stays_until_a_write_or_one_proof(cluster, target, length_s, expected_s):
    _, lengths_s = play(cluster, faults_of("kill", target, length_s, lose_unsynced=False))
    assert lengths_s == expected_s


def test_an_outage_is_not_held_if_the_clients_may_need_its_node():
    schedule = faults_of("kill", "leader", 2.2, lose_unsynced=False)
    _, lengths_s = play(NeedsAllNodes(), schedule, has_equal_nodes=False)
    assert lengths_s == [2, 2]


@pytest.mark.parametrize(
    ("timeout_ms", "is_drawn", "added_ms"),
    [(300, True, []), (80, True, [100, 50]), (5, True, [100, 50, 25, 12]), (80, False, [])],
)
def test_drawn_delays_are_halved_until_clients_are_served(timeout_ms, is_drawn, added_ms):
    schedule = faults_of("latency", "all", 2, extra_ms=200, jitter_ms=20)
    injector, _ = play(WithTimeout(timeout_ms), schedule, is_drawn=is_drawn)
    delays_ms = [step.options["extra_ms"] for step in injector.schedule if step.action == "inject"]
    assert delays_ms == [200, 200, *added_ms]


def run_store(tmp_path, edits, fault):
    system = str(build(tmp_path / "store", edits))
    return run_plan(Plan("append", (fault,), 1, system=system, network="proxies", rate=30), tmp_path / "runs")


@pytest.mark.long
@needs_go
@pytest.mark.parametrize(
    ("edits", "fault", "cause"),
    [(COMMITS_WITH_ALL, "kill", "but the commit index"), (CALLS_UNDER_LOCK, "pause", "answered none")],
    ids=["all-nodes", "lock"],
)
def test_a_plain_fault_shows_the_stall_and_its_cause(tmp_path, edits, fault, cause):
    verdicts = {verdict.checker: verdict for verdict in run_store(tmp_path, edits, fault).verdicts}
    stall = verdicts["availability"].anomalies[0]
    assert stall.kind == "no-progress"
    assert cause in stall.message.partition("Cause: ")[2]


@pytest.mark.long
@needs_go
def test_a_correct_store_with_short_timeouts_passes_under_latency(tmp_path):
    impatient = Edit(
        "raft.go", "context.Background(), electionTimeout)", "context.Background(), 90*time.Millisecond)"
    )
    assert run_store(tmp_path, [impatient], "latency").validity is Validity.YES
