"""Short hunts find the broken stores without a hint, and pass correct ones.

The small stores are correct only under some faults. Each class below says so, for a broken store and its twin alike.
"""

import contextlib
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from crosswind.reports.hunt.journal import HUNTS, read
from crosswind.reports.stored.record import LATEST, RecordError
from tests.systems import feed
from tests.systems.stores import described, leaderless, replaced, slow, snapshots
from tests.systems.test_broken_stores import BROKEN

pytestmark = pytest.mark.long

# The log has no repair for a write that was torn or that failed, and the queue is in the memory of each node.
FRAGILE = ("disk", "power-off", "queue")
# {a class: what it and its subclasses do not promise}; the first that fits counts
LIMITS = {
    slow.Majority: ("nodes=1", *FRAGILE),
    described.Queue: ("nodes=3", "register", "set", "kill", "stop"),
    described.WritesAside: ("nodes=3", *FRAGILE),
    described.Retries: ("nodes=3", "register", *FRAGILE),
    described.SetsidWithoutSync: ("nodes=3", "disk", "queue"),
    described.Setsid: ("nodes=3", *FRAGILE),
    described.Gossip: ("register", *FRAGILE),
    described.IgnoresDiskErrors: ("nodes=1", "nodes=5", "power-off", "queue"),
    described.Quorum: ("nodes=1", "nodes=5", *FRAGILE),  # its quorums have two nodes
    snapshots.Snapshots: ("nodes=3", "register", "queue"),
    feed.Feed: ("nodes=3", "kill", "stop"),
    leaderless.Leaderless: (),
}
# {a broken store: the flags that it needs}. Few systems promise to survive bit-rot or wipe, so a hunt must be asked.
FLAGS = {
    broken: [f"--include={scene.nemesis}"] if scene.nemesis in ("bit-rot", "wipe") else []
    for scene, _, broken, _ in BROKEN
}
FLAGS |= {leaderless.StampsByWallClock: [], leaderless.LosesOneSlot: [], leaderless.EvictsWhenIdle: []}
# Its peers soon fill the wiped node again. Only a register's reads show the short time between, since a set's reads may
# lag. With every seed, a hunt gives the early run of wipe to the set, so this hunt spends its time on the register.
FLAGS[replaced.BootstrapsAlone].append("--without=set")

WITHOUT_FAULTS = (leaderless.LosesOneSlot, leaderless.EvictsWhenIdle)
TIME_S = 90
# Two idle cores fit so many runs into one hunt. A busy machine gets a second hunt that is long enough for as many.
# Further short hunts would only repeat the opening runs.
ENOUGH_RUNS = 18


@contextlib.contextmanager
def hunting(store, folder, *flags, seed=1):
    limits = next((it for kind, it in LIMITS.items() if issubclass(store, kind)), ())
    (folder / "mydb.py").write_text(
        f"import sys\nsys.path.insert(0, {str(Path(__file__).parents[2])!r})\nimport {store.__module__} as stores\n"
        f"class MyDb(stores.{store.__name__}): not_promised = {limits!r}\n"
    )
    command = [
        sys.executable,
        "-m",
        "crosswind",
        "hunt",
        "--system=mydb.py",
        f"--time={TIME_S}s",
        f"--seed={seed}",
        *flags,
    ]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as hunt:
        try:
            yield hunt
        finally:
            hunt.send_signal(signal.SIGINT)
            print(hunt.stdout.read())


def failures(folder):
    with contextlib.suppress(RecordError):
        return [it for it in read(folder / HUNTS / LATEST)[1] if it.failure]
    return []


@pytest.mark.parametrize("store", FLAGS, ids=lambda store: store.__name__)
def test_a_broken_store_is_found(store, tmp_path):
    time_s = TIME_S
    for seed in (1, 2):
        with hunting(store, tmp_path, *FLAGS[store], f"--time={time_s}s", seed=seed) as hunt:
            for line in hunt.stdout:
                print(line, end="")
                if failures(tmp_path):
                    break
        runs = len(read(tmp_path / HUNTS / LATEST)[1])
        if failures(tmp_path) or runs >= ENOUGH_RUNS:
            break
        time_s = TIME_S * ENOUGH_RUNS // runs
    assert failures(tmp_path)
    assert failures(tmp_path)[0].failure.name.faults != ("none",) or store in WITHOUT_FAULTS


@pytest.mark.parametrize(
    "store",
    [
        leaderless.Leaderless,
        described.Led,
        described.Setsid,
        described.Gossip,
        snapshots.Snapshots,
        feed.Feed,
    ],
    ids=lambda store: store.__name__,
)
def test_a_correct_store_passes(store, tmp_path):
    with hunting(store, tmp_path) as hunt:
        said = hunt.stdout.read()
        assert hunt.wait() == 0, said


@pytest.mark.parametrize(("store", "code"), [(slow.Slow, 0), (slow.SlowGoesOnAlone, 1)])
def test_a_slow_store_is_partitioned_in_its_first_run(store, code, tmp_path):
    # This store's set and registers cannot share a run. Its bug is a stale read, which a set may have.
    with hunting(store, tmp_path, "--jobs=1", "--without=set") as hunt:
        output = hunt.stdout.read()
        assert hunt.wait() == code, output
    _, (first, *_) = read(tmp_path / HUNTS / LATEST)
    assert first.faults_tried == ("partition",)


@pytest.mark.parametrize(("store", "ending"), [(slow.Majority, "passed"), (slow.TwoAreEnough, "failed")])
def test_five_nodes_show_a_quorum_that_is_too_small(store, ending, tmp_path):
    with hunting(store, tmp_path, "--nemesis=partition", "--time=10m", "--jobs=1") as hunt:
        line = next(line for line in hunt.stdout if "partition, 5 nodes" in line)
    assert ending in line
