"""The drill of a node's files: each write and each sync fails once, a write is torn, and the event log fills up.

A simulated disk that fails ends its node by itself, so the real code never sees the error there.
"""

from __future__ import annotations

import contextlib
import errno
import itertools
import json
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random
from typing import Any
from unittest import mock

from crosswind.clusters.machine.scratch import temporary
from crosswind.clusters.orchestrator.simulation.drills.expect import DrillError, expect_equal
from crosswind.system.orchestrator.control_plane.events import EventFile
from crosswind.system.orchestrator.control_plane.wal import Wal
from crosswind.system.orchestrator.raft.records import HardState, Rewrite

TASKS: dict[str, Callable[[Wal], None]] = {
    "writes a record": lambda wal: wal.write([HardState(1, None)], 1),
    "replaces its log": lambda wal: wal.write([Rewrite(0, 0, HardState(1, None), ())], 1),
    "saves a snapshot": lambda wal: wal.save(1, 1, lambda: b"state"),
}
# Files as release 0.6.0 wrote them. A run reads only what the same code has written, so it misses a changed format.
RELEASED_FILES = {
    "snapshot.jsonl": (
        b'{"format":"crosswind-snapshot","version":1,"cluster":"drill","node":"node","index":1,"term":1,'
        b'"digest":"6640127e76bb1e26","crc32":"5af64b3e"}\n["ticks",0]'
    ),
    "wal.jsonl": (
        b'{"format":"crosswind-wal","version":1,"cluster":"drill","node":"node"}\n'
        b'{"frame":1,"count":1,"crc32":"44bea7df","records":[{"base_index":1,"base_term":1,"entries":'
        b'[{"command":"\\u00e9","index":2,"kind":"command","term":2,"type":"append"}],'
        b'"term":2,"type":"rewrite","voted_for":"peer"}]}\n'
    ),
}


def drill(rng: Random) -> None:
    """Raise DrillError if the node overlooks an error of its disk, or loses its recent events."""
    with temporary(in_memory=True) as scratch:
        for task in TASKS:
            for number in itertools.count():
                if not _fail_one_call(Path(scratch, f"{task} {number}"), task, number):
                    break
        _tear_writes(Path(scratch, "torn"), rng)
        _open_released_files(Path(scratch, "released"))
        _fill_event_log(Path(scratch))


def _fail_one_call(directory: Path, task: str, number: int) -> bool:
    """Carry out a task while the disk call of this number fails. Return whether the task got as far as that call."""
    durable: list[object] = []
    errors: list[BaseException] = []
    wal = Wal(directory, cluster="drill", node="node")
    with _failing_call(directory, number) as failed_calls:
        wal.start(durable.append, errors.append, on_snapshot=durable.append)
        TASKS[task](wal)
        wal.close(timeout_s=60)  # This waits for the log's threads.

    if failed_calls and (durable or not errors):
        raise DrillError(f"a node that {task} goes on although {failed_calls[0]} has failed with EIO")
    if errors and not failed_calls:
        raise errors[0]
    return bool(failed_calls)


@contextlib.contextmanager
def _failing_call(directory: Path, number: int) -> Iterator[list[str]]:
    """Fail one call on a directory or its files. Yield a list that gets the name of that call."""
    failed_calls: list[str] = []
    numbers = itertools.count()

    def failing(real_call: Callable[..., Any]) -> Callable[..., Any]:
        def call(fd: int, *arguments: object) -> Any:
            paths = (directory, *directory.iterdir())
            is_ours = any(os.path.samestat(os.fstat(fd), path.stat()) for path in paths)
            if is_ours and next(numbers) == number:
                failed_calls.append(real_call.__name__)
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            return real_call(fd, *arguments)

        return call

    with mock.patch.multiple(
        os, write=failing(os.write), fsync=failing(os.fsync), fdatasync=failing(os.fdatasync)
    ):
        yield failed_calls


def _tear_writes(directory: Path, rng: Random) -> None:
    """Tear the last write, in each way in turn. Only a second start shows whether the first has cleaned up."""
    tears: list[Callable[[bytes], bytes]] = [
        lambda frame: frame[: rng.randrange(1, len(frame))],
        lambda frame: frame[:-1],
        lambda frame: bytes(len(frame)),
        lambda frame: b"",
    ]
    log = directory / "wal.jsonl"
    for term, tear in enumerate(tears):
        with contextlib.closing(Wal(directory, cluster="drill", node="node")) as wal:
            expect_equal("a node's term after a torn write", wal.recovered.state.term, term)
            wal.write([HardState(term + 1, None)], 1)
            wal.write_queued()
            wal.sync(wal.length_bytes)
            synced = log.read_bytes()
            wal.write([HardState(term + 2, None)], 2)
            wal.write_queued()
        log.write_bytes(synced + tear(log.read_bytes()[len(synced) :]))


def _open_released_files(directory: Path) -> None:
    directory.mkdir()
    for name, content in RELEASED_FILES.items():
        (directory / name).write_bytes(content)
    with contextlib.closing(Wal(directory, cluster="drill", node="node")) as wal:
        expect_equal("the vote in a log of an earlier release", wal.recovered.state, HardState(2, "peer"))
        expect_equal("a command in a log of an earlier release", wal.recovered.log[2].command.decode(), "é")


def _fill_event_log(directory: Path) -> None:
    """Write more events than a node in `make sim-up` keeps, in two boots. The nodes of a test keep all."""
    for boot in (1, 2):
        events = EventFile(directory, cluster="drill", node="node", now_ns=lambda: 0, recent_bytes=300)
        for term in range(20):
            events.write("term", term=term)
            events.flush()
        events.close()

        files = (directory / "events.old", directory / f"events-{boot:04d}.jsonl")
        terms = [json.loads(line)["term"] for file in files for line in file.read_text().splitlines()]
        expect_equal("the end of a full event log", terms[-3:], [17, 18, 19])
        expect_equal("whether a full event log keeps its first event", 0 in terms, False)
