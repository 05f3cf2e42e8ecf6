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
# One sync in SLOW_EVERY takes SLOW_TIMES as long as usual.
SLOW_EVERY = 50
SLOW_TIMES = 10
# An undamaged log is converted to bytes and read back at one boot in so many. At the others its records are
# used directly, which is faster.
READ_EVERY = 4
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
    """The records that one sync makes durable. `mark` is the write position of the last one."""

    records: list[Record] = field(default_factory=list)
    mark: int = 0


class SimDisk:
    """A replica's simulated disk. It holds the log file, which survives crashes.

    As in the real log, all writes that are queued during a sync are made durable together by the next sync.
    Records are encoded only when the log is read back. The code that reads real logs then parses them.

    synced:     how many of the `frames` are synced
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
        # The snapshot that would survive a power failure. It is the previous one until the directory is synced.
        self._durable_snapshot: Snapshot | None = None
        # The frames of the log that is being replaced, until the new one's name is synced.
        self._replaced_frames: list[Frame] | None = None
        self._loop = loop
        self._cluster = cluster
        self._draws = Draws(seed, "disk", node)
        self._save_draws = Draws(seed, "saves", node)
        self._sync_ns = int(knobs.sync_ms * MS)
        self._samples_ns = [int(ms * MS) for ms in knobs.sync_samples_ms]
        self._torn_tail = b""
        self._flipped = False
        # This changes at each crash and start, so that the events of an earlier process can be ignored.
        self._boot = 0
        self._queue = _Batch()
        self._is_syncing = False
        self._stalls_syncs = False
        self._syncs_before_stall = 0
        self._stalled_batch: _Batch | None = None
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
        if not self._is_syncing:
            self._begin_sync()

    def stall_syncs(self, after: int = 0) -> None:
        """Let so many of the log's syncs end, and keep the next one from ending until `resume_syncs`."""
        self._stalls_syncs = True
        self._syncs_before_stall = after

    @property
    def has_stalled_sync(self) -> bool:
        return self._stalled_batch is not None

    def resume_syncs(self) -> None:
        self._stalls_syncs = False
        if self._stalled_batch is not None:
            self._schedule_end_of_sync(self._stalled_batch)
            self._stalled_batch = None

    def save(self, index: int, term: int, encode: Callable[[], bytes]) -> None:
        """Save a snapshot as the real disk does: write and sync the file, rename it, and sync the directory.

        `encode` is called either at once or just before the write, because the real thread may do either. Some saves
        are made slow, to imitate a large state.
        """
        self.saves = True
        # A single draw of 64 bits decides three things: whether the save is slow, how much longer it then takes, and
        # whether the state is encoded at once.
        random_bits = self._save_draws.bits()
        at_ns = self._loop.now_ns + self._draw_sync_ns()
        if random_bits % SLOW_SAVE_EVERY == 0:
            # The upper 32 bits are a fraction of the longest delay.
            at_ns += ((random_bits >> 32) * SLOWEST_SAVE_NS) >> 32
        encodes_at_once = random_bits & 1
        if encodes_at_once:
            data = encode()
            encode = partial(bytes, data)  # From now on, `encode` only returns the finished bytes.
        self._loop.at(at_ns, self._write_snapshot, self._boot, index, term, encode)

    def _write_snapshot(self, boot: int, index: int, term: int, encode: Callable[[], bytes]) -> None:
        if boot == self._boot:
            self._rename(boot, Snapshot(index, term, encode()))

    def _rename(self, boot: int, snapshot: Snapshot) -> None:
        self.snapshot = snapshot
        self._loop.at(self._loop.now_ns + self._draw_sync_ns(), self._finish_save, boot, snapshot)
        self.on_named()

    def _finish_save(self, boot: int, snapshot: Snapshot) -> None:
        if boot != self._boot:
            return
        assert self._on_snapshot
        assert self._on_failure
        if self.fails:
            self._on_failure()
            return
        self._durable_snapshot = snapshot
        self.saves = False
        self._on_snapshot(snapshot)

    def recover(self) -> tuple[Recovered, str]:
        """Return the log's content, and a description of any incomplete write that was removed from its end.

        Create the log if there is none. Raises WalError if the log is not safe to use.
        """
        self._boot += 1
        path = PurePath(self.node, "wal.jsonl")
        # Parsing is slow, so an undamaged log is parsed at only one boot in READ_EVERY.
        if self._is_undamaged and self._draws.below(READ_EVERY) != 0:
            recovered = self._replay_frames()
            torn = ""
        else:
            recovered, torn = self._parse_file(path)

        # The real log syncs what it has read back.
        self.synced = len(self.frames)
        self._durable_snapshot = self.snapshot

        # If the log does not fit the snapshot, `settle` returns a Rewrite record, which replaces the whole log.
        rewrite = wal.settle(path, recovered, self.snapshot)
        if rewrite is not None:
            self.frames = [Frame([rewrite])]
            self.synced = 1
        return recovered, torn

    def _parse_file(self, path: PurePath) -> tuple[Recovered, str]:
        """Do the work of `recover` with the real log's parser, which also removes a torn write from the end."""
        data = self.data() if self.exists else None
        parsed = wal.recover(path, data, self.promised_bytes(), self._cluster, self.node, self.snapshot)
        self._torn_tail = b""
        if parsed is None:
            self.create()
            return Recovered(), ""
        return parsed.recovered, parsed.torn

    def restart_problem(self) -> str:
        """Return what would go wrong if the node restarted now, or "" if nothing would.

        Call this at the moment when a new snapshot file exists, but the log has not yet been shortened.
        """
        snapshot = self.snapshot
        assert snapshot is not None
        try:
            # Imitate a restart on two copies of the log: one becomes the node's memory, the other its disk.
            in_memory = self._read_back()
            on_disk = self._read_back()
            # If the log has the snapshot's last entry, it keeps the entries after it. Otherwise the whole log is
            # discarded (Raft, 7).
            log_continues_snapshot = on_disk.log.term_at(snapshot.index) == snapshot.term
            expected_last = on_disk.log.last_index if log_continues_snapshot else snapshot.index
            # `settle` fits the log in memory to the snapshot, and returns the record to write to the disk, if any.
            rewrite = wal.settle(PurePath(self.node, "wal.jsonl"), in_memory, snapshot)
            if rewrite is not None:
                restore(on_disk, rewrite)
        except Exception as error:  # Any exception would end the node.
            return f"it would end with: {error}"

        # After the restart, both copies must have the same term and vote, and must fit the snapshot.
        if in_memory.state != on_disk.state:
            return f"its disk would have {on_disk.state}, not {in_memory.state}"
        for log, label in ((in_memory.log, "its log"), (on_disk.log, "the log on its disk")):
            if log.last_index != expected_last or log.term_at(snapshot.index) != snapshot.term:
                return (
                    f"{label} would end with entry {log.last_index} of term {log.last_term},"
                    f" not with entry {expected_last}"
                )
        return ""

    def _read_back(self) -> Recovered:
        """Return what the log contains now, without the snapshot."""
        return self._replay_frames()

    @property
    def _is_undamaged(self) -> bool:
        """Tell whether the log file exists, and has neither a torn end nor a flipped bit."""
        return self.exists and not self._torn_tail and not self._flipped

    def _replay_frames(self) -> Recovered:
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
        replaced_frames = self._replaced_frames  # Keep them, because the next call clears the attribute.
        self._drop_pending_work()
        if not lose_unsynced:
            return 0

        if not self.directory_is_synced:
            # The names of the files were never durable, so everything is lost.
            lost_bytes = len(self.data())
            self.exists = False
            self.frames = []
            self.synced = 0
            self._torn_tail = b""
            self.snapshot = self._durable_snapshot = None
            return lost_bytes

        # A new snapshot and a rewritten log are each put in place by a rename. If that rename is not synced yet, the
        # power failure undoes it in half of the cases.
        if self.snapshot is not self._durable_snapshot and self._draws.below(2):
            self.snapshot = self._durable_snapshot
        if replaced_frames is not None and self._draws.below(2):
            self.frames = replaced_frames
            self.synced = len(replaced_frames)
        return self._lose_unsynced_frames()

    def _lose_unsynced_frames(self) -> int:
        """Lose a random number of the last unsynced frames, and leave a torn write. Return the lost frames' size."""
        unsynced_count = len(self.frames[self.synced :])
        surviving_count = self._draws.below(unsynced_count + 1) if unsynced_count else 0
        if self._stalls_syncs:
            surviving_count = 0  # As on the disks of real nodes, a scenario relies on this loss.
        first_lost = self.synced + surviving_count
        lost_frames = self.frames[first_lost:]
        del self.frames[first_lost:]

        lost_bytes = sum(
            len(self._bytes_of(frame, number)) for number, frame in enumerate(lost_frames, start=first_lost)
        )
        if lost_frames:
            # The beginning of the first lost frame stays, as a torn write.
            torn = self._bytes_of(lost_frames[0], first_lost)
            self._torn_tail = torn[: self._draws.below(len(torn))]
        return lost_bytes

    def _drop_pending_work(self) -> None:
        """Forget the process's queue and its pending sync."""
        self._queue = _Batch()
        self._is_syncing = False
        self._stalled_batch = None
        self._boot += 1
        self.fails = self.saves = False
        self._replaced_frames = None

    def close(self) -> None:
        """Release the disk's resources. Idempotent."""

    def flip(self, pick: float) -> int | None:
        """Flip one bit of a synced record. Return the frame's number, or None if nothing is synced."""
        if not self.synced:
            return None
        index = int(pick * self.synced)
        data = bytearray(self._bytes_of(self.frames[index], index))
        data[self._byte_to_flip(data)] ^= 1
        self.frames[index].data = bytes(data)
        self._flipped = True
        return index + 1

    def _byte_to_flip(self, data: bytearray) -> int:
        """Return the index of the byte to corrupt. It is usually a digit, so that the records can still be parsed."""
        start = max(0, data.find(b'"records"'))
        digits = [offset for offset in range(start, len(data)) if chr(data[offset]).isdigit()]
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
        return b"".join([encode_header(self._cluster, self.node), *frames, self._torn_tail])

    def promised_bytes(self) -> int:
        """Return how many bytes of the file are synced."""
        if not self.exists or not self.directory_is_synced:
            return 0
        frames = self.frames[: self.synced]
        header = len(encode_header(self._cluster, self.node))
        return header + sum(len(self._bytes_of(frame, number)) for number, frame in enumerate(frames))

    def _begin_sync(self) -> None:
        """Write the queued records and start a sync."""
        batch = self._queue
        self._queue = _Batch()
        self._is_syncing = True
        self.unsynced = batch.records
        batch.mark = self._write_records(batch.records, batch.mark)
        if self._stalls_syncs and self._syncs_before_stall == 0:
            self._stalled_batch = batch
        else:
            self._syncs_before_stall = max(0, self._syncs_before_stall - 1)
            self._schedule_end_of_sync(batch)

    def _schedule_end_of_sync(self, batch: _Batch) -> None:
        self._loop.at(self._loop.now_ns + self._draw_sync_ns(), self._end_sync, self._boot, batch)

    def _end_sync(self, boot: int, batch: _Batch) -> None:
        """Finish a sync: report its records as durable, or report its failure. Begin the next sync if writes wait."""
        # A sync that began before a crash belongs to an earlier process, and is ignored.
        if boot != self._boot:
            return
        assert self._on_synced
        assert self._on_records
        assert self._on_failure
        if self.fails:
            self._on_failure()
            return
        self._note_synced()
        self._is_syncing = False
        self.unsynced = ()
        self._on_records(batch.records)
        if self._queue.records:
            self._begin_sync()
        self._on_synced(batch.mark)

    def _write_records(self, records: list[Record], mark: int) -> int:
        """Write records to the log file without a sync, and return `mark`, the position of the last record.

        A Rewrite record starts a new file, which is synced before it replaces the old file.
        """
        rewrites = [index for index, record in enumerate(records) if isinstance(record, Rewrite)]
        if rewrites:
            self._replaced_frames = self.frames
            self.frames = [Frame(records[rewrites[-1] :])]
            self.synced = 1
        else:
            self.frames.append(Frame(records))
        return mark

    def _note_synced(self) -> None:
        """Mark everything in the file as synced."""
        self.synced = len(self.frames)
        self._replaced_frames = None

    def _draw_sync_ns(self) -> int:
        """Draw the duration of a sync: from half to twice the usual duration, and sometimes ten times as long."""
        random_bits = self._draws.bits()
        if self._samples_ns:
            takes_ns = self._samples_ns[random_bits % len(self._samples_ns)]
        else:
            factor = SLOW_TIMES if random_bits % SLOW_EVERY == 0 else 1.0
            fraction = (random_bits >> 32) / (1 << 32)
            takes_ns = int(self._sync_ns * factor * (0.5 + 1.5 * fraction))
        if self.slow <= 1:
            return takes_ns
        self.slow_syncs += 1
        return max(takes_ns, min(int(takes_ns * self.slow), SLOWEST_NS))

    def _bytes_of(self, frame: Frame, number: int) -> bytes:
        if frame.data is None:
            frame.data = encode_frame(number + 1, frame.records)
        return frame.data
