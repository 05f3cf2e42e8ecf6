"""For each kind of fault, a broken store fails and its correct twin passes.

A new fault joins by a row. So does a new way to run nodes, since a store's class says how it is run.
"""

from dataclasses import dataclass, field

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.harness.adapters.fault_matrix import faults
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.nemesis import schedule
from crosswind.nemesis.nemesis import Step
from crosswind.system.loading import word_of
from tests.required import lacking
from tests.systems import feed
from tests.systems.stores import described as stores
from tests.systems.stores import operated, replaced, snapshots

INJECT_S = 1.0
HEAL_S = 3.0
FIRST = {"pick": 0.0}  # chooses node-1


@dataclass(frozen=True)
class Scene:
    """One fault during one workload. needs: what this machine may lack for it, as tests/required.py names it"""

    workload: str
    nemesis: str
    target: str
    options: dict = field(default_factory=FIRST.copy, hash=False)
    nodes: int = 3
    needs: str = ""


CUT = FIRST | {"of": "one", "cannot": "hear"}
KILLED = FIRST | {"lose_unsynced": False}
PARTITION = Scene("register", "partition", "isolate-random", CUT)
SPLIT_SET = Scene("set", "partition", "isolate-random", CUT)
LATENCY = Scene("register", "latency", "all", FIRST | {"extra_ms": 400, "jitter_ms": 0})
PAUSE = Scene("set", "pause", "all", nodes=1)
PAUSE_QUEUE = Scene("queue", "pause", "all", nodes=1)
KILL_ALL = Scene("set", "kill", "all", KILLED)
KILL_ONE = Scene("set", "kill", "one", KILLED)
CLOUD = Scene("set", "cloud", "one", KILLED)
STOP = Scene("set", "stop", "one")
CLOCK = Scene("register", "clock", "jump-one", FIRST | {"share": 0, "jump_ms": 60_000}, needs="clock")
POWER_OFF = Scene("set", "power-off", "all", FIRST | {"torn": False}, nodes=1, needs="disk")
DISK = Scene("set", "disk", "full", FIRST | {"of": "one", "times": 1}, needs="disk")
BIT_ROT = Scene("set", "bit-rot", "one", needs="disk")
AT_POINT = FIRST | {
    "phase": "load",
    "point": "after truncate log",
    "nodes": "",
    "harm": "kill",
    "torn": False,
}
CRASH_POINT = Scene("set", "crash-point", "all", AT_POINT, nodes=1, needs="disk")
# These have their rows in test_crash_points.py.
ONE_HARM = {f"crash-point-{harm}" for harm in ("kill", "power", "stall", "error")}
LASTING_ROT = Scene("set", "bit-rot", "flip-lead", needs="disk")
MEMBERSHIP = Scene("set", "membership", "one")
MEMBERS_APART = Scene("register", "membership-partition", "majority")
WIPE = Scene("register", "wipe", "one")
MAINTENANCE = Scene("watch", "maintenance", "one", FIRST | {"action": "compact", "seed": 0}, nodes=1)
UPGRADE = Scene("set", "upgrade", "one", FIRST | {"to": "next"})
SLOW_NODE = Scene("set", "slow-node", "one", FIRST | {"share": 0.01}, nodes=1)
CHURN = Scene("register", "churn", "leaders", {"after_ms": 0, "for_ms": 1800})
SLOW_ACK = Scene("register", "slow-ack", "isolated", FIRST | {"before_ms": 0, "late_ms": 400})
DEPOSED = Scene("register", "deposed", "old", KILLED | {"while_ms": 1000})
BARE_MAJORITY = Scene("set", "bare-majority", "with-old-leader")
ROTATE = Scene("set", "rotate", "all")
LOSE_REPLY = Scene("set", "lose-reply", "callers", {"share": 0.3}, nodes=1)
CLOSE = Scene("set", "close", "callers", {"share": 0.2}, nodes=1)
# On hosts, closing a connection can make TCP send a delayed write again at once. So many must be delayed, and for long.
DELAY_REQUEST = Scene("register", "delay-request", "callers", {"share": 0.5, "max_ms": 500}, nodes=1)
RESET = Scene("set", "reset", "callers", {"every_ms": 10}, nodes=1)

# Which contradiction of a stale replica is the smallest depends on the timing.
STALE = {"stale-read", "two-values-at-once", "not-linearizable"}
LOST = {"lost-element"}
UNEXPECTED = {"unexpected-element"}
STUCK = {"node-stuck"}

