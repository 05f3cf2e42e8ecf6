"""Statements that a service sends by itself, and reads that it sends at once."""

from collections import deque
from dataclasses import replace

import pytest

from crosswind.applications.explore.profile.background import Background
from crosswind.applications.explore.profile.pollers import Pollers
from crosswind.applications.results.result import Message
from crosswind.harness.scripted.at_exchange import Seen
from crosswind.harness.scripted.schedule import Schedule, Stage, Trace
from tests.applications.explore.test_orders import Simulated


def run(*statements):
    asked = [Message(0, "api", "db", "request", it, 0, "", False, None, statement=it) for it in statements]
    return asked + [replace(it, side="reply", harmless="read" in it.label) for it in asked]


def test_only_what_comes_between_requests_and_is_no_part_of_each_run_is_background():
    def seen(source, side, text=""):
        return Seen(0, 0, source, "db", side, text, 1, "", False, None, statement=text)

    background = Background()
    background.watch(
        [seen("client", "request"), seen("api", "request", "by chance"), seen("client", "reply")], {}
    )
    background.watch([seen("api", "request", it) for it in ("timer's read", "shared read", "job")], {})
    runs = [run("shared read", "job", "timer's read"), run("shared read", "job", "job", "by chance")]
    assert background.beside([runs]) == {("api", "timer's read")}


def test_a_timer_stays_background_when_later_runs_have_it_equally_often():
    def seen(source, side, text="", time_s=0):
        return replace(
            Seen(0, 0, source, "db", side, text, 1, "", False, None, statement=text), time_s=time_s
        )

    background = Background()
    both = run("timer's read", "shared read")
    ticks = [seen("api", "request", it, at) for it in ("timer's read", "shared read") for at in (1, 2)]
    background.watch([seen("client", "reply"), *ticks], {})
    assert background.beside([[both, run("shared read")]]) == {("api", "timer's read")}
    assert background.beside([[both, both]]) == {("api", "timer's read")}
    other_form = run("timer's read", "shared read", "its own write")
    assert not background.beside([[other_form, other_form]])


@pytest.mark.parametrize("is_awaited", [False, True])
def test_a_timer_s_write_belongs_to_an_action_only_if_it_comes_before_each_reply(is_awaited):
    def seen(source, side, text="", time_s=0):
        return Seen(0, time_s, source, "db", side, text, 1, "", False, None, statement=text)

    background = Background()
    background.watch(
        [seen("client", "reply"), *(seen("api", "request", "announce", at) for at in (1, 2))], {}
    )
    reply = Message(0, "client", "api", "reply", "POST /flags -> 201", 0, "http", False, None)
    during = [*run("insert", "announce"), reply]
    after = [*run("insert"), reply, *run("announce")]
    runs = [during, during if is_awaited else after]
    assert background.beside([runs]) == (set() if is_awaited else {("api", "announce")})


def test_a_poll_that_has_found_nothing_before_each_reply_stays_background():
    tick = Seen(0, 1, "api", "db", "request", "announce", 1, "", False, None, statement="announce")
    background = Background()
    background.watch([replace(tick, source="client", side="reply"), tick, replace(tick, time_s=2)], {})
    reply = Message(0, "client", "api", "reply", "POST /flags -> 201", 0, "http", False, None)
    empty_poll = [replace(message, harmless=True) for message in run("announce")]
    short_run = [*empty_poll, *run("insert"), reply, *run("announce")]
    assert background.beside([[short_run, short_run + empty_poll]]) == {("api", "announce")}
    assert not background.has_work(empty_poll)
    assert background.has_work(run("read for a job"))


def test_an_idle_time_tells_timers_from_a_job_that_was_left_and_polls_from_writes():
    def at(time_s, *statements):
        return [replace(it, time_s=time_s, is_repeat=time_s > 1 and it.harmless) for it in run(*statements)]

    background = Background()
    idle = background.note_idle(at(0.2, "left job", "beat", "read jobs") + at(1.8, "beat", "read jobs"), 2)
    assert {tick.label for tick in idle.ticks} == {"beat", "read jobs"}
    assert background.ticking == {("api", "beat")}
    assert idle.polls == {("api", "db", "reply", "read jobs")}
    assert idle.is_conclusive(("api", "db", "reply", "read jobs"))
    assert not idle.is_conclusive(("api", "db", "reply", "beat"))


class WithExtra(Simulated):
    """Beside the first request of A, the gate holds one more."""

    def __init__(self, programs, **facts):
        super().__init__(programs)
        self.extra = facts
        self.has_passed = False

    def go_on(self, place):
        super().go_on(place)
        for facts in self.held.values():
            table = facts["touches"][0]
            facts.update(protocol="postgres", label=f"DO {table}", statement=facts.get("statement", table))
        if 0 in self.held and not self.has_passed:
            self.held[99] = self.held[0] | {"number": 99, "connection": 9, **self.extra}

    def advance(self, numbers, keep_reply, wait_s):
        done = [self.held.pop(99) | {"state": "done"}] if 99 in numbers else []
        self.has_passed |= bool(done)
        report = super().advance([it for it in numbers if it != 99], keep_reply, wait_s)
        return report | {"steps": done + report["steps"]}


def scheduled(background=(), **facts):
    gate = WithExtra([[("a", False), ("b", False)], [("jars", True)]], **facts)
    trace = Trace()
    stage = Stage(gate.advance, gate.start, bool, [0, 1], {"api": "api"}, [], str, background=background)
    Schedule(stage, deque(), trace).run()
    return gate, trace


def test_a_background_statement_passes_and_is_no_step():
    gate, trace = scheduled({("api", "tick")}, source="api", statement="tick")
    assert gate.has_passed
    assert [step.actor for step in trace.steps] == list("AAB")
    assert trace.passed
    assert len(scheduled(source="api", statement="tick")[1].steps) == 4


@pytest.mark.parametrize("joined", ["lids", "jars"])
def test_reads_at_once_are_a_gap_only_if_an_actor_writes_one_of_their_tables(joined):
    _, trace = scheduled(statement=f"SELECT * FROM a JOIN {joined} USING (id)")
    assert any("at once" in it for it in trace.doubts) == (joined == "jars")


def test_a_job_is_awaited_until_the_poll_of_its_table_has_come():
    watched = Pollers()
    poll = Seen(0, 0, "api", "db", "reply", "SELECT jobs -> empty", 1, "postgres", False, None, harmless=True)

    def is_due(table, now_s):
        return watched.are_due([table], since_s=101, now_s=now_s)

    watched.see(poll, "api", 100, is_idle=True)
    assert not is_due("orders", 102)
    assert is_due("jobs", 102)
    watched.see(poll, "api", 103, is_idle=True)
    assert not is_due("jobs", 104)
