"""The HTTP proxy at $URL. It passes requests on as they came, and hands those of clients to the recorder.

HTTP libraries refuse bytes that applications accept, such as raw UTF-8 in a query, so requests are parsed here.
Each connection carries one request.
"""

from __future__ import annotations

import re
import socket
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from io import BufferedReader
from threading import Thread

from crosswind.applications.appfile.file import role_and_port
from crosswind.applications.appfile.recorder import Fetched, Outcome, Recorder
from crosswind.applications.appfile.replay import BROKEN, Request, status_of
from crosswind.clusters.machine import process_tree
from crosswind.harness.scripted import App

MAX_BODY_BYTES = 64 * 2**20
_MAX_LINE_BYTES = 2**16
WEBSOCKET = "it opens a WebSocket, whose messages were passed on and cannot be replayed"
NO_ANSWER = "the application did not answer it during the recording"
_HOP_BY_HOP_HEADERS = "connection|keep-alive|proxy-connection|te|transfer-encoding|upgrade|trailer"
_NOT_SENT = re.compile(f"{_HOP_BY_HOP_HEADERS}|content-length|expect|accept-encoding", re.IGNORECASE)


class _Refusal(Exception):
    """A request that is not passed on."""

    def __init__(self, status: int, reason: str) -> None:
        super().__init__(status, reason)
        self.status = status
        self.reason = reason


class Front:
    """Serves $URL for a whole exploration, since a service may call its own address in each trial.

    recorder: gets the clients' requests. Without one they are refused, since an open browser would disturb the trials
    """

    def __init__(self) -> None:
        self.recorder: Recorder | None = None
        self._listeners: list[socket.socket] = []
        self._connections: set[socket.socket] = set()

    def serve(self, app: App, endpoint: str, listener: socket.socket) -> None:
        def accept() -> None:
            with suppress(OSError):
                while True:
                    client, _ = listener.accept()
                    _start(partial(self._handle, app, endpoint, client))

        if listener not in self._listeners:
            self._listeners.append(listener)
            listener.settimeout(None)
            _start(accept)

    def hang_up(self) -> None:
        """End the recording's streams and long polls."""
        self.recorder = None
        _shut(*self._connections)

    def close(self) -> None:
        _shut(*self._listeners, *self._connections)
        for listener in self._listeners:
            listener.close()

    def _handle(self, app: App, endpoint: str, client: socket.socket) -> None:
        with suppress(*BROKEN), client, client.makefile("rb") as reader, socket.socket() as server:
            self._connections.update((client, server))
            try:
                self._pass_on(app, endpoint, client, reader, server)
            except _Refusal as refusal:
                client.sendall(
                    f"HTTP/1.1 {refusal.status} \r\nConnection: close\r\n\r\n{refusal.reason}\n".encode()
                )
                client.shutdown(socket.SHUT_WR)
                while reader.read1():  # unread bytes would reset the connection
                    pass
            finally:
                self._connections.difference_update((client, server))

    def _pass_on(
        self, app: App, endpoint: str, client: socket.socket, reader: BufferedReader, server: socket.socket
    ) -> None:
        """Read one request from a client, send it to the application, and send the response back."""
        # A service may call $URL while it serves a request. That call is not recorded, because the recorder would make
        # it wait until the outer request has ended. A caller that has already closed its connection cannot be
        # identified. It counts as a client during the recording, and as a service afterwards.
        is_from_service = _is_of_service(app, client, if_closed=not self.recorder)
        request = _read_head(endpoint, reader)
        recorder = None if is_from_service else self.recorder
        if not (is_from_service or recorder):
            raise _Refusal(503, "the recording is over")
        address = app.address(request.role, request.port, direct=is_from_service)
        # {request name: why it was not recorded}. Without a recorder, the notes go into a dict that nobody reads.
        unrecorded_requests = recorder.recording.passed if recorder else {}
        if recorder:
            recorder.recording.seen += 1

        if request.header("upgrade").lower() == "websocket":
            unrecorded_requests[request.name()] = WEBSOCKET
            server.connect((address.host, address.port))
            server.sendall(request.head())
            _start(partial(_pump, reader.read1, server))
            _pump(server.recv, client)
            return

        def fetch() -> Fetched:
            """Send the request to the application, and return its response and body. A stream has the body None."""
            try:
                server.connect((address.host, address.port))
                response = request.send(server)
                content_type = response.getheader("Content-Type", "")
                is_stream = re.search("event-stream|ndjson|x-mixed-replace", content_type)
                body = None if is_stream else response.read()
                return response, body
            except BROKEN:
                raise _Refusal(502, NO_ANSWER) from None

        try:
            if request.header("expect").lower() == "100-continue":
                client.sendall(b"HTTP/1.1 100 Continue\r\n\r\n")
            headers = [(name, value) for name, value in request.headers if not _NOT_SENT.fullmatch(name)]
            request = replace(request, headers=headers, body=_read_body(request, reader))
            response, body = recorder.record(request, fetch) if recorder else fetch()
        except _Refusal as refusal:
            # `self.recorder` is None again if the end of the recording has cut this request off. That is not reported.
            if self.recorder:
                unrecorded_requests.setdefault(request.name(), refusal.reason)
                self.recorder.recording.note(Outcome(request, str(refusal.status), refusal.reason.encode()))
            raise
        if recorder:
            recorder.recording.note(Outcome(request, status_of(response, body or b""), body or b""))
        with response:
            _send_response(app, request, (response, body), client)


