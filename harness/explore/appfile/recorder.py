"""An HTTP proxy in front of the application. It records the requests that write data.

With each request, it saves the state that the stores had before the request.

Requests are forwarded one at a time, so that each change in the stores can be attributed to one request.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import socket
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass, field
from functools import partial
from http.client import HTTPResponse
from threading import Thread
from typing import Any, TypeVar

import aiohttp
from aiohttp import web

from crosswind.harness.explore.appfile.replay import BROKEN, READS, Request, status_of
from crosswind.harness.explore.state import Fact, Masks, Snapshot, State, Stores
from crosswind.harness.scripted import App
from crosswind.harness.scripted.loop import Loop

T = TypeVar("T")
MOST_BODY_BYTES = 64 * 2**20
# A GET without an answer after this long is taken for a long poll, which must not hold up the other requests.
LONG_POLL_S = 2.0
# Any other request holds them up for this long at most.
MOST_WAIT_S = 60.0
# How long the stores may go on changing after a request.
MOST_SETTLING_S = 5.0
STREAM = "its reply is a stream or a long poll, which was passed on and cannot be replayed"
WEBSOCKET = "it opens a WebSocket, whose messages were passed on and cannot be replayed"
TOO_LARGE = f"its body has more than {MOST_BODY_BYTES >> 20} MB, so the recorder answered 413"
NO_ANSWER = "the application did not answer it during the recording"
_OF_ONE_HOP = (
    "connection",
    "keep-alive",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
    "trailer",
)
_NOT_SENT = (*_OF_ONE_HOP, "content-length", "expect", "accept-encoding")


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class Write:
    """A request that changed the stores. status: the response's status, as returned by `status_of`"""

    request: Request
    status: str
    before: Snapshot
    changes: State


@dataclass(repr=False)
class Recording:
    """The record of the requests that went through the recorder.

    unchanged: counts of the non-GET requests that changed nothing, by name and status
    passed:    {request name: reason} for the requests that could not be recorded
    unclaimed: the tables that changed while no request was in flight
    """

    seen: int = 0
    writes: list[Write] = field(default_factory=list)
    unchanged: Counter[tuple[str, str]] = field(default_factory=Counter)
    passed: dict[str, str] = field(default_factory=dict)
    unclaimed: set[str] = field(default_factory=set)
    sessions: set[str] = field(default_factory=set)


def work(changes: State) -> list[Fact]:
    """Return the changes except renewed timestamps and expiring keys, which reads and heartbeats cause too."""
    return [it for it in Masks().view(changes).elements() if it.kind != "touch" and not it.change.expires]


def settled(stores: Stores, since: Snapshot, quiet_s: float) -> State:
    """Wait until the stores have not changed for `quiet_s`, and return their changes since a snapshot."""
    until_s, last = time.monotonic() + quiet_s + MOST_SETTLING_S, stores.read(since=since)
    while True:
        time.sleep(quiet_s)
        if work(now := stores.read(since=since)) == work(last) or time.monotonic() > until_s:
            return now
        last = now


