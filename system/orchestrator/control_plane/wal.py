"""The write-ahead log on a real disk.

A thread writes and syncs, because fdatasync sometimes takes more than 100 ms and heartbeats must not wait.
All records that are queued during a sync become one frame (wal_format.py).
"""

from __future__ import annotations

import contextlib
import fcntl
import mmap
import os
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path, PurePath

from crosswind.system.orchestrator.control_plane.snapshot_file import read_snapshot, write_snapshot
from crosswind.system.orchestrator.control_plane.wal_format import (
    Replay,
    WalError,
    encode_frame,
    encode_header,
    replay,
)
from crosswind.system.orchestrator.raft.records import Record, Recovered, Rewrite, Snapshot

__all__ = ["Wal", "WalError"]

# The value in wal.synced while the log is being replaced.
REPLACING = 2**64 - 1


class Wal:
    """One node's log. Opening it locks the directory, reads the log, and removes a torn write at its end.

    directory/wal.jsonl       the log
    directory/snapshot.jsonl  the newest snapshot (snapshot_file.py)
    directory/wal.synced  8 bytes, little-endian: how many bytes of wal.jsonl are synced. The file survives
                          kill -9, so a test can discard what a crash of the machine would have lost.
                          While the log is being replaced, all bits are set: the old and the new log are both synced.

    Raises WalError if the log must not be used, OSError if the directory cannot be used.
    """

    def __init__(self, directory: Path, *, cluster: str, node: str) -> None:
        """Lock the directory, recover the log and the snapshot, and open the log for writing. Raises WalError."""
        self._cluster = cluster
        self._node = node
        directory.mkdir(parents=True, exist_ok=True)
        # If a step fails, `cleanup` closes the files that are open by then. If all steps succeed, `pop_all` moves the
        # files to `_opened`, and they stay open until `close` is called.
        with contextlib.ExitStack() as cleanup:
            self._directory = directory
            self._directory_fd = _lock(directory)
            cleanup.callback(os.close, self._directory_fd)

            path = directory / "wal.jsonl"
            self._path = path
            # A separate file records how much of the log was synced. A log that is shorter has lost data.
            promised_bytes = _read_synced(directory)
            data = path.read_bytes() if path.exists() else None
            snapshot = read_snapshot(directory, cluster=cluster, node=node)
            replayed = recover(path, data, promised_bytes, cluster, node, snapshot)
            # At the node's first start there is no log yet, so create an empty one.
            if replayed is None:
                self._create(path, b"")
                replayed = replay(path, path.read_bytes(), cluster, node)

            self._fd = _open_log(path)
            # The callback is a lambda, because `_replace` changes the descriptor.
            cleanup.callback(lambda: os.close(self._fd))
            self._build_on(replayed)
            self._synced = cleanup.enter_context(_map_synced(directory))
            # If the node crashed while it installed a snapshot, the snapshot is newer than the log. Then `settle`
            # returns a Rewrite record, with which the log is replaced at the end of this method.
            rewrite = settle(path, replayed.recovered, snapshot)
            self._opened = cleanup.pop_all()

        self.recovered: Recovered = replayed.recovered
        # A description of the torn end that was removed; "" if there was none.
        self.torn: str = replayed.torn
        self._frames = replayed.frames
        self.length_bytes = replayed.good_bytes
        self._store_synced(self.length_bytes)
        self._queue: list[tuple[Sequence[Record], int]] = []
        self._changed = threading.Condition()
        self._closing = False
        self._thread: threading.Thread | None = None
        self._saver: threading.Thread | None = None
        self._on_sync: Callable[[float], None] | None = None

        if rewrite is not None:
            self._replace([rewrite])
            self._store_synced(self.length_bytes)

    def start(
        self,
        on_durable: Callable[[int], None],
        on_failure: Callable[[BaseException], None],
        on_sync: Callable[[float], None] | None = None,
        on_snapshot: Callable[[Snapshot], None] | None = None,
    ) -> None:
        """Start the writer thread. The callbacks below run on other threads, not on the caller's thread.

        on_durable: gets a record's number (its mark) once that record and all earlier records are synced
        on_failure: gets the exception if writing fails; nothing is written after that
        on_sync:    gets the duration of each sync, in seconds
        on_snapshot: gets each snapshot once it is durable
        """
        self._on_sync = on_sync
        self._on_snapshot = on_snapshot
        self._on_failure = on_failure
        self._thread = threading.Thread(
            target=self._run, args=(on_durable, on_failure), name="wal", daemon=True
        )
        self._thread.start()

    def write(self, records: Sequence[Record], mark: int) -> None:
        """Queue records for writing, and return at once. `mark` is the sequence number of the last record."""
        with self._changed:
            self._queue.append((records, mark))
            self._changed.notify()

    def save(self, index: int, term: int, encode: Callable[[], bytes]) -> None:
        """Save a snapshot in a thread of its own, so that the log need not wait. Return at once."""
        self._saver = threading.Thread(
            target=self._save, args=(index, term, encode), name="snapshot", daemon=True
        )
        self._saver.start()

    def _save(self, index: int, term: int, encode: Callable[[], bytes]) -> None:
        try:
            snapshot = self.save_now(Snapshot(index, term, encode()))
        except Exception as error:
            self._on_failure(error)
        else:
            if self._on_snapshot and not self._closing:
                self._on_snapshot(snapshot)

    def save_now(self, snapshot: Snapshot) -> Snapshot:
        """Save a snapshot. Return it once it is durable."""
        write_snapshot(self._directory, snapshot, cluster=self._cluster, node=self._node)
        return snapshot

    def write_queued(self) -> int:
        """Write all queued records as one frame, and return the last record's sequence number. `sync` must follow.
        Only the writer thread calls this method, and only if the queue is not empty.
        """
        with self._changed:
            batch = self._queue
            self._queue = []
        records = [record for queued_records, _ in batch for record in queued_records]
        # A Rewrite holds the whole log, so it makes all earlier records obsolete.
        rewrite_indices = [index for index, record in enumerate(records) if isinstance(record, Rewrite)]
        if rewrite_indices:
            self._replace(records[rewrite_indices[-1] :])
        else:
            self._write_frame(records)
        _, last_mark = batch[-1]
        return last_mark

    def sync(self, length_bytes: int) -> None:
        """Sync the log, then store length_bytes in wal.synced."""
        os.fdatasync(self._fd)
        self._store_synced(length_bytes)

    def close(self, timeout_s: float = 5.0) -> None:
        """Write and sync what is queued, then unlock the directory."""
        with self._changed:
            self._closing = True
            self._changed.notify()
        for thread in (self._saver, self._thread):
            if thread:
                thread.join(timeout_s)
                if thread.is_alive():
                    return  # the disk hangs; the thread ends with the process
        self._opened.close()

    def _run(self, on_durable: Callable[[int], None], on_failure: Callable[[BaseException], None]) -> None:
        try:
            while self._wait():
                mark = self.write_queued()
                started_s = time.perf_counter()
                self.sync(self.length_bytes)
                if self._on_sync:
                    self._on_sync(time.perf_counter() - started_s)
                on_durable(mark)
        except Exception as error:
            # Never retry: after a failed fsync the kernel may have dropped the data and marked it clean.
            on_failure(error)

    def _wait(self) -> bool:
        """Wait until records are queued, and return True. Return False if the log is closing and none are left."""
        with self._changed:
            while not self._queue and not self._closing:
                self._changed.wait()
            return bool(self._queue)

    def _write_frame(self, records: Sequence[Record]) -> None:
        frame = encode_frame(self._frames + 1, records)
        unwritten = memoryview(frame)
        while unwritten:
            written_bytes = os.write(self._fd, unwritten)
            unwritten = unwritten[written_bytes:]
        self._frames += 1
        self.length_bytes += len(frame)

    def _replace(self, records: Sequence[Record]) -> None:
        """Replace the log with a new file that holds `records` in one frame. The first record must be a Rewrite."""
        frame = encode_frame(1, records)
        # A crash during the replacement leaves the old log or the new one, so no single length would be right.
        self._store_synced(REPLACING)
        self._synced.flush()
        self._create(self._path, frame)
        os.close(self._fd)
        self._fd = _open_log(self._path)
        self._frames = 1
        self.length_bytes = os.fstat(self._fd).st_size

    def _create(self, path: Path, frames: bytes) -> None:
        """Create the log file. It is synced under a temporary name first, so the log is never incomplete."""
        draft = path.with_suffix(".new")
        with draft.open("wb") as file:
            file.write(encode_header(self._cluster, self._node) + frames)
            file.flush()
            os.fsync(file.fileno())
        draft.rename(path)
        os.fsync(self._directory_fd)

    def _build_on(self, replayed: Replay) -> None:
        """Prepare the recovered log for appending: remove its torn end, and make the rest durable."""
        if replayed.torn:
            os.ftruncate(self._fd, replayed.good_bytes)
        # The last process may have been killed before it synced what is read back here.
        os.fsync(self._fd)
        os.fsync(self._directory_fd)

    def _store_synced(self, length_bytes: int) -> None:
        self._synced[:] = length_bytes.to_bytes(8, "little")  # one copy of 8 bytes, so never half written


