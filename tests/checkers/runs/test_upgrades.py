"""Mixed versions that serve far fewer operations get a warning."""

from dataclasses import replace

import pytest

from crosswind.checkers.history import History
from crosswind.checkers.runs.coverage import coverage
from tests.checkers.build import MS, Did, fault, ops

NODES = ("a", "b", "c")


def upgrade(step, node, at_ms):
    *begun, done = fault(step, "upgrade", [node], at_ms, at_ms + 50)
    return [*begun, replace(done, value=done.value | {"evidence": {"to": "2"}})]


def judged(fails, faults=()):
    """Judge a run whose versions are mixed from 350 to 950 ms. fails(ms, f, node) tells which calls fail."""
    calls = [(ms, ("read", "write", "cas", "add", "get")[ms % 5], NODES[ms % 3]) for ms in range(1200)]
    did = [
        Did(0, f, None, ms, ms + 0.5, "fail" if fails(ms, f, node) else "ok", node=node)
        for ms, f, node in calls
    ]
    moves = [op for step, node in enumerate(NODES) for op in upgrade(step, node, 300 * (step + 1))]
    facts = {
        "phases": {"load": 0, "heal": 1200 * MS},
        "versions": {node: {"first": "1", "newest": "2"} for node in NODES},
    }
    return coverage(History(ops(*did, faults=[*moves, *faults]), facts=facts))


def warnings(fails, faults=()):
    return judged(fails, faults).warnings


@pytest.mark.parametrize(
    ("fails", "named"),
    [
        (lambda ms, f, node: ms % 2, "operations succeeded, against 300 of 300 before the upgrade"),
        (lambda ms, f, node: f == "cas", " cas operations succeeded"),
        (lambda ms, f, node: node == "b" and ms % 2, " operations at b succeeded"),
        (lambda ms, f, node: (f, node) == ("cas", "b"), " cas operations"),
    ],
)
def test_a_collapse_is_named(fails, named):
    (warning,) = warnings(lambda ms, f, node: 350 <= ms < 900 and fails(ms, f, node))
    assert named in warning


@pytest.mark.parametrize(
    "fails",
    [
        lambda ms, f, node: ms % 2,  # as many as ever
        lambda ms, f, node: ms > 300 and ms % 11 == 0,  # a few more
        lambda ms, f, node: ms > 300 and ms % 300 < 110,  # during a restart, and shortly after it
        lambda ms, f, node: node != ("a" if ms < 300 else "b"),  # only the leader serves, and it changes
    ],
)
def test_other_failures_get_no_warning(fails):
    assert not warnings(fails)


def test_another_fault_excuses_failures():
    def fails(ms, f, node):
        return 400 <= ms < 880

    assert warnings(fails)
    assert not warnings(fails, fault(3, "partition", ["a"], 399, 880))


def test_mixed_versions_that_serve_nothing_prove_nothing():
    verdict = judged(lambda ms, f, node: 300 <= ms < 1000)
    assert verdict.valid.value == "vacuous"
    assert "while the versions were mixed" in verdict.summary
    assert judged(lambda ms, f, node: False).valid.value == "yes"
