"""Measure how a control-plane node starts after a long life.

    make bench-long-life      python -m benchmarks.long_life [--writes N] [--keys N]

Feeds writes of registers to one replica, without network and clients but with its real log and snapshots, as fast
as it takes them: 25 million are a week of load. Then starts a node process on these files and prints how long it
takes until it is ready, and its memory, beside a new node. A container of the compose cluster has 256 MiB.

Exits with 1 if the node takes more than 2 s or more memory than that.
"""

from __future__ import annotations

import argparse
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from crosswind.system.orchestrator.control_plane.replica import Replica
from crosswind.system.orchestrator.control_plane.state_machine import StateMachine
from crosswind.system.orchestrator.control_plane.wal import Wal
from crosswind.system.orchestrator.raft.log import EntryKind
from crosswind.system.orchestrator.raft.messages import Message
from crosswind.system.orchestrator.raft.node import RaftConfig
from crosswind.system.orchestrator.raft.records import Record, Snapshot
from tests.control_plane.nodes import CLUSTER, NAMES, Nodes, wait_for

NODE = NAMES[0]
BATCH = 1000
SNAPSHOT_ENTRIES = 50_000
WITHIN_S = 2.0
WITHIN_MIB = 256
# The replica's clock stands still at its election timeout, which makes it the leader.
NOW_NS = 1000


class Feed:
    """A replica that is the only voter. This object is its disk, its network and its event log.

    Writes end before `write` returns.
    """

    def __init__(self, directory: Path) -> None:
        """Start a cluster of one node on a real log, and let it elect itself. The time stands still after that."""
        self._wal = Wal(directory, cluster=CLUSTER, node=NODE)
        self._durable_mark = 0
        self._saved_snapshot: Snapshot | None = None
        config = RaftConfig(
            node_id=NODE,
            voters=(NODE,),
            heartbeat_ns=100,
            election_min_ns=NOW_NS,
            election_max_ns=NOW_NS,
            max_batch_entries=BATCH,
            max_batch_bytes=2**20,
            snapshot_entries=SNAPSHOT_ENTRIES,
        )
        self.replica = Replica(
            config,
            self._wal.recovered,
            disk=self,
            transport=self,
            events=self,
            machine=StateMachine(),
            draw_election_timeout_ns=lambda: NOW_NS,
            now_ns=0,
        )
        self.replica.on_time(NOW_NS)
        self.settle()

    def write(self, records: Sequence[Record] | str, mark: int = 0, **_fields: Any) -> None:
        """Write records. This object is the event log too, whose events are dropped."""
        if not isinstance(records, str):
            self._wal.write(records, mark)
            self._durable_mark = self._wal.write_queued()

    def save(self, index: int, term: int, encode: Callable[[], bytes]) -> None:
        self._saved_snapshot = self._wal.save_now(Snapshot(index, term, encode()))

    def send(self, to: str, message: Message) -> None:
        raise AssertionError(f"there is no {to} to get {message}")

    def flush(self) -> None:
        """Do nothing: no event was kept."""

    def settle(self) -> None:
        """Flush until the replica has nothing left to do."""
        self.replica.flush(NOW_NS)
        while self._durable_mark or self._saved_snapshot:
            mark = self._durable_mark
            self._durable_mark = 0
            saved = self._saved_snapshot
            self._saved_snapshot = None
            if mark:
                self.replica.on_durable(NOW_NS, mark)
            if saved:
                self.replica.on_snapshot(saved)
            self.replica.flush(NOW_NS)

    def put(self, writes: int, keys: int) -> None:
        """Write registers, one key after another, and leave the log synced."""
        self.replica.submit(NOW_NS, EntryKind.SESSION, b'{"client":"feed"}', lambda _: None)
        for first in range(0, writes, BATCH):
            for number in range(first, min(first + BATCH, writes)):
                command = b'{"op":"put","client":"feed","seq":%d,"key":"%d","value":"%d"}' % (
                    number,
                    number % keys,
                    number,
                )
                self.replica.submit(NOW_NS, EntryKind.COMMAND, command, lambda _: None)
            self.settle()
            if sys.stderr.isatty() and first % 100_000 == 0:
                print(f"\r{first:,} writes", end="", file=sys.stderr)
        self._wal.sync(self._wal.length_bytes)
        self._wal.close()


def main() -> int:
    """Print the measurement. Return the exit code."""
    parser = argparse.ArgumentParser(description="Measure how a control-plane node starts after a long life.")
    parser.add_argument("--writes", type=int, default=25_000_000, metavar="N", help="default %(default)s")
    parser.add_argument("--keys", type=int, default=1000, metavar="N", help="default %(default)s")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="crosswind-long-life-") as folder:
        started_s = time.monotonic()
        directory = Path(folder) / NODE
        Feed(directory).put(options.writes, options.keys)
        fed_s = time.monotonic() - started_s
        size_bytes = sum(path.stat().st_size for path in directory.iterdir())
        old_s, old_mib = _start(Path(folder))
        new_s, new_mib = _start(Path(folder) / "new")
    print(
        f"{options.writes:,} writes of {options.keys:,} registers, fed in {fed_s:.0f} s; {size_bytes / 2**20:.1f} MiB"
    )
    print(
        f"ready after {old_s:.2f} s with {old_mib:.0f} MiB of memory; a new node: {new_s:.2f} s, {new_mib:.0f} MiB"
    )
    return int(old_s > WITHIN_S or old_mib > WITHIN_MIB)


def _start(folder: Path) -> tuple[float, float]:
    """Start a node on its files in this folder. Return the seconds until it is ready, and its memory in MiB."""
    folder.mkdir(exist_ok=True)
    with Nodes(folder, 1, env={"EVENT_LOG": "off"}) as nodes:
        started_s = time.monotonic()
        wait_for(lambda: any(line["msg"] == "node ready" for line in nodes.log(NODE)), "the node to be ready")
        return time.monotonic() - started_s, _peak_mib(nodes.processes[NODE].pid)


def _peak_mib(pid: int) -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.split("VmHWM:")[1].split()[0]) / 1024


if __name__ == "__main__":
    sys.exit(main())
