"""Finds the operation name of an HTTP request if it is not in the path, as in AWS JSON APIs, GraphQL and JSON-RPC.

A body is read only in HTTP/1.1, only up to 256 KB, and not after `Expect: 100-continue`. For a POST with a JSON body,
the proxy holds back the headers until it has read the body. A chunked body is read only if the path contains `graphql`
or `rpc`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from urllib.parse import parse_qsl

from crosswind.clusters.proxies.exchanges.exchange import joined

# A longer body is not read.
BODY_BYTES = 256 * 1024
_TARGET = re.compile(rb"[\w.]+\.([A-Z][A-Za-z0-9]{1,63})")
_METHOD = re.compile(r"[A-Za-z_$][\w./:-]{0,63}", re.ASCII)
_NO_CODE = re.compile(r'""".*?"""|"(?:[^"\\]|\\.)*"?|#[^\n]*', re.DOTALL)
_NAME = r"[A-Za-z_]\w{0,63}"
_OPERATION = re.compile(rf"(?:^|\}})\s*(query|mutation|subscription)\b\s*+({_NAME})?\s*[({{@]", re.ASCII)
_FIELD = re.compile(rf"\{{\s*(?:{_NAME}\s*:\s*)?({_NAME})", re.ASCII)


def in_head(target: str, headers: Mapping[bytes, bytes]) -> str:
    """Return the operation that a request's headers or query name, if any."""
    if found := _TARGET.fullmatch(headers.get(b"x-amz-target", b"")):
        return found[1].decode()
    path, _, query = target.partition("?")
    return _of_call(dict(parse_qsl(query))) if "graphql" in path.lower() else ""


def may_be_in_body(target: str, headers: Mapping[bytes, bytes]) -> bool:
    """Return whether a POST's body may contain an operation name, and the client sends it without awaiting a reply."""
    if b"expect" in headers or not re.search(rb"(?i)json|graphql", headers.get(b"content-type", b"")):
        return False
    # A body without a length may be a stream that stays open.
    return b"content-length" in headers or bool(re.search(r"(?i)graphql|rpc", target))


def in_body(body: bytes) -> str:
    """Return the operation names in a GraphQL or JSON-RPC body, which is one call or a batch. Return "" otherwise."""
    if len(body) > BODY_BYTES:
        return ""
    try:
        calls = json.loads(body)
    except (ValueError, RecursionError):
        return _of_call({"query": body.decode("latin-1")}) if body[:1].isalpha() else ""
    names = (_of_call(it) for it in (calls if isinstance(calls, list) else [calls]) if isinstance(it, dict))
    return joined(sorted(filter(None, names)))


def _of_call(call: Mapping[str, object]) -> str:
    method = call.get("method")
    query = call.get("query")
    chosen = call.get("operationName")
    if isinstance(method, str) and ("jsonrpc" in call or {"id", "params"} <= call.keys()):
        return method if _METHOD.fullmatch(method) else ""
    chosen = chosen if isinstance(chosen, str) and re.fullmatch(_NAME, chosen, re.ASCII) else None
    if not isinstance(query, str):  # a persisted query
        return chosen if chosen and "extensions" in call else ""
    code = _NO_CODE.sub("", query).strip()
    code = "query" + code if code.startswith("{") else code
    operation = next((it for it in _OPERATION.finditer(code) if chosen in (None, it[2])), None)
    if not operation or not (field := _FIELD.search(code, operation.end() - 1)):
        return ""
    return f"{operation[1]} {operation[2] or field[1]}"
