"""A client's `delete` and `remove` are used only if they delete, and then show data that comes back."""

import asyncio
from collections import Counter
from random import Random

import pytest

from crosswind.checkers.classics.set_full import set_full
from crosswind.checkers.history import History, Op
from crosswind.checkers.linearizability import linearizability
from crosswind.checkers.runs.deletes import about_deletes
from crosswind.checkers.verdict import Validity
from crosswind.harness.clients import deletes
from crosswind.workloads import WORKLOADS
from crosswind.workloads.workload import Origin
from tests.clusters.user.test_client_threads import Rig


@pytest.fixture(autouse=True)
def _without_waiting(monkeypatch):
    monkeypatch.setattr(deletes, "SHOWS_WITHIN_S", 0)
    monkeypatch.setattr(deletes, "PAUSE_S", 0)


class Store:
    """A load on a dict, which also remembers what was deleted. erase(values, key): the client's delete"""

    def __init__(self, name, erase, checks=(), *, caches=False):
        cache = {}
        self.values = {}
        self.ever = {}
        self.workload = WORKLOADS[name](without={"cas"})

        async def write(_, key, value=None):
            self.values[key] = self.ever[key] = value
            cache.pop(key, None)

        async def read(_, key):
            return cache.setdefault(key, self.values.get(key)) if caches else self.values.get(key)

        async def members(_):
            return list(self.values)

        async def delete(_, key):
            erase(self.values, key)

        methods = {"write": write, "read": read, "add": write, "members": members}
        methods |= {self.workload.delete_method: delete} if erase else {}
        self.rig = Rig(self.workload, **methods)
        self.rig.load.plan.checks = checks
        fact = asyncio.run(deletes.decide_deletes(self.rig.load, self.workload, set(methods), "ab", 1))
        self.facts = {"deletes": {name: fact}}

    def judged(self, *, forgets_deletes=False):
        async def run():
            rng = Random(1)
            async with self.rig.load.caller() as caller:
                for _ in range(400):
                    await caller.ask_drawn(lambda client: self.workload.draw_for(client, rng))
            self.values |= self.ever if forgets_deletes else {}
            await self.rig.load.final_reads(10)

        asyncio.run(run())
        self.history = History(self.rig.recorder.ops, facts=self.facts)
        return (set_full if self.workload.name == "set" else linearizability)(self.history)


def erases(values, key):
    values.pop(key, None)


@pytest.mark.slow
@pytest.mark.parametrize(("name", "kind"), [("register", "stale-read"), ("set", "revived-element")])
def test_deleted_data_that_comes_back_after_the_load_is_found(name, kind):
    correct = Store(name, erases)
    assert not correct.values
    assert not correct.rig.recorder.ops
    assert correct.judged().valid is Validity.YES
    assert Counter(op.f for op in correct.history.ops if op.type == "ok")[correct.workload.delete_method] > 5
    assert {anomaly.kind for anomaly in Store(name, erases).judged(forgets_deletes=True).anomalies} == {kind}


def test_a_cache_that_deletes_leave_alone_does_not_turn_them_off():
    assert Store("register", erases, caches=True).judged().valid is Validity.NO
    assert Store("register", lambda values, key: None, caches=True).judged().valid is Validity.YES


@pytest.mark.slow
@pytest.mark.parametrize("name", ["register", "set"])
@pytest.mark.parametrize(
    ("erase", "why"),
    [
        (lambda values, key: None, "reads still found"),
        (lambda values, key: values.clear(), "it also deleted"),
        (lambda values: None, "raised TypeError"),
        (dict.pop, "raised KeyError"),  # only for a key that is not there
    ],
)
def test_a_method_with_another_meaning_is_left_alone_with_a_warning(name, erase, why):
    store = Store(name, erase)
    verdict = store.judged()
    (warning,) = about_deletes(store.history, [verdict])
    assert verdict.valid is Validity.YES
    assert why in warning
    assert store.workload.delete_method not in {op.f for op in store.history.ops}


@pytest.mark.parametrize("name", ["register", "set"])
@pytest.mark.parametrize(("erase", "checks", "why"), [(None, (), "no method"), (erases, ("a.py",), "checks")])
def test_without_the_method_or_with_checks_of_the_user_a_seed_draws_as_ever(name, erase, checks, why):
    store = Store(name, erase, checks)
    rng = Random(1)
    again = Random(1)
    plain = WORKLOADS[name](None, {"cas"})
    assert why in store.facts["deletes"][name]["why_not"]
    assert not store.ever
    assert all(store.workload.draw_for(store, rng) == plain.draw(again) for _ in range(200))


def test_a_client_removes_only_what_its_present_connection_has_shown():
    class Client:
        connected = True

        async def add(self, element): ...

    workload = WORKLOADS["set"]()
    rng = Random(1)
    one = Client()
    other = Client()
    workload.deletes = True

    def removes(client):
        workload.first(client, Origin(0))
        return [value for f, value in (workload.draw_for(client, rng) for _ in range(100)) if f == "remove"]

    for element, connected, expected in ((1, True, [1]), (2, False, [])):
        workload.first(one, Origin(0))
        asyncio.run(workload.call(one, "add", element))
        one.connected = connected
        assert (removes(other), removes(one)) == ([], expected)


@pytest.mark.parametrize(
    ("final_reads", "valid", "warns"),
    [
        ([[1, 2], [1, 2]], Validity.YES, False),
        ([[1], [1]], Validity.YES, False),
        ([[1, 2], [1]], Validity.YES, True),
        ([[1], [1, 2]], Validity.NO, False),
    ],
)
def test_a_remove_with_an_unknown_outcome_does_not_excuse_replicas_that_differ(final_reads, valid, warns):
    calls = [
        ("add", 1, "ok"),
        ("add", 2, "ok"),
        ("remove", 2, "info"),
        *(("read", it, "ok") for it in final_reads),
    ]
    ops = []
    for process, (f, value, end) in enumerate(calls):
        ops.append(Op(len(ops), len(ops), process, "invoke", f, None if f == "read" else value))
        ops.append(Op(len(ops), len(ops), process, end, f, value))
    verdict = set_full(History(ops, facts={"deletes": {"set": {}}, "final_reads": {"ops": [6, 8]}}))
    assert (verdict.valid, bool(verdict.warnings)) == (valid, warns)
