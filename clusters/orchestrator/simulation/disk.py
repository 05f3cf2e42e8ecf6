"""A node's simulated disk: what is written, what is synced, and what a crash leaves."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import PurePath

from crosswind.clusters.machine.loop import VirtualLoop
from crosswind.clusters.orchestrator.simulation.draws import Draws
from crosswind.clusters.orchestrator.simulation.knobs import MS, Knobs
from crosswind.system.orchestrator.control_plane import wal
from crosswind.system.orchestrator.control_plane.wal_format import encode_frame, encode_header, restore
from crosswind.system.orchestrator.raft.records import Record, Recovered, Rewrite, Snapshot

Synced = Callable[[int], None]
SLOW_EVERY = 50
# An undamaged log is converted to bytes and read back at one boot in so many. At the others its records are
# used directly, which is faster.
READ_EVERY = 4
SLOW_TIMES = 10
# The longest sync on a disk that a fault makes slow.
SLOWEST_NS = 1_500 * MS
# One save of a snapshot in so many is slow, and takes up to this much longer.
SLOW_SAVE_EVERY = 3
SLOWEST_SAVE_NS = 3_000 * MS


@dataclass(slots=True)
class Frame:
    """One write to the log. `data` holds the encoded records, and is None until the bytes are needed."""

    records: list[Record]
    data: bytes | None = None


@dataclass(slots=True)
class _Batch:
    records: list[Record] = field(default_factory=list)
    mark: int = 0


class SimDisk:
    """A replica's simulated disk. It holds the log file, which survives crashes.

    As in the real log, all writes that are queued during a sync are made durable together by the next sync.
    Records are encoded only when the log is read back. The code that reads real logs then parses them.

    slow:       the factor by which syncs are slower than normal
    slow_syncs: how many syncs were slow
    fails:      whether the next sync fails
    snapshot:   the file with the newest snapshot
    saves:      whether a snapshot is being saved
    unsynced:   the records that are being written; a crash does not clear this attribute
    on_named:   called after a snapshot file has been renamed, and before the rename is synced
    """

    def __init__(self, loop: VirtualLoop, seed: int, cluster: str, node: str, knobs: Knobs) -> None:
        self.node = node
        self.slow = 1.0
        self.slow_syncs = 0
        self.fails = False
        self.frames: list[Frame] = []
        self.synced = 0
        self.directory_is_synced = False
        self.exists = False
        self.snapshot: Snapshot | None = None
        self.saves = False
        self.unsynced: Sequence[Record] = ()
        self.on_named: Callable[[], None] = lambda: None
        # The snapshot whose name survives the machine: the last one while the directory is not synced yet.
        self._named: Snapshot | None = None
        # The frames of the log that is being replaced, until the new one's name is synced.
        self._replaced: list[Frame] | None = None
        self._loop = loop
        self._cluster = cluster
        self._draws = Draws(seed, "disk", node)
        self._saves = Draws(seed, "saves", node)
        self._sync_ns = int(knobs.sync_ms * MS)
        self._samples_ns = [int(ms * MS) for ms in knobs.sync_samples_ms]
        self._tail = b""
        self._flipped = False
        self._boot = 0
        self._queue = _Batch()
        self._busy = False
        self._on_synced: Synced | None = None
        self._on_records: Callable[[Sequence[Record]], None] | None = None
        self._on_failure: Callable[[], None] | None = None
        self._on_snapshot: Callable[[Snapshot], None] | None = None

    def start(
        self,
        on_synced: Synced,
        on_records: Callable[[Sequence[Record]], None],
        on_failure: Callable[[], None],
        on_snapshot: Callable[[Snapshot], None] | None = None,
    ) -> None:
        """Set the functions to call after a sync.

        on_synced:  called with the mark (write position) up to which everything is synced
        on_records: called with the records that have become durable
        on_failure: called if the sync failed; nothing is written after that
        on_snapshot: called with each snapshot once it is durable
        """
        self._on_snapshot = on_snapshot
        self._on_synced = on_synced
        self._on_records = on_records
        self._on_failure = on_failure

    def write(self, records: Sequence[Record], mark: int) -> None:
        self._queue.records.extend(records)
        self._queue.mark = mark
        if not self._busy:
            self._begin()

    def save(self, index: int, term: int, encode: Callable[[], bytes]) -> None:
        """Save a snapshot as the real disk does: write and sync the file, rename it, and sync the directory.

        `encode` is called either at once or just before the write, because the real thread may do either. Some saves
        are made slow, to imitate a large state.
        """
        self.saves = True
        drawn = self._saves.bits()
        at_ns = self._loop.now_ns + self._sync_takes_ns()
        if drawn % SLOW_SAVE_EVERY == 0:
            at_ns += (drawn >> 32) * SLOWEST_SAVE_NS >> 32
        if drawn & 1:
            data = encode()
            encode = partial(bytes, data)
        self._loop.at(at_ns, self._write_snapshot, self._boot, index, term, encode)

    def _write_snapshot(self, boot: int, index: int, term: int, encode: Callable[[], bytes]) -> None:
        if boot == self._boot:
            self._rename(boot, Snapshot(index, term, encode()))

    def _rename(self, boot: int, snapshot: Snapshot) -> None:
        self.snapshot = snapshot
        self._loop.at(self._loop.now_ns + self._sync_takes_ns(), self._finish, boot, snapshot)
        self.on_named()

    def _finish(self, boot: int, snapshot: Snapshot) -> None:
        if boot != self._boot:
            return
        assert self._on_snapshot
        assert self._on_failure
        if self.fails:
            self._on_failure()
            return
        self._named = snapshot
        self.saves = False
        self._on_snapshot(snapshot)

    def recover(self) -> tuple[Recovered, str]:
        """Return the log's content, and a description of any incomplete write that was removed from its end.

        Create the log if there is none. Raises WalError if the log is not safe to use.
        """
        self._boot += 1
        path = PurePath(self.node, "wal.jsonl")
        if self._is_whole and self._draws.below(READ_EVERY):
            recovered = self._remembered()
            torn = ""
        else:
            data = self.data() if self.exists else None
            found = wal.recover(path, data, self.promised_bytes(), self._cluster, self.node, self.snapshot)
            if found is None:
                self.create()
            recovered, torn = (found.recovered, found.torn) if found else (Recovered(), "")
            self._tail = b""
        # The real log syncs what it has read back.
        self.synced = len(self.frames)
        self._named = self.snapshot
        rewrite = wal.settle(path, recovered, self.snapshot)
        if rewrite is not None:
            self.frames = [Frame([rewrite])]
            self.synced = 1
        return recovered, torn

    def restart_problem(self) -> str:
        """Return what would go wrong if the node restarted now, or "" if nothing would.

        This applies when a new snapshot exists beside the old log.
        """
        snapshot = self.snapshot
        assert snapshot is not None
        try:
            in_memory, on_disk = self._read_back(), self._read_back()
            contains = on_disk.log.term_at(snapshot.index) == snapshot.term
            last = on_disk.log.last_index if contains else snapshot.index
            rewrite = wal.settle(PurePath(self.node, "wal.jsonl"), in_memory, snapshot)
            if rewrite is not None:
                restore(on_disk, rewrite)
        except Exception as error:  # whatever it is, it would end the node
            return f"it would end with: {error}"
        if in_memory.state != on_disk.state:
            return f"its disk would have {on_disk.state}, not {in_memory.state}"
        for log, where in ((in_memory.log, "its log"), (on_disk.log, "the log on its disk")):
            if log.last_index != last or log.term_at(snapshot.index) != snapshot.term:
                return f"{where} would end with entry {log.last_index} of term {log.last_term}, not with entry {last}"
        return ""

    def _read_back(self) -> Recovered:
        """Return what the log contains now, without the snapshot."""
        return self._remembered()

    @property
    def _is_whole(self) -> bool:
        """Tell whether the log file exists, and has neither a torn end nor a flipped bit."""
        return self.exists and not self._tail and not self._flipped

    def _remembered(self) -> Recovered:
        """Return the state that recovery would produce. Use the records in memory instead of parsing the log file."""
        recovered = Recovered()
        for frame in self.frames:
            for record in frame.records:
                restore(recovered, record)
        return recovered

    def create(self) -> None:
        self.exists = True
        self.frames = []
        self.synced = 0
        self.sync_directory()

    def sync_directory(self) -> None:
        """Make the log's name durable."""
        self.directory_is_synced = True

    def crash(self, *, lose_unsynced: bool) -> int:
        """Simulate a process crash, or a power failure if `lose_unsynced` is true. Return the number of lost bytes."""
        replaced = self._replaced
        self._forget()
        if not lose_unsynced:
            return 0
        if not self.directory_is_synced:
            lost_bytes = len(self.data())
            self.exists = False
            self.frames = []
            self.synced = 0
            self._tail = b""
            self.snapshot = self._named = None
            return lost_bytes
        if self.snapshot is not self._named and self._draws.below(2):
            self.snapshot = self._named
        if replaced is not None and self._draws.below(2):
            self.frames = replaced
            self.synced = len(replaced)
        lost = self.frames[self.synced :]
        kept = self._draws.below(len(lost) + 1) if lost else 0
        del self.frames[self.synced + kept :]
        lost_bytes = sum(len(self._bytes_of(frame, self.synced + n)) for n, frame in enumerate(lost[kept:]))
        if lost[kept:]:
            torn = self._bytes_of(lost[kept], self.synced + kept)
            self._tail = torn[: self._draws.below(len(torn))]
        return lost_bytes

    def _forget(self) -> None:
        """Forget the process's queue and its pending sync."""
        self._queue = _Batch()
        self._busy = False
        self._boot = self._boot + 1
        self.fails = self.saves = False
        self._replaced = None

    def close(self) -> None:
        """Release the disk's resources. Idempotent."""

    def flip(self, pick: float) -> int | None:
        """Flip one bit of a synced record. Return the frame's number, or None if nothing is synced."""
        if not self.synced:
            return None
        at = int(pick * self.synced)
        data = bytearray(self._bytes_of(self.frames[at], at))
        data[self._place(data)] ^= 1
        self.frames[at].data = bytes(data)
        self._flipped = True
        return at + 1

    def _place(self, data: bytearray) -> int:
        """Return the index of the byte to corrupt. It is usually a digit, so that the records can still be parsed."""
        start = max(0, data.find(b'"records"'))
        digits = [place for place in range(start, len(data)) if chr(data[place]).isdigit()]
        if digits and self._draws.below(READ_EVERY):
            return digits[self._draws.below(len(digits))]
        return self._draws.between(start, len(data) - 3)

    def mend(self, number: int) -> None:
        """Undo `flip` for the frame with this number."""
        if number <= len(self.frames):
            self.frames[number - 1].data = None
        self._flipped = False

    def data(self) -> bytes:
        """Return the file's bytes."""
        frames = [self._bytes_of(frame, number) for number, frame in enumerate(self.frames)]
        return b"".join([encode_header(self._cluster, self.node), *frames, self._tail])

    def promised_bytes(self) -> int:
        """Return how many bytes of the file are synced."""
        if not self.exists or not self.directory_is_synced:
            return 0
        frames = self.frames[: self.synced]
        header = len(encode_header(self._cluster, self.node))
        return header + sum(len(self._bytes_of(frame, number)) for number, frame in enumerate(frames))

    def _begin(self) -> None:
        """Write the queued records and start a sync."""
        batch = self._queue
        self._queue = _Batch()
        self._busy = True
        self.unsynced = batch.records
        batch.mark = self._put(batch.records, batch.mark)
        self._loop.at(self._loop.now_ns + self._sync_takes_ns(), self._end, self._boot, batch)

    def _end(self, boot: int, batch: _Batch) -> None:
        if boot != self._boot:
            return
        assert self._on_synced
        assert self._on_records
        assert self._on_failure
        if self.fails:
            self._on_failure()
            return
        self._note_synced()
        self._busy = False
        self.unsynced = ()
        self._on_records(batch.records)
        if self._queue.records:
            self._begin()
        self._on_synced(batch.mark)

    def _put(self, records: list[Record], mark: int) -> int:
        """Write records to the log file without a sync, and return `mark`, the position of the last record.

        A Rewrite record starts a new file, which is synced before it replaces the old file.
        """
        rewrites = [place for place, record in enumerate(records) if isinstance(record, Rewrite)]
        if rewrites:
            self._replaced = self.frames
            self.frames = [Frame(records[rewrites[-1] :])]
            self.synced = 1
        else:
            self.frames.append(Frame(records))
        return mark

    def _note_synced(self) -> None:
        """Mark everything in the file as synced."""
        self.synced = len(self.frames)
        self._replaced = None

    def _sync_takes_ns(self) -> int:
        """Draw the duration of a sync: from half to twice the usual duration, and sometimes ten times as long."""
        drawn = self._draws.bits()
        if self._samples_ns:
            takes_ns = self._samples_ns[drawn % len(self._samples_ns)]
        else:
            times = SLOW_TIMES if drawn % SLOW_EVERY == 0 else 1.0
            takes_ns = int(self._sync_ns * times * (0.5 + 1.5 * ((drawn >> 32) / (1 << 32))))
        if self.slow <= 1:
            return takes_ns
        self.slow_syncs += 1
        return max(takes_ns, min(int(takes_ns * self.slow), SLOWEST_NS))

    def _bytes_of(self, frame: Frame, number: int) -> bytes:
        if frame.data is None:
            frame.data = encode_frame(number + 1, frame.records)
        return frame.data
