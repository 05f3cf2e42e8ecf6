"""Recognises the errors that protocols report without an HTTP status of 4xx or 5xx."""

from __future__ import annotations

import json
import re

# OAuth puts `error` into the query or the fragment of a redirect, and many login forms do the same.
_ERROR_PARAMETER = re.compile(
    r"[?&#]err(?:ors?)?(?:_?(?:code|description|message|msg))?(?:=(?P<value>[^&#]*))?(?=[&#]|$)",
    re.IGNORECASE,
)
_NO_ERROR = ("", "0", "false", "none", "null")


def redirect_has_error(location: str) -> bool:
    values = [match["value"] for match in _ERROR_PARAMETER.finditer(location)]
    return any(value is None or value.lower() not in _NO_ERROR for value in values)


def body_has_error(body: str | bytes) -> bool:
    """Tell whether a body is a response of JSON-RPC or GraphQL with an error, or a batch that has one."""
    try:
        content = json.loads(body)
    except (ValueError, RecursionError):
        return False
    responses = content if isinstance(content, list) else [content]
    return any(_is_error(response) for response in responses if isinstance(response, dict))


def _is_error(response: dict[str, object]) -> bool:
    # The other keys must fit the protocol too, since a resource may well have a field called `error`.
    if "jsonrpc" in response or response.keys() == {"id", "result", "error"}:
        return bool(response.get("error"))
    errors = response.get("errors")
    return response.keys() <= {"data", "errors", "extensions"} and isinstance(errors, list) and bool(errors)
