"""The results of `reduce` as valid JSON. `json.dumps` alone would write NaN, and give an object one name twice."""

from __future__ import annotations

import json
import re
from typing import Any

from crosswind.system.orchestrator.mapreduce.encoding import SCALAR_TYPES, is_numpy
from crosswind.system.orchestrator.mapreduce.errors import JobError
from crosswind.system.orchestrator.mapreduce.program import Key, shown

_encode = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False).encode
_SURROGATE_PAIR = re.compile(r"[\ud800-\udbff][\udc00-\udfff]")
_STRING_OR_CONSTANT = re.compile(r'"(?:[^"\\]++|\\.)*+"|NaN|Infinity')


def output_line(key: Key, result: object) -> bytes:
    """Return the line of one result. Raises JobError if JSON cannot express the result."""
    try:
        if type(result) is int:  # The usual result needs no check, and this form is several times faster.
            text = f"[{_encode(key)},{result}]"
        else:
            text = without_constants(_encode((key, _plain(result))))
    except (TypeError, ValueError, RecursionError) as error:
        raise JobError(f"a result of reduce cannot be stored as JSON: {error}", record=shown(key)) from None
    try:
        return f"{text}\n".encode()
    except UnicodeEncodeError:
        if _SURROGATE_PAIR.search(_encode(key)):
            raise JobError(
                "a key has a surrogate pair, which JSON cannot tell from the character that it stands for;"
                " convert it with key.encode('utf-16', 'surrogatepass').decode('utf-16')",
                record=shown(key),
            ) from None
        # UTF-8 has no lone surrogates. Python's escape for one is also JSON's.
        return f"{text}\n".encode(errors="backslashreplace")


def without_constants(text: str, nan: str | None = None) -> str:
    """Turn the text of `json.dumps` into valid JSON. Infinity becomes 1e999, which is read as infinity again.

    nan: what to write for NaN; None: raise ValueError
    """
    if "NaN" not in text and "Infinity" not in text:
        return text

    def replacement(match: re.Match[str]) -> str:
        if match[0] == "Infinity":
            return "1e999"
        if match[0] != "NaN":
            return match[0]
        if nan is None:
            raise ValueError("JSON has no NaN; give None or a string instead")
        return nan

    return _STRING_OR_CONSTANT.sub(replacement, text)


def _plain(value: Any) -> Any:
    """Return a value without NumPy's types, and with only strings as the keys of its dicts."""
    if type(value) in SCALAR_TYPES:
        return value
    if isinstance(value, list | tuple):
        return [_plain(item) for item in value]
    if isinstance(value, dict):
        return _plain_dict(value)
    if is_numpy(value):
        # A time would become a number without a unit, and a long double has no type in Python.
        if value.dtype.kind in "mMV" or value.dtype.char in "gG":
            raise TypeError(f"JSON has no numpy.{value.dtype.name}; convert it, for example with str()")
        return _plain(value.tolist())
    return value


def _plain_dict(value: dict[Any, Any]) -> dict[str, Any]:
    plain = {}
    for key, item in value.items():
        name = _plain(key)
        if isinstance(name, int | float | None):
            name = _encode(name)
        if not isinstance(name, str):
            raise TypeError(f"a dict has the key {shown(key)}; expected a string or a number")
        if name in plain:
            raise ValueError(f"two keys of a dict would both become {shown(name)}; give its keys one type")
        plain[name] = _plain(item)
    return plain
