"""A node of a small store, which is correct unless it is started with a bug. described.py has the settings.

Each key has a value and a timestamp, and the latest one wins. A write goes to `writes` nodes and a read to `reads`.
Timestamps come from the monotonic clock, which all nodes of one machine share, so majorities make a register
linearizable however slow the machine is. The node also has a queue in memory.
"""

import asyncio
import contextlib
import json
import os
import signal
import socket
import struct
import sys
import time
import zlib
from collections import Counter, defaultdict, deque
from pathlib import Path
from types import SimpleNamespace

# How long a node waits for a peer. Nodes whose bug follows a timeout give up sooner.
TIMEOUT_S = 2.0
HASTY_S = 0.3
HEARTBEAT_S = 0.1
SUSPECT_S = 0.6
# An element waits this long in the queue, so that the queue is never empty when a fault begins.
INVISIBLE_S = 0.4
# A whole set travels in one line.
LONGEST_LINE = 2**26
ENTRY = struct.Struct("!qqq")  # key, timestamp, value
RECORD = struct.Struct(f"!{ENTRY.size}sI")  # entry, checksum
LOG = Path("log")


def line(message):
    return json.dumps(message).encode() + b"\n"


class Log:
    def __init__(self, bug):
        self.bug = bug
        self.is_old = LOG.exists()
        self.file = os.open(LOG, os.O_WRONLY | os.O_APPEND | os.O_CREAT)

    def replay(self):
        data = LOG.read_bytes()
        if self.bug == "drops-damaged-end":
            os.ftruncate(self.file, len(data) - len(data) % RECORD.size)
            data = LOG.read_bytes()
        for entry, checksum in RECORD.iter_unpack(data):
            if zlib.crc32(entry) != checksum and self.bug == "drops-damaged-end":
                return
            if zlib.crc32(entry) != checksum and self.bug != "no-checksum":
                sys.exit("the log is damaged")
            yield ENTRY.unpack(entry)

    def append(self, entry, sync):
        if self.bug == "no-log":
            return
        packed = ENTRY.pack(*entry)
        try:
            os.write(self.file, RECORD.pack(packed, zlib.crc32(packed)))
            if sync:
                os.fsync(self.file)
        except OSError:
            if self.bug != "ignores-disk-errors":
                raise

    def exit(self):
        if self.bug == "truncates-at-exit":
            os.ftruncate(self.file, 0)
        os._exit(0)


