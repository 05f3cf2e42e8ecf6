"""A False from `cas` is a violation only if the value was there and nothing can have caused a conflict."""

from dataclasses import replace
from random import Random

import pytest

from crosswind.checkers.formats.jsonl import write_ops
from crosswind.checkers.history import History
from crosswind.checkers.linearizability import linearizability
from crosswind.checkers.online.scan import Scan
from crosswind.checkers.online.stored import StoredOps
from crosswind.checkers.runs.refused_cas import NOT_REPLACED, with_refused_cas
from crosswind.checkers.shared import part_of
from crosswind.checkers.verdict import Validity
from crosswind.harness.judging.judge import data_verdicts
from crosswind.reports.rules import rule_of
from crosswind.reports.stored.record import Run
from tests.checkers.build import Did, cas, fault, ops, read, write

FACTS = {"system": "kv.py"}
WRITTEN = write(0, "r", 1, 10, 11, node="a")
FOUND = read(0, "r", 1, 50, 51)


def refused(expected=1, error=NOT_REPLACED):
    return cas(1, "r", (expected, 2), 30, 40, type="fail", error=error, node="a")


def judged(*did, faults=()):
    history = History(ops(*did, faults=faults), facts=FACTS)
    verdict = linearizability(history)
    assert verdict.valid is Validity.YES
    return with_refused_cas(verdict, history)


@pytest.mark.parametrize(
    ("did", "faults"),
    [
        ([WRITTEN, refused(), FOUND], ()),
        ([WRITTEN, refused(), cas(0, "r", (1, 3), 50, 51)], ()),
        ([refused(None), read(0, "r", None, 50, 51)], ()),
        ([write(2, "r", 7, 1, 2, type="info"), WRITTEN, refused(), FOUND], ()),
        ([WRITTEN, refused(), FOUND], fault(0, "kill", ["a"], 1, 5) + fault(1, "kill", ["a"], 42, 45)),
    ],
)
def test_an_undisturbed_false_is_a_violation(did, faults):
    verdict = judged(*did, faults=faults)
    (anomaly,) = verdict.anomalies
    assert anomaly.kind == "refused-cas"
    assert "compare-and-set" in rule_of(verdict, anomaly)


@pytest.mark.parametrize(
    ("other", "faults"),
    [
        ([cas(2, "r", (1, 3), 31, 39, type="fail")], ()),  # both were aborted
        ([write(2, "s", 3, 25, 35)], ()),  # a serialization failure, with another key
        ([read(2, "r", 1, 25, 35)], ()),  # a read lock
        ([write(2, "r", 3, 15, 20, type="info")], ()),  # the lock of a transaction in doubt
        ([], fault(0, "partition", ["a"], 20, 45)),
        ([], fault(0, "partition", ["a"], 20, None)),
        ([write(2, "s", 3, 25, 26, node="b")], fault(0, "kill", ["a"], 15, 20)),  # `a` may still recover
    ],
)
def test_a_possible_conflict_makes_it_a_warning(other, faults):
    verdict = judged(WRITTEN, refused(), FOUND, *other, faults=faults)
    assert verdict.valid is Validity.YES
    assert "1 cas operation answered False" in verdict.warnings[0]


@pytest.mark.parametrize(
    "did",
    [
        [WRITTEN, refused(9), FOUND],
        [WRITTEN, refused(error="conflict"), FOUND],
        [write(2, "r", 1, 10, 45), refused(), FOUND],
        [WRITTEN, refused(), read(0, "r", 1, 20, 45), write(2, "r", 3, 25, 60)],
        [WRITTEN, refused(), read(0, "r", 1, 20, 21), write(2, "r", 3, 12, 13, type="info")],
    ],
)
def test_a_false_that_may_be_right_is_not_mentioned(did):
    verdict = judged(*did)
    assert (verdict.valid, verdict.warnings) == (Validity.YES, ())


@pytest.mark.parametrize("seed", range(10))
def test_an_atomic_register_is_never_blamed(seed):
    rng = Random(seed)
    held = [None]
    did = []
    for new in range(60):
        f = rng.choice("rwc")
        span = (10 * new + 30 - rng.choice((1, 25)), 10 * new + 30 + rng.choice((1, 25)))
        expected = rng.choice(held[-2:])
        if f == "r":
            did.append(read(new, "r", held[-1], *span))
        elif f == "c" and expected != held[-1]:
            did.append(cas(new, "r", (expected, new), *span, type="fail", error=NOT_REPLACED))
        else:
            did.append(write(new, "r", new, *span) if f == "w" else cas(new, "r", (expected, new), *span))
            held.append(new)
    verdict = judged(*did)
    assert (verdict.valid, verdict.warnings) == (Validity.YES, ())


def test_another_workload_can_cause_the_conflict():
    own = [replace(it, f=f"register/{it.f}") for it in (WRITTEN, refused(), FOUND)]
    facts = FACTS | {"workloads": {"register": {}, "set": {}}}
    for end_ms, validity in ((26, Validity.NO), (35, Validity.YES)):
        part = part_of(History(ops(*own, Did(2, "set/add", 1, 25, end_ms)), facts=facts), "register")
        assert with_refused_cas(linearizability(part), part).valid is validity


def test_a_run_that_was_judged_on_the_way_is_judged_without_loading_it(tmp_path):
    file = tmp_path / "history.jsonl"
    folder = tmp_path / "digest"
    write_ops(file, ops(WRITTEN, refused(), FOUND))
    stored = StoredOps(file, folder, Scan(file, folder, keyed=True).finish())
    run = Run(tmp_path, {"plan": {"workload": "register"}}, History(stored, facts=FACTS), None)
    (verdict,) = data_verdicts(run)
    assert [anomaly.ops for anomaly in verdict.anomalies] == [(0, 2, 4)]
    assert "loaded" not in vars(stored)


@pytest.mark.parametrize(("during", "validity"), [(True, Validity.YES), (False, Validity.NO)])
def test_background_maintenance_excuses_only_a_cas_that_it_may_have_met(during, validity):
    done = ops(WRITTEN, refused(), FOUND)
    span = [0, done[3].time_ns if during else 1]
    history = History(done, facts=FACTS | {"background": {"compact": {"spans_ns": [span]}}})
    assert with_refused_cas(linearizability(history), history).valid is validity
