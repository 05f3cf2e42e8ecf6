"""Judging key by key while the file grows gives the verdict on the whole history."""

from collections import Counter
from dataclasses import replace
from random import Random

import pytest

from crosswind.checkers.formats.columns import ColumnWriter, read_columns
from crosswind.checkers.formats.jsonl import write_ops
from crosswind.checkers.history import History, in_order
from crosswind.checkers.linearizability import linearizability
from crosswind.checkers.online import keys, scan, table
from crosswind.checkers.online.scan import Scan
from crosswind.checkers.online.stored import StoredOps
from crosswind.checkers.verdict import Validity
from tests.checkers.online.keyed_histories import keyed_ops

SEEDS = 150


@pytest.fixture(autouse=True)
def _small(monkeypatch):
    monkeypatch.setattr(scan, "BLOCK_BYTES", 1500)
    monkeypatch.setattr(keys, "IDLE_CALLS", 2)
    monkeypatch.setattr(table, "CHUNK_ROWS", 7)


def whole(ops):
    return linearizability(History(in_order(ops)))


def scan_of(folder, ops, **how):
    write_ops(folder / "history.jsonl", ops)
    return Scan(folder / "history.jsonl", folder / "digest", keyed=True, **how)


@pytest.mark.slow
def test_verdicts_equal_those_on_the_whole_history(tmp_path):
    seen = Counter()
    for seed in range(SEEDS):
        rng = Random(seed)
        how = {
            "lists": rng.random() < 0.5,
            "wrong": rng.choice((0, 0.01)),
            "crashes": rng.choice((0.02, 0.2)),
        }
        ops = list(keyed_ops(rng, 100, **how))[
            : rng.choice((None, None, rng.randrange(200), rng.randrange(12)))
        ]
        following = scan_of(tmp_path, ops)
        expected = whole(ops)
        alarms = []
        while seed % 2 and following.advance():
            alarms.append(following.is_violated())
        found = following.finish().verdict
        assert (found.valid, found.summary, found.anomalies) == (
            expected.valid,
            expected.summary,
            expected.anomalies,
        ), seed
        for figure in {"objects", "answered"} & set(expected.evidence):
            assert found.evidence[figure] == expected.evidence[figure], seed
        assert not alarms or any(alarms) == (expected.valid is Validity.NO), seed
        assert how["wrong"] or found.valid is not Validity.NO, seed
        seen[found.valid] += 1
    assert min(seen[it] for it in (Validity.YES, Validity.NO, Validity.VACUOUS)) >= 10


def test_few_keys_stay_in_memory_even_if_all_are_wrong(tmp_path, monkeypatch):
    monkeypatch.setattr(keys, "MOST_WRONG", 3)
    for wrong, validity in ((0, Validity.YES), (0.3, Validity.NO)):
        following = scan_of(tmp_path, keyed_ops(Random(1), 1000, wrong=wrong, crashes=0))
        while following.advance():
            assert len(following._keys._live) < 25
        verdict = following.finish().verdict
        assert (verdict.valid, bool(verdict.warnings)) == (validity, bool(wrong))


def test_a_file_that_grows_by_parts_of_lines(tmp_path):
    ops = list(keyed_ops(Random(2), 50))
    file = tmp_path / "history.jsonl"
    ops[-1] = replace(ops[-1], value=[ops[-1].value[0], 0.5], error="é")
    columns = ColumnWriter(tmp_path / "columns")
    following = scan_of(tmp_path, ops, columns=columns)
    text = file.read_bytes()
    for end in range(0, len(text) + 333, 333):
        file.write_bytes(text[:end])
        following.advance()
    assert list(StoredOps(file, tmp_path / "digest", following.finish())) == in_order(ops)
    columns.finish()
    assert read_columns(tmp_path / "columns") == ops


def test_the_table_answers_as_the_calls_do(tmp_path):
    rng = Random(3)
    ops = list(keyed_ops(rng, 100, tick_ns=1))
    stored = StoredOps(tmp_path / "history.jsonl", tmp_path / "digest", scan_of(tmp_path, ops).finish()).table
    served = [(it.invoke, it.completion) for it in History(in_order(ops)).calls() if it.type == "ok"]
    assert stored.functions("ok") == Counter(op.f for op, _ in served)
    for since in range(ops[-1].time_ns + 5):
        until = since + rng.choice((0, 1, 30))
        assert stored.served(since, until) == any(since <= done.time_ns <= until for _, done in served)
        within = [
            op.index
            for op, done in served
            if since < op.time_ns and done.time_ns < until and op.node == "node-1"
        ]
        assert stored.served_within(since, until, ["node-1"])[:2] == (len(within), min(within, default=-1))


def test_a_write_that_is_acknowledged_with_another_value_does_not_pass(tmp_path):
    ops = list(keyed_ops(Random(1), 100, lists=False, wrong=0, crashes=0))
    assert scan_of(tmp_path, ops).finish().verdict.valid is Validity.YES
    write = next(op for op in ops if (op.f, op.type) == ("write", "ok"))
    ops[write.index] = replace(write, value=[write.value[0], -1])
    assert scan_of(tmp_path, ops).finish().verdict.valid is whole(ops).valid is Validity.NO
