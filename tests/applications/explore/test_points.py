"""The choice of trials: every fault at every exchange has an entry in the account."""

from collections import Counter
from dataclasses import replace
from itertools import product
from random import Random

import pytest

from crosswind.applications.explore.faults.points import AT_SIDES, Selection
from crosswind.applications.explore.faults.recovery import added_by_recovery
from crosswind.applications.explore.faults.series import name_of
from crosswind.applications.results.result import FAULTS, PAIRS, Exploration, Message, Outcome, Point, Trial
from crosswind.clusters.proxies.polls import Polls
from crosswind.harness.scripted import AT_EXCHANGE
from crosswind.reports.account import Account

POLLS = ("GET", "POP")


def run_of(*steps):
    """Return the messages of steps (caller, command and argument)."""
    polls = Polls()
    messages = []
    for number, (caller, command) in enumerate(steps):
        name = command.split()[0]
        for side, label in (("request", name), ("reply", f"{name} -> empty")):
            entry = {"source": caller, "side": side, "number": number, "content": hash((command, side))}
            is_repeat = polls.is_repeat(entry | {"harmless": name in POLLS, "routine": name == "PING"})
            shown = (label, number, "redis", name == "PING", None, is_repeat, entry["content"])
            messages.append(
                Message(0, caller, "db", side, *shown, error="LOADING", then_idle=side == "reply")
            )
    return messages


def drawn_run(rng):
    steps = [(rng.choice(["client", "worker"]), rng.choice(["PING", "EVAL", *POLLS])) for _ in range(25)]
    return run_of(*steps[: rng.randrange(25)])


def points_in(run, faults):
    counts = Counter((it.source, it.target, it.side, it.label) for it in run)
    return {
        Point(fault, source, target, label, nth + 1)
        for (source, target, side, label), count in counts.items()
        for nth in range(count)
        for fault in faults
        if side in AT_SIDES[fault]
    }


@pytest.mark.slow
def test_the_numbers_add_up_whatever_is_filtered():
    completeness = Counter()
    for rng in map(Random, range(300)):
        faults = rng.sample(list(AT_EXCHANGE), rng.randint(1, 3))
        runs = [drawn_run(rng), drawn_run(rng)]
        only, skip = rng.choice([("", ""), ("", ""), ("worker", ""), ("", "EVAL")])
        selection = Selection(faults, only, skip, rng.choice([1, 3, 30, 30]), "")
        result = Exploration("system", "scenario", False, "", 1, False, finished=True)
        points = selection.plan(runs, {"client"}, result.account)
        made = points[: len(points) - (rng.random() < 0.1)]
        for point in made:
            result.record(Trial(point, Outcome.NOT_HIT if rng.random() < 0.02 else Outcome.OK))

        known = points_in(runs[0], faults) | points_in(runs[1], faults)
        count = result.account.count(FAULTS)
        passed = {it.point for it in result.having(Outcome.OK)}
        assert (count.known, count.tried) == (len(known), len(passed))
        assert count.known == count.tried + count.equivalent + count.missed
        entries = {it.case: it for it in result.account}
        for point in known - passed:
            if point.label.startswith("EVAL") and (point.fault, point.source) != ("crash", "client"):
                assert entries[str(point)].is_gap
        assert result.complete == (not result.gaps and bool(passed))
        assert not (result.complete and count.missed)
        completeness[result.complete] += 1
    assert min(completeness[True], completeness[False]) > 30


@pytest.mark.slow
def test_every_second_fault_has_an_entry():
    first = Point("lose-reply", "worker", "db", "EVAL -> empty")
    tried = Counter()
    for rng in map(Random, range(200)):
        usual = [
            (rng.choice(["client", "worker"]), rng.choice(["EVAL", "SET"])) for _ in range(rng.randrange(5))
        ]
        added = [("worker", rng.choice(["PING", "NEW", "OTHER"])) for _ in range(rng.randrange(5))]
        before = [("worker", "EVAL"), *usual]
        run = run_of(*before[:1], *added, *usual)
        run[1] = replace(run[1], fault="lose-reply")
        faults = rng.sample(list(AT_EXCHANGE), rng.randint(1, 3))
        account = Account()
        selection = Selection(faults, "", rng.choice(["", "OTHER"]), rng.choice([1, 9]), "")
        pairs = selection.pairs(
            {first: list(added_by_recovery([run_of(*before)] * 2, run))}, {"client"}, account
        )

        known = points_in(run_of(*(it for it in added if it[1] != "PING")), faults)
        assert {it.case for it in account} == {str(replace(first, then=it)) for it in known}
        assert account.count(PAIRS).missed == len(known)
        assert {pair.then for pair in pairs} <= known
        assert all(Point.parse(str(it)) == it for it in pairs)
        tried[len(pairs) == len(known)] += 1
    assert min(tried[True], tried[False]) > 30


