"""Gives each line with the number of times that it arrived. It is the job of the workload `jobs`.

If the input's lines are unique, each must be in the output once, with the number 1. A lost record is missing, and
a doubled one has a higher number or is there twice.
"""

import os
import time
from collections.abc import Iterable, Iterator

ARGUMENTS = {
    # Seconds that `map` and `reduce` take for each record, so that a fault can meet a running task.
    "map_delay_s": "0",
    "reduce_delay_s": "0",
    # A record at which `map` raises an exception, so that the job fails.
    "fail_at": "",
    # The same for `reduce`, and a record at which the process of `map` exits without a word.
    "fail_reduce_at": "",
    "exit_at": "",
    # A record for which `map` takes `slow_s` seconds more.
    "slow_at": "",
    "slow_s": "0",
}


def map(file: str, line: str) -> Iterator[tuple[str, int]]:
    _sleep("map_delay_s")
    if line == ARGUMENTS["slow_at"]:
        _sleep("slow_s")
    if line and line == ARGUMENTS["exit_at"]:
        os._exit(1)
    if line and line == ARGUMENTS["fail_at"]:
        raise ValueError("the job was told to fail at this record")
    yield line, 1


def reduce(record: str, ones: Iterable[int]) -> int:
    _sleep("reduce_delay_s")
    if record and record == ARGUMENTS["fail_reduce_at"]:
        raise ValueError("the job was told to fail at this record")
    return sum(ones)


def _sleep(argument: str) -> None:
    if seconds := float(ARGUMENTS[argument]):
        time.sleep(seconds)
