"""Programs with the usual traps: each gives the right result, or a failure that names the cause."""

import math
import re
import textwrap

import pytest

from tests.mapreduce.support import MemoryBucket, run_job

ONE_AND_TWO = "yield 'k', int(line)"
SUM = "return sum(values)"
CAUGHT = "try:\n    {}\nexcept BaseException:\n    return 0"


@pytest.fixture
def run(tmp_path):
    def run(map_body, reduce_body, rest="", files=(b"1\n2",)):
        source = [
            "import array, collections, copy, heapq, itertools, numpy, statistics, sys",
            f"def map(file, line):\n{textwrap.indent(map_body, '    ')}",
            f"def reduce(key, values):\n{textwrap.indent(reduce_body, '    ')}",
            rest,
        ]
        (tmp_path / "job.py").write_text("\n".join(source))
        bucket = MemoryBucket({f"in/{index}": data for index, data in enumerate(files)})
        return run_job(bucket, tmp_path / "job.py", "s3://data/in")

    return run


@pytest.mark.slow
@pytest.mark.parametrize(
    ("parts", "expected"),
    [
        (("yield 'k', (numpy.float64(line), line)", "return max(values)[1]"), ["2"]),
        (("yield 'k', numpy.array([300, 400])", "return sum(next(values))"), [700]),
        (("yield 'k', numpy.array([300, 400])", SUM, "combine = reduce"), [[600, 800]]),
        (
            ("seen.append(line); yield 'k', (seen,)", "yield from values", "seen = []"),
            [[["1"]], [["1", "2"]]],
        ),
        (("return [['k', 1]]", SUM), [2]),
        (("if line == '1': return []\nyield 'k', 5", SUM), [5]),
        (("yield collections.namedtuple('Pair', 'key value')('k', 1)", SUM), [2]),
        ((ONE_AND_TWO, "return [next(values), sum(values), next(values, None)]"), [[1, 2, None]]),
        ((ONE_AND_TWO, "return heapq.nlargest(5, values)"), [[2, 1]]),
        (
            (
                ONE_AND_TWO,
                "values = iter(values)\nwhile part := list(itertools.islice(values, 5)): yield part",
            ),
            [[1, 2]],
        ),
        ((ONE_AND_TWO, "return (value for value in values)", "combine = reduce"), [1, 2]),
        ((ONE_AND_TWO, "return numpy.max(values)"), [2]),
        ((ONE_AND_TWO, "return numpy.sum(values)", "combine = reduce"), [3]),
        ((ONE_AND_TWO, "return statistics.harmonic_mean(values)"), [4 / 3]),
        (("yield 'k', numpy.zeros(3, [])", "return len(next(values))"), [3]),
        (
            (
                "last.append(int(line)); yield 'k', last",
                SUM,
                "last = collections.deque(maxlen=1)\ndef combine(key, values): return sum(sum(row) for row in values)",
            ),
            [3],
        ),
        ((ONE_AND_TWO, "return values"), [1, 2]),
        ((ONE_AND_TWO, "yield sum(values)", "inner = reduce\nreduce = lambda *given: inner(*given)"), [3]),
        ((ONE_AND_TWO, "return [-float('inf'), 'NaN', {numpy.int8(1): 2}]"), [[-math.inf, "NaN", {"1": 2}]]),
        ((ONE_AND_TWO, "return __file__"), ["job.py"]),
        (("pass", SUM, "del map\ndef map_lines(file, lines): yield 'k', len(lines[1:])"), [1]),
    ],
)
def test_a_program_gives_the_right_values(run, parts, expected):
    job, records = run(*parts)
    assert job.failure is None
    assert records == [("k", value) for value in expected]
    assert job.warnings == ()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("parts", "expected"),
    [
        (("return 'US', 'NY'", SUM), "line 1: map must yield pairs.* 'US'"),
        (("yield {'key': line, 'value': 1}", SUM), "must yield pairs.* dict"),
        (("yield {1, 2}", SUM), "must yield pairs.* set"),
        (("yield b'ab'", SUM), "must yield pairs.* bytes"),
        (("yield 1, 2, 3", SUM), "must yield pairs"),
        (("yield 'k', 1; yield from ['US']", SUM), "must yield pairs"),
        (("yield *'ab', 1", SUM), "must yield pairs"),
        (("yield None", SUM), "must yield pairs"),
        (("return {('a', 'b'): 1}", SUM), "must yield pairs.* dict"),
        (("if line == '2': return [('k', 1)]\nyield 'k', 1", SUM), "line 2: map has both yield and return"),
        ((ONE_AND_TWO, "return 0\nyield"), "reduce has both yield and return"),
        ((ONE_AND_TWO, SUM, "def combine(key, values):\n return 0\n yield"), "combine has both"),
        (("yield 1, 1; yield True, 1", SUM), "bool in the key"),
        (("yield (1,), 1; yield (1.0,), 1", SUM), "float in the key"),
        (("yield 'k', [array.array('i', [1])]", SUM), "array.array"),
        (("yield 'k', numpy.ma.array([1])", SUM), "MaskedArray"),
        ((ONE_AND_TWO, "return [sum(values), len(list(values))]"), "reduce made a second pass"),
        ((ONE_AND_TWO, "return min(values), max(values)"), "second pass"),
        ((ONE_AND_TWO, CAUGHT.format("return sum(values) / len(list(values))")), "second pass"),
        (
            (ONE_AND_TWO, SUM, "combine = lambda key, values: sum(values) + sum(values)"),
            "combine made a second",
        ),
        ((ONE_AND_TWO, "return sum(copy.copy(values)), sum(values)"), "second pass"),
        ((ONE_AND_TWO, "return numpy.sum(values), numpy.size(values)"), "second pass"),
        ((ONE_AND_TWO, "return len(values)"), "values is an iterator, so begin with"),
        ((r"yield 'k', numpy.bytes_(b'a\0')", SUM), "ends with NUL"),
        ((r"yield '\ud83d\ude00', 1", SUM), "surrogate pair"),
        (("sys.exit('bad row')", SUM), 'in/0, line 1: map raised SystemExit: bad row.*"job.py", line 3'),
        ((ONE_AND_TWO, "sys.exit(0)"), "reduce raised SystemExit"),
        ((ONE_AND_TWO, SUM, "sys.exit('usage')"), "job.py raised SystemExit: usage"),
        ((ONE_AND_TWO, SUM, "import my_neighbour"), "only the program's one file is uploaded"),
        ((ONE_AND_TWO, "return [numpy.float32('nan')]"), "JSON has no NaN"),
        ((ONE_AND_TWO, "return [{1: 'x', '1': 'y'}]"), "would both become '1'"),
        ((ONE_AND_TWO, "return numpy.datetime64(1, 'ns')"), "datetime64"),
    ],
)
def test_a_program_fails_with_its_cause(run, parts, expected):
    job, _ = run(*parts)
    assert job.state == "failed"
    assert re.search(expected, job.failure, re.DOTALL)


