"""What a pass says, in the terminal and at the head of the report."""

from __future__ import annotations

from dataclasses import replace

import pytest

from crosswind.checkers.verdict import Anomaly, Validity, Verdict
from crosswind.reports.page.html import render
from crosswind.reports.passing import conditions, guarantees
from crosswind.reports.terminal.passes import legend, what_held, what_occurred

HELD = [
    Verdict("coverage", Validity.YES, "30 of 40 operations succeeded"),
    Verdict("exits", Validity.YES, "none ended unexpectedly"),
    Verdict("a new checker", Validity.YES, "30 parcels arrived", workload="post"),
]


def row(name, verdicts):
    held = [list(guarantee) for guarantee in guarantees(verdicts)]
    return {"run": name, "conditions": "3 nodes in containers, without faults", "guarantees": held}


def test_one_pass_shows_each_checkers_own_statement_with_the_workloads_first():
    assert what_held([row("a", HELD)], 100) == [
        "",
        "What held on 3 nodes in containers, without faults:",
        "  post/a new checker  30 parcels arrived",
        "  exits               none ended unexpectedly",
    ]


@pytest.mark.parametrize(
    "other",
    [
        Verdict("coverage", Validity.VACUOUS, "the partition had no effect"),
        Verdict("run", Validity.UNKNOWN, "the run did not finish"),
        Verdict("bank", Validity.NO, "money was lost", (Anomaly("wrong-total", "money was lost"),)),
    ],
)
def test_a_run_that_does_not_pass_claims_nothing(other):
    assert what_held([row("a", [*HELD, other])], 100) == []


def test_several_passes_share_one_list_of_checkers():
    lines = what_held([row("a", HELD), row("failed", []), row("b", HELD[:2])], 100)
    assert lines == ["", "What held, and in how many of the 2 passes: post/a new checker (1), exits (2)"]


def test_simulated_situations_do_not_hide_what_the_real_runs_lack():
    rows = [
        row("sweep", HELD) | {"is_simulated": True, "situations": {"rain": 9, "snow": 4, "hail": 0}},
        row("real", HELD) | {"is_simulated": False, "situations": {"rain": 2, "snow": 0, "hail": 0}},
        row("failed", []) | {"is_simulated": False, "situations": {"hail": 1}},
    ]
    assert what_occurred(rows, 100) == [
        "Occurred (simulated + real): rain (9+2), snow (4+0)",
        "Did not occur in a real run: snow",
        "Did not occur: hail",
    ]


def test_only_outcomes_that_occurred_are_explained():
    lines = legend([{"ok": 5, "redirected": 0, "info": 0}, {"ok": 5, "redirected": 0, "info": 2}], 80)
    assert lines == ["info: no clear answer came, so the operation may or may not have taken effect"]


@pytest.mark.parametrize(
    ("cluster", "clock", "place"),
    [
        ("local", "CLOCK_MONOTONIC", "as local processes"),
        ("docker", "CLOCK_MONOTONIC", "in containers"),
        ("ssh", "CLOCK_MONOTONIC", "on other machines"),
        ("sim", "virtual", "in the simulator"),
    ],
)
def test_the_conditions_say_where_the_nodes_ran(saved, cluster, clock, place):
    run = saved("good")
    history = replace(run.history, facts=run.history.facts | {"cluster": cluster})
    assert place in conditions(replace(run, history=history, meta=run.meta | {"clock": clock}))


def test_a_fault_without_proof_is_not_counted_as_proven(saved, monkeypatch):
    run = saved("good")
    first = next(iter(run.history.faults()))
    faults = [replace(first, nemesis=name) for name in ("kill", "pause", "kill")]
    faults.append(replace(first, nemesis="clock", took_effect=False))
    monkeypatch.setattr(type(run.history), "faults", lambda history: faults)
    assert conditions(run).endswith("under 3 proven faults (2 kill, 1 pause), and 1 more without proof")


@pytest.mark.slow
def test_the_head_of_a_report_lists_what_held_only_for_a_pass(saved):
    good = saved("good")
    head = render(good).partition("</header>")[0]
    assert f"What held on {conditions(good)}:" in head
    assert [
        held.checker for held in guarantees(good.verdicts) if f"<dt>{held.checker}</dt>" not in head
    ] == []
    assert "What held" not in render(saved("vacuous"))


def test_the_legend_says_that_a_failed_operation_is_no_violation():
    lines = legend([{"ok": 5, "fail": 3}], 80)
    assert lines == ["fail: the operation certainly had no effect, which is not a violation"]