class Recorder:
    """Records the requests to some roles. listeners: {role: the sockets at which its requests arrive}"""

    def __init__(
        self,
        app: App,
        stores: Stores,
        listeners: Mapping[str, Sequence[socket.socket]],
        quiet_s: float,
        timeout_s: float,
        on_write: Callable[[Write], object],
    ) -> None:
        self._stores, self._listeners, self._on_write = stores, listeners, on_write
        self._quiet_s, self._timeout_s = quiet_s, timeout_s
        self._addresses = {role: app.address(role) for role in listeners}
        # An application that was not given $URL puts one of these into its links, which lead past the recorder.
        self._own: dict[str, re.Pattern[bytes]] = {}
        for role, public in self._addresses.items():
            real = app.address(role, direct=True)
            names = (public, real, f"localhost:{real.port}", f"127.0.0.1:{real.port}")
            self._own[role] = re.compile(
                rf"http://(?:{'|'.join(map(re.escape, map(str, names)))})\b".encode()
            )
        self._recording, self._last = Recording(), stores.snapshot()
        self._turn, self._runners = asyncio.Lock(), list[web.AppRunner]()
        self._polls: set[str] = set()
        self._error: Exception | None = None

    @contextlib.contextmanager
    def recording(self) -> Iterator[Recording]:
        """Serve and record requests during a `with` block. The recording is complete only after the block ends."""
        loop = Loop(self._stop)
        try:
            loop.do(self._start())
            yield self._recording
        finally:
            loop.close()
        if self._error:
            raise self._error
        self._recording.unclaimed |= {
            it.table for it in work(settled(self._stores, self._last, self._quiet_s))
        }

    async def _start(self) -> None:
        for role, listeners in self._listeners.items():
            server = web.Application(client_max_size=MOST_BODY_BYTES)
            server.router.add_route("*", "/{path:[^\0]*}", partial(self._handle, role))
            limits: dict[str, Any] = {"max_line_size": 2**16, "max_field_size": 2**16}
            runner = web.AppRunner(
                server, access_log=None, auto_decompress=False, shutdown_timeout=0.01, **limits
            )
            self._runners.append(runner)
            await runner.setup()
            for listener in listeners:
                await web.SockSite(runner, listener).start()

    async def _stop(self) -> None:
        async with self._turn:  # a browser may have left before its last request was answered
            for runner in self._runners:
                await runner.cleanup()

    async def _handle(self, role: str, incoming: web.Request) -> web.StreamResponse:
        self._recording.seen += 1
        headers = [(name, value) for name, value in incoming.headers.items() if name.lower() not in _NOT_SENT]
        make = partial(Request, role, incoming.method, incoming.raw_path, headers)
        try:
            if incoming.headers.get("Upgrade", "").lower() == "websocket":
                self._recording.passed[make(b"").name()] = WEBSOCKET
                return await self._tunnel(make(b""), incoming)
            request = make(await incoming.read())
            with socket.socket() as link:
                try:
                    return await self._answer(request, incoming, *await self._record(request, link))
                finally:  # this wakes a thread that waits for a stream
                    with contextlib.suppress(OSError):
                        link.shutdown(socket.SHUT_RDWR)
        except web.HTTPRequestEntityTooLarge:
            self._recording.passed[make(b"").name()] = TOO_LARGE
            raise
        except (*BROKEN, aiohttp.ClientError):
            if incoming.transport:  # otherwise the caller has left
                self._recording.passed.setdefault(make(b"").name(), NO_ANSWER)
            return web.Response(status=502, text=f"{role} did not answer\n")
        except Exception as error:  # aiohttp would only log it
            self._error = self._error or error
            return web.Response(status=500, text="The recorder has failed. See the terminal.\n")

    async def _record(self, request: Request, link: socket.socket) -> tuple[HTTPResponse, bytes | None]:
        """Pass a request on, and note what it has changed. The body is None if it is a stream."""
        path, is_get = request.target.partition("?")[0], request.method in READS
        fetch = partial(self._fetch, request, link)
        # A browser that asks for a page does not poll, however slow the page is.
        is_page = any(
            it.lower() == "accept" and value.startswith("text/html") for it, value in request.headers
        )
        may_poll = is_get and not is_page
        if may_poll and path in self._polls:
            return await _in_thread(fetch)
        async with self._turn:
            before, fetching = await _in_thread(self._before), _in_thread(fetch)
            # The first requests of an application are often slow, and are no polls.
            patience_s = LONG_POLL_S if self._recording.writes else self._timeout_s
            await asyncio.wait([fetching], timeout=patience_s if may_poll else MOST_WAIT_S)
            if not fetching.done() or fetching.result()[1] is None:
                self._recording.passed[request.name()] = STREAM
                self._polls.add(path)
            else:
                await _in_thread(partial(self._note, request, fetching.result()[0], before, is_get=is_get))
        return await fetching

    def _fetch(self, request: Request, link: socket.socket) -> tuple[HTTPResponse, bytes | None]:
        address = self._addresses[request.role]
        link.connect((address.host, address.port))
        response = request.send(link)
        is_stream = re.search("event-stream|ndjson|x-mixed-replace", response.getheader("Content-Type", ""))
        return response, None if is_stream else response.read()

    def _before(self) -> Snapshot:
        if late := self._stores.read(since=self._last):
            self._recording.unclaimed |= {it.table for it in work(late)}
            self._last = self._stores.snapshot()
        return self._last

    def _note(self, request: Request, response: HTTPResponse, before: Snapshot, *, is_get: bool) -> None:
        changes, status = self._stores.read(since=before), status_of(response)
        if is_get and not changes:
            return
        if not is_get or work(changes):
            changes = settled(self._stores, before, self._quiet_s)
        self._last = self._stores.snapshot()
        if changes:
            cookies = [
                it.partition(";")[0].partition("=")[2] for it in response.headers.get_all("Set-Cookie", [])
            ]
            self._recording.sessions |= self._stores.tables_named_by(cookies) if cookies else set()
            self._recording.writes.append(write := Write(request, status, before, changes))
            self._on_write(write)
        elif not is_get:
            self._recording.unchanged[request.name(), status] += 1

    async def _answer(
        self,
        request: Request,
        incoming: web.Request,
        response: HTTPResponse,
        body: bytes | None,
    ) -> web.StreamResponse:
        def ours(text: bytes) -> bytes:
            return self._own[request.role].sub(lambda _: f"http://{incoming.host}".encode(), text)

        headers = [
            (name, ours(value.encode("latin-1")).decode(errors="replace"))
            for name, value in response.getheaders()
            if name.lower() not in _OF_ONE_HOP
            and (name.lower() != "content-length" or request.method == "HEAD")
        ]
        if body is not None:
            is_page = "html" in response.getheader("Content-Type", "")
            return web.Response(status=response.status, headers=headers, body=ours(body) if is_page else body)
        stream = web.StreamResponse(status=response.status, headers=headers)
        with contextlib.suppress(*BROKEN):
            await stream.prepare(incoming)
            while data := await _in_thread(response.read1):
                await stream.write(data)
        return stream

    async def _tunnel(self, request: Request, incoming: web.Request) -> web.StreamResponse:
        """Pass on the messages of a WebSocket, so that the page works."""
        url = f"http://{self._addresses[request.role]}{request.target}"
        headers = [it for it in request.headers if not it[0].lower().startswith("sec-websocket")]
        protocols = incoming.headers.get("Sec-WebSocket-Protocol", "").replace(",", " ").split()
        async with (
            aiohttp.ClientSession() as session,
            session.ws_connect(url, headers=headers, protocols=protocols, max_msg_size=0) as server,
        ):
            client = web.WebSocketResponse(
                protocols=[server.protocol] if server.protocol else [], max_msg_size=0
            )
            await client.prepare(incoming)
            await asyncio.gather(_pump(client, server), _pump(server, client))
        return client


_WebSocket = web.WebSocketResponse | aiohttp.ClientWebSocketResponse


async def _pump(source: _WebSocket, target: _WebSocket) -> None:
    with contextlib.suppress(ConnectionError):
        async for message in source:
            if message.type is aiohttp.WSMsgType.TEXT:
                await target.send_str(message.data)
            elif message.type is aiohttp.WSMsgType.BINARY:
                await target.send_bytes(message.data)
    await target.close()


def _in_thread(function: Callable[[], T]) -> asyncio.Future[T]:
    """Run a function in a daemon thread. Unlike asyncio's threads, it does not delay the exit of a loop or process."""
    future = Future[T]()

    def run() -> None:
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(function())
            except Exception as error:
                future.set_exception(error)

    Thread(target=run, name="recorder", daemon=True).start()
    return asyncio.wrap_future(future)