def _is_of_service(app: App, client: socket.socket, *, if_closed: bool) -> bool:
    """Tell whether a process of the application has made a connection.

    if_closed: the answer if the other end is closed already, so that its owner is unknown
    """
    from crosswind.clusters.proxies.socket_watch import owners, sockets  # only for Linux

    pids = [pid for name in app.names if (pid := app.node(name).pid)]
    if not pids or client.family != socket.AF_INET:
        return False
    inode = sockets.inode_of(client.getpeername(), client.getsockname())
    if not inode:
        return if_closed
    return bool(owners.Owners(lambda: dict.fromkeys(process_tree.family(pids), "")).find([inode]))


def _line(reader: BufferedReader) -> str:
    line = reader.readline(_MAX_LINE_BYTES)
    if not line.endswith(b"\n"):
        raise _Refusal(400, "a line of the request is cut off or too long")
    return line.rstrip(b"\r\n").decode(errors="surrogateescape")


def _read_head(endpoint: str, reader: BufferedReader) -> Request:
    # Another protocol may never send the end of a line, so the first byte is checked before a line is read.
    starts_with_letter = reader.peek()[:1].isalpha()
    request_line = (
        re.fullmatch(r"([A-Za-z-]+) (.+) HTTP/1\.[01]", _line(reader)) if starts_with_letter else None
    )
    if not request_line:
        raise _Refusal(400, "only plain HTTP/1 is recorded")
    method, target = request_line.groups()
    headers = []
    while line := _line(reader):
        name, _, value = line.partition(":")
        headers.append((name, value.strip(" \t")))
    role, port = role_and_port(endpoint)
    return Request(role, method, target, headers, b"", port)


def _read_body(request: Request, reader: BufferedReader) -> bytes:
    """Read a request's body, which is chunked or has a Content-Length. Raises _Refusal."""
    body = bytearray()

    def read_part(length: str, base: int) -> int:
        """Append as many bytes to the body as `length` says, and return their number."""
        if not re.fullmatch("[0-9]{1,20}" if base == 10 else "[0-9a-fA-F]+", length):
            raise _Refusal(400, "the length of its body is no number")
        size = int(length, base)
        if len(body) + size > MAX_BODY_BYTES:
            raise _Refusal(
                413, f"its body has more than {MAX_BODY_BYTES >> 20} MB, so the recorder answered 413"
            )
        data = reader.read(size)
        body.extend(data)
        if len(data) < size:
            raise _Refusal(400, "its body is cut off")
        return size

    if "chunked" in request.header("transfer-encoding").lower():
        # Each chunk begins with a line that has its size in hexadecimal, and perhaps extensions after a ";".
        # A chunk of size 0 ends the body.
        while read_part(_line(reader).partition(";")[0].strip(), 16):
            _line(reader)  # the line break after the chunk
        while _line(reader):  # the trailers
            pass
    else:
        read_part(request.header("content-length") or "0", 10)
    return bytes(body)


def _send_response(app: App, request: Request, fetched: Fetched, client: socket.socket) -> None:
    """Send a response to the client, with the application's own address replaced by the recorder's."""
    response, body = fetched
    direct = app.address(request.role, request.port, direct=True)
    # An application that was not given $URL puts one of these into its links, which lead past the recorder.
    proxy = app.address(request.role, request.port)
    addresses = (proxy, direct, f"localhost:{direct.port}", f"127.0.0.1:{direct.port}")
    alternatives = "|".join(re.escape(str(address)) for address in addresses)
    application_url = re.compile(rf"http://(?:{alternatives})\b".encode())
    recorder_url = f"http://{request.header('host')}".encode(errors="surrogateescape")

    def with_recorder_url(data: bytes) -> bytes:
        return application_url.sub(lambda _: recorder_url, data)

    headers = [
        (name, value)
        for name, value in response.getheaders()
        if not re.fullmatch(_HOP_BY_HOP_HEADERS, name.lower())
    ]
    if body:
        if "html" in response.getheader("Content-Type", ""):
            body = with_recorder_url(body)
        headers = [(name, value) for name, value in headers if name.lower() != "content-length"]
        headers.append(("Content-Length", str(len(body))))
    lines = [
        f"HTTP/1.1 {response.status} {response.reason}",
        *map(": ".join, headers),
        "Connection: close\r\n\r\n",
    ]
    head = with_recorder_url("\r\n".join(lines).encode("latin-1"))
    client.sendall(head + (body or b""))
    # A stream has no body yet. It is passed on as it arrives.
    if body is None:
        _pump(response.read1, client)


def _pump(read: Callable[[int], bytes], target: socket.socket) -> None:
    with suppress(*BROKEN, ValueError):  # the other direction may have closed the reader
        while data := read(_MAX_LINE_BYTES):
            target.sendall(data)
    _shut(target)


def _shut(*connections: socket.socket) -> None:
    """Wake the threads that wait on these sockets."""
    for connection in connections:
        with suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)


def _start(function: Callable[[], None]) -> None:
    Thread(target=function, name="recorder", daemon=True).start()
