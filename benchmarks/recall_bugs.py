"""Known bugs of real systems: the published versions that have them, and the failures that fit each."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from msgspec import Struct

from crosswind.checkers.transactions.consistency import ANOMALIES
from crosswind.nemesis import NEMESES
from crosswind.reports.hunt.journal import Failure


class Alarm(Struct):
    """A failure of a run.

    at_s: when the run ended, counted from the start of the hunt
    dropped: the result of `has_dropped` for the run
    """

    failure: Failure
    workload: str
    nodes: int
    at_s: float
    dropped: bool

    @property
    def is_loss(self) -> bool:
        return self.failure.name.symptom == "lost-write"

    @property
    def breaks_lists(self) -> bool:
        """Return whether `txn` has failed. It reports a lost append as a cycle, or as two incompatible reads."""
        return self.workload == "txn" and self.failure.name.symptom in ANOMALIES

    @property
    def is_wrong(self) -> bool:
        return self.is_loss or self.failure.name.symptom == "not-linearizable"

    @property
    def faults(self) -> set[str]:
        return set(self.failure.name.faults)

    @property
    def restarts(self) -> set[str]:
        return {fault for fault in self.faults if NEMESES[fault].needs & {"kill", "members"}}

    @property
    def only_kills(self) -> bool:
        """Return whether nodes were restarted, and their disks were not harmed."""
        return bool(self.restarts) and not self.restarts & {"power-off", "disk", "bit-rot"}


def has_dropped(run: Path) -> bool:
    """Return whether a PySyncObj node dropped entries of its journal when it started (recall_witness/)."""
    return any(b"the start dropped entries" in log.read_bytes() for log in run.glob("nodes/*/*.log"))


@dataclass(frozen=True)
class Bug:
    """A known bug.

    version, fixed: the keys in VERSIONS of a version with the bug, and of one without it
    rule: what `fits` tests, in words
    """

    name: str
    version: str
    fixed: str | None
    rule: str
    fits: Callable[[Alarm], bool]


BUGS = (
    Bug(
        "NATS 4320: two guarded updates both win",
        "nats-2.9.10",
        "nats-2.12.1",
        "append or register is not linearizable before any fault",
        lambda alarm: (
            alarm.is_wrong and alarm.faults == {"none"} and alarm.workload in ("append", "register")
        ),
    ),
    Bug(
        "PySyncObj 84: the journal is never synced",
        "pysyncobj-0.3.17",
        None,
        "a lost write after a power loss, and no start dropped journal entries",
        lambda alarm: alarm.is_loss and alarm.restarts == {"power-off"} and not alarm.dropped,
    ),
    Bug(
        "etcd 14370: a single node answers before it writes its log",
        "etcd-3.4.16",
        "etcd-3.4.23",
        "a single node loses a write, or fails txn, after a kill or a power loss",
        lambda alarm: (
            (alarm.is_loss or alarm.breaks_lists)
            and alarm.nodes == 1
            and alarm.restarts in ({"kill"}, {"power-off"})
        ),
    ),
    Bug(
        "PySyncObj 201: term and vote are forgotten at a restart",
        "pysyncobj-0.3.15",
        "pysyncobj-0.3.17",
        "three nodes are not linearizable after kills, and no start dropped journal entries",
        lambda alarm: alarm.is_wrong and alarm.nodes > 1 and alarm.only_kills and not alarm.dropped,
    ),
    Bug(
        "PySyncObj, no report found: a kill after a snapshot loses writes",
        "pysyncobj-0.3.17",
        None,
        "a lost write after kills, and a start dropped journal entries",
        lambda alarm: alarm.is_loss and alarm.only_kills and alarm.dropped,
    ),
    Bug(
        "etcd 20418: a stale read after a pause",
        "etcd-3.4.23",
        None,
        "a stale read from three nodes after a pause, without any restart",
        lambda alarm: (
            alarm.failure.kind == "stale-read"
            and alarm.nodes > 1
            and "pause" in alarm.faults
            and not alarm.restarts
        ),
    ),
    Bug(
        "PySyncObj 169: commits entries of older terms",
        "pysyncobj-0.3.11",
        "pysyncobj-0.3.12",
        "a leader commits an entry of an older term by counting its replicas, without any restart",
        lambda alarm: alarm.failure.kind == "committed-old-term" and not alarm.restarts,
    ),
    Bug(
        "NATS 7549: a flipped bit loses messages",
        "nats-2.12.1",
        None,
        "three nodes lose a write after bit-rot, without any other restart",
        lambda alarm: alarm.is_loss and alarm.nodes > 1 and alarm.restarts == {"bit-rot"},
    ),
    Bug(
        "BuntDB 71: a file with an incomplete last command cannot be opened",
        "buntdb-1.1.2",
        "buntdb-1.3.2",
        "the node exits with `unexpected EOF` or `invalid database` when it opens its file",
        lambda alarm: alarm.failure.name.symptom.endswith(("open-unexpected-eof", "open-invalid-database")),
    ),
    Bug(
        "go-dqlite 207: a deposed leader serves stale reads",
        "dqlite-1.11.1",
        None,
        "several nodes give a stale read under faults, without any restart",
        lambda alarm: (
            alarm.failure.name.symptom == "not-linearizable"
            and alarm.nodes > 1
            and alarm.faults != {"none"}
            and not alarm.restarts
        ),
    ),
    Bug(
        "jgroups-raft 258: five nodes elect a leader that lacks committed entries",
        "jgroups-raft-1.0.12",
        "jgroups-raft-1.0.13",
        "five nodes lose a write, or are not linearizable, under faults",
        lambda alarm: alarm.is_wrong and alarm.nodes == 5 and alarm.faults != {"none"},
    ),
)

SYSTEMS = Path(__file__).resolve().with_name("recall_systems")

# {version: (--system, where it is published, or "script" if its folder in SYSTEMS has an install.sh)}
VERSIONS = {
    "nats-2.9.10": ("nats", "go"),
    "nats-2.12.1": ("nats:Synced", "go"),
    "etcd-3.4.16": ("etcd", "conda-forge"),
    "etcd-3.4.23": ("etcd", "debian"),
    **{f"pysyncobj-0.3.{patch}": ("pysyncobj:Recorded", "pypi") for patch in (11, 12)},
    **{f"pysyncobj-0.3.{patch}": ("pysyncobj:Journaled", "pypi") for patch in (15, 17)},
    "buntdb-1.1.2": (f"{SYSTEMS}/systems.py:BuntDb", "script"),
    "buntdb-1.3.2": (f"{SYSTEMS}/systems.py:BuntDb", "script"),
    "dqlite-1.11.1": (f"{SYSTEMS}/systems.py:Dqlite", "script"),
    "jgroups-raft-1.0.12": (f"{SYSTEMS}/systems.py:JGroupsRaft", "script"),
    "jgroups-raft-1.0.13": (f"{SYSTEMS}/systems.py:JGroupsRaft", "script"),
}
OPT_IN = {"nats-2.12.1": ["--include=bit-rot"]}


class InstallError(Exception):
    """A version cannot be installed here."""


def install(version: str, cache: Path) -> dict[str, str]:
    """Install a version unless the cache or the PATH has it. Return the environment that selects it."""
    name, number = version.rsplit("-", 1)
    folder = cache / version
    _system, source = VERSIONS[version]
    if source == "script":
        _run_install_script(SYSTEMS / name, number, folder)
        return {**os.environ, "PATH": f"{folder}/bin:{os.environ['PATH']}"}

    if source == "pypi":
        if not (folder / name).is_dir():
            pip_install = [sys.executable, "-m", "pip", "install", "--no-deps"]
            _run([*pip_install, f"--target={folder}", f"{name}=={number}"])
        return {
            **os.environ,
            "PYSYNCOBJ_PATH": str(folder),
            "PYTHONPATH": str(Path(__file__).with_name("recall_witness")),
        }

    program = "nats-server" if name == "nats" else name
    path = f"{folder}/bin:{folder}/usr/bin:{os.environ['PATH']}:/usr/sbin"
    if _version_of(program, path) != number:
        if source == "go":
            module = f"github.com/nats-io/nats-server/v2@v{number}"
            _run(["env", f"GOBIN={folder}/bin", "go", "install", module])
        elif source == "conda-forge":
            _run(["micromamba", "create", "-y", "-p", str(folder), "-c", source, f"{name}={number}"])
        else:
            folder.mkdir(parents=True, exist_ok=True)
            _run(["apt-get", "download", f"{name}-server"], folder)
            _run(["dpkg-deb", "--extract", str(max(folder.glob("*.deb"))), str(folder)])
    installed_number = _version_of(program, path)
    if installed_number != number:
        raise InstallError(
            f"{source} has {program} {installed_number}; put version {number} into {folder}/bin"
        )
    return {**os.environ, "PATH": path}


def _run_install_script(sources: Path, number: str, folder: Path) -> None:
    """Build a version in `folder`, unless that was done after the last change of its sources."""
    stamp = folder / "installed"
    changed_s = max(file.stat().st_mtime for file in sources.iterdir())
    if not stamp.exists() or stamp.stat().st_mtime < changed_s:
        folder.mkdir(parents=True, exist_ok=True)
        _run(["sh", str(sources / "install.sh"), number], folder)
        stamp.touch()


def _version_of(program: str, path: str) -> str | None:
    file = shutil.which(program, path=path)
    match = re.search(r"\d+\.\d+\.\d+", _run([file, "--version"])) if file else None
    return match[0] if match else None


def _run(command: list[str], folder: Path | None = None) -> str:
    try:
        return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=True).stdout
    except FileNotFoundError:
        raise InstallError(f"it needs the program {command[0]}") from None
    except subprocess.CalledProcessError as error:
        last_line = error.stderr.strip().rpartition("\n")[2]
        raise InstallError(f"`{' '.join(command)}` failed: {last_line}") from None
