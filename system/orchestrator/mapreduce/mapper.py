"""The map half of a job: it calls `map`, groups the pairs by key, and writes a sorted run for each reducer."""

from __future__ import annotations

import zlib
from collections import defaultdict
from collections.abc import Iterator
from itertools import chain, islice
from operator import itemgetter, length_hint
from typing import IO, Any

from crosswind.system.orchestrator.mapreduce.errors import JobError
from crosswind.system.orchestrator.mapreduce.lines import Batch, LineReader
from crosswind.system.orchestrator.mapreduce.program import Key, Program, shown, user_error
from crosswind.system.orchestrator.mapreduce.runs import Record, RunFile, Span, unsortable_keys

# The pairs in memory are combined or written out when they take about this much. More memory means fewer runs and
# fewer calls of `combine`. benchmarks/jobs.py measures both the time and a worker's peak memory.
BUFFER_BYTES = 48 * 1024 * 1024
# What Python needs for a key besides its text: the string's header, an entry of the dict, and a list.
KEY_OVERHEAD_BYTES = 200
# The most pairs that are taken between two estimates of the memory.
MAX_STEP_PAIRS = 8192


def partition_of(key: Key, reducers: int) -> int:
    """Return the reducer of a key. Unlike `hash`, this gives the same in every process. Raises JobError."""
    if type(key) is str:
        return zlib.crc32(key.encode(errors="surrogatepass")) % reducers
    # Other types could be equal without looking equal, as 1, 1.0 and True are, and would reach different reducers.
    if not _is_key(key):
        raise JobError(f"map gave the key {shown(key)}; a key must be a str, an int, or a tuple of these")
    return zlib.crc32(ascii(key).encode()) % reducers


def _is_key(key: object) -> bool:
    if type(key) is tuple:
        return all(map(_is_key, key))
    return type(key) in (str, int)


def _memory_of(value: object) -> int:
    """Estimate the bytes that a value adds to a list."""
    if value is None or (isinstance(value, int) and 0 <= value <= 256):
        return 8  # Python shares these objects.
    if isinstance(value, str | bytes):
        return 64 + len(value)
    if isinstance(value, tuple | list | set | frozenset):
        return 64 + sum(map(_memory_of, value))
    if isinstance(value, dict):
        return 200 + sum(map(_memory_of, value.items()))
    return 40


class Mapper:
    """Maps lines, and keeps the pairs in memory until they are too many. Then it writes them to `spill_file`."""

    def __init__(self, program: Program, reducers: int, spill_file: IO[bytes]) -> None:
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
            try:
                self._collect(self._pairs(reader.name, batch, unread_lines), batch.size_bytes)
            except JobError:
                raise
            except Exception as error:
                raise self._map_error(error, reader, batch, unread_lines) from None

    def write(self, target: IO[bytes]) -> list[int]:
        """Write the runs of all reducers, one reducer after the other. Return the bytes of each. Raises JobError."""
        self._combine()
        self._spill()
        for run in chain.from_iterable(self._runs):
            self._spills.copy(run, target)
        return [sum(run.end - run.start for run in runs) for runs in self._runs]

    def _pairs(self, file: str, batch: Batch, unread_lines: Iterator[str]) -> Iterator[tuple[Key, Any]]:
        map_line = self._program.map
        if map_line is not None:
            # The built-in `map` would take a StopIteration of the user's code for the end of the lines, and lose the
            # rest. A generator turns it into an error.
            return chain.from_iterable(map_line(file, line) for line in unread_lines)
        assert self._program.map_lines is not None
        return iter(self._program.map_lines(file, batch.lines))

    def _map_error(
        self, error: Exception, reader: LineReader, batch: Batch, unread_lines: Iterator[str]
    ) -> JobError:
        """Return the error for an exception while a batch was mapped. It arose at the last line that was read."""
        first_number = reader.line_number(batch.offset)
        if self._program.map is None:
            last_number = first_number + len(batch.lines) - 1
            return user_error(
                "map_lines", error, location=f"{reader.name}, lines {first_number} to {last_number}"
            )
        read_count = len(batch.lines) - length_hint(unread_lines)
        index = read_count - 1
        location = f"{reader.name}, line {first_number + index}"
        return user_error("map", error, location=location, record=shown(batch.lines[index]))

    def _collect(self, pairs: Iterator[tuple[Key, Any]], input_bytes: int) -> None:
        """Group the pairs by key, and make room whenever their estimated memory exceeds BUFFER_BYTES.

        Measuring every pair would be slow. So the pairs are taken in steps of `_step_pairs`, and only the first pair
        of each step is measured. The estimate assumes that the step's other pairs have the size of this sample.
        """
        groups = self._groups
        # The samples may miss a large value. Such a value is most likely a piece of the input, so the size of the
        # input is added to the estimate.
        self._value_bytes += input_bytes
        for sample_key, sample_value in pairs:
            key_count_before = len(groups)
            groups[sample_key].append(sample_value)
            # Nearly all of a job's time goes into this loop, so it neither counts nor measures.
            for key, value in islice(pairs, self._step_pairs - 1):
                groups[key].append(value)

            key_bytes = KEY_OVERHEAD_BYTES + _memory_of(sample_key)
            value_bytes = _memory_of(sample_value)
            self._key_bytes += (len(groups) - key_count_before) * key_bytes
            self._value_bytes += self._step_pairs * value_bytes

            # Each step is twice as long as the last, but its pairs should fill no more than 1/32 of the buffer.
            fitting_pairs = BUFFER_BYTES // 32 // (key_bytes + value_bytes)
            self._step_pairs = max(min(2 * self._step_pairs, fitting_pairs, MAX_STEP_PAIRS), 1)
            if self._key_bytes + self._value_bytes > BUFFER_BYTES:
                self._make_room()

    def _make_room(self) -> None:
        self._combine()
        # If combining has freed little memory, the buffer would soon be full again. So write the pairs to the file.
        if self._key_bytes + self._value_bytes > BUFFER_BYTES * 2 // 3:
            self._spill()

    def _combine(self) -> None:
        combine = self._program.combine
        if combine is None:
            return
        self._value_bytes = 0
        for key, values in self._groups.items():
            if len(values) > 1:
                try:
                    values[:] = combine(key, iter(values))
                except Exception as error:
                    raise user_error("combine", error, record=shown(key)) from None
            self._value_bytes += sum(map(_memory_of, values))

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
