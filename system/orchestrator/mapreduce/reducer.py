"""The reduce half of a job: it calls `reduce` for each key of sorted records, and writes the output."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain, groupby
from operator import itemgetter
from typing import IO

from crosswind.system.orchestrator.mapreduce.encoding import Record
from crosswind.system.orchestrator.mapreduce.errors import Warn, ignore_warning
from crosswind.system.orchestrator.mapreduce.json_lines import output_line
from crosswind.system.orchestrator.mapreduce.program import Program
from crosswind.system.orchestrator.mapreduce.values import Caller


def reduce_records(
    program: Program, records: Iterator[Record], output: IO[bytes], warn: Warn = ignore_warning
) -> int:
    """Write a line of JSON, `[key, value]`, for each result of `reduce`. Return their number. Raises JobError."""
    # The records are merged while `reduce` reads its values, so it could catch an error of the merge. Such an error
    # therefore only ends the records, and is raised afterwards.
    merge_error: Exception | None = None

    def records_until_error() -> Iterator[Record]:
        nonlocal merge_error
        try:
            yield from records
        except Exception as error:
            merge_error = error

    reduce = Caller(program, "reduce", warn)
    count = 0
    try:
        for key, records_of_key in groupby(records_until_error(), key=itemgetter(0)):
            values = chain.from_iterable(map(itemgetter(1), records_of_key))
            for result in reduce.results(key, values):
                output.write(output_line(key, result))
                count += 1
    finally:
        if merge_error is not None:
            raise merge_error
    return count
