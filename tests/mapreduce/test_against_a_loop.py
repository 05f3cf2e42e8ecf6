"""Generated jobs give the result of a plain loop, or a refusal that names the cause."""

import bz2
import gzip
import lzma
from collections import defaultdict
from random import Random

import pytest

from crosswind.system.orchestrator.mapreduce import mapper, runs, uploads
from tests.mapreduce.support import MemoryBucket, run_job

pytestmark = pytest.mark.slow

# Each line of the input is the expression of a pair. `repr` shows each value's type as well as its content.
PROGRAM = """
import array, collections, numpy
def pair_of(file, line):
    key, value = eval(line)
    return key, {value}
def reduce(key, values):
    return sorted(repr(value) + str(type(value)) for value in values)
"""
MAPS = [
    "def map(file, line): yield pair_of(file, line)\n",
    "def map(file, line): return [pair_of(file, line)]\n",
    "def map_lines(file, lines): return (pair_of(file, line) for line in lines)\n",
]
COMBINES = ["", "def combine(key, values): yield from values\n"]
KEYS = [
    ["''", "'a'", "'1'", "'日本\u3000語'", r"'a\tb'", r"'\udc80'", "'\u2028'", "'NaN'"],
    ["0", "1", "-1", "2**70"],
    ["()", "('a',)", "('a', 1)", "('a', 1, ('é',))", "('b', 1)"],
]
VALUES = [
    *(
        "None",
        "True",
        "1",
        "2**80",
        "-0.0",
        "float('nan')",
        "1j",
        "'é' * 90",
        "b'1'",
        "bytearray(b'1')",
        "{1}",
    ),
    *(
        "frozenset()",
        "numpy.float64(1.5)",
        "numpy.int8(-3)",
        "numpy.bool_(1)",
        "numpy.str_('')",
        "numpy.array(2)",
    ),
    *("numpy.arange(6).reshape(2, 3).T", "numpy.zeros((0, 2), '>f4')", "numpy.datetime64('2020-01-02')"),
    "numpy.ones(2, [('x', 'i2'), ('y', 'U2')])",
]
CONTAINERS = ["[{}, {}]", "({}, {})", "{{1: {}, '1': {}}}"]
# {a line that no job accepts: what its failure must name}
REFUSED = {
    "True, 1": "bool",
    "('a', 1.0), 1": "float",
    "numpy.int64(1), 1": "numpy.int64",
    "{key}, collections.Counter()": "collections.Counter",
    "{key}, [memoryview(b'1')]": "memoryview",
    "{key}, array.array('i')": "array.array",
    "{key}, numpy.array([None])": "dtype object",
}
NAMES = ["log", "a b", "b\\c", "b/c", "api.versions/b", "é.gz", "deep/er/log"]
COMPRESSORS = [bytes, bytes, bytes, gzip.compress, bz2.compress, lambda data: lzma.compress(data, preset=0)]


def draw_value(random):
    if random.random() < 0.7:
        return random.choice(VALUES)
    return random.choice(CONTAINERS).format(draw_value(random), draw_value(random))


def draw_bytes(random, lines):
    line_end = random.choice(["\n", "\r\n"])
    text = random.choice(["", "\ufeff"]) + line_end.join(lines)
    if lines:
        text += random.choice(["", line_end])
    # A compressed file may consist of several streams.
    data = text.encode()
    compress = random.choice(COMPRESSORS)
    middle = random.randint(0, len(data))
    return compress(data[:middle]) + compress(data[middle:])


def lay_out(random, contents, folder, bucket):
    """Put the files into local folders or the store. Return inputs that lead to each at least once."""
    inputs = []
    for name, data in contents.items():
        top = name.partition("/")[0]
        if top == "stored":
            bucket.contents[name] = data
            inputs.append(f"s3://data/{random.choice([top, name])}")
            continue
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)
        inputs.append(folder / top)
        if random.random() < 0.3:
            path.with_name(f"0-{path.name}").symlink_to(random.choice([path, folder / top]))
        if random.random() < 0.3:
            path.with_name(".hidden").write_text("not a pair")
    return inputs


def plain_loop(source, files):
    program = {}
    exec(source, program)
    groups = defaultdict(list)
    for name, lines in files.items():
        for line in lines:
            key, value = program["pair_of"](name, line)
            groups[key].append(value)
    return sorted((key, program["reduce"](key, values)) for key, values in groups.items())


@pytest.mark.parametrize(
    "seed", [*range(40), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(40, 400))]
)
def test_a_job_equals_a_plain_loop(tmp_path, monkeypatch, seed):
    random = Random(seed)
    monkeypatch.setattr(mapper, "BUFFER_BYTES", random.choice([2000, 10**7]))
    monkeypatch.setattr(runs, "BLOCK_BYTES", random.choice([100, 10**5]))
    monkeypatch.setattr(runs, "MAX_MERGED_RUNS", random.choice([2, 64]))
    monkeypatch.setattr(uploads, "TASKS_FOR_SMALL_FILES", random.choice([1, 3, 32]))

    keys = random.choice(KEYS)
    files = {}
    for _ in range(random.randint(1, 8)):
        name = f"{random.choice(['jan', 'feb', 'stored'])}/{random.choice(NAMES)}"
        files[name] = [f"{random.choice(keys)}, {draw_value(random)}" for _ in range(random.randrange(8))]
    refused_line = random.choice(list(REFUSED)) if random.random() < 0.2 else None
    if refused_line:
        files[name].append(refused_line.format(key=keys[0]))

    header = random.choice([[], ["key, value"]])
    contents = {name: draw_bytes(random, header + lines) for name, lines in files.items()}
    bucket = MemoryBucket(chunk_bytes=random.choice([1, 7, 10**5]))
    inputs = lay_out(random, contents, tmp_path, bucket)
    source = PROGRAM.format(value=random.choice(["value", "(file, value)"]))
    source += random.choice(MAPS) + random.choice(COMBINES)
    (tmp_path / "job.py").write_text(source)

    job, records = run_job(
        bucket,
        tmp_path / "job.py",
        *inputs,
        split_bytes=random.choice([None, random.randint(10, 300)]),
        reducers=random.randint(1, 6),
        skip_header=bool(header),
    )
    if refused_line:
        assert REFUSED[refused_line] in job.failure.splitlines()[0]
    else:
        assert job.failure is None
        assert sorted(records) == plain_loop(source, files)
        assert job.input_files == len(files)
        assert job.input_lines == sum(map(len, files.values()))
