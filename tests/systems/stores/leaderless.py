"""Registers on a majority of the nodes (Attiya, Bar-Noy and Dolev), with a synced log. It survives every fault.

Each broken twin needs something that a plain run lacks: a wrong clock, thousands of keys, or a quiet time.
"""

import asyncio
import contextlib
import json
import os
import socket
import sys
import time
import uuid
import zlib
from collections import defaultdict
from pathlib import Path

TIMEOUT_S = 1.0
IDLE_S = 3.0
SLOTS = 1000
EMPTY = [0, "", None]  # version, writer, value


class Leaderless:
    ports = {"store": 7400}
    bug = "none"

    def start(self, node, nodes):
        peers = [other.address["store"] for other in nodes if other.name != node.name]
        return [sys.executable, "-IS", Path(__file__).resolve(), self.bug, node.listen["store"], *peers]

    class Client:
        def __init__(self, node, nodes):
            with socket.create_connection((node.host, node.port), 2 * TIMEOUT_S) as connection:
                self.file = connection.makefile("rwb")

        def ask(self, *request):
            self.file.write(line(request))
            self.file.flush()
            if answer := self.file.readline():
                return json.loads(answer)
            raise ConnectionError("the node closed the connection")

        def read(self, key):
            return self.ask("read", key)

        def write(self, key, value):
            self.ask("write", key, value)

        def close(self):
            self.file.close()


class StampsByWallClock(Leaderless):
    bug = "wall-clock"


class LosesOneSlot(Leaderless):
    bug = "slot"


class EvictsWhenIdle(Leaderless):
    bug = "idle"


def line(message):
    return json.dumps(message).encode() + b"\n"


class Node:
    def __init__(self, bug, peers):
        self.bug = bug
        self.peers = peers
        self.connections = defaultdict(list)
        self.entries = {}
        self.used_s = time.monotonic()
        self.log = os.open("log", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        os.fsync(self.log)
        os.fsync(os.open(".", os.O_RDONLY))
        for record in Path("log").read_bytes().split(b"\n"):
            checksum, _, rest = record.partition(b" ")
            if checksum == b"%d" % zlib.crc32(rest) and rest:
                key, entry = json.loads(rest)
                self.entries[key] = entry

    def touch(self):
        if self.bug == "idle" and self.entries and time.monotonic() > self.used_s + IDLE_S:
            del self.entries[next(reversed(self.entries))]
        self.used_s = time.monotonic()

    async def get(self, key):
        self.touch()
        return self.entries.get(key, EMPTY)

    async def put(self, key, entry):
        is_lost = self.bug == "slot" and zlib.crc32(key.encode()) % SLOTS == 417
        if entry[:2] > self.entries.get(key, EMPTY)[:2] and not is_lost:
            rest = json.dumps([key, entry]).encode()
            record = b"\n%d %s\n" % (zlib.crc32(rest), rest)
            if os.write(self.log, record) < len(record):
                raise OSError("the disk is full")
            os.fsync(self.log)
            self.entries[key] = entry

    async def read(self, key):
        entries = await self.majority("get", key)
        latest = max(entries, key=lambda entry: entry[:2])
        if any(entry != latest for entry in entries):
            await self.majority("put", key, latest)
        return latest[2]

    async def write(self, key, value):
        version = time.time_ns()  # read in any case: a wrong clock that is never read is no fault
        if self.bug != "wall-clock":
            version = 1 + max(entry[0] for entry in await self.majority("get", key))
        await self.majority("put", key, [version, uuid.uuid4().hex, value])

    async def majority(self, method, *arguments):
        asking = asyncio.as_completed(
            [asyncio.create_task(self.ask(it, method, *arguments)) for it in self.peers]
        )
        answers = [await getattr(self, method)(*arguments)]
        while 2 * len(answers) <= 1 + len(self.peers):
            answer = next(asking, None)
            if answer is None:
                raise TimeoutError
            answers += await answer
        return answers

    async def ask(self, peer, *request):
        """Return a list with a peer's answer, or an empty one."""
        idle = self.connections[peer]
        writer = None
        with contextlib.suppress(OSError, EOFError):
            async with asyncio.timeout(TIMEOUT_S):
                reader, writer = idle.pop() if idle else await asyncio.open_connection(*peer.split(":"))
                writer.write(line(request))
                answer = json.loads(await reader.readuntil())
                idle.append((reader, writer))
                return [answer]
        if writer is not None:
            writer.close()
        return []

    async def serve(self, reader, writer):
        with contextlib.suppress(OSError), contextlib.closing(writer):
            async for request in reader:
                if request.endswith(b"\n"):
                    method, *arguments = json.loads(request)
                    writer.write(line(await getattr(self, method)(*arguments)))


async def main(bug, listen, *peers):
    server = await asyncio.start_server(Node(bug, peers).serve, *listen.split(":"))
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