class Peers:
    """Connections to other nodes, at [host, port], at ["unix", name] or at ["udp", host, port]."""

    def __init__(self, timeout_s=TIMEOUT_S):
        self.timeout_s = timeout_s
        self.idle = defaultdict(list)

    async def ask(self, address, *request):
        async with asyncio.timeout(self.timeout_s):
            if address[0] == "udp":
                with socket.socket(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as udp:
                    udp.connect(tuple(address[1:]))
                    udp.send(line(request))
                    return json.loads(await asyncio.get_running_loop().sock_recv(udp, 65536))
            idle = self.idle[tuple(address)]
            reader, writer = idle.pop() if idle else await self.connect(address)
            try:
                writer.write(line(request))
                answer = await reader.readuntil()
            except BaseException:
                writer.close()
                raise
            idle.append((reader, writer))
            return json.loads(answer)

    async def connect(self, address):
        if address[0] == "unix":
            return await asyncio.open_unix_connection(address[1])
        return await asyncio.open_connection(*address, limit=LONGEST_LINE)


class Node:
    def __init__(self, settings):
        self.settings = settings
        self.bug = settings.bug
        self.log = Log(self.bug)
        self.peers = Peers(HASTY_S if self.bug in ("goes-on-alone", "never-reconnects") else TIMEOUT_S)
        self.entries = {entry[0]: list(entry) for entry in self.log.replay()}
        self.heard = {}
        self.serves = not (self.bug == "stuck-after-restart" and self.log.is_old)
        self.queue = deque()
        self.unacknowledged = {}

    # Requests of other nodes.

    async def ping(self):
        return True

    async def get(self, key):
        return [entry for entry in self.entries.values() if key in (None, entry[0])]

    async def put(self, entries):
        for entry in entries:
            if entry > self.entries.get(entry[0], []):
                self.log.append(entry, self.settings.syncs)
                self.entries[entry[0]] = entry
        return []

    # Requests of clients.

    async def write(self, key, value):
        stamp = (
            time.time_ns()
        )  # read in any case, as for a log line: a wrong clock that is never read is no fault
        if self.bug != "wall-clock":
            stamp = time.monotonic_ns()
        try:
            await self.quorum(self.settings.writes, "put", [[key, stamp, value]])
        except TimeoutError:
            if self.bug == "silent-peers-mean-failed":
                return "failed"
            raise
        if self.bug == "answers-late":
            await asyncio.sleep(0.05)
        return None

    async def read(self, key):
        entries = await self.latest(key)
        return entries[key][2] if entries else None

    async def keys(self):
        return list(await self.latest(None))

    async def enqueue(self, element):
        self.queue.append((time.monotonic() + INVISIBLE_S, element))

    async def dequeue(self):
        """Acknowledge the last element of this connection, and return the next."""
        self.unacknowledged.pop(asyncio.current_task(), None)
        if not self.queue or self.queue[0][0] > time.monotonic():
            return None
        if self.bug != "no-redelivery":
            self.unacknowledged[asyncio.current_task()] = self.queue[0]
        return self.queue.popleft()[1]

    # Requests of operators.

    async def settled(self):
        return not self.unacknowledged and all(due_s <= time.monotonic() for due_s, _ in self.queue)

    async def leads(self):
        near = [name for name, at_s in self.heard.items() if time.monotonic() - at_s < SUSPECT_S]
        return bool(near) and self.settings.name < min(near)

    async def members(self):
        members = [self.settings.name]
        for name, address in self.settings.links.items():
            with contextlib.suppress(ConnectionError, EOFError):
                await Peers().ask(address, "ping")
                members.append(name)
        return members

    async def leave(self):
        self.serves = False
        while self.bug != "no-handover":
            with contextlib.suppress(OSError, EOFError):
                return await self.peers.ask(self.settings.data[0], "put", await self.get(None))
        return None

    async def latest(self, key):
        """Return {key: entry} of one key, or of all for None. Complete the writes that too few nodes have."""
        copies = Counter(map(tuple, await self.quorum(self.settings.reads, "get", key)))
        entries = {entry[0]: entry for entry in sorted(copies)}
        if rare := [list(entry) for entry in entries.values() if copies[entry] < self.settings.writes]:
            await self.quorum(self.settings.writes, "put", rare)
        return entries

    async def quorum(self, size, *request):
        """Return the answers of this node and the fastest others, joined."""
        answers = [await self.answer(*request)]
        asking = [self.peers.ask(address, *request) for address in self.settings.data if size > 1]
        for answer in asyncio.as_completed(asking):
            with contextlib.suppress(OSError, EOFError):
                answers.append(await answer)
            if len(answers) == size:
                break
        if len(answers) < size and self.bug != "goes-on-alone":
            raise TimeoutError
        return [entry for answer in answers for entry in answer]

    async def answer(self, method, *arguments):
        if not self.serves:
            raise ConnectionError
        return await getattr(self, method)(*arguments)

    async def serve(self, reader, writer):
        with contextlib.suppress(OSError), contextlib.closing(writer):
            async for request in reader:
                writer.write(line(await self.answer(*json.loads(request))))
        if taken := self.unacknowledged.pop(asyncio.current_task(), None):
            self.queue.appendleft(taken)

    async def serve_udp(self):
        with socket.socket(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as udp:
            udp.bind(tuple(self.settings.listen))
            while True:
                request, sender = await asyncio.get_running_loop().sock_recvfrom(udp, 65536)
                udp.sendto(line(await self.answer(*json.loads(request))), sender)

    async def follow(self, name, address):
        """Send heartbeats to another node, and copy its entries if reads are local."""
        while True:
            try:
                await self.peers.ask(address, "ping")
                self.heard[name] = time.monotonic()
                if self.settings.reads == 1:
                    await self.put(await self.peers.ask(address, "get", None))
            except (OSError, EOFError):
                if self.bug == "never-reconnects" and name in self.heard:
                    return
            await asyncio.sleep(HEARTBEAT_S)

    async def adopt(self):
        """Replace the entries by those of the others, if all of them run: they are a majority."""
        with contextlib.suppress(OSError, EOFError):
            copies = [await self.peers.ask(address, "get", None) for address in self.settings.data]
            self.entries = {entry[0]: entry for entry in sorted(entry for copy in copies for entry in copy)}

    async def run(self):
        settings = self.settings
        if settings.adopts:
            await self.adopt()
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, self.log.exit)
        servers = [await asyncio.start_unix_server(self.serve, settings.unix)]
        servers.append(await asyncio.start_server(self.serve, *settings.listen, limit=LONGEST_LINE))
        await asyncio.gather(
            *(server.serve_forever() for server in servers),
            *(self.follow(*peer) for peer in settings.links.items()),
            *([self.serve_udp()] if settings.udp else []),
        )


def detach(forks):
    """Go on in a descendant with a session of its own, while the first process only waits."""
    if os.fork():
        signal.pause()
    os.setsid()
    if forks == 2 and os.fork():
        os._exit(0)
    signal.alarm(120)  # ends a node that has escaped the clean-up


if __name__ == "__main__":
    SETTINGS = SimpleNamespace(**json.loads(sys.argv[1]))
    if SETTINGS.forks:
        detach(SETTINGS.forks)
    asyncio.run(Node(SETTINGS).run())
