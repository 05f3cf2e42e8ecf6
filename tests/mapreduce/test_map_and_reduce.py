"""Mapper, runs and reducer together, without a scheduler."""

import io
import json
import marshal
import pickle
import re
import tracemalloc
from collections import Counter
from random import Random
from tempfile import TemporaryFile

import pytest

from crosswind.system.orchestrator.mapreduce import encoding, mapper, program, runs
from crosswind.system.orchestrator.mapreduce.errors import JobError
from crosswind.system.orchestrator.mapreduce.reducer import reduce_records
from crosswind.system.orchestrator.worker.storage import StoreError
from tests.mapreduce.support import reader_of

MAP = "def map(file, line):\n    for word in line.split():\n        yield word, 1\n"
REDUCE = "def reduce(key, values):\n    return sum(values)\n"


def run(source, data, reducers=3, arguments=None):
    job = program.load(source.encode(), "job.py", arguments or {})
    output = io.BytesIO()
    with TemporaryFile() as spills, TemporaryFile() as shuffle:
        task = mapper.Mapper(job, reducers, spills, print)
        task.read(reader_of(data, 0, len(data)))
        sizes = task.write(shuffle)
        shuffle.flush()
        file = runs.RunFile(shuffle)
        start = 0
        for size in sizes:
            reduce_records(
                job, file.merged(list(file.runs_in(runs.Span(start, start + size)))), output, print
            )
            start += size
    return sorted(json.loads(line) for line in output.getvalue().splitlines())


@pytest.mark.slow
@pytest.mark.parametrize("buffer_bytes", [2000, 30_000, mapper.BUFFER_BYTES])
@pytest.mark.parametrize(
    "source",
    [MAP + REDUCE, MAP + REDUCE + "combine = reduce", program.builtin_source("wordcount").decode()],
    ids=["plain", "combine", "built-in"],
)
def test_a_word_count_equals_a_plain_loop_however_often_it_spills(monkeypatch, source, buffer_bytes):
    monkeypatch.setattr(mapper, "BUFFER_BYTES", buffer_bytes)
    monkeypatch.setattr(runs, "BLOCK_BYTES", 100)
    monkeypatch.setattr(runs, "MAX_MERGED_RUNS", 3)
    random = Random(1)
    text = "".join(f"the é{random.randrange(200)} w{random.randrange(9)}\n" for _ in range(500))
    assert run(source, text.encode()) == sorted(map(list, Counter(text.split()).items()))


@pytest.mark.slow
def test_memory_stays_far_below_the_size_of_the_pairs(monkeypatch):
    """20 MB of values, all of one key, come from a few bytes of input."""
    monkeypatch.setattr(mapper, "BUFFER_BYTES", 1_000_000)
    monkeypatch.setattr(runs, "MAX_MERGED_RUNS", 4)
    source = (
        "def map(file, line):\n    for number in range(2000):\n        yield 'key', f'{number:10000}'\n"
        "def reduce(key, values):\n    return sum(len(value) for value in values)\n"
    )
    tracemalloc.start()
    try:
        assert run(source, b"line\n") == [["key", 20_000_000]]
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 5_000_000


def test_keys_may_be_tuples_and_reduce_may_yield_any_number_of_values():
    source = (
        "def map(file, line):\n    yield (file, len(line)), line\n"
        "def reduce(key, values):\n    yield from (value for value in values if value != 'ccc')\n"
    )
    assert run(source, b"a\nb\nccc\n") == [[["a.txt", 1], "a"], [["a.txt", 1], "b"]]


def test_the_reducer_of_a_key_is_the_same_in_every_process():
    assert [mapper.partition_of(key, 2**32) for key in ("a", 1)] == [0xE8B7BE43, 0x83DCEFB7]


def test_the_built_in_records_shows_a_doubled_record_and_fails_on_request():
    source = program.builtin_source("records").decode()
    assert run(source, b"a\nb\na\n") == [["a", 2], ["b", 1]]
    with pytest.raises(JobError, match="told to fail"):
        run(source, b"a\nb\n", arguments={"fail_at": "b"})
    with pytest.raises(JobError, match="no argument 'fail'"):
        run(source, b"a\n", arguments={"fail": "b"})


def test_an_exception_in_map_shows_the_record_and_only_the_users_frames():
    source = "def map(file, line):\n    yield line, int(line)\n" + REDUCE
    with pytest.raises(JobError) as caught:
        run(source, b"1\n" * 5000 + b"seven\n8\n")
    assert str(caught.value).startswith("map raised ValueError")
    assert caught.value.location == "a.txt, line 5001"
    assert caught.value.record == "'seven'"
    assert 'File "job.py", line 2, in map\n    yield line, int(line)' in caught.value.traceback
    assert caught.value.traceback.count("File ") == 1


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("def map(:", "SyntaxError"),
        ("import no_such_module", "ModuleNotFoundError"),
        (REDUCE, "must define either map"),
        (MAP, "must define reduce"),
        ("def map(file, line):\n    return None\n" + REDUCE, "line 1 'a a'"),
        ("def map(file, line):\n    yield line\n" + REDUCE, "line 1 'a a'"),
        ("def map(file, line):\n    return [next(iter([]))]\n" + REDUCE, "StopIteration.* line 1 'a a'"),
        ("def map(file, line):\n    yield 1.5, 1\n" + REDUCE, "the key 1.5"),
        ("def map(file, line):\n    return [(1, 1), ('a', 1)]\n" + REDUCE, "cannot be sorted"),
        ("def map(file, line):\n    yield 1, object()\n" + REDUCE, "cannot be stored"),
        ("def map_lines(file, lines):\n    1 / 0\n" + REDUCE, "a.txt, lines 1 to 2"),
        (MAP + REDUCE + "def combine(key, values):\n    1 / 0", "combine raised .* 'a'"),
        (MAP + "def reduce(key, values):\n    1 / 0", "reduce raised .* 'a'"),
        (MAP + "def reduce(key, values):\n    return {1}", "not JSON serializable"),
    ],
)
def test_a_wrong_program_gets_a_message(source, expected):
    with pytest.raises(JobError) as caught:
        run(source, b"a a\nb\n", reducers=1)
    assert re.search(expected, f"{caught.value} {caught.value.location} {caught.value.record}")


def test_a_change_of_any_byte_of_a_run_is_noticed():
    with TemporaryFile() as file:
        span = runs.RunFile(file).append([("a", [1]), ("b", [2])])
        file.seek(0)
        intact = file.read()
        for position in range(len(intact)):
            file.seek(0)
            file.write(intact[:position] + bytes([intact[position] ^ 1]) + intact[position + 1 :])
            file.flush()
            damaged = runs.RunFile(file)
            with pytest.raises(StoreError, match="damaged"):
                list(damaged.merged(list(damaged.runs_in(span))))


def test_a_record_of_an_earlier_release_can_be_read():
    record = (("a", 1), [{"b": (1.5, {2})}])
    assert encoding.decode(marshal.dumps(record)) == record


def test_a_record_cannot_name_another_class():
    with pytest.raises(JobError, match="Counter"):
        encoding.decode(pickle.dumps(("a", [Counter()])))
