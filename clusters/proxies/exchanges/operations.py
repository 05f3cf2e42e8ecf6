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
    if match := _TARGET.fullmatch(headers.get(b"x-amz-target", b"")):
        return match[1].decode()
    path, _, query = target.partition("?")
    return _operation_of_call(dict(parse_qsl(query))) if "graphql" in path.lower() else ""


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
        return _operation_of_call({"query": body.decode("latin-1")}) if body[:1].isalpha() else ""
    if not isinstance(calls, list):
        calls = [calls]
    names = (_operation_of_call(call) for call in calls if isinstance(call, dict))
    return joined(sorted(filter(None, names)))


def _operation_of_call(call: Mapping[str, object]) -> str:
    """Return the method of a JSON-RPC call, or the operation of a GraphQL call, such as "mutation Pay"; or else ""."""
    method = call.get("method")
    if isinstance(method, str) and ("jsonrpc" in call or {"id", "params"} <= call.keys()):
        return method if _METHOD.fullmatch(method) else ""

    chosen_name = call.get("operationName")
    if not (isinstance(chosen_name, str) and re.fullmatch(_NAME, chosen_name, re.ASCII)):
        chosen_name = None
    query = call.get("query")
    # A persisted query has no text. The call then has only the query's hash, in "extensions".
    if not isinstance(query, str):
        return chosen_name if chosen_name and "extensions" in call else ""

    code = _NO_CODE.sub("", query).strip()  # Remove strings and comments.
    if code.startswith("{"):  # the short form of a query
        code = "query" + code
    for operation in _OPERATION.finditer(code):
        operation_type, name = operation.groups()
        # A query may define several operations. The call's "operationName" chooses one; otherwise the first counts.
        if chosen_name in (None, name):
            # An operation without a name is called after its first field.
            first_field = _FIELD.search(code, operation.end() - 1)
            return f"{operation_type} {name or first_field[1]}" if first_field else ""
    return ""
