"""One node of a strictly serializable store without replicas: server.py BUG NUMBER LISTEN ADDRESS…

A transaction reads a snapshot. To commit, it locks and validates what it has read and written at each shard. The owner
of its first key coordinates, with presumed abort. The last node hands out the timestamps.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import sys
import time
import zlib
from bisect import bisect_left, bisect_right, insort
from collections import defaultdict
from pathlib import Path
from typing import Any

LOG = Path("log")
CALL_TIMEOUT_S = 0.8
LOCK_WAIT_S = 0.15
IN_DOUBT_S = 0.3
RESERVED_US = 1_000_000
MAX_LINE_BYTES = 2**26
CHECKSUM_BYTES = 8  # each line of the log begins with its CRC in hexadecimal
Spans = list[list[str]]  # of keys: [first, last]


class RefusedError(Exception):
    """The request has had no effect."""


class Shard:
    """A node's durable state. Each change is a record in its log."""

    def __init__(self, bug: str) -> None:
        """Recover the shard from its log. `bug` names the planted bug, if any."""
        self.bug = bug
        self.versions: dict[str, list[Any]] = {}  # {key: [timestamp, value], the oldest first}
        self.keys: list[str] = []
        self.prepared: dict[str, Any] = {}
        self.decided: dict[str, Any] = {}  # commits that some participant has not acknowledged
        self.horizon = 0  # a checkpoint may have dropped the versions that older snapshots need
        self.ceiling = 0  # no timestamp above this one has been handed out

        # Replay the log up to its first damaged line, and cut off the rest.
        self.file = LOG.open("ab")
        size = 0
        for line in LOG.read_bytes().splitlines(keepends=True):
            payload = line[CHECKSUM_BYTES:]
            if line[:CHECKSUM_BYTES] != b"%08x" % zlib.crc32(payload):
                break
            self.apply(*json.loads(payload))
            size += len(line)
        self.file.truncate(size)
        os.fsync(self.file)
        sync_directory()

        # A prepared transaction locks its keys, unless it is in `unlocked`. With the bug "forgets-locks", the
        # transactions that were prepared before the restart lose their locks.
        self.unlocked = set(self.prepared) if bug == "forgets-locks" else set()

    def log(self, *record: Any) -> None:
        try:
            self.file.write(encoded(record))
            self.file.flush()
            os.fsync(self.file)
        except OSError:
            os._exit(1)
        self.apply(*record)

    def apply(self, kind: str, name: str, value: Any) -> None:
        """Apply a record of the log. `name` is the name of a transaction, and `value` depends on the kind of record.

        state:   the shard's attributes, as a checkpoint has saved them
        prepare: the transaction's part at this shard, with its writes
        decide:  the coordinator's decision to commit, with the timestamp in "at"
        finish:  the commit's timestamp, or 0 for an abort
        """
        if kind == "state":
            vars(self).update(value)
            self.keys = sorted(self.versions)
        elif kind == "prepare":
            self.prepared[name] = value
        elif kind == "decide":
            self.decided[name] = value
            self.apply("finish", name, value["at"])
        else:  # "finish"
            part = self.prepared.pop(name, None)
            commit_timestamp = value
            if part and commit_timestamp:
                for key, written in part["writes"].items():
                    if key not in self.versions:
                        insort(self.keys, key)
                    self.versions.setdefault(key, []).append([commit_timestamp, written])

    def checkpoint(self) -> None:
        """Drop old versions, and replace the log by the present state."""
        self.versions = {key: versions[-1:] for key, versions in self.versions.items()}
        # Each key now has only its last version, [timestamp, value]. The horizon is the newest of these timestamps.
        # A snapshot that is older than the horizon may need a version that was just dropped.
        self.horizon = max((versions[0][0] for versions in self.versions.values()), default=0)
        state = {name: vars(self)[name] for name in ("versions", "prepared", "decided", "horizon", "ceiling")}
        if self.bug == "forgets-decisions":
            del state["decided"]
        try:
            self.file.close()
            self.file = Path("log.new").open("wb")  # noqa: SIM115
            self.log("state", "", state)
            Path("log.new").replace(LOG)
            sync_directory()
        except OSError:
            # After a failed write the log's state is unknown, so crash and recover from the disk.
            os._exit(1)

    def within(self, spans: Spans) -> list[str]:
        keys = self.keys
        return [key for low, high in spans for key in keys[bisect_left(keys, low) : bisect_right(keys, high)]]

    def is_locked(self, spans: Spans, writes: Any = ()) -> bool:
        parts = (part for name, part in self.prepared.items() if name not in self.unlocked)
        return any(overlap(spans, part["writes"]) or overlap(part["spans"], writes) for part in parts)


