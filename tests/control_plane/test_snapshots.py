"""Snapshots on a real disk and between real processes."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from crosswind.system.orchestrator.client import Append, Read
from crosswind.system.orchestrator.control_plane.snapshot_file import read_snapshot, write_snapshot
from crosswind.system.orchestrator.control_plane.wal import REPLACING, Wal, WalError
from crosswind.system.orchestrator.raft.log import EntryKind, LogEntry
from crosswind.system.orchestrator.raft.records import Append as Appended
from crosswind.system.orchestrator.raft.records import HardState, Record, Rewrite, Snapshot
from tests.control_plane.nodes import Nodes, wait_for, wait_for_async

STATE = HardState(3, "n")


def entry(index: int) -> LogEntry:
    return LogEntry(index, 2, EntryKind.COMMAND, b"%d" % index)


def open_wal(directory: Path) -> Wal:
    return Wal(directory, cluster="c", node="n")


def write(wal: Wal, *records: Record) -> None:
    wal.write(records, len(records))
    wal.write_queued()
    wal.sync(wal.length_bytes)


def test_a_shortened_log_and_its_snapshot_are_read_back(tmp_path: Path) -> None:
    wal = open_wal(tmp_path)
    write(wal, STATE, *(Appended(entry(index)) for index in range(1, 1001)))
    long = (tmp_path / "wal.jsonl").stat().st_size
    snapshot = wal.save_now(Snapshot(998, 2, b"state"))
    write(wal, Appended(entry(1001)), Rewrite(990, 2, STATE, tuple(map(entry, range(991, 1002)))))
    write(wal, Appended(entry(1002)))
    wal.close()
    assert (tmp_path / "wal.jsonl").stat().st_size < long / 20
    again = open_wal(tmp_path)
    log = again.recovered.log
    assert (again.recovered.state, again.recovered.snapshot, again.torn) == (STATE, snapshot, "")
    assert (log.base_index, log.base_term, log.last_index, log[1002]) == (990, 2, 1002, entry(1002))
    again.close()


def test_a_leaders_snapshot_replaces_the_log_even_if_the_node_dies_in_between(tmp_path: Path) -> None:
    wal = open_wal(tmp_path)
    write(wal, STATE, *(Appended(entry(index)) for index in range(1, 11)))
    wal.save_now(Snapshot(20, 3, b"state"))
    wal.close()
    for last_index in (20, 21, 22):
        again = open_wal(tmp_path)
        log = again.recovered.log
        assert (log.base_index, log.base_term, log.last_index) == (20, 3, last_index)
        assert again.recovered.state == STATE
        write(again, Appended(LogEntry(last_index + 1, 3, EntryKind.NO_OP)))
        again.close()


def test_a_crash_while_the_log_is_being_replaced_is_no_loss(tmp_path: Path) -> None:
    """wal.synced says so: the log in place may be the old one or the new one."""
    wal = open_wal(tmp_path)
    write(wal, STATE, Appended(entry(1)))
    wal.close()
    (tmp_path / "wal.synced").write_bytes(REPLACING.to_bytes(8, "little"))
    (tmp_path / "wal.new").write_bytes(b"half a")
    (tmp_path / "snapshot.new").write_bytes(b"half a")
    again = open_wal(tmp_path)
    assert (again.recovered.log.last_index, again.recovered.snapshot) == (1, None)
    again.close()


@pytest.mark.parametrize(
    ("damage", "complaint"),
    [
        (lambda path: path.unlink(), "the log begins after entry 5, the snapshot ends at 0"),
        (lambda path: path.write_bytes(path.read_bytes()[:-1]), "the snapshot is damaged"),
        (
            lambda path: path.write_bytes(path.read_bytes().replace(b'"index":5', b'"index":7')),
            "the header of the snapshot is damaged",
        ),
        (lambda path: path.write_bytes(b"{}"), "not the header of a snapshot"),
        (lambda path: path.with_name("wal.jsonl").unlink(), "the log is missing"),
    ],
)
def test_a_node_without_its_whole_snapshot_does_not_start(tmp_path: Path, damage, complaint) -> None:  # type: ignore[no-untyped-def]
    wal = open_wal(tmp_path)
    write(wal, STATE, *(Appended(entry(index)) for index in range(1, 6)))
    wal.save_now(Snapshot(5, 2, b"state"))
    write(wal, Rewrite(5, 2, STATE, ()))
    wal.close()
    (tmp_path / "wal.synced").unlink()
    damage(tmp_path / "snapshot.jsonl")
    with pytest.raises(WalError, match=complaint):
        open_wal(tmp_path)


@pytest.mark.slow
def test_no_bit_of_a_snapshot_s_header_may_change(tmp_path: Path) -> None:
    write_snapshot(tmp_path, Snapshot(5, 2, b"state"), cluster="c", node="n")
    path = tmp_path / "snapshot.jsonl"
    whole = path.read_bytes()
    for bit in range(8 * whole.index(b"\n")):
        changed = bytearray(whole)
        changed[bit // 8] ^= 1 << bit % 8
        path.write_bytes(changed)
        with pytest.raises(WalError):
            read_snapshot(tmp_path, cluster="c", node="n")


@pytest.mark.slow
def test_a_node_that_was_away_catches_up_by_a_snapshot(tmp_path: Path) -> None:
    elements = [str(number) for number in range(150)]
    env = {"RAFT_SNAPSHOT_ENTRIES": "20", "RAFT_ELECTION_TIMEOUT_MS": "600-1200"}
    with Nodes(tmp_path, 3, env=env) as nodes:
        leader = nodes.leader()
        away = next(name for name in nodes.names if name != leader)
        nodes.kill(away)

        async def append() -> None:
            client = nodes.client("writer", attempt_timeout_s=5.0)
            await client.open(15.0)
            for element in elements:
                await client.submit(Append("list", element))
            await client.close()

        async def is_level() -> bool:
            statuses = [await nodes.status(name) for name in nodes.names]
            return len({status and status.applied_index for status in statuses}) == 1

        asyncio.run(append())
        nodes.start(away)
        asyncio.run(wait_for_async(is_level, f"{away} to catch up"))
        # Two nodes elect a leader, so the third may have been killed before it opened its first file.
        lines = max(nodes.data(away).glob("events-*.jsonl")).read_text().splitlines()
        events = [json.loads(line) for line in lines]
        assert any(event["event"] == "snapshot" and event["restored"] for event in events)
        assert sum(event["event"] == "apply" for event in events) < 100, "it did not replay the history"
        log = nodes.data(away) / "wal.jsonl"
        wait_for(lambda: log.read_bytes().count(b'"index"') < 60, "a short log")
        for name in nodes.names:
            nodes.kill(name)
        for name in nodes.names:
            nodes.start(name)
        wait_for(nodes.leader, "a leader")

        async def read() -> tuple[str, ...]:
            client = nodes.client("reader", attempt_timeout_s=5.0)
            await client.open(15.0)
            answer = await client.submit(Read("list"))
            await client.close()
            return answer.items

        assert list(asyncio.run(read())) == elements
