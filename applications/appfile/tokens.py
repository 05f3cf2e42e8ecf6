"""Finds the values in an HTTP response that a client may send back as credentials or ids."""

from __future__ import annotations

import html
import re
from collections.abc import Iterator
from http.client import HTTPResponse
from itertools import islice

from crosswind.applications.stores.masks import leaves

COOKIE = "cookie "
_MAX_TOKENS = 200
_MAX_BODY_BYTES = 1_000_000
_TOKEN = re.compile(r"(?=.*[\dA-Z]|.{16})[!-~]{8,8192}")
_TAG = re.compile(r"<(?:input|meta)\s[^<>]*>")
_ATTRIBUTE = re.compile(r"""\b(name|value|content)=["']([^"']*)""")
# As in a script or a link.
_ASSIGNMENT = re.compile(r"""\b(\w{1,40})["']? ?[:=] ?["']?([\w.~+/%=-]{8,})""")


def tokens_of(response: HTTPResponse, body: bytes) -> dict[str, str]:
    """Return the values by their locations, which are the same in each response to one request."""
    text = body[:_MAX_BODY_BYTES].decode(errors="replace")
    tokens = ((location, value) for location, value in _values(response, text) if _TOKEN.fullmatch(value))
    return dict(islice(tokens, _MAX_TOKENS))


def ids_of(response: HTTPResponse, body: bytes) -> dict[str, str]:
    """Return the tokens, and also the random ids in the response's Location and in the lists of its JSON."""
    segments = response.getheader("Location", "").partition("?")[0].split("/")
    values = [(f"Location {index}", segment) for index, segment in enumerate(segments)]
    values += [(path, leaf or "") for path, leaf in leaves(body[:_MAX_BODY_BYTES].decode(errors="replace"))]
    ids = ((location, value) for location, value in values if _TOKEN.fullmatch(value))
    return dict(islice(ids, _MAX_TOKENS)) | tokens_of(response, body)


def _values(response: HTTPResponse, text: str) -> Iterator[tuple[str, str]]:
    """Yield (location, value) for the headers, and for the fields of a JSON body or the inputs of a page."""
    for name, value in response.getheaders():
        if name.lower() == "set-cookie":
            cookie, _, content = value.partition(";")[0].partition("=")
            yield COOKIE + cookie, content.strip('"')
        elif name.lower() == "location":
            yield from _ASSIGNMENT.findall(value)
        else:
            yield name, value.removeprefix("Bearer ")
    if fields := list(leaves(text)):
        # The body is JSON. Fields within lists, such as "items.0.id", are skipped: from another state, a list has other
        # rows in the same places.
        yield from ((path, leaf or "") for path, leaf in fields if not re.search(r"\b\d+\.", path))
        return

    # Any other body may be a token as a whole, or have tokens in its <input> and <meta> tags, scripts and links.
    yield "body", text.strip().strip('"')
    for tag in _TAG.findall(text):
        attributes = dict(_ATTRIBUTE.findall(tag))
        content = attributes.get("value") or attributes.get("content", "")
        yield attributes.get("name", ""), html.unescape(content)
    yield from _ASSIGNMENT.findall(text)
