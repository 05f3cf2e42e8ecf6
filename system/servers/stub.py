"""The role for a stub of a third-party HTTP API. This file is also the program that the stub's nodes run."""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl

from crosswind.system.interface import Node


class Stub:
    """A role that stands in for another company's API. It answers each call that writes with 200, and notes it.

    Other roles reach it by the placeholder of its name, here at http://{provider}.

        class Shop(crosswind.System):
            roles = {"provider": crosswind.Stub()}

    files: a folder. The file at a request's path is the reply, also to a GET; without one, the reply is {}
    idempotency_key: the header, query parameter or field of the body by which the API recognises a retry.
        Equal calls with the same key count once. Case, "-", "_" and a leading "X-" make no difference
    """

    CALLS = "calls.jsonl"
    ports = {"http": 8099}

    def __init__(
        self, files: str | Path | None = None, *, port: int = 8099, idempotency_key: str = ""
    ) -> None:
        self.idempotency_key = idempotency_key or "Idempotency-Key"
        self.files = Path(files).resolve() if files else None
        self.ports = {"http": port}

    def start(self, node: Node, nodes: Sequence[Node]) -> list[object]:
        listen = node.listen["http"]
        files = self.files or node.directory / "none"
        # -P keeps this folder, whose files are named like libraries, out of the path of imports.
        return [sys.executable, "-P", __file__, listen.host, listen.port, files, self.idempotency_key]


class _Handler(SimpleHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    key_name = ""

    def do_GET(self) -> None:
        file = Path(self.translate_path(self.path))
        # Hidden files, and files in hidden folders, are never served.
        is_served = file.is_file() and "/." not in f"/{file.relative_to(self.directory)}"
        body = file.read_bytes() if is_served else b"{}"
        self.send_response(200)
        self.send_header(
            "Content-Type", self.guess_type(file) if is_served and file.suffix else "application/json"
        )
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def do_POST(self) -> None:
        """Append the call to the file Stub.CALLS, and answer it like a GET."""
        data = self._read_body()
        if data is None:
            self.close_connection = True
            return

        # The body is recorded as a dict if it is a form, and as text otherwise. The header Content-Type is not enough
        # to decide that, because some clients declare a form and send JSON. The dict must also lose nothing, so each
        # "&"-separated part of the text must have become a field with a name of its own.
        text = data.decode(errors="backslashreplace")
        form_fields = []
        if "x-www-form-urlencoded" in self.headers.get("Content-Type", ""):
            form_fields = parse_qsl(text)
        has_only_distinct_fields = len(dict(form_fields)) == text.count("&") + 1
        looks_like_json = text.startswith(("[", "{"))
        is_form = form_fields and has_only_distinct_fields and not looks_like_json
        call = {"call": f"{self.command} {self.path}", "body": dict(form_fields) if is_form else text}

        # The idempotency key may be in a header, in the query, in the form, or at any depth of a JSON body.
        _, _, query = self.path.partition("?")
        named_values = [*self.headers.items(), *parse_qsl(query), *form_fields]
        with suppress(ValueError, RecursionError):
            # The parser passes each object's (name, value) pairs to the hook, which collects them.
            json.loads(text, object_pairs_hook=named_values.extend)
        key = next((value for name, value in named_values if _normalised(name) == self.key_name), None)
        if key:
            call["idempotency"] = str(key)

        call["headers"] = dict(self.headers)
        with Path(Stub.CALLS).open("ab", buffering=0) as calls:
            calls.write(json.dumps(call).encode() + b"\n")
        self.do_GET()

    do_HEAD = do_GET  # noqa: N815
    do_PUT = do_PATCH = do_DELETE = do_POST  # noqa: N815

    def _read_body(self) -> bytes | None:
        """Return the request's body, or None if it was cut off."""
        if "chunked" not in self.headers.get("Transfer-Encoding", "").lower():
            size = int(self.headers.get("Content-Length") or 0)
            data = self.rfile.read(size)
            return data if len(data) == size else None

        # Each chunk has a line with its size in hexadecimal, and ends with "\r\n". An empty chunk ends the body.
        data = b""
        while line := self.rfile.readline():
            size = int(line.partition(b";")[0], 16)
            data += self.rfile.read(size + 2)[:size]
            if not size:
                return data
        return None


def _normalised(name: str) -> str:
    return name.lower().removeprefix("x-").replace("-", "").replace("_", "")


if __name__ == "__main__":
    host, port, directory, key_name = sys.argv[1:5]
    _Handler.key_name = _normalised(key_name)
    ThreadingHTTPServer.request_queue_size = 128
    ThreadingHTTPServer((host, int(port)), partial(_Handler, directory=directory)).serve_forever()
