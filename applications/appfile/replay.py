"""Represents recorded requests, gives them names, and replays them."""

from __future__ import annotations

import http.client
import socket
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from html.parser import HTMLParser
from urllib.parse import parse_qsl, unquote

from crosswind.applications.appfile.reply_errors import body_has_error, redirect_has_error
from crosswind.applications.judgement.actions import Answer, Reply
from crosswind.applications.stores.masks import leaves
from crosswind.clusters.proxies.exchanges import operations
from crosswind.clusters.proxies.exchanges.http1 import route
from crosswind.harness.scripted import App

Headers = Sequence[tuple[str, str]]
READS = ("GET", "HEAD", "OPTIONS")
MAX_REPLY_BYTES = 1_000_000
# Ends a status below 400 whose response reports an error in another way.
WITH_ERROR = " with an error"


@dataclass(frozen=True, slots=True, repr=False)
class Request:
    """A request to a role. It holds passwords and cookies, so it is never shown or stored.

    port: the name of the role's port; None for its first
    """

    role: str
    method: str
    target: str
    headers: Headers
    body: bytes
    port: str | None = None

    @property
    def path(self) -> str:
        return self.target.partition("?")[0]

    @property
    def parts(self) -> list[str]:
        return list(map(unquote, self.path.split("/")))

    @property
    def query(self) -> dict[str, str]:
        return dict(parse_qsl(self.target.partition("?")[2], keep_blank_values=True))

    @property
    def fields(self) -> dict[str, str]:
        """Return the values of a body that is JSON or a form, by their paths."""
        text = self.body[: operations.BODY_BYTES].decode(errors="replace")
        return {path: leaf or "" for path, leaf in leaves(text)} or dict(parse_qsl(text))

    def header(self, name: str) -> str:
        return next((value for header_name, value in self.headers if header_name.lower() == name), "")

    def name(self, values: Collection[str] = ()) -> str:
        """Return a name for the request with ids replaced by *, such as "POST /orders/*/pay".

        values: values from database rows. A path segment that equals one of them also counts as an id
        """
        # The first segment names the resource, so it stays even if some row holds the same word.
        first, *rest = route(self.target).lstrip("/").split("/")
        path = "/".join(["", first, *("*" if segment and segment in values else segment for segment in rest)])

        # One path may serve many operations, as with GraphQL. The headers or a JSON body then name the operation.
        headers = {
            name.lower().encode(errors="replace"): value.encode(errors="surrogateescape")
            for name, value in self.headers
        }
        operation = operations.in_head(self.target, headers)
        if not operation and b"json" in headers.get(b"content-type", b""):
            operation = operations.in_body(self.body)
        # A "+" joins the names of the two requests of a race, so a single name must not contain one.
        return f"{self.method} {path} {operation}".strip().replace("+", ",")

    def head(self, *extra_headers: tuple[str, str]) -> bytes:
        lines = [
            f"{self.method} {self.target} HTTP/1.1",
            *map(": ".join, (*self.headers, *extra_headers)),
            "\r\n",
        ]
        return "\r\n".join(lines).encode(errors="surrogateescape")

    def send(self, connection: socket.socket) -> http.client.HTTPResponse:
        """Send the request on a new connection, and return the head of its final response. Raises BROKEN."""
        extra_headers = [("Accept-Encoding", "identity")]  # a compressed body cannot be compared
        if self.body or self.method not in READS:
            extra_headers.append(("Content-Length", str(len(self.body))))
        connection.sendall(self.head(*extra_headers) + self.body)
        response = http.client.HTTPResponse(connection, method=self.method)
        response.begin()
        # http.client skips only 100 Continue, and not 103 Early Hints. Without headers, it reads the next head.
        while response.status < 200:
            response.headers = None  # type: ignore[assignment]
            response.begin()
        return response


BROKEN = (OSError, http.client.HTTPException)


def status_of(response: http.client.HTTPResponse, body: bytes) -> str:
    """Return a response's status, the target of a redirect, and whether it reports an error all the same.

    The target is often the only difference between a failed and a successful form submission.
    """
    target = response.getheader("Location") if 300 <= response.status < 400 else None
    if target:
        status = f"{response.status} to {route(target) or '/'}"
        has_error = redirect_has_error(target)
    else:
        status = str(response.status)
        has_error = response.status < 300 and len(body) < MAX_REPLY_BYTES and body_has_error(body)
    return status + WITH_ERROR if has_error else status


def replay(
    request: Request,
    recorded_status: str,
    timeout_s: float,
    app: App,
    on_response: Callable[[http.client.HTTPResponse, bytes], None] | None = None,
) -> Reply:
    """Send a recorded request again, and return its reply.

    The reply is a success if it has the recorded status, or if both statuses are 2xx. If the request was refused in
    the recording, any status below 400 is a success. A status is a text, such as "302 to /login".
    A reply that reports an error in its body or its redirect is no success, unless the recorded one did so too.
    """
    address = app.address(request.role, request.port)
    try:
        with (
            socket.create_connection((address.host, address.port), timeout_s) as connection,
            request.send(connection) as response,
        ):
            body = response.read(MAX_REPLY_BYTES)
    except TimeoutError:
        return Reply(Answer.NONE)
    except BROKEN:
        return Reply(Answer.ERROR, "with a broken connection")
    is_cut_off = response.length and len(body) < MAX_REPLY_BYTES  # `length` counts the bytes still to come
    if is_cut_off:
        return Reply(Answer.ERROR, "with a broken connection")

    if on_response:
        on_response(response, body)
    status = status_of(response, body)
    are_both_2xx = status.startswith("2") and recorded_status.startswith("2")
    # A request that was refused in the recording may work from another state, with a status that is not known.
    is_expected = (
        status in (recorded_status, recorded_status.removesuffix(WITH_ERROR))
        or are_both_2xx
        or recorded_status >= "400"
    )
    has_new_error = status.endswith(WITH_ERROR) and not recorded_status.endswith(WITH_ERROR)
    if is_expected and response.status < 400 and not has_new_error:
        answer = Answer.SUCCESS
    elif 400 <= response.status < 500:
        answer = Answer.REFUSAL
    else:
        answer = Answer.ERROR

    text = body.decode(errors="replace")
    is_binary = response.getheader("Content-Encoding", "identity") != "identity" or "\0" in text
    if is_binary:
        return Reply(answer, status)
    if "html" in response.getheader("Content-Type", ""):
        return Reply(answer, status, visible(text), is_prose=True)
    return Reply(answer, status, text)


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
