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
    """A failing run. at_s: when it ended, since the search began. dropped: as `has_dropped` says"""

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
    """A bug. version, fixed: keys of VERSIONS. rule: `fits` in words"""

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
        lambda it: it.is_wrong and it.faults == {"none"} and it.workload in ("append", "register"),
    ),
    Bug(
        "PySyncObj 84: the journal is never synced",
        "pysyncobj-0.3.17",
        None,
        "a lost write after a power loss, and no start dropped journal entries",
        lambda it: it.is_loss and it.restarts == {"power-off"} and not it.dropped,
    ),
    Bug(
        "etcd 14370: a single node answers before it writes its log",
        "etcd-3.4.16",
        "etcd-3.4.23",
        "a single node loses a write, or fails txn, after a kill or a power loss",
        lambda it: (
            (it.is_loss or it.breaks_lists) and it.nodes == 1 and it.restarts in ({"kill"}, {"power-off"})
        ),
    ),
    Bug(
        "PySyncObj 201: term and vote are forgotten at a restart",
        "pysyncobj-0.3.15",
        "pysyncobj-0.3.17",
        "three nodes are not linearizable after kills, and no start dropped journal entries",
        lambda it: it.is_wrong and it.nodes > 1 and it.only_kills and not it.dropped,
    ),
    Bug(
        "PySyncObj, no report found: a kill after a snapshot loses writes",
        "pysyncobj-0.3.17",
        None,
        "a lost write after kills, and a start dropped journal entries",
        lambda it: it.is_loss and it.only_kills and it.dropped,
    ),
    Bug(
        "etcd 20418: a stale read after a pause",
        "etcd-3.4.23",
        None,
        "a stale read from three nodes after a pause, without any restart",
        lambda it: (
            it.failure.kind == "stale-read" and it.nodes > 1 and "pause" in it.faults and not it.restarts
        ),
    ),
    Bug(
        "PySyncObj 169: commits entries of older terms",
        "pysyncobj-0.3.11",
        "pysyncobj-0.3.17",
        "three nodes lose a write under faults, without any restart",
        lambda it: it.is_loss and it.nodes > 1 and it.faults != {"none"} and not it.restarts,
    ),
    Bug(
        "NATS 7549: a flipped bit loses messages",
        "nats-2.12.1",
        None,
        "three nodes lose a write after bit-rot, without any other restart",
        lambda it: it.is_loss and it.nodes > 1 and it.restarts == {"bit-rot"},
    ),
)

# {version: (--system, where it is published)}
VERSIONS = {
    "nats-2.9.10": ("nats", "go"),
    "nats-2.12.1": ("nats:Synced", "go"),
    "etcd-3.4.16": ("etcd", "conda-forge"),
    "etcd-3.4.23": ("etcd", "debian"),
    **{f"pysyncobj-0.3.{patch}": ("pysyncobj:Journaled", "pypi") for patch in (11, 15, 17)},
}
OPT_IN = {"nats-2.12.1": ["--include=bit-rot"]}


class InstallError(Exception):
    """A version cannot be installed here."""


def install(version: str, cache: Path) -> dict[str, str]:
    """Install a version unless the cache or the PATH has it. Return the environment that selects it."""
    name, number = version.split("-")
    folder = cache / version
    source = VERSIONS[version][1]
    if source == "pypi":
        if not (folder / name).is_dir():
            _run(
                [
                    sys.executable,
                    "-m",
                    "pip",
                    "install",
                    "--no-deps",
                    f"--target={folder}",
                    f"{name}=={number}",
                ]
            )
        return {
            **os.environ,
            "PYSYNCOBJ_PATH": str(folder),
            "PYTHONPATH": str(Path(__file__).with_name("recall_witness")),
        }
    program = "nats-server" if name == "nats" else name
    path = f"{folder}/bin:{folder}/usr/bin:{os.environ['PATH']}:/usr/sbin"
    if _version_of(program, path) != number:
        if source == "go":
            _run(
                [
                    "env",
                    f"GOBIN={folder}/bin",
                    "go",
                    "install",
                    f"github.com/nats-io/nats-server/v2@v{number}",
                ]
            )
        elif source == "conda-forge":
            _run(["micromamba", "create", "-y", "-p", str(folder), "-c", source, f"{name}={number}"])
        else:
            folder.mkdir(parents=True, exist_ok=True)
            _run(["apt-get", "download", f"{name}-server"], folder)
            _run(["dpkg-deb", "--extract", str(max(folder.glob("*.deb"))), str(folder)])
    found = _version_of(program, path)
    if found != number:
        raise InstallError(f"{source} has {program} {found}; put version {number} into {folder}/bin")
    return {**os.environ, "PATH": path}


def _version_of(program: str, path: str) -> str | None:
    file = shutil.which(program, path=path)
    found = re.search(r"\d+\.\d+\.\d+", _run([file, "--version"])) if file else None
    return found[0] if found else None


def _run(command: list[str], folder: Path | None = None) -> str:
    try:
        return subprocess.run(command, cwd=folder, capture_output=True, text=True, check=True).stdout
    except FileNotFoundError:
        raise InstallError(f"it needs the program {command[0]}") from None
    except subprocess.CalledProcessError as error:
        last = error.stderr.strip().rpartition("\n")[2]
        raise InstallError(f"`{' '.join(command)}` failed: {last}") from None
