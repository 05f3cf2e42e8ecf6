"""Turns a mail into a row: what its reader sees, and can open."""

from __future__ import annotations

import hashlib
import html
import json
import re
from collections.abc import Sequence
from email import message_from_bytes, policy
from email.message import Message
from email.utils import getaddresses

# A longer mail is cut off, because the proxy parses it while other connections wait.
MOST_BYTES = 8 * 2**20
# A longer line is cut off too. SMTP allows only 1,000 bytes, but not all clients keep to that.
MAX_LINE_BYTES = 256 * 1024
# The length of a header's column, and of the column `text`.
_MAX_CHARACTERS = 2000
# Up to this length a text is compared as such, so that masks can cover its ids and times. A longer one has a digest.
_MAX_TEXT_BYTES = 32 * 1024
_ADDRESS_HEADERS = ("from", "reply-to", "to", "cc")
_MARKUP = re.compile(r"<style\b[^<>]*>[^<]*|<[^<>]*>", re.IGNORECASE)
_LINK = re.compile(r"""\s(?:href|src|action)\s*=\s*(?:"([^"]*)"|'([^']*)'|([^\s>]+))""", re.IGNORECASE)
_PARAMETER = re.compile(r"[?&#]([^?&#=]+)=([^&#]*)")


def row_of(recipients: Sequence[str], data: bytes) -> str:
    """Return a mail as a JSON object, like a table's row, so that the mails of two runs can be compared.

    The date and the MIME boundaries are left out, because they differ each time. So are keys with empty values.

    recipients: the addresses of SMTP's envelope
    data:       the mail's headers and body
    """
    mail = message_from_bytes(data)
    parts = [part for part in mail.walk() if not part.is_multipart()]
    bodies = [part for part in parts if part.get_content_maintype() == "text" and not part.get_filename()]
    # A mail may have its text in several versions, such as plain and HTML. The first is the main one.
    texts = [text for text in map(_text, bodies) if text]
    text = texts[0] if texts else ""
    summary = {
        "to": ", ".join(sorted(recipients)),
        "subject": str(policy.default.header_fetch_parse("subject", str(mail.get("subject", "")))),
        "text": text,
        "attachments": ", ".join(filter(None, (part.get_filename() for part in parts))),
        "id": str(mail.get("message-id", "")),
    }

    row: dict[str, object] = {name: value[:_MAX_CHARACTERS] for name, value in summary.items()}
    row["headers"] = {name: _header(mail, name) for name in _ADDRESS_HEADERS if name in mail}
    # `more_text` has the end of the text that did not fit into `text`, and the versions that differ from the main one.
    differing_versions = [version for version in texts if version != text]
    rest = [text[_MAX_CHARACTERS:], *differing_versions]
    row["more_text"] = [_content(more.encode(errors="replace")) for more in rest if more]
    row["links"] = [_link(url) for part in bodies for url in _urls(part)]
    row["attached"] = [_content(_payload(part)) for part in parts if part not in bodies]
    # A line that was cut off may also have lost a leading dot and a final carriage return, so allow for 2 bytes.
    has_cut_line = any(len(line) >= MAX_LINE_BYTES - 2 for line in data.split(b"\n"))
    row["is_cut"] = len(data) >= MOST_BYTES or has_cut_line
    return json.dumps({name: value for name, value in row.items() if value})


def _header(mail: Message, name: str) -> str:
    """Return the addresses of a header, sorted, because a program may take them from a set."""
    addresses = getaddresses([str(value) for value in mail.get_all(name, [])])
    entries = sorted(f"{person} <{address}>".strip() for person, address in addresses)
    return ", ".join(entries)[:_MAX_CHARACTERS]


def _payload(part: Message) -> bytes:
    payload = part.get_payload(decode=True)
    return payload if isinstance(payload, bytes) else b""


def _decoded(part: Message) -> str:
    try:
        return _payload(part).decode(part.get_content_charset("utf-8"), "replace")
    except (LookupError, ValueError):
        return _payload(part).decode(errors="replace")


def _text(part: Message) -> str:
    text = _decoded(part)
    if part.get_content_subtype() == "html":
        text = _MARKUP.sub(" ", text)
    return " ".join(text.split())


def _urls(part: Message) -> list[str]:
    """Return the URLs in the markup of a part. Those of a plain text are compared with that text."""
    if part.get_content_subtype() != "html":
        return []
    tags = _MARKUP.findall(_decoded(part))
    urls = [html.unescape("".join(spellings)) for tag in tags for spellings in _LINK.findall(tag)]
    # An embedded image has a random `cid`, and is compared as an attachment.
    return [url[:_MAX_CHARACTERS] for url in urls if not url.startswith("cid:")]


def _link(url: str) -> dict[str, object]:
    """Give each parameter of a URL its own value, so that the mask of a random token hides nothing else."""
    parameters: dict[str, str] = {}
    for name, value in _PARAMETER.findall(url):
        parameters[name] = f"{parameters[name]},{value}" if name in parameters else value
    link: dict[str, object] = {"url": _PARAMETER.sub("", url)}
    if parameters:
        link["query"] = parameters
    return link


def _content(data: bytes) -> dict[str, object]:
    if len(data) <= _MAX_TEXT_BYTES:
        text = data.decode(errors="replace")
        if "\0" not in text and "\N{REPLACEMENT CHARACTER}" not in text:
            return {"text": text}
    return {"bytes": len(data), "content": hashlib.sha256(data).hexdigest()[:32]}
