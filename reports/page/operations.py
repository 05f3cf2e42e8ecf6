"""Encodes all client operations as compressed columns. The page's script draws and searches this data."""

from __future__ import annotations

import base64
import gzip
import json
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

import numpy as np

from crosswind.checkers.history import Call
from crosswind.reports import words
from crosswind.reports.measure import Measured, Numbers
from crosswind.reports.page.template import Verbatim

# Longer texts end in "…"; the run's history.jsonl has them whole.
_MAX_CHARACTERS = 160
# Bytes of a number in a column; the page's script reads as many.
_BYTES_PER_NUMBER = 6
# A number that no operation has, to find where the description of an operation shows its own.
_SAMPLE = 2**46 - 1


def embedded(measured: Measured) -> str:
    """Encode the operations for the page's script: a JSON header line and then binary columns, as gzip in base64.

    Each column has one element per operation. Columns with growing values are delta-encoded.
    index: the history index of the invocation
    start, took: the time since the run began and the duration, in µs. `took` is -1 if the operation never completed
    process, ending, text: indices into the header's name lists. An ending is an outcome with its error message
    number: the number that a write stored. If a text has two parts, it goes between them (see `_texts`)
    """
    # The page counts in µs, so each time is multiplied by `factor` and divided by `divisor`.
    if measured.timed:
        factor = 1
        divisor = 1000  # The history counts in ns.
    else:
        factor = 1_000_000  # The history has no times, so each position in it counts as a second.
        divisor = 1
    text_indices, numbers, texts = _texts(measured.calls, own=measured.own_workload)
    process_indices, processes = _dictionary_encoded([call.invoke.process for call in measured.calls])
    errors = [call.completion.error if call.completion is not None else None for call in measured.calls]
    ending_indices, endings = _dictionary_encoded(zip(measured.outcomes.tolist(), errors, strict=True))

    columns = {
        "index": _differences([call.invoke.index for call in measured.calls]),
        "start": _differences((measured.starts_ns - measured.start_ns) * factor // divisor),
        "took": np.where(measured.took_ns < 0, -1, measured.took_ns * factor // divisor),
        "ending": np.array(ending_indices, np.int64),
        "process": _differences(process_indices),
        "text": _differences(text_indices),
        "number": _differences(numbers),
    }
    length = measured.duration_ns if measured.timed else len(measured.history.ops)
    header = {
        "count": len(measured.calls),
        "columns": list(columns),
        "names": {
            "process": [words.shorten(str(name), _MAX_CHARACTERS) for name in processes],
            "text": texts,
            "ending": [[outcome, words.shorten(error or "", _MAX_CHARACTERS)] for outcome, error in endings],
        },
        "end": length * factor // divisor,
        "timed": measured.timed,
    }
    return packed(header, *map(_planes, columns.values()))


def _dictionary_encoded(values: Iterable[Any]) -> tuple[list[int], list[Any]]:
    """Return an index for each value, and the list of distinct values that these indices refer to."""
    index_of: dict[Any, int] = {}
    indices = [index_of.setdefault(value, len(index_of)) for value in values]
    return indices, list(index_of)


def _planes(values: Numbers) -> bytes:
    """Encode integers so that they compress well: first the lowest byte of each, then the next byte, and so on.

    The higher bytes are nearly all 0. The sign is stored in the lowest bit (zigzag encoding).
    """
    unsigned = np.where(values < 0, -2 * values - 1, 2 * values).astype("<u8")
    return unsigned.view(np.uint8).reshape(-1, 8)[:, :_BYTES_PER_NUMBER].T.tobytes()


def _differences(values: Any) -> Numbers:
    column: Numbers = np.asarray(values, np.int64)
    deltas = column.copy()
    deltas[1:] -= column[:-1]
    return deltas


def _texts(calls: Sequence[Call], *, own: bool) -> tuple[list[int], list[int], list[str | list[str]]]:
    """Describe the operations compactly. Return (a text index per operation, a number per operation, the texts).

    Most writes differ only in the number that they write, so all such writes to one object share a text.
    A shared text is the list [text before the number, text after it]. Any other text is a string.

    own: whether the workload is user-defined
    """
    # The key of a text is the text itself, or (function, object) for a text that several writes share.
    text_index_of: dict[Any, int] = {}
    texts: list[str | list[str]] = []
    text_indices = []
    numbers = []
    # An operation that writes no number gets the number of the previous operation, because that compresses best.
    number = 0
    # This loop may run a million times, so it avoids function calls where it can.
    for call in calls:
        invoke = call.invoke
        completion = call.completion
        value = invoke.value
        # The value is [object, number], and the completion adds nothing to it.
        writes_number = (
            type(value) is list
            and len(value) == 2
            and type(value[1]) is int
            and abs(value[1]) < _SAMPLE
            and type(value[0]) in (int, str)
            and (completion is None or completion.type != "ok" or completion.value == value)
        )
        if writes_number:
            object_key, number = value
            text_key: Any = (invoke.f, object_key)
            if text_key not in text_index_of:
                text_index_of[text_key] = len(texts)
                # Describe a write of _SAMPLE, and split that text into the parts before and after the number.
                sample = Call(replace(invoke, value=[object_key, _SAMPLE]), None)
                parts = words.describe_call(sample, _MAX_CHARACTERS, own=own).split(str(_SAMPLE))
                # There is only one part if the description was shortened before the number. That part is the text.
                texts.append(parts if len(parts) == 2 else parts[0])
        else:
            text_key = words.describe_call(call, _MAX_CHARACTERS, own=own)
            if text_key not in text_index_of:
                text_index_of[text_key] = len(texts)
                texts.append(text_key)
        text_indices.append(text_index_of[text_key])
        numbers.append(number)
    return text_indices, numbers, texts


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
