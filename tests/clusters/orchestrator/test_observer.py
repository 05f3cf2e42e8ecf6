"""The observer's requests over HTTP."""

import asyncio

import pytest

from crosswind.clusters.orchestrator import observer
from tests.clusters.lab import serving
from tests.clusters.punctual import finish

pytestmark = pytest.mark.slow


def test_a_late_answer_is_not_taken_for_that_of_the_next_request(monkeypatch):
    monkeypatch.setattr(observer, "HTTP_TIMEOUT_S", 1.0)

    async def ask():
        resumed = asyncio.Event()

        async def serve(reader, writer):
            path = (await reader.readuntil(b"\r\n\r\n")).split()[1]
            await resumed.wait()
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(path), path))
            writer.close()

        async with serving(serve, "127.0.0.1", 0) as server:
            look = observer.Observer("c", {}, {"node": f"127.0.0.1:{server.sockets[0].getsockname()[1]}"})
            try:
                assert await look.get("node", "/first") is None
                resumed.set()
                assert await look.get("node", "/second") == (200, b"/second")
            finally:
                await look.close()

    finish(ask())
