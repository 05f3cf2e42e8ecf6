"""A simulated disk that uses the code and files of the real write-ahead log, but runs without the log's thread."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from pathlib import Path

from crosswind.clusters.machine.loop import VirtualLoop
from crosswind.clusters.machine.scratch import temporary
from crosswind.clusters.orchestrator.simulation.disk import SimDisk
from crosswind.clusters.orchestrator.simulation.knobs import Knobs
from crosswind.clusters.orchestrator.simulation.syncs import Syncs
from crosswind.system.orchestrator.control_plane import wal
from crosswind.system.orchestrator.control_plane.snapshot_file import NAME as SNAPSHOT
from crosswind.system.orchestrator.control_plane.wal import Wal, WalError
from crosswind.system.orchestrator.control_plane.wal_format import replay, restore
from crosswind.system.orchestrator.raft.records import HardState, Record, Recovered, Rewrite, Snapshot


class WalDisk(SimDisk):
    """A simulated disk that runs the real write-ahead log in its own directory. Syncs take a random time.

    on_unsynced: called with a description whenever the log treats data as durable that a power failure could lose
    """

    def __init__(
        self,
        loop: VirtualLoop,
        seed: int,
        cluster: str,
        node: str,
        knobs: Knobs,
        on_unsynced: Callable[[str], None] | None = None,
    ) -> None:
        super().__init__(loop, seed, cluster, node, knobs)
        self._on_unsynced = on_unsynced
        self._scratch = temporary(in_memory=True)
        self._directory = Path(self._scratch.name, node)  # the log locks its directory itself
        self._directory.mkdir()
        self._path = self._directory / "wal.jsonl"
        self._syncs = Syncs(self._path, self.promised_bytes)
        self._wal: Wal | None = None
        self._snapshot_path = self._directory / SNAPSHOT
        # The line with a flipped bit: (file, offset, the line before, the line after).
        self._flipped_line: tuple[Path, int, bytes, bytes] | None = None

    def recover(self) -> tuple[Recovered, str]:
        self._boot += 1
        self._check_loss()
        try:
            with self._syncs.noted():
                self._wal = Wal(self._directory, cluster=self._cluster, node=self.node)
        except WalError as error:
            # The directory has another name in each run, and the message must be the same for the same seed.
            error.args = (str(error).replace(str(self._directory), self.node),)
            raise
        self.exists = True
        self._check_synced(self._path)
        return self._wal.recovered, self._wal.torn

    def write(self, records: Sequence[Record], mark: int) -> None:
        self._open_wal.write(records, mark)
        super().write(records, mark)

    def _rename(self, boot: int, snapshot: Snapshot) -> None:
        with self._syncs.noted():
            self._open_wal.save_now(snapshot)
        self._check_synced(self._snapshot_path)
        super()._rename(boot, snapshot)

    def crash(self, *, lose_unsynced: bool) -> int:
        self._close_wal()
        if not lose_unsynced or not self.exists:
            return 0
        synced_bytes = self.promised_bytes()
        unsynced_bytes = len(self.data()) - synced_bytes
        if unsynced_bytes <= 0:
            return 0
        # The last frame may be complete, or torn at any byte.
        kept_bytes = unsynced_bytes if self._draws.below(2) else self._draws.below(unsynced_bytes)
        os.truncate(self._path, synced_bytes + kept_bytes)
        return unsynced_bytes - kept_bytes

    def close(self) -> None:
        if self._wal is not None:
            self._check_writer(self._wal)
        self._close_wal()
        self._scratch.cleanup()

    def flip(self, pick: float) -> int | None:
        """Flip one bit of the log or of the snapshot. Return the record's number, or None if nothing is synced.

        pick: a number from 0 up to 1 that chooses the record
        """
        if not self.exists:
            return None
        # If there is a snapshot, it is the target in half of the cases. Only the log has a header line.
        if self._snapshot_path.exists() and self._draws.below(2):
            path = self._snapshot_path
            content = path.read_bytes()
            header_lines = 0
        else:
            path = self._path
            content = self.data()[: self.promised_bytes()]  # Only the synced part is damaged.
            header_lines = 1
        lines = content.splitlines(keepends=True)
        record_count = len(lines) - header_lines
        if record_count == 0:
            return None

        record_index = int(pick * record_count)
        line_index = header_lines + record_index
        offset = sum(map(len, lines[:line_index]))
        damaged_line = bytearray(lines[line_index])
        damaged_line[self._byte_to_flip(damaged_line)] ^= 1
        self._flipped_line = path, offset, lines[line_index], bytes(damaged_line)
        _overwrite(path, offset, bytes(damaged_line))
        return record_index + 1

    def mend(self, number: int) -> None:
        if self._flipped_line is None:
            return
        path, offset, line, flipped = self._flipped_line
        self._flipped_line = None
        if path.read_bytes()[offset : offset + len(flipped)] == flipped:
            _overwrite(path, offset, line)

    def data(self) -> bytes:
        return self._path.read_bytes()

    def promised_bytes(self) -> int:
        path = self._directory / "wal.synced"
        return int.from_bytes(path.read_bytes(), "little") if path.exists() else 0

    def _read_back(self) -> Recovered:
        return replay(self._path, self.data(), self._cluster, self.node).recovered

    def _close_wal(self) -> None:
        """Close the log without writing the queued records, as happens when the process dies."""
        self._drop_pending_work()
        if self._wal is not None:
            self._wal.close()
            self._wal = None

    @property
    def _open_wal(self) -> Wal:
        assert self._wal is not None
        return self._wal

    def _write_records(self, records: list[Record], mark: int) -> int:
        with self._syncs.noted():
            mark = self._open_wal.write_queued()
        rewrites = [index for index, record in enumerate(records) if isinstance(record, Rewrite)]
        if rewrites:
            self._check_rewrite(records[rewrites[-1] :])
        return mark

    def _note_synced(self) -> None:
        with self._syncs.noted():
            self._open_wal.sync(self._open_wal.length_bytes)
        self._check_synced(self._path)

    def _check_synced(self, path: Path) -> None:
        """Check that a file which the node now considers durable would survive a power failure."""
        if problem := self._syncs.missing(path):
            self._report(problem)

    def _check_loss(self) -> None:
        """Check that the node would refuse to start if the last synced frame were missing from its log."""
        data = self.data() if self.exists else b""
        if len(data) != self.promised_bytes() or data.count(b"\n") < 2:
            return
        without_last_line = data[: data.rfind(b"\n", 0, -1) + 1]
        try:
            wal.recover(self._path, without_last_line, len(data), self._cluster, self.node)
        except WalError:
            return
        self._report("would start without the last records that it synced")

    def _check_rewrite(self, records: list[Record]) -> None:
        """Check that the rewritten log has the same state and last index as `records`, which begin with a Rewrite."""
        expected = Recovered()
        for record in records:
            restore(expected, record)
        actual = self._read_back()
        if (actual.state, actual.log.last_index) != (expected.state, expected.log.last_index):
            actual_text, expected_text = (
                f"entries up to {content.log.last_index} and {content.state}"
                for content in (actual, expected)
            )
            self._report(f"wrote a new log with {actual_text}, instead of {expected_text}")

    def _check_writer(self, writer: Wal) -> None:
        """Check the WAL's real writer loop by letting it write one more record.

        During the run the simulator calls the loop's steps one by one, so the loop itself is not tested there.
        """
        writer.write([HardState(0, None)], 1)
        writer._closing = True
        with self._syncs.noted():
            writer._run(lambda _: self._check_synced(self._path), _fail)

    def _report(self, problem: str) -> None:
        if self._on_unsynced is not None:
            self._on_unsynced(problem)


def _fail(error: BaseException) -> None:
    raise error


def _overwrite(path: Path, offset: int, line: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(line)