def test_a_retry_belongs_to_the_recovery_and_the_next_step_does_not():
    usual = run_of(("api", "SET"), ("api", "DEL"))
    run = run_of(("api", "SET"), ("api", "SET"), ("api", "DEL"))
    run[:2] = [replace(run[0], fault="lose-request")]
    assert [(it.label, nth) for it, nth in added_by_recovery([usual] * 2, run)] == [
        ("SET", 1),
        ("SET -> empty", 1),
    ]


def test_equal_attempts_count_once_only_if_they_failed():
    for outcome, expected in (("error", [False, True, True]), ("ok", [False] * 3)):
        run = [replace(it, label=it.label.replace("empty", outcome)) for it in run_of(*[("api", "EVAL")] * 4)]
        run[1] = replace(run[1], fault="lose-reply")
        added = [it for it, _ in added_by_recovery([run[:2]] * 2, run) if it.side == "request"]
        assert [it.is_repeat for it in added] == expected


def planned(*runs):
    return [it.exchange for it in Selection("hang", "", "", 10, "").plan(runs, (), Account())]


def test_a_poll_is_tried_again_after_its_caller_has_done_other_work():
    poll = ("worker", "POP")
    write = ("worker", "EVAL")
    runs = [run_of(*[poll] * n, write, *[poll] * 4) for n in (3, 5)]
    tried = ("", " #2", " #3 without repeats", " #4 without repeats")
    assert [it for it in planned(*runs) if "POP" in it] == [f"worker -> db: POP -> empty{n}" for n in tried]


def test_more_idle_polls_in_the_first_run_get_no_trial_but_another_read_does():
    poll = ("worker", "POP")
    write = ("worker", "EVAL")
    runs = [run_of(write, poll, poll)] * 2
    for extra, expected in (([], False), ([("worker", "POP other")], True)):
        first = run_of(*[poll] * 4, write, *extra, *[poll] * 4)
        points = Selection("hang", "", "", 10, "").plan(runs, (), Account(), first)
        assert any(point.first_run for point in points) == expected


def test_of_many_equal_reads_in_every_run_the_first_two_and_the_last_are_tried():
    assert planned(*[run_of(*[("api", "GET")] * 13)] * 2) == [
        f"api -> db: GET -> empty{n}" for n in ("", " #2", " #13")
    ]


def test_a_few_equal_reads_in_every_run_are_all_tried():
    assert len(planned(*[run_of(*[("api", "GET")] * 3)] * 2)) == 3


def test_a_poll_that_goes_on_without_a_run_is_merged_although_two_runs_had_it_equally_often():
    run = run_of(*[("worker", "POP")] * 9, *[("api", "GET")] * 3)
    polls = {name_of(it) for it in run if it.source == "worker"}
    points = Selection("lose-reply", "", "", 10, "").plan([run, run], (), Account(), polls=polls)
    assert Counter(point.source for point in points) == {"worker": 2, "api": 3}


def test_different_writes_whose_number_varies_are_a_gap():
    for commands, complete in ((["EVAL a", "EVAL a", "EVAL b"], False), (["EVAL a"] * 3, True)):
        steps = [("api", it) for it in commands]
        points, gaps = Selection("hang", "", "", 10, "").points([run_of(*steps), run_of(*steps[1:])], ())
        assert len(points) == 3
        assert (not gaps) == complete


def test_a_trial_line_is_read_back():
    for nth, first_run, distinct in product((1, 12), (False, True), (False, True)):
        point = Point("crash", "a", "b", "GET /* -> 200", nth, first_run=first_run, distinct=distinct)
        assert Point.parse(str(point)) == point


def test_the_gaps_of_an_earlier_release_enter_the_account():
    result = Exploration("a", "b", False, "", 1, False, blind_spots=["TLS"], left_out=["some"], finished=True)
    result.record(Trial(Point("crash", "a", "b", "GET -> ok")))
    assert (result.blind_spots, result.left_out, result.validity.value) == (["TLS"], ["some"], "unknown")
