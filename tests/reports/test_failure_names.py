"""A deleted key that is back has another name than a lost write or a stale read, so `--known` tells them apart."""

from types import SimpleNamespace

import pytest

from crosswind.checkers.linearizability import linearizability
from crosswind.reports.findings import find
from crosswind.reports.hunt.failures import failure_in
from crosswind.reports.measure import measure
from tests.reports.test_own_terms import call, fault, history


@pytest.mark.parametrize(
    ("change", "reads", "name"),
    [
        (("delete", None), [1, 1], "revived/kill"),
        (("delete", None), [1, None], "revived/kill"),
        (("delete", None), [1, 1], "revived/partition"),
        (("delete", None), [1, None], "not-linearizable/partition"),
        (("write", 2), [1, 1], "not-linearizable/kill"),
        (("write", 2), [None, None], "not-linearizable/kill"),
    ],
)
def test_only_a_deleted_key_that_is_back_is_revived(change, reads, name):
    f, value = change
    ran = history(
        call(1, "write", ["k", 1], ["k", 1]),
        call(2, f, ["k", value], ["k", value]),
        fault(3, name.partition("/")[2], "one"),
        *(call(5 + at, "read", ["k", None], ["k", got]) for at, got in enumerate(reads)),
    )
    measured = measure(ran)
    run = SimpleNamespace(history=ran, meta={"plan": {"workload": "register"}, "schedule": []})
    found = find(measured, [linearizability(ran)])
    assert {str(failure_in(run, measured, it).name) for it in found} == {name}
