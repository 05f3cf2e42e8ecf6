"""Hides passwords and tokens in logs and error messages before they enter a report."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from urllib.parse import quote

HIDDEN = "***"

_NAME = (
    r"(?:pass(?:word|wd|phrase)|(?:require|_|\b)pass(?![a-z])|_pwd|secret|token|credential|signature"
    r"|(?:master|_|\b)auth\b|session_?id|(?:api|access|private|signing)[-_ ]?key)[\w-]{0,30}+"
)
_VALUE = r"""(?:b?\\?"(?P<double>[^"\n]*)|b?\\?'(?P<single>[^'\n]*)|(?P<bare>[^\s&"']+))"""
# In each pattern, the last group that matched is the secret.
_PATTERNS = [
    re.compile(pattern, re.IGNORECASE)
    for pattern in (
        r"-----BEGIN [A-Z ]{0,20}PRIVATE KEY-----([^-]*)",
        r"://[^\s:/@]{0,200}:([^\s/]{1,500})@",
        r"\bbearer +([\w.~+/=-]{4,})",
        r"""(?:authorization|cookie)["']?[:=,] *b?["']?([^\n"']+)""",
        rf"""{_NAME}\\?["']? ?(?::|=(?!=)) *{_VALUE}""",
        rf"(?:--[\w-]{{0,30}}?{_NAME}|requirepass|masterauth|identified by|password(?= ')) +{_VALUE}",
        r"""(?-i:\bAUTH)["']?,? +([^\n]+)""",
        r"[?&](?:key|sig|code)=([^\s&\"']+)",
        r"(?-i:\b(eyJ[\w.-]{20,}|(?:[sr]k_(?:live|test)_|gh[pousr]_|xox[a-z]-|sk-|AKIA)[\w-]{8,}))",
    )
]
_SECRET_NAME = re.compile(rf"{_NAME}$|_key$", re.IGNORECASE)
# Hiding a shorter value wherever it occurs would ruin the text.
_SHORTEST = 6


class Secrets:
    """What looks like a secret, and the secret values in the environment and in a system's roles."""

    def __init__(self, system: object = None) -> None:
        roles = getattr(system, "roles", None)
        values = {*_values_of(os.environ)}
        for role in (system, *(roles.values() if isinstance(roles, Mapping) else ())):
            values.update(_values_of(getattr(role, "__dict__", {})))
        values = {value for value in values if len(value) >= _SHORTEST}
        self._values = sorted(
            values | {quote(os.fsencode(it), safe="") for it in values}, key=len, reverse=True
        )

    def hide(self, text: str) -> str:
        """Return the text with *** in place of each secret."""
        for value in self._values:
            text = text.replace(value, HIDDEN)
        for pattern in _PATTERNS:
            text = pattern.sub(_hidden, text)
        return text


def _hidden(found: re.Match[str]) -> str:
    start, end = found.span(found.lastindex or 0)
    return found.string[found.start() : start] + HIDDEN + found.string[end : found.end()]


def _values_of(settings: Mapping[str, object]) -> Iterator[str]:
    for name, value in settings.items():
        if name == "env" and isinstance(value, Mapping):
            yield from _values_of(value)
        elif isinstance(value, str) and _SECRET_NAME.search(str(name)):
            yield value
        elif isinstance(value, (str, list, tuple)):
            text = value if isinstance(value, str) else " ".join(map(str, value))
            yield from (found[found.lastindex or 0] for it in _PATTERNS for found in it.finditer(text))
