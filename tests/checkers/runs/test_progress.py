"""What is said of a system that only tells who leads: it went on, it did not, or nothing was shown."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from crosswind.checkers.history import NEMESIS, History, Op
from crosswind.checkers.runs.progress import progress
from crosswind.checkers.verdict import Validity

S = 1_000_000_000
FACTS = {
    "nodes": ["n1", "n2", "n3"],
    "failover_s": 1.0,
    "recovered": True,
    "phases": {"heal": 30 * S, "end": 60 * S},
}


def run(
    *,
    leaders: dict[int, str],
    served_s: tuple[int, ...],
    healed: bool = True,
    hit: tuple[str, ...] = ("n1",),
    target: str = "isolate-leader",
    fault: str = "partition",
    **more: Any,
) -> History:
    """A run whose leader n1 is isolated from second 10 to 20. leaders: {since which second: node}
    hit: the nodes that are isolated, by one fault each"""
    ops: list[tuple[Any, ...]] = []
    for step, node in enumerate(hit):
        said = {"step": step, "target": target, "nodes": [node], "took_effect": True}
        for at_s, action in ((10, "inject"), (20, "heal")):
            for kind in ("invoke", "info"):
                failed = "no" if kind == "info" and action == "heal" and not healed else None
                ops.append((at_s, NEMESIS, kind, fault, said | {"action": action}, failed))
    for at_s in served_s:
        ops += [(at_s, 1, kind, "write", 1, None) for kind in ("invoke", "ok")]
    ops.sort(key=lambda op: op[0])
    return History(
        ops=[
            Op(index, at_s * S + index, process, kind, f, value, error=error)
            for index, (at_s, process, kind, f, value, error) in enumerate(ops)
        ],
        observations=[
            {"time_ns": at_s * S, "node": node, "role": "leader", "term": term}
            for term, (at_s, node) in enumerate(leaders.items(), 1)
        ],
        lag=more.pop("lag", ()),
        facts=FACTS | more,
    )


TAKEN_OVER = {1: "n1", 12: "n2"}


@pytest.mark.parametrize(
    ("history", "valid", "says"),
    [
        (run(leaders=TAKEN_OVER, served_s=(5, 15, 25)), Validity.YES, "the leader changed 1 time"),
        (run(leaders={1: "n1"}, served_s=(5, 15, 25)), Validity.VACUOUS, "but no other node took over"),
        (run(leaders={1: "n1"}, served_s=(15,), target="cut-one-link"), Validity.VACUOUS, "--time-limit"),
        (run(leaders={1: "n1"}, served_s=(5, 25), target="clients"), Validity.YES, "during 0 of 1 fault"),
        (
            run(leaders=TAKEN_OVER, served_s=(5, 25)),
            Validity.VACUOUS,
            "no operation succeeded during 1 fault",
        ),
        (
            run(leaders=TAKEN_OVER, served_s=(5, 25), failover_s=11.0),
            Validity.YES,
            "the leader changed 1 time",
        ),
        (
            run(leaders={1: "n1"}, served_s=(5, 25), hit=("n1", "n2")),
            Validity.YES,  # n3 alone can neither take over nor serve anybody
            "the leader changed 0 times",
        ),
        (run(leaders=TAKEN_OVER, served_s=(5, 15), recovered=False), Validity.NO, "no-recovery"),
        (
            run(leaders=TAKEN_OVER, served_s=(5, 15), recovered=False, healed=False),
            Validity.UNKNOWN,
            "a fault was still in force",
        ),
        (
            run(leaders=TAKEN_OVER, served_s=(5, 15), recovered=False, lag=((50 * S, 10 * S),)),
            Validity.UNKNOWN,
            "the host kept processes waiting",
        ),
        (run(leaders={}, served_s=(5, 25), has_leaders=False), Validity.VACUOUS, "has_replicas = False"),
        (
            run(leaders={}, served_s=(5, 25), has_leaders=False, has_replicas=False),
            Validity.YES,
            "during 0 of 1 fault",
        ),
        (run(leaders={}, served_s=(5,), has_replicas=False, recovered=False), Validity.NO, "no-recovery"),
        (run(leaders={}, served_s=(5, 15), failover_s=None), Validity.YES, "clients were served"),
    ],
)
def test_what_is_concluded(history: History, valid: Validity, says: str) -> None:
    verdict = progress(history)
    assert verdict.valid is valid, verdict.summary
    assert says in verdict.summary


def test_healthy_shards_that_serve_nothing_get_a_warning() -> None:
    stalled, serving = (
        progress(run(leaders={}, served_s=(5, at_s), has_leaders=False, has_replicas=False))
        for at_s in (25, 15)
    )
    assert "healthy shards" in stalled.warnings[0]
    assert not serving.warnings


def test_a_run_in_which_no_leader_was_seen_is_vacuous():
    verdict = progress(run(leaders={}, served_s=(5, 15, 25)))
    assert (verdict.valid, verdict.summary) == (Validity.VACUOUS, "no leader was ever seen")


@pytest.mark.parametrize(("healed", "valid"), [(True, Validity.NO), (False, Validity.UNKNOWN)])
def test_a_stuck_node_is_blamed_only_if_its_fault_was_healed(healed, valid):
    call = {"catch_up_s": 5, "stuck": {"n1": {"why": "timeout", "may_follow": False, "op": None}}}
    facts = {"roll_call": call, "phases": FACTS["phases"] | {"recovered": 31 * S}}
    verdict = progress(run(leaders=TAKEN_OVER, served_s=(5, 15, 25), healed=healed, **facts))
    assert verdict.valid is valid
    assert "did not serve again" in verdict.summary


@pytest.mark.parametrize(
    ("leaders", "valid"),
    [(TAKEN_OVER, Validity.YES), ({1: "n1"}, Validity.VACUOUS), ({1: "n1", 24: "n2"}, Validity.VACUOUS)],
)
def test_a_delay_without_service_counts_only_if_it_changed_the_leader(leaders, valid):
    history = run(leaders=leaders, served_s=(5, 25), fault="latency", target="leader")
    assert progress(history).valid is valid


def test_a_change_of_leader_that_another_fault_may_have_caused_excuses_no_delay():
    history = run(leaders={1: "n1", 21: "n2"}, served_s=(5,), fault="latency", target="leader")
    ops = list(history.ops)
    kill = {"step": 1, "target": "all", "nodes": FACTS["nodes"], "took_effect": True}
    for action in ("inject", "heal"):
        for kind in ("invoke", "info"):
            ops.append(Op(len(ops), 20 * S + len(ops), NEMESIS, kind, "kill", kill | {"action": action}))
    assert progress(replace(history, ops=ops)).valid is Validity.VACUOUS
