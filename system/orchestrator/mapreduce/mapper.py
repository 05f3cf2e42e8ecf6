"""The map half of a job: it calls `map`, groups the pairs by key, and writes a sorted run for each reducer."""

from __future__ import annotations

import zlib
from collections import defaultdict
from collections.abc import Iterator
from itertools import chain, islice
from operator import itemgetter, length_hint
from typing import IO, Any

from crosswind.system.orchestrator.mapreduce.encoding import Record, is_numpy
from crosswind.system.orchestrator.mapreduce.errors import JobError, Warn, ignore_warning
from crosswind.system.orchestrator.mapreduce.lines import Batch, LineReader
from crosswind.system.orchestrator.mapreduce.pairs import group_counts, group_pairs, mapped
from crosswind.system.orchestrator.mapreduce.program import USER_ERRORS, Key, Program, shown
from crosswind.system.orchestrator.mapreduce.runs import RunFile, Span, unsortable_keys
from crosswind.system.orchestrator.mapreduce.values import Caller

# The pairs in memory are combined or written out when they take about this much. More memory means fewer runs and
# fewer calls of `combine`. benchmarks/jobs.py measures both the time and a worker's peak memory.
BUFFER_BYTES = 48 * 1024 * 1024
# What Python needs for a key besides its text: the string's header, an entry of the dict, and a list.
KEY_OVERHEAD_BYTES = 200
# The most pairs that are taken between two estimates of the memory.
MAX_STEP_PAIRS = 8192


def partition_of(key: Key, reducers: int) -> int:
    """Return the reducer of a key. Unlike `hash`, this gives the same in every process."""
    if type(key) is str:
        return zlib.crc32(key.encode(errors="surrogatepass")) % reducers
    return zlib.crc32(ascii(key).encode()) % reducers


def _memory_of(value: Any) -> int:
    """Estimate the bytes that a value adds to a list."""
    if type(value) is int:
        return 8 if 0 <= value <= 256 else 40 + value.bit_length() // 8  # Python shares the small numbers.
    if isinstance(value, (str, bytes, bytearray)):
        return 64 + len(value)
    if isinstance(value, (tuple, list, set, frozenset)):
        return 64 + sum(map(_memory_of, value))
    if isinstance(value, dict):
        return 200 + sum(map(_memory_of, value.items()))
    if is_numpy(value):
        return 128 + int(value.nbytes)
    return 8 if value is None else 40


class Mapper:
    """Maps lines, and keeps the pairs in memory until they are too many. Then it writes them to `spill_file`."""

    def __init__(
        self, program: Program, reducers: int, spill_file: IO[bytes], warn: Warn = ignore_warning
    ) -> None:
        self._warn = warn
        self._program = program
        self._spills = RunFile(spill_file)
        self._runs: list[list[Span]] = [[] for _ in range(reducers)]
        self._groups: defaultdict[Key, list[Any]] = defaultdict(list)
        # The estimated memory of the keys and of the values in `_groups`.
        self._key_bytes = 0
        self._value_bytes = 0
        self._step_pairs = 1

    def read(self, reader: LineReader) -> None:
        """Map all lines of a reader. Raises JobError."""
        for batch in reader.batches():
            unread_lines = iter(batch.lines)
            pairs = mapped(self._program, reader.name, unread_lines)
            # The samples of `_take_step` may miss a large value. Such a value is most likely a piece of the input, so
            # the size of the input is added to the estimate.
            self._value_bytes += batch.size_bytes
            has_more = True
            while has_more:
                try:
                    has_more = self._take_step(pairs)
                except USER_ERRORS as error:
                    raise self._map_error(error, reader, batch, unread_lines) from None
                if self._key_bytes + self._value_bytes > BUFFER_BYTES:
                    self._make_room()

    def write(self, target: IO[bytes]) -> list[int]:
        """Write the runs of all reducers, one reducer after the other. Return the bytes of each. Raises JobError."""
        if self._program.combine is not None:
            self._combine()
        self._spill()
        for run in chain.from_iterable(self._runs):
            self._spills.copy(run, target)
        return [sum(run.end - run.start for run in runs) for runs in self._runs]

    def _map_error(
        self, error: BaseException, reader: LineReader, batch: Batch, unread_lines: Iterator[str]
    ) -> JobError:
        """Return the error for an exception while a batch was mapped. It arose at the last line that was read."""
        function = "map_lines" if self._program.map is None else "map"
        failure = error if isinstance(error, JobError) else self._program.error_in(function, error)
        first_number = reader.line_number(batch.index)
        if self._program.map is None:
            failure.location = f"{reader.name}, lines {first_number} to {first_number + len(batch.lines) - 1}"
        else:
            read_count = len(batch.lines) - length_hint(unread_lines)
            failure.location = f"{reader.name}, line {first_number + read_count - 1}"
            failure.record = shown(batch.lines[read_count - 1])
        return failure

    def _take_step(self, pairs: Iterator[Any]) -> bool:
        """Group the next `_step_pairs` pairs by key, and estimate their memory. Return whether there were any.

        Measuring every pair would be slow, so the estimate assumes that all have the size of the step's last pair.
        """
        groups = self._groups
        key_count_before = len(groups)
        group = group_counts if self._program.map_only_counts else group_pairs
        last_pair = group(islice(pairs, self._step_pairs), groups)
        if last_pair is None:
            return False

        key, value = last_pair
        key_bytes = KEY_OVERHEAD_BYTES + _memory_of(key)
        value_bytes = _memory_of(value)
        self._key_bytes += (len(groups) - key_count_before) * key_bytes
        self._value_bytes += self._step_pairs * value_bytes

        # Each step is twice as long as the last, but its pairs should fill no more than 1/32 of the buffer.
        fitting_pairs = BUFFER_BYTES // 32 // (key_bytes + value_bytes)
        self._step_pairs = max(min(2 * self._step_pairs, fitting_pairs, MAX_STEP_PAIRS), 1)
        return True

    def _make_room(self) -> None:
        if self._program.combine is not None:
            self._combine()
            self._value_bytes = sum(map(_memory_of, chain.from_iterable(self._groups.values())))
        # If combining has freed little memory, the buffer would soon be full again. So write the pairs to the file.
        if self._key_bytes + self._value_bytes > BUFFER_BYTES * 2 // 3:
            self._spill()

    def _combine(self) -> None:
        combine = Caller(self._program, "combine", self._warn)
        for key, values in self._groups.items():
            if len(values) > 1:
                values[:] = combine.results(key, iter(values))

    def _spill(self) -> None:
        """Write the pairs in memory as one run for each reducer, and forget them."""
        reducers = len(self._runs)
        partitions: list[list[Record]] = [[] for _ in range(reducers)]
        for key, values in self._groups.items():
            if values:  # `combine` may have yielded nothing.
                partitions[partition_of(key, reducers)].append((key, values))
        for runs, records in zip(self._runs, partitions, strict=True):
            try:
                records.sort(key=itemgetter(0))
            except TypeError as error:
                raise unsortable_keys(error) from None
            if records:
                runs.append(self._spills.append(records))
        self._groups.clear()
        self._key_bytes = 0
        self._value_bytes = 0