# (scene, correct store, broken store, its anomaly)
BROKEN = [
    (BARE_MAJORITY, stores.Led, stores.LedWithoutLog, LOST),
    (ROTATE, stores.Led, stores.LedWithoutLog, LOST),
    (STOP, stores.Shards, stores.TruncatesAtExit, LOST),
    (PARTITION, stores.Daemon, stores.DaemonGoesOnAlone, STALE),
    (PARTITION, stores.IdleUdp, stores.IdleUdpGoesOnAlone, STALE),
    (SPLIT_SET, stores.Gossip, stores.NeverReconnects, LOST),
    (LATENCY, stores.Quorum, stores.GoesOnAlone, STALE),
    (PAUSE, stores.Setsid, stores.SetsidTimeoutMeansFailed, UNEXPECTED),
    (PAUSE_QUEUE, stores.Queue, stores.NoRedelivery, LOST),
    (KILL_ALL, stores.Daemon, stores.DaemonWithoutLog, LOST),
    (KILL_ONE, stores.Quorum, stores.StuckAfterRestart, STUCK),
    (CLOUD, stores.Quorum, stores.StuckAfterRestart, STUCK),
    (CLOCK, stores.Daemon, stores.DaemonByWallClock, STALE),
    (POWER_OFF, stores.Setsid, stores.SetsidWithoutSync, LOST),
    (DISK, stores.Shards, stores.IgnoresDiskErrors, LOST),
    (BIT_ROT, stores.Shards, stores.NoChecksum, UNEXPECTED),
    (CRASH_POINT, snapshots.Snapshots, snapshots.TrimsFirst, LOST),
    (LASTING_ROT, stores.Adopts, stores.DropsDamagedEnd, LOST),
    (MEMBERSHIP, stores.Shards, stores.NoHandover, LOST),
    (MEMBERS_APART, replaced.Roster, replaced.ExpelsAlone, STALE),
    (WIPE, stores.Adopts, replaced.BootstrapsAlone, STALE),
    (MAINTENANCE, feed.Feed, feed.ForgetsWatchers, {"stalled-watch"}),
    (UPGRADE, operated.TwoVersions, operated.MisreadsOldMessages, LOST | UNEXPECTED),
    (SLOW_NODE, stores.Setsid, operated.SlowMeansFailed, UNEXPECTED),
    (LOSE_REPLY, stores.Retries, stores.RetriesUnderNewKey, {"duplicate-element"}),
    (CLOSE, stores.Setsid, stores.EndOfStreamMeansFailed, UNEXPECTED),
    (DELAY_REQUEST, stores.WritesAside, stores.TrustsHeadStart, STALE),
    (RESET, stores.Setsid, stores.ResetMeansFailed, UNEXPECTED),
    (CHURN, stores.Led, stores.LedGoesOnAlone, STALE),
    (SLOW_ACK, stores.Led, stores.LedGoesOnAlone, STALE),
    (DEPOSED, stores.Led, stores.LedGoesOnAlone, STALE),
]
# (scene, correct store, broken store that the fault cannot reach, what the verdict says)
AROUND = [
    (LATENCY, stores.Quorum, stores.DialsListenAddress, "directly at"),
    (PARTITION, stores.Daemon, stores.DialsUnixSocket, "at the Unix socket"),
    (PARTITION, stores.IdleUdp, stores.SendsUdp, "listens for UDP"),
]


def name(value):
    return min(value) if isinstance(value, set) else getattr(value, "nemesis", None)


def run(scene, store, directory, network=None, ssh=None, keys=None):
    steps = [
        Step(0, at_s, scene.nemesis, action, scene.target, scene.options)
        for at_s, action in ((INJECT_S, "inject"), (HEAL_S, "heal"))
    ]
    file = directory / "schedule.json"
    schedule.write(steps, file)
    schedule.read(file)  # a mistake in a row must not look like something that the machine lacks
    try:
        plan = Plan(
            scene.workload,
            (),
            1,
            system=word_of(store),
            schedule=str(file),
            nodes=scene.nodes,
            time_limit_s=3,
            rate=80,
            concurrency=24,
            network=network,
            ssh=ssh,
            keys=keys,
        )
    except PlanError as error:
        if not scene.needs:
            raise
        lacking(scene.needs, f"the fault {scene.nemesis}", error)
    result = run_plan(plan, directory)
    return result, "\n".join([result.crash or "", *(verdict.summary for verdict in result.verdicts)])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("scene", "store"), list(dict.fromkeys(row[:2] for row in BROKEN + AROUND)), ids=name
)
def test_the_correct_twin_passes(scene, store, tmp_path):
    result, said = run(scene, store, tmp_path)
    assert result.validity is Validity.YES, said


@pytest.mark.slow
@pytest.mark.parametrize(("scene", "store", "anomaly"), [(row[0], *row[2:]) for row in BROKEN], ids=name)
def test_the_broken_store_fails(scene, store, anomaly, tmp_path):
    result, said = run(scene, store, tmp_path)
    assert result.validity is Validity.NO, said
    assert anomaly & {found.kind for verdict in result.verdicts for found in verdict.anomalies}


@pytest.mark.slow
@pytest.mark.parametrize(("scene", "store", "reason"), [(row[0], *row[2:]) for row in AROUND], ids=name)
def test_a_store_that_talks_around_the_links_never_passes(scene, store, reason, tmp_path):
    result, said = run(scene, store, tmp_path)
    # A busy machine can cause the timeouts that the fault could not, and then the bug shows.
    assert result.validity in (Validity.VACUOUS, Validity.NO), said
    assert reason in said


def test_every_fault_has_a_row():
    assert {scene.nemesis for scene, *_ in BROKEN} | ONE_HARM == set(faults("start"))
