"""The reduce half of a job: it calls `reduce` for each key of sorted records, and writes the output."""

from __future__ import annotations

import json
from collections.abc import Iterator
from itertools import chain, groupby
from operator import itemgetter
from typing import IO

from crosswind.system.orchestrator.mapreduce.errors import JobError
from crosswind.system.orchestrator.mapreduce.program import Program, shown, user_error
from crosswind.system.orchestrator.mapreduce.runs import Record
from crosswind.system.orchestrator.worker.storage.errors import StoreError

_encode = json.JSONEncoder(separators=(",", ":")).encode


def reduce_records(program: Program, records: Iterator[Record], output: IO[bytes]) -> int:
    """Write a line of JSON, `[key, value]`, for each result of `reduce`. Return their number. Raises JobError.

    `reduce` gets an iterator, so the values of one key need not fit into memory.
    """
    count = 0
    for key, records_of_key in groupby(records, key=itemgetter(0)):
        values = chain.from_iterable(map(itemgetter(1), records_of_key))
        try:
            for result in program.reduce(key, values):
                output.write(f"{_encode((key, result))}\n".encode())
                count += 1
        except (JobError, StoreError):  # The merge raises these while `reduce` reads its values.
            raise
        except Exception as error:
            raise user_error("reduce", error, record=shown(key)) from None
    return count