def test_reduce_cannot_catch_an_error_of_the_merge(run):
    files = (b"'a', 1\n'b', 1\n'c', 1", b"'b', 'x'\n'd', 1")
    job, _ = run("yield eval(line), 1", CAUGHT.format(SUM), files=files)
    assert "the keys cannot be sorted" in job.failure


def test_a_loop_over_pieces_of_the_values_still_works(run):
    job, records = run(ONE_AND_TWO, "while part := list(itertools.islice(values, 5)): yield part")
    assert records == [("k", [1, 2])]
    assert "second pass" in job.warnings[0]


def test_a_second_pass_that_goes_on_gives_a_warning(run):
    job, records = run(ONE_AND_TWO, "return [1 in values, sum(values)]")
    assert records == [("k", [True, 2])]
    assert "went on where the first had stopped" in job.warnings[0]


def test_the_rest_after_a_first_value_may_be_empty(run):
    _, records = run(ONE_AND_TWO, "return next(iter(values)) + sum(values)", files=[b"7"])
    assert records == [("k", 7)]


def test_a_pass_after_next_has_read_all_values_gives_a_warning(run):
    job, _ = run(ONE_AND_TWO, "while next(values, None): pass\nreturn sum(values)")
    assert "second pass" in job.warnings[0]


def test_a_warning_about_the_input_does_not_hide_a_second_pass(run):
    combine = "def combine(key, values): return (1 in values) * sum(values)"
    job, _ = run(ONE_AND_TWO, SUM, combine, files=[b"\r1\n2"])
    assert "second pass" in job.warnings[0]
