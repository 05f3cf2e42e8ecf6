"""Two or three sites and the links between them, in this process; and what listens behind them."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from contextlib import asynccontextmanager

from crosswind.clusters.machine.addresses import Pair, lease
from crosswind.clusters.proxies.network import Network
from tests.clusters.punctual import now_s

A = "cp-aws-1"
B = "cp-gcp-1"
C = "cp-aws-2"
ONE_WAY_S = 0.025
POLL_S = 0.005

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Lab:
    """grpc: where each site's own server belongs. dial: where a site dials another."""

    def __init__(
        self, network: Network, grpc: Mapping[str, tuple[str, int]], links: Mapping[Pair, tuple[str, int]]
    ):
        self.network = network
        self.grpc = grpc
        self.links = links

    async def connect(self, source: str, destination: str) -> Connection:
        return await asyncio.open_connection(*self.links[source, destination])

    def dial(self, source: str, destination: str) -> str:
        host, port = self.links[source, destination]
        return f"{host}:{port}"

    @asynccontextmanager
    async def echo(self, site: str) -> AsyncIterator[None]:
        """A server on that site that answers with what it gets."""

        async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            try:
                while data := await reader.read(65536):
                    writer.write(data)
                    await writer.drain()
            except ConnectionError:
                pass
            writer.close()

        async with serving(answer, *self.grpc[site]):
            yield


@asynccontextmanager
async def lab(sites: Sequence[str] = (A, B), one_way_s: float = 0.0) -> AsyncIterator[Lab]:
    """Everybody dials everybody; one_way_s between clouds."""
    pairs = [(a, b) for a in sites for b in sites if a != b]
    taken = lease(sites, pairs)
    delays = {(a, b): one_way_s for a, b in pairs if a.split("-")[1] != b.split("-")[1]}
    network = Network(taken, taken.book.grpc, delays, seed=1)
    try:
        yield Lab(network, taken.book.grpc, taken.book.links)
    finally:
        network.close()
        os.close(taken.lock_fd)


def finish(test: Coroutine[None, None, None]) -> None:
    """Runs a test that must not hang."""

    async def within() -> None:
        async with asyncio.timeout(30):
            await test

    asyncio.run(within())


async def exchange(connection: Connection, data: bytes) -> float:
    """Sends and waits for the echo; seconds taken."""
    reader, writer = connection
    began_s = now_s()
    writer.write(data)
    assert await reader.readexactly(len(data)) == data
    return now_s() - began_s


async def quickest(connection: Connection) -> float:
    """The shortest of several exchanges: what the link takes, and not what a busy host does."""
    return min([await exchange(connection, b"x" * 100) for _ in range(4)])


async def until(condition: Callable[[], bool], timeout_s: float = 5.0) -> None:
    """Wait for a condition, or raise TimeoutError. It counts polls, so time in which this process is late is free."""
    for _ in range(round(timeout_s / POLL_S)):
        if condition():
            return
        await asyncio.sleep(POLL_S)
    raise TimeoutError(f"not within {timeout_s} s")


@asynccontextmanager
async def serving(answer, host, port):
    """Listen within the block. Since Python 3.12, a server's own block would also wait for its connections to end."""
    server = await asyncio.start_server(answer, host, port)
    try:
        yield server
    finally:
        server.close()
