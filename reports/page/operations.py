"""Encodes all client operations as compressed columns. The page's script draws and searches this data."""

from __future__ import annotations

import base64
import gzip
import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import numpy as np

from crosswind.checkers.history import Call
from crosswind.reports import words
from crosswind.reports.measure import Measured, Numbers
from crosswind.reports.page.template import Verbatim

# Longer texts end in "…"; the run's history.jsonl has them whole.
_MOST_CHARACTERS = 160
# Bytes of a number in a column; the page's script reads as many.
_WIDTH = 6
# A number that no operation has, to find where the description of an operation shows its own.
_SAMPLE = 2**46 - 1


def embedded(measured: Measured) -> str:
    """Encode the operations for the page's script: a JSON header line and then binary columns, as gzip in base64.

    Each column has one element per operation. Columns with growing values are delta-encoded.
    index: the history index of the invocation
    start, took: the time since the run began and the duration, in µs. `took` is -1 if the operation never completed
    process, ending, text: indices into the header's name lists. If a text has two parts, `number` goes between them
    """
    # Without times, an operation's place in the history counts as a second.
    factor, divisor = (1, 1000) if measured.timed else (1_000_000, 1)
    texts, numbers, names = _texts(measured.calls, own=measured.own_workload)
    processes: dict[Any, int] = {}
    process = [processes.setdefault(call.invoke.process, len(processes)) for call in measured.calls]
    endings: dict[tuple[int, str | None], int] = {}
    errors = [call.completion.error if call.completion is not None else None for call in measured.calls]
    ending = [
        endings.setdefault(one, len(endings)) for one in zip(measured.outcomes.tolist(), errors, strict=True)
    ]
    columns = {
        "index": _differences([call.invoke.index for call in measured.calls]),
        "start": _differences((measured.starts_ns - measured.start_ns) * factor // divisor),
        "took": np.where(measured.took_ns < 0, -1, measured.took_ns * factor // divisor),
        "ending": np.array(ending, np.int64),
        "process": _differences(process),
        "text": _differences(texts),
        "number": _differences(numbers),
    }
    length = measured.duration_ns if measured.timed else len(measured.history.ops)
    about = {
        "count": len(measured.calls),
        "columns": list(columns),
        "names": {
            "process": [words.shorten(str(name), _MOST_CHARACTERS) for name in processes],
            "text": names,
            "ending": [[outcome, words.shorten(error or "", _MOST_CHARACTERS)] for outcome, error in endings],
        },
        "end": length * factor // divisor,
        "timed": measured.timed,
    }
    return packed(about, *map(_planes, columns.values()))


def _planes(values: Numbers) -> bytes:
    """Encode integers so that they compress well: first the lowest byte of each, then the next byte, and so on.

    The higher bytes are nearly all 0. The sign is stored in the lowest bit (zigzag encoding).
    """
    unsigned = np.where(values < 0, -2 * values - 1, 2 * values).astype("<u8")
    return unsigned.view(np.uint8).reshape(-1, 8)[:, :_WIDTH].T.tobytes()


def _differences(values: Any) -> Numbers:
    column: Numbers = np.asarray(values, np.int64)
    found = column.copy()
    found[1:] -= column[:-1]
    return found


def _texts(calls: Sequence[Call], *, own: bool) -> tuple[list[int], list[int], list[str | list[str]]]:
    """Describe the operations compactly. Return (a text index per operation, a number per operation, the texts).

    Most writes differ only in the number that they write, so all such writes to one object share a text.
    """
    known: dict[Any, int] = {}
    names: list[str | list[str]] = []
    texts = []
    numbers = []
    number = 0
    for call in calls:  # a million times, so without function calls where possible
        invoke = call.invoke
        done = call.completion
        value = invoke.value
        if (
            type(value) is list
            and len(value) == 2
            and type(value[1]) is int
            and abs(value[1]) < _SAMPLE
            and type(value[0]) in (int, str)
            and (done is None or done.type != "ok" or done.value == value)
        ):
            number = value[1]
            shape: Any = (invoke.f, value[0])
            if shape not in known:
                known[shape] = len(names)
                sample = Call(replace(invoke, value=[value[0], _SAMPLE]), None)
                parts = words.describe_call(sample, _MOST_CHARACTERS, own=own).split(str(_SAMPLE))
                names.append(parts if len(parts) == 2 else parts[0])
        else:
            shape = words.describe_call(call, _MOST_CHARACTERS, own=own)
            if shape not in known:
                known[shape] = len(names)
                names.append(shape)
        texts.append(known[shape])
        numbers.append(number)
    return texts, numbers, names


def packed(value: Any, *columns: bytes) -> Verbatim:
    """Concatenate a JSON value and binary columns, compress them with gzip, and return the result in base64.

    Secrets cannot be hidden afterwards, so every text in `value` must come from reports/words.py, which hides them.
    """
    text = json.dumps(value, separators=(",", ":")).encode()
    return Verbatim(
        base64.b64encode(gzip.compress(b"\n".join([text, b"".join(columns)]), 6, mtime=0)).decode()
    )


def differences(values: Any) -> list[int]:
    """Delta-encode the values. The differences between consecutive values are small, and compress well."""
    return _differences(values).tolist()  # type: ignore[no-any-return]
