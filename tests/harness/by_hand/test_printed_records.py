"""What `crosswind cluster output` prints."""

import json
import math
from itertools import product

import pytest

from crosswind.harness.cli.cluster.records import as_cell, as_json
from crosswind.system.orchestrator.mapreduce.output import has_mixed_keys
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from tests.mapreduce.support import MemoryBucket


def test_different_strings_print_differently():
    texts = ["".join(letters) for length in range(7) for letters in product('"\\t\t', repeat=length)]
    assert len(set(map(as_cell, texts))) == len(texts)


@pytest.mark.parametrize("text", ["日本\u3000語", "می\u200cخواهم", "👩\u200d💻", "2007", '"License"'])
def test_text_stays_text(text):
    assert as_cell(text) == text
    assert as_cell([text, "\x9b"]) == f'[{json.dumps(text, ensure_ascii=False)}, "\\u009b"]'


def test_json_is_valid_also_for_an_output_of_an_earlier_release():
    line = as_json([math.nan, -math.inf, '"NaN\udc80']).encode()
    assert json.loads(line, parse_constant=pytest.fail) == ["NaN", -math.inf, '"NaN\udc80']


def test_reducers_with_keys_of_different_types_are_noticed():
    bucket = MemoryBucket({"empty": b"", "text": b'["1",1]\n', "number": b"[1,1]\n"})
    parts = [pb.Part(key=key, end=len(data)) for key, data in bucket.contents.items()]
    assert has_mixed_keys(bucket, parts)
    assert not has_mixed_keys(bucket, parts[:2])
