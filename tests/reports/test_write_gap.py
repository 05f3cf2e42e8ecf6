"""The longest time without a successful write."""

from dataclasses import replace

import pytest

from crosswind.checkers.history import FaultWindow, History, Op, in_order
from crosswind.checkers.released_faults import released
from crosswind.reports.measure import measure
from crosswind.reports.terminal.passes import write_gaps
from crosswind.reports.write_gap import longest_write_gap

S = 10**9


def gap_of(calls, faults=()):
    """Return the gap of calls that are (function, start, end, outcome), with times in seconds."""
    ops = []
    for process, (f, start_s, end_s, outcome) in enumerate(calls):
        ops.append(Op(len(ops), start_s * S, process, "invoke", f, 1))
        if outcome:
            ops.append(Op(len(ops), end_s * S, process, outcome, f, 1))
    phases = {"start": 0, "load": 0, "recovered": 50 * S, "end": 100 * S}
    return longest_write_gap(
        replace(measure(History(in_order(ops), facts={"phases": phases})), faults=faults)
    )


@pytest.mark.parametrize(
    ("calls", "seconds"),
    [
        pytest.param([("add", 1, 2, "ok"), ("add", 30, 32, "ok")], 2, id="nobody tried"),
        pytest.param([("add", 1, 2, "fail"), ("read", 4, 5, "ok"), ("add", 8, 9, "ok")], 8, id="only reads"),
        pytest.param([("add", 1, 9, "info"), ("add", 3, 4, "ok")], 5, id="another succeeded"),
        pytest.param(
            [("add", 1, 3, "ok"), ("add", 51, 52, "fail"), ("add", 90, 91, "ok")], 2, id="quiet time"
        ),
        pytest.param([("add", 1, 2, "ok"), ("add", 40, 0, None)], 60, id="never answered"),
    ],
)
def test_only_the_time_of_trying_counts(calls, seconds):
    assert gap_of(calls).duration_ns == seconds * S


@pytest.mark.parametrize(("is_scenario", "duration"), [(False, "16.0 s"), (True, "2.00 s")])
def test_the_fault_is_named_and_a_scenario_rests_the_load(is_scenario, duration):
    declared = {**released("kill"), "is_scenario": is_scenario}
    fault = FaultWindow(
        0, "kill", "all", (), 5 * S, 5 * S, 19 * S, 19 * S, took_effect=True, evidence={}, declared=declared
    )
    gap = gap_of([("add", 1, 2, "ok"), ("add", 5, 6, "fail"), ("add", 20, 21, "ok")], [fault])
    assert str(gap) == f"{duration}, from 5.000 s; faults: kill all at 5.000 s"


def test_a_run_without_writes_has_none():
    assert gap_of([("read", 1, 2, "ok")]) is None


def test_a_summary_lists_a_few_runs_and_the_worst_of_many():
    rows = [{"run": f"r{number}", "write_gap": [number * S, "then"]} for number in range(1, 10)]
    assert write_gaps(rows[:2], 80)[1:] == ["  r2: 2.00 s, then", "  r1: 1.00 s, then"]
    assert write_gaps(rows, 80) == ["longest time without a successful write in 9 runs (r9): 9.00 s, then"]
