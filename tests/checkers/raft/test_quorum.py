"""A leader acts only with a majority."""

from dataclasses import replace

import pytest

from crosswind.checkers.raft.quorum import quorum
from tests.checkers.build import MS, at, boot, fault, history, logs, ops, read, role

TIMING = {"majority_round_trip_ms": dict.fromkeys("abc", 50), "max_election_timeout_ms": 600}


def judged(*, read_ms=55, leads_ms=1000, cut=("b->a", "c->a"), other_faults=(), lag=()):
    partition = [
        replace(op, value=op.value | {"evidence": {"cut": list(cut)}})
        for op in fault(0, "partition", "a", 1000, 6000)
    ]
    operations = ops(read(0, "k", [], 100, 100 + read_ms, node="a"), faults=[*partition, *other_faults])
    events = logs(
        a=[[boot(), role("leader", 1), at(1000 + leads_ms, role("follower", 1))]], b=[[boot()]], c=[[boot()]]
    )
    return quorum(history(operations, events, facts={"timing": TIMING}, lag=lag))


@pytest.mark.parametrize(
    ("case", "valid", "kinds"),
    [
        ({}, "yes", []),
        ({"read_ms": 30}, "no", ["read-unconfirmed"]),
        ({"leads_ms": 1700}, "no", ["leads-alone"]),
        ({"leads_ms": 1700, "cut": ["b->a"]}, "yes", []),
        ({"leads_ms": 1700, "other_faults": fault(1, "pause", "a", 1100, 2600)}, "yes", []),
        ({"leads_ms": 4000, "lag": [(3500 * MS, 2000 * MS)]}, "unknown", []),
    ],
)
def test_reads_and_isolated_leaders(case, valid, kinds):
    verdict = judged(**case)
    assert verdict.valid == valid
    assert [anomaly.kind for anomaly in verdict.anomalies] == kinds


def test_a_run_without_reads_and_cuts_is_vacuous():
    assert quorum(history(events=logs(a=[[boot()]]), facts={"timing": TIMING})).valid == "vacuous"
