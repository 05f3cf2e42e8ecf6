"""While a scenario runs, a proxy passes on only the bytes that the harness has read and allows."""

import asyncio
import contextlib
import socket
from random import Random

import pytest

from crosswind._polling import until
from crosswind.clusters.machine import capture
from crosswind.clusters.proxies.links import Link
from crosswind.clusters.proxies.proxy import Proxy


def orders(limits=(), resets=(), disconnects=()):
    return {"limits": list(limits), "resets": list(resets), "disconnects": list(disconnects)}


class Ends:
    """A caller and a server, with a capturing proxy between them."""

    def __init__(self):
        self.capture = capture.Capture()
        self.seen = b""
        self.passed_bytes = 0

    @contextlib.asynccontextmanager
    async def connected(self):
        accepted = asyncio.get_running_loop().create_future()
        server = await asyncio.start_server(lambda *ends: accepted.set_result(ends), "127.0.0.1", 0)
        listener = socket.create_server(("127.0.0.1", 0))
        listener.setblocking(False)
        links = [Link(*pair, 0.0, Random(0), http2=False) for pair in ("ab", "ba")]
        proxy = Proxy(listener, server.sockets[0].getsockname(), *links)
        proxy.capture = lambda: self.capture.open("a", "b", 0)
        self.capture.obey(orders())
        self.replies, self.caller = await asyncio.open_connection(*listener.getsockname())
        self.requests, self.server = await accepted
        try:
            async with asyncio.timeout(30):
                yield self
        finally:
            for part in (self.caller, self.server, proxy, server):
                part.close()

    async def send(self, data):
        """Send a request, and read the capture until it has shown the bytes."""
        wanted = self.seen + data
        self.caller.write(data)
        assert await until(lambda: self.take() == wanted, 30, 0.002, what="the capture")

    def take(self):
        for kind, _, is_reply, _, payload in capture.events(self.capture.take()):
            if kind == capture.SEEN and not is_reply:
                self.seen += payload
            elif kind == capture.PASSED and not is_reply:
                self.passed_bytes = int(payload)
        return self.seen


def test_bytes_pass_only_up_to_the_limit_and_all_at_the_end():
    async def test():
        async with Ends().connected() as ends:
            await ends.send(b"first")
            await ends.send(b"second")
            assert ends.passed_bytes == 0

            ends.capture.obey(orders(limits=[(1, False, len(b"first"))]))
            assert await ends.requests.read(100) == b"first"
            ends.take()
            assert ends.passed_bytes == len(b"first")

            ends.capture.obey(None)
            assert await ends.requests.read(100) == b"second"

    asyncio.run(test())


@pytest.mark.slow
def test_a_held_request_outlives_its_callers_end_of_the_connection():
    async def test():
        async with Ends().connected() as ends:
            await ends.send(b"late")
            ends.capture.obey(orders(limits=[(1, False, 0)], disconnects=[(1, False)]))
            with pytest.raises(ConnectionResetError):
                await ends.replies.read(100)

            ends.capture.obey(orders())
            assert await ends.requests.read(100) == b"late"
            ends.capture.obey(None)
            with pytest.raises(ConnectionResetError):
                await ends.requests.read(100)

    asyncio.run(test())


@pytest.mark.slow
def test_what_a_server_has_streamed_outlives_its_end_of_the_connection():
    async def test():
        async with Ends().connected() as ends:
            ends.server.write(b"late")

            def is_seen():
                return any(kind == capture.SEEN for kind, *_ in capture.events(ends.capture.take()))

            assert await until(is_seen, 30, 0.002, what="the capture")
            ends.capture.obey(orders(limits=[(1, True, 0)], disconnects=[(1, True)]))
            with pytest.raises(ConnectionResetError):
                await ends.requests.read(100)

            ends.capture.obey(orders())
            assert await ends.replies.read(100) == b"late"
            ends.capture.obey(None)
            with pytest.raises(ConnectionResetError):
                await ends.replies.read(100)

    asyncio.run(test())


def test_a_reset_loses_what_is_held():
    async def test():
        async with Ends().connected() as ends:
            await ends.send(b"lost")
            ends.capture.obey(orders(resets=[1]))
            with pytest.raises(ConnectionResetError):
                await ends.requests.read(100)

    asyncio.run(test())
