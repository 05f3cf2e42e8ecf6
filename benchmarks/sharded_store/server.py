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
CALL_S = 0.8
LOCK_WAIT_S = 0.15
IN_DOUBT_S = 0.3
RESERVED_US = 1_000_000
MOST_BYTES = 2**26
Spans = list[list[str]]  # of keys: [first, last]


class RefusedError(Exception):
    """The request has had no effect."""


class Shard:
    """A node's durable state. Each change is a record in its log."""

    def __init__(self, bug: str) -> None:
        self.bug = bug
        self.versions: dict[str, list[Any]] = {}  # {key: [timestamp, value], the oldest first}
        self.keys: list[str] = []
        self.prepared: dict[str, Any] = {}
        self.decided: dict[str, Any] = {}  # commits that some participant has not acknowledged
        self.horizon = self.ceiling = size = 0
        self.file = LOG.open("ab")
        for line in LOG.read_bytes().splitlines(keepends=True):
            if line[:8] != b"%08x" % zlib.crc32(line[8:]):
                break
            self.apply(*json.loads(line[8:]))
            size += len(line)
        self.file.truncate(size)
        os.fsync(self.file)
        sync_directory()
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
        if kind == "state":
            vars(self).update(value)
            self.keys = sorted(self.versions)
        elif kind == "prepare":
            self.prepared[name] = value
        elif kind == "decide":
            self.decided[name] = value
            self.apply("finish", name, value["at"])
        elif (part := self.prepared.pop(name, None)) and value:
            for key, written in part["writes"].items():
                if key not in self.versions:
                    insort(self.keys, key)
                self.versions.setdefault(key, []).append([value, written])

    def checkpoint(self) -> None:
        """Drop old versions, and replace the log by the present state."""
        self.versions = {key: versions[-1:] for key, versions in self.versions.items()}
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
        self.last = self.shard.ceiling
        self.active: set[str] = set()
        self.idle: dict[int, list[Any]] = defaultdict(list)

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, ValueError), contextlib.closing(writer):
            async for line in reader:
                try:
                    reply = ["ok", await self.call(self.number, *json.loads(line))]
                except (RefusedError, OSError) as error:
                    reply = ["refused" if isinstance(error, RefusedError) else "unknown", repr(error)]
                writer.write(json.dumps(reply).encode() + b"\n")

    async def call(self, node: int, method: str, *arguments: Any) -> Any:
        if node == self.number:
            return await getattr(self, f"on_{method}")(*arguments)
        host, port = self.addresses[node].split(":")
        with contextlib.ExitStack() as on_error:
            async with asyncio.timeout(CALL_S):
                idle = self.idle[node] = [it for it in self.idle[node] if not it[0].at_eof()]
                reader, writer = (
                    idle.pop() if idle else await asyncio.open_connection(host, port, limit=MOST_BYTES)
                )
                on_error.callback(writer.close)
                writer.write(json.dumps([method, *arguments]).encode() + b"\n")
                line = await reader.readline()
                if not line.endswith(b"\n"):
                    raise ConnectionResetError
            on_error.pop_all()
        self.idle[node].append((reader, writer))
        status, result = json.loads(line)
        if status != "ok":
            raise (RefusedError if status == "refused" else OSError)(result)
        return result

    def owner(self, key: str) -> int:
        return zlib.crc32(key.encode()) % len(self.addresses)

    async def on_timestamp(self) -> int:
        self.last = max(self.last + 1, time.time_ns() // 1000)
        if self.last > self.shard.ceiling:
            self.shard.log("state", "", {"ceiling": self.last + RESERVED_US})
        return self.last

    async def on_txn(self, steps: list[Any]) -> Any:
        if self.bug == "forwards-twice":
            with contextlib.suppress(ConnectionResetError):
                return await self.call(self.owner(steps[0][1]), "coordinate", steps)
        return await self.call(self.owner(steps[0][1]), "coordinate", steps)

    async def on_coordinate(self, steps: list[Any]) -> Any:
        name = os.urandom(8).hex()
        oracle = len(self.addresses) - 1
        parts = defaultdict(list)
        for f, key, value in steps:
            for node in range(len(self.addresses)) if f == "scan" else [self.owner(key)]:
                parts[node].append([key, value if f == "scan" else key])
        self.active.add(name)
        asked = []
        at = 0
        rows = dict[str, Any]()
        try:
            start = await self.call(oracle, "timestamp")
            for node, spans in parts.items():
                rows |= await self.call(node, "read", spans, start)
            results = [evaluate(rows, *step) for step in steps]
            if written := [key for f, key, _ in steps if f not in ("r", "scan")]:
                for node, spans in parts.items():
                    asked.append(node)
                    writes = {key: rows[key] for key in written if self.owner(key) == node}
                    await self.call(
                        node, "prepare", name, start, {"by": self.number, "spans": spans, "writes": writes}
                    )
                at = await self.call(oracle, "timestamp")
                self.shard.log("decide", name, {"at": at, "nodes": asked})
        except OSError as error:
            raise RefusedError(repr(error)) from None
        finally:
            self.active.remove(name)
            await self.deliver(name, at, asked)
        return results

    async def deliver(self, name: str, at: int, nodes: list[int]) -> None:
        if not any(
            await asyncio.gather(*(self.call(it, "finish", name, at) for it in nodes), return_exceptions=True)
        ):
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
        shard = self.shard
        if self.bug == "phantoms":
            old = [key for key in shard.within(part["spans"]) if shard.versions[key][0][0] <= start]
            part["spans"] = [span for span in part["spans"] if span[0] == span[1]] + [
                [key, key] for key in old
            ]
        is_stale = any(shard.versions[key][-1][0] > start for key in shard.within(part["spans"]))
        if is_stale or shard.is_locked(part["spans"], part["writes"]):
            raise RefusedError("conflict")
        shard.log("prepare", name, part)

    async def on_finish(self, name: str, at: int) -> None:
        """Commit a prepared transaction at a timestamp, or abort it if that is 0."""
        if name in self.shard.prepared:
            self.shard.log("finish", name, at)

    async def on_outcome(self, name: str) -> Any:
        return None if name in self.active else self.shard.decided.get(name, {"at": 0})["at"]

    async def on_checkpoint(self) -> None:
        self.shard.checkpoint()

    async def on_recover(self) -> None:
        await self.resolve(list(self.shard.prepared), hastily=self.bug == "early-recovery")

    async def resolve(self, names: list[str], *, hastily: bool = False) -> None:
        for name in names:
            with contextlib.suppress(OSError, KeyError):
                at = await self.call(self.shard.prepared[name]["by"], "outcome", name)
                if at is not None or hastily:
                    await self.on_finish(name, at or 0)

    async def run(self, listen: str) -> None:
        host, port = listen.split(":")
        await asyncio.start_server(self.serve, host, int(port), limit=MOST_BYTES)
        while True:
            names = list(self.shard.prepared)
            decided = list(self.shard.decided.items())[-5:]
            await asyncio.sleep(IN_DOUBT_S)
            await asyncio.gather(self.resolve(names), *(self.deliver(name, **it) for name, it in decided))


def evaluate(rows: dict[str, Any], f: str, key: str, value: Any) -> Any:
    """Apply one step of a transaction to its rows, and return the step's result."""
    old: Any = rows.get(key)
    if f == "scan":
        return [it for name, it in rows.items() if key <= name <= value and it is not None]
    if f == "r":
        return old
    if (f == "take" and old is None) or (f == "add" and (old or 0) + value < 0):
        raise RefusedError("nothing is left")
    rows[key] = [*(old or ()), value] if f == "append" else (old or 0) + value if f == "add" else value
    return value


def overlap(spans: Spans, keys: Any) -> bool:
    return any(low <= key <= high for low, high in spans for key in keys)


def encoded(record: object) -> bytes:
    line = json.dumps(record).encode() + b"\n"
    return b"%08x" % zlib.crc32(line) + line


def sync_directory() -> None:
    os.fsync(directory := os.open(".", os.O_RDONLY))
    os.close(directory)


if __name__ == "__main__":
    asyncio.run(Node(sys.argv[1], int(sys.argv[2]), sys.argv[4:]).run(sys.argv[3]))
