"""Represents recorded requests, gives them names, and replays them."""

from __future__ import annotations

import http.client
import socket
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from html.parser import HTMLParser
from urllib.parse import unquote, urlsplit

from crosswind.clusters.proxies.exchanges import operations
from crosswind.clusters.proxies.exchanges.http1 import route
from crosswind.harness.explore.judgement.actions import Answer, Reply
from crosswind.harness.scripted import App

Headers = Sequence[tuple[str, str]]
READS = ("GET", "HEAD", "OPTIONS")
MOST_REPLY_BYTES = 1_000_000


@dataclass(frozen=True, slots=True, repr=False)
class Request:
    """A request to a role. It holds passwords and cookies, so it is never shown or stored."""

    role: str
    method: str
    target: str
    headers: Headers
    body: bytes

    @property
    def parts(self) -> list[str]:
        return [*map(unquote, urlsplit(self.target).path.split("/"))]

    def name(self, values: Collection[str] = ()) -> str:
        """Return a name for the request with ids replaced by *, such as "POST /orders/*/pay".

        values: values from database rows. A path segment that equals one of them also counts as an id
        """
        first, *rest = route(self.target).lstrip("/").split("/")
        path = "/".join(["", first, *("*" if it and it in values else it for it in rest)])
        headers = {
            name.lower().encode(): value.encode(errors="surrogateescape") for name, value in self.headers
        }
        operation = operations.in_head(self.target, headers)
        if not operation and b"json" in headers.get(b"content-type", b""):
            operation = operations.in_body(self.body)
        # A + joins the names of a pair.
        return f"{self.method} {path} {operation}".strip().replace("+", ",")

    def send(self, link: socket.socket) -> http.client.HTTPResponse:
        """Send the request on a new connection, and return the head of its response. Raises BROKEN."""
        connection = http.client.HTTPConnection("")
        connection.sock = link
        # This also asks for a body without compression, which can be compared.
        connection.putrequest(self.method, self.target, skip_host=True)
        for name, value in self.headers:
            connection.putheader(name, value.encode(errors="surrogateescape"))
        if self.body or self.method not in READS:
            connection.putheader("Content-Length", str(len(self.body)))
        connection.endheaders(self.body)
        return connection.getresponse()


BROKEN = (OSError, http.client.HTTPException)


def status_of(response: http.client.HTTPResponse) -> str:
    """Return a response's status and, for a redirect, its target.

    The target is often the only difference between a failed and a successful form submission.
    """
    target = response.getheader("Location") if 300 <= response.status < 400 else None
    return f"{response.status} to {route(target) or '/'}" if target else str(response.status)


def replay(request: Request, recorded_status: str, timeout_s: float, app: App) -> Reply:
    """Send a request again. It is a success if it gets the status of the recording."""
    address = app.address(request.role)
    try:
        with (
            socket.create_connection((address.host, address.port), timeout_s) as link,
            request.send(link) as response,
        ):
            body = response.read(MOST_REPLY_BYTES)
    except TimeoutError:
        return Reply(Answer.NONE)
    except BROKEN:
        return Reply(Answer.ERROR, "with a broken connection")
    if response.length and len(body) < MOST_REPLY_BYTES:
        return Reply(Answer.ERROR, "with a broken connection")
    status, kind = status_of(response), response.getheader("Content-Type", "")
    failure = Answer.REFUSAL if 400 <= response.status < 500 else Answer.ERROR
    answer, text = Answer.SUCCESS if status == recorded_status else failure, body.decode(errors="replace")
    if response.getheader("Content-Encoding", "identity") != "identity" or "\0" in text:
        return Reply(answer, status)
    return (
        Reply(answer, status, visible(text), is_prose=True) if "html" in kind else Reply(answer, status, text)
    )


def visible(html: str) -> str:
    """Return the text of a page. Its markup holds tokens, which differ each time."""
    page = _Page()
    page.feed(html)
    page.close()
    return " ".join(page.words)


class _Page(HTMLParser):
    def __init__(self) -> None:
        super().__init__()
        self.words: list[str] = []
        self._is_code = False

    def handle_starttag(self, tag: str, attrs: object) -> None:
        self._is_code = tag in ("script", "style")

    def handle_endtag(self, tag: str) -> None:
        self._is_code = False

    def handle_data(self, data: str) -> None:
        if not self._is_code:
            self.words += data.split()
