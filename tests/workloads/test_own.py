"""Users' workloads with state for each client, and with final reads that go on until they are done."""

from collections import defaultdict

import pytest

from crosswind import Fail
from crosswind.checkers.own.operations import Operations
from crosswind.checkers.runs.coverage import coverage
from crosswind.workloads.answers import ShapeError
from crosswind.workloads.own import OwnWorkload
from tests.workloads.rig import run

PAGES = 5


class Client:
    """Every seventh call fails, in one of the two ways."""

    def __init__(self, node, nodes):
        self.user = None
        self.calls = 0

    def login(self, user):
        self.user = user

    def step(self, user, before):
        assert (user, before) == (self.user, self.calls)
        self.calls += 1
        if self.calls == 7:
            raise (Fail if user % 2 else ConnectionError)("gone")
        return self.calls

    def page(self, number):
        assert self.user is not None
        if number == 3 and self.user % 2:
            raise ConnectionError("gone")
        return [number] if number < PAGES else []


class Steps:
    def on_new_client(self, client):
        client.done = 0
        return "login", client.number

    def draw(self, rng, client):
        assert not client.final
        return "step", (client.number, client.done)

    def on_answer(self, client, f, value, result):
        if f == "step":
            client.done = result

    def final_reads(self, client):
        assert client.final
        number = 0
        while (yield "page", number):
            number += 1


def history_of(own):
    return run(OwnWorkload("Own", own, {"login", "step", "page"}), Client, own_workload=True)


def test_each_new_client_gets_its_own_state_and_its_first_step():
    history = Operations(history_of(Steps()))
    users = [op.value for op in history.ok("login")]
    assert len(set(users)) == len(users) > 20
    assert history.failed("step")
    assert history.unknown("step")
    assert max(op.result for op in history.ok("step")) == 6


def test_final_reads_go_on_until_done_at_every_node_and_begin_anew_after_a_failure():
    history = history_of(Steps())
    operations = Operations(history)
    pages = defaultdict(list)
    for op in operations.final("page"):
        pages[op.node, op.process].append(op.value)
    assert sorted(node for (node, _), got in pages.items() if got == list(range(PAGES + 1))) == [
        "a",
        "a",
        "b",
    ]
    assert operations.unknown("page")
    assert coverage(history).valid == "yes"


def test_final_reads_that_never_end_are_unknown():
    class Endless(Steps):
        def final_reads(self, client):
            while True:
                yield "page", PAGES

    verdict = coverage(history_of(Endless()))
    assert verdict.valid == "unknown"
    assert "a drain did not finish: it took over 12 s" in verdict.summary


def test_a_wrong_first_step_is_named():
    class Wrong(Steps):
        def on_new_client(self, client):
            return [("login", 1), "logon"]

    with pytest.raises(ShapeError, match=r"Own\.on_new_client gave 'logon', but Client has no such method"):
        history_of(Wrong())