def recover(
    path: PurePath,
    data: bytes | None,
    promised_bytes: int,
    cluster: str,
    node: str,
    snapshot: Snapshot | None = None,
) -> Replay | None:
    """Parse and verify the log after a restart. Return None if there is no log yet.

    data:           the log's bytes, or None if there is no file
    promised_bytes: the length that was synced before the restart

    Raises WalError if the log must not be used.
    """
    if data is None:
        if promised_bytes:
            raise WalError(path, 1, 0, f"the log is missing, though {promised_bytes} bytes of it were synced")
        if snapshot is not None:
            raise WalError(path, 1, 0, "the log is missing, though there is a snapshot")
        return None
    replayed = replay(path, data, cluster, node)
    if replayed.good_bytes < promised_bytes:
        problem = f"the log ends here, though {promised_bytes} bytes of it were synced"
        line = replayed.frames + 2  # the line after the header and the complete frames
        raise WalError(path, line, replayed.good_bytes, problem)
    return replayed


def settle(path: PurePath, recovered: Recovered, snapshot: Snapshot | None) -> Rewrite | None:
    """Reconcile the recovered log with the snapshot. Return a Rewrite record if the log must be replaced, else None.

    See Recovered.settle. Raises WalError if entries are missing.
    """
    recovered.snapshot = snapshot
    try:
        return recovered.settle()
    except ValueError as error:
        raise WalError(path, 2, 0, str(error)) from None


def _open_log(path: Path) -> int:
    return os.open(path, os.O_RDWR | os.O_APPEND | os.O_CLOEXEC)


def _lock(directory: Path) -> int:
    """Lock the directory so that no other process can use it. Return the file descriptor that holds the lock."""
    fd = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(fd)
        remedy = "stop that process, or set another DATA_DIR for this node"
        raise WalError(directory / "wal.jsonl", 1, 0, "another process is using this log", remedy) from None
    return fd


def _read_synced(directory: Path) -> int:
    """Return the log's synced length in bytes, as stored in wal.synced. Return 0 if that file is missing or partial."""
    try:
        content = (directory / "wal.synced").read_bytes()
    except FileNotFoundError:
        return 0
    synced_bytes = int.from_bytes(content, "little") if len(content) == 8 else 0
    return 0 if synced_bytes == REPLACING else synced_bytes


def _map_synced(directory: Path) -> mmap.mmap:
    fd = os.open(directory / "wal.synced", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
    try:
        os.ftruncate(fd, 8)
        return mmap.mmap(fd, 8)
    finally:
        os.close(fd)
