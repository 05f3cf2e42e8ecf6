"""Gives each line with the number of times that it arrived. It is the job of the workload `jobs`.

If the input's lines are unique, each must be in the output once, with the number 1. A lost record is missing, and
a doubled one has a higher number or is there twice.
"""

import time
from collections.abc import Iterable, Iterator

ARGUMENTS = {
    # Seconds that `map` and `reduce` take for each record, so that a fault can meet a running task.
    "map_delay_s": "0",
    "reduce_delay_s": "0",
    # A record at which `map` raises an exception, so that the job fails.
    "fail_at": "",
}


def map(file: str, line: str) -> Iterator[tuple[str, int]]:
    time.sleep(float(ARGUMENTS["map_delay_s"]))
    if line and line == ARGUMENTS["fail_at"]:
        raise ValueError("the job was told to fail at this record")
    yield line, 1


def reduce(record: str, ones: Iterable[int]) -> int:
    time.sleep(float(ARGUMENTS["reduce_delay_s"]))
    return sum(ones)