class Node:
    """Serves clients and other nodes. A request names one of the methods `on_…`."""

    def __init__(self, bug: str, number: int, addresses: list[str]) -> None:
        self.bug = bug
        self.number = number
        self.addresses = addresses
        self.shard = Shard(bug)
        if bug == "trusts-clock":
            self.shard.ceiling = 0
        self.last_timestamp = self.shard.ceiling
        self.active: set[str] = set()
        self.idle_connections: dict[int, list[Any]] = defaultdict(list)

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, ValueError), contextlib.closing(writer):
            async for line in reader:
                try:
                    reply = ["ok", await self.call(self.number, *json.loads(line))]
                except (RefusedError, OSError) as error:
                    reply = ["refused" if isinstance(error, RefusedError) else "unknown", repr(error)]
                writer.write(json.dumps(reply).encode() + b"\n")

    async def call(self, node: int, method: str, *arguments: Any) -> Any:
        """Call the method `on_<method>` of a node. Raises RefusedError, or OSError if the outcome is unknown."""
        if node == self.number:
            return await getattr(self, f"on_{method}")(*arguments)
        host, port = self.addresses[node].split(":")
        # A connection returns to the pool only after a whole reply. After an error or a timeout, `on_error` closes it.
        with contextlib.ExitStack() as on_error:
            async with asyncio.timeout(CALL_TIMEOUT_S):
                pool = [
                    (reader, writer) for reader, writer in self.idle_connections[node] if not reader.at_eof()
                ]
                self.idle_connections[node] = pool
                if pool:
                    reader, writer = pool.pop()
                else:
                    reader, writer = await asyncio.open_connection(host, port, limit=MAX_LINE_BYTES)
                on_error.callback(writer.close)
                writer.write(json.dumps([method, *arguments]).encode() + b"\n")
                line = await reader.readline()
                if not line.endswith(b"\n"):
                    raise ConnectionResetError
            on_error.pop_all()
        self.idle_connections[node].append((reader, writer))

        status, result = json.loads(line)
        if status == "refused":
            raise RefusedError(result)
        if status != "ok":
            raise OSError(result)
        return result

    def owner(self, key: str) -> int:
        return zlib.crc32(key.encode()) % len(self.addresses)

    async def on_timestamp(self) -> int:
        self.last_timestamp = max(self.last_timestamp + 1, time.time_ns() // 1000)
        if self.last_timestamp > self.shard.ceiling:
            self.shard.log("state", "", {"ceiling": self.last_timestamp + RESERVED_US})
        return self.last_timestamp

    async def on_txn(self, steps: list[Any]) -> Any:
        """Pass a transaction to its coordinator, which is the owner of its first key."""
        _, first_key, _ = steps[0]
        coordinator = self.owner(first_key)
        if self.bug == "forwards-twice":
            with contextlib.suppress(ConnectionResetError):
                return await self.call(coordinator, "coordinate", steps)
        return await self.call(coordinator, "coordinate", steps)

    def spans_by_node(self, steps: list[Any]) -> dict[int, Spans]:
        """Return the spans of keys that a transaction touches at each node. A scan touches all nodes."""
        spans: dict[int, Spans] = defaultdict(list)
        for operation, key, value in steps:
            if operation == "scan":
                for node in range(len(self.addresses)):
                    spans[node].append([key, value])
            else:
                spans[self.owner(key)].append([key, key])
        return spans

    async def on_coordinate(self, steps: list[Any]) -> Any:
        """Run a transaction on a snapshot, commit its writes in two phases, and return each step's result."""
        name = os.urandom(8).hex()
        # The last node is the oracle, which hands out timestamps. A span is a range of keys that the steps touch.
        oracle = len(self.addresses) - 1
        spans_by_node = self.spans_by_node(steps)
        self.active.add(name)
        participants = []
        commit_timestamp = 0  # while it is 0, `deliver` aborts the transaction
        rows: dict[str, Any] = {}
        try:
            snapshot_timestamp = await self.call(oracle, "timestamp")
            for node, spans in spans_by_node.items():
                rows |= await self.call(node, "read", spans, snapshot_timestamp)
            # `evaluate` also stores each step's write in `rows`, from which the writes are taken below.
            results = [evaluate(rows, *step) for step in steps]

            written_keys = [key for operation, key, _ in steps if operation not in ("r", "scan")]
            if written_keys:
                for node, spans in spans_by_node.items():
                    participants.append(node)
                    writes = {key: rows[key] for key in written_keys if self.owner(key) == node}
                    part = {"by": self.number, "spans": spans, "writes": writes}
                    await self.call(node, "prepare", name, snapshot_timestamp, part)
                commit_timestamp = await self.call(oracle, "timestamp")
                self.shard.log("decide", name, {"at": commit_timestamp, "nodes": participants})
        except OSError as error:
            raise RefusedError(repr(error)) from None
        finally:
            self.active.remove(name)
            await self.deliver(name, commit_timestamp, participants)
        return results

    async def deliver(self, name: str, at: int, nodes: list[int]) -> None:
        """Tell the participants to commit at the timestamp `at`, or to abort if `at` is 0.

        Once all participants have acknowledged the decision, the coordinator forgets it.
        """
        calls = [self.call(node, "finish", name, at) for node in nodes]
        errors = await asyncio.gather(*calls, return_exceptions=True)  # a call that succeeds returns None
        if not any(errors):
            self.shard.decided.pop(name, None)

    async def on_read(self, spans: Spans, start: int) -> dict[str, Any]:
        shard = self.shard
        until_s = time.monotonic() + LOCK_WAIT_S
        while shard.is_locked(spans) and time.monotonic() < until_s:
            await asyncio.sleep(0.005)
        if shard.is_locked(spans) and self.bug != "reads-past-locks":
            raise RefusedError("locked")
        if start < shard.horizon and self.bug != "old-snapshot":
            raise RefusedError("the snapshot is too old")
        return {key: value for key in shard.within(spans) for at, value in shard.versions[key] if at <= start}

    async def on_prepare(self, name: str, start: int, part: dict[str, Any]) -> None:
        """Lock a transaction's part at this shard, unless it conflicts with a change since its snapshot."""
        shard = self.shard
        if self.bug == "phantoms":
            # The bug: a scan protects only the keys that its snapshot had, and not the gaps between them.
            old_keys = [key for key in shard.within(part["spans"]) if shard.versions[key][0][0] <= start]
            single_keys = [[low, high] for low, high in part["spans"] if low == high]
            part["spans"] = single_keys + [[key, key] for key in old_keys]
        is_stale = any(shard.versions[key][-1][0] > start for key in shard.within(part["spans"]))
        if is_stale or shard.is_locked(part["spans"], part["writes"]):
            raise RefusedError("conflict")
        shard.log("prepare", name, part)

    async def on_finish(self, name: str, at: int) -> None:
        """Commit a prepared transaction at a timestamp, or abort it if that is 0."""
        if name in self.shard.prepared:
            self.shard.log("finish", name, at)

    async def on_outcome(self, name: str) -> Any:
        """Return a transaction's commit timestamp, 0 if it was aborted, or None if it still runs."""
        if name in self.active:
            return None
        return self.shard.decided[name]["at"] if name in self.shard.decided else 0

    async def on_checkpoint(self) -> None:
        self.shard.checkpoint()

    async def on_recover(self) -> None:
        await self.resolve(list(self.shard.prepared), hastily=self.bug == "early-recovery")

    async def resolve(self, names: list[str], *, hastily: bool = False) -> None:
        """Ask the coordinators how these prepared transactions ended. hastily: abort those that still run"""
        for name in names:
            with contextlib.suppress(OSError, KeyError):
                at = await self.call(self.shard.prepared[name]["by"], "outcome", name)
                if at is not None or hastily:
                    await self.on_finish(name, at or 0)

    async def run(self, listen: str) -> None:
        host, port = listen.split(":")
        await asyncio.start_server(self.serve, host, int(port), limit=MAX_LINE_BYTES)
        while True:
            names = list(self.shard.prepared)
            decided = list(self.shard.decided.items())[-5:]
            await asyncio.sleep(IN_DOUBT_S)
            deliveries = [self.deliver(name, **decision) for name, decision in decided]
            await asyncio.gather(self.resolve(names), *deliveries)


def evaluate(rows: dict[str, Any], operation: str, key: str, value: Any) -> Any:
    """Apply one step of a transaction to its rows, and return the step's result.

    A "scan" reads the keys from `key` to `value`. A "take" is a write that needs an existing row, and an "add" must
    not make a balance negative. Raises RefusedError otherwise.
    """
    old: Any = rows.get(key)
    if operation == "scan":
        return [row for row_key, row in rows.items() if key <= row_key <= value and row is not None]
    if operation == "r":
        return old
    if (operation == "take" and old is None) or (operation == "add" and (old or 0) + value < 0):
        raise RefusedError("nothing is left")
    if operation == "append":
        rows[key] = [*(old or ()), value]
    elif operation == "add":
        rows[key] = (old or 0) + value
    else:
        rows[key] = value
    return value


def overlap(spans: Spans, keys: Any) -> bool:
    return any(low <= key <= high for low, high in spans for key in keys)


def encoded(record: object) -> bytes:
    line = json.dumps(record).encode() + b"\n"
    return b"%08x" % zlib.crc32(line) + line


def sync_directory() -> None:
    directory = os.open(".", os.O_RDONLY)
    os.fsync(directory)
    os.close(directory)


if __name__ == "__main__":
    planted_bug, node_number, listen_address, *node_addresses = sys.argv[1:]
    asyncio.run(Node(planted_bug, int(node_number), node_addresses).run(listen_address))
