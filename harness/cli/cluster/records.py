"""A job's records as lines for a terminal or a pipe. Text in any script stays text."""

from __future__ import annotations

import io
import json
import re
import sys

from crosswind.system.orchestrator.mapreduce.json_lines import without_constants

# What would break a line or a column, steer the terminal, be invisible, or have no UTF-8.
_UNPRINTABLE = re.compile(r"[\x00-\x1f\x7f-\x9f\u200b\u2028-\u202e\u2060-\u2069\ufeff\ud800-\udfff]")
_encode = json.JSONEncoder(ensure_ascii=False).encode


def as_json(value: object) -> str:
    """Return valid JSON on one line. Only the outputs of earlier releases have NaN, which becomes a string."""
    return _escaped(without_constants(_encode(value), nan='"NaN"'))


def as_cell(value: object) -> str:
    """Return plain text as it is, and anything else like JSON. Two different strings never give the same cell."""
    if isinstance(value, str):
        # A string is quoted only together with an escape, so only text with quotes and a backslash could pass for one.
        looks_quoted = value.startswith('"') and value.endswith('"') and "\\" in value
        if not looks_quoted and not _UNPRINTABLE.search(value):
            return value
    return _escaped(_encode(value))


def print_json(text: str) -> None:
    """Print JSON in UTF-8. Another encoding would give some characters an escape that JSON does not have."""
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.encoding.lower() != "utf-8":
        sys.stdout.reconfigure(encoding="utf-8")
    print(text)


def _escaped(text: str) -> str:
    return _UNPRINTABLE.sub(lambda match: f"\\u{ord(match[0]):04x}", text)
