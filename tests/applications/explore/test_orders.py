"""The search and the schedule on simulated actors, against a plain list of all orders."""

import itertools
from collections import deque
from concurrent.futures import Future
from random import Random

import pytest

from crosswind.applications.explore.races.orders import Order, Orders
from crosswind.applications.results.result import ORDERS
from crosswind.clusters.proxies.exchanges.exchange import Exchange
from crosswind.clusters.proxies.exchanges.sql import calls_own_function
from crosswind.clusters.proxies.gate import _depends_on_unlocked_rows
from crosswind.harness.scripted.order import RaceStep, overlaps, parse_order, spell_order
from crosswind.harness.scripted.schedule import NAMES, Choice, Schedule, Stage, Trace
from crosswind.reports.account import Account

STARTED = {"A": "1", "B": "2", "C": "3"}


class Simulated:
    """A gate behind which each actor makes the requests of its program: (key, whether it writes)."""

    def __init__(self, programs):
        self.programs = [deque(it) for it in programs]
        self.futures = {}
        self.held = {}
        self.numbers = itertools.count()
        self.taken = ""

    @staticmethod
    def is_one_way(key):
        return key == "publish"

    def start(self, place):
        self.futures[place] = Future()
        self.go_on(place)
        return self.futures[place]

    def go_on(self, place):
        if not self.programs[place]:
            self.futures[place].set_result(None)
            return
        (key, writes) = self.programs[place].popleft()
        number = next(self.numbers)
        self.held[number] = {
            **dict.fromkeys(("outcome", "doubt", "deadlock", "protocol", "autocommits", "is_compound"), ""),
            **{
                "number": number,
                "content": hash((key, writes)),
                "connection": place,
                "source": "client",
                "target": "db",
            },
            **{"label": f"{key} {writes}", "touches": [key], "writes": writes, "harmless": not writes},
            "calls_function": False,
            **{"state": "held", "is_step": True, "one_way": self.is_one_way(key)},
        }

    def advance(self, numbers, keep_reply, wait_s):
        done = []
        for facts in map(self.held.pop, numbers):
            actor = NAMES[facts["connection"]]
            self.taken += actor.lower() if keep_reply else actor
            if keep_reply:
                self.held[facts["number"]] = facts | {"state": "answered"}
            else:
                done.append(facts | {"state": "done"})
                self.go_on(facts["connection"])
        return {"quiet": True, "lifted": False, "armed": False, "steps": [*done, *self.held.values()]}


def search(programs, most, budget=10**6, alike=None):
    """Return the orders that were tried. A small letter is a request whose reply comes at the actor's next letter.

    A digit is the start of an actor, if that is a step of its own.
    """
    account = Account()
    tried = []
    orders = Orders(most, account)
    while orders and len(tried) < budget:
        order = orders.take()
        gate = Simulated(programs)
        trace = Trace()
        stage = Stage(gate.advance, gate.start, bool, alike or range(len(programs)), {}, (), str)
        Schedule(stage, deque(parse_order(order.beginning)), trace).run()
        assert order.is_followed_by(trace.choices)
        assert not trace.doubts
        for at in (at for at, it in enumerate(trace.choices) if it.mark == "^"):
            gate.taken = gate.taken[:at] + STARTED[trace.choices[at].actor] + gate.taken[at:]
        assert spell_order(actors_of(gate.taken)) == spell_order(step.actor for step in trace.steps)
        assert sum(step.is_switch for step in trace.steps) == order.switches == switches(gate.taken)
        orders.tried(order, trace.choices)
        tried.append(gate.taken)
    return tried, orders.bound, account


def actors_of(order):
    return order.upper().translate(str.maketrans("123", "ABC"))


def switches(order):
    order = actors_of(order)
    return sum(a != b and a in order[at + 1 :] for at, (a, b) in enumerate(itertools.pairwise(order)))


def orders_of(left, most, order=""):
    """Yield each order of up to `most` switches. Another actor follows a request whose reply is slow."""
    last = order[-1:]
    if not any(left.values()):
        yield order
    for actor in (it for it in left if left[it] and last not in (it.lower(), STARTED[it])):
        rest = most - bool(last and actor != actors_of(last) and left[actors_of(last)])
        if rest >= 0:
            yield from orders_of(left | {actor: left[actor] - 1}, rest, order + actor)
        if rest > 0 and not [it for it in "-" + order if it in (actor, actor.lower(), "-")][-1].islower():
            yield from orders_of(left, rest, order + actor.lower())
        if rest > 0 and actor not in actors_of(order):
            yield from orders_of(left, rest, order + STARTED[actor])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(25))
def test_every_order_within_the_bound_is_tried_once_and_the_account_adds_up(seed):
    rng = Random(seed)
    sizes = rng.choice([(1, 1), (3, 4), (4, 2), (2, 1, 2), (1, 3, 1)])
    programs = [[(rng.randrange(3), rng.random() < 0.5) for _ in range(size)] for size in sizes]
    most = rng.randrange(2 if len(sizes) > 2 else 3) + (sum(sizes) < 5)
    every = set(orders_of(dict(zip(NAMES, sizes, strict=False)), most))

    tried, bound, account = search(programs, most)
    assert sorted(tried) == sorted(it for it in every if switches(it) <= most)
    assert list(map(switches, tried)) == sorted(map(switches, tried))
    assert (bound, account.complete, account.count(ORDERS).known) == (most, True, len(tried))

    some, bound, account = search(programs, most, budget=rng.randrange(1, len(tried)))
    assert {it for it in every if switches(it) <= bound} <= set(some)
    assert not {it for it in every if switches(it) == bound + 1} <= set(some)
    assert (account.complete, account.count(ORDERS).tried) == (False, len(some))


@pytest.mark.slow
def test_equal_functions_halve_the_orders_and_the_account_says_so():
    program = [(0, False), (0, True), (1, True)]
    every, _, _ = search([program] * 2, 2)
    tried, _, account = search([program] * 2, 2, alike=[0, 0])
    assert sorted(tried) == sorted(it for it in every if it[0] in "Aa1")
    assert (account.complete, account.count(ORDERS).equivalent) == (True, 1)


def test_the_switch_between_a_read_and_its_write_goes_first():
    program = [(1, False), (2, False), (3, False), (0, False), (0, True), (4, False)]
    assert search([program] * 2, 1, alike=[0, 0])[0][1] == "AAAABBBBBBAA"


def test_a_message_without_a_reply_goes_before_the_request_that_follows_it():
    class Publishing(Simulated):
        def start(self, place):
            future = super().start(place)
            self.go_on(place)
            self.held[0] |= {"connection": 1, "target": "mq"}
            return future

        def advance(self, numbers, keep_reply, wait_s):
            if numbers == [0]:
                return super().advance([], False, 0) | {"steps": [self.held.pop(0) | {"state": "done"}]}
            return super().advance(numbers, keep_reply, wait_s)

    gate = Publishing([[("publish", True), ("commit", True)]])
    trace = Trace()
    Schedule(Stage(gate.advance, gate.start, bool, [0], {}, (), str), deque(), trace).run()
    assert ([step.label for step in trace.steps], trace.doubts) == (["publish True", "commit True"], {})


def test_equal_reads_without_a_pause_are_no_poll():
    program = [(0, False)] * 5 + [(0, True)]
    assert "AAAAABBBBBBA" in search([program] * 2, 1)[0]


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ("w-1 take ok, w-2 take empty, w-1 finish ok", True),
        ("w-2 take empty, w-1 take ok, w-1 finish ok, w-2 take empty", False),
        ("w-1 take ok, other look empty, w-1 finish ok", False),
        ("A get ok, w-1 take empty, A set ok", False),
    ],
)
def test_an_idle_worker_overlaps_only_with_one_whose_job_it_asks_for(steps, expected):
    words = map(str.split, steps.split(", "))
    assert (
        overlaps([RaceStep(actor, label, "w -> db", outcome) for actor, label, outcome in words]) is expected
    )


@pytest.mark.parametrize("has_job", [True, False])
def test_a_worker_with_a_job_overlaps_even_if_it_finds_nothing(has_job):
    push = RaceStep("A", "LPUSH", "client -> db", "ok")
    look = RaceStep("worker", "GET", "w -> db", "empty", has_job=has_job)
    assert overlaps([push, look, push]) is has_job


def test_a_mark_belongs_to_the_last_step_of_a_turn():
    turns = ["A", "A~", "A", "w-1*", "B&", "A"]
    assert spell_order(turns) == "A:2~ A:1 w-1:1* B:1& A:1"
    assert parse_order(spell_order(turns)) == turns


def test_a_statement_is_released_at_once_also_if_its_actor_has_further_steps():
    class Sql(Simulated):
        def go_on(self, place):
            super().go_on(place)
            for facts in self.held.values():
                facts |= {"autocommits": True, "is_compound": facts["writes"]}

    gate = Sql([[(0, True), (1, False)]] * 2)
    trace = Trace()
    orders = Orders(1, Account())
    Schedule(Stage(gate.advance, gate.start, bool, [0, 1], {}, (), str), deque(), trace).run()
    orders.tried(orders.take(), trace.choices)
    assert "A:1& B:1" in [str(orders.take()) for _ in range(len(orders))]


@pytest.mark.parametrize(("is_varied", "stops"), [(False, range(17, 20)), (True, range(1, 20))])
def test_the_others_go_on_before_the_last_tries_and_within_a_row_of_different_requests(is_varied, stops):
    orders = Orders(0, Account())
    orders.tried(orders.take(), [Choice("A", (), "", mark="*", polls=["SET"] * 20, is_varied=is_varied)])
    assert [str(orders.take()) for _ in range(len(orders))] == [f"A:{it}" for it in stops]


def test_a_poll_that_was_cut_off_is_a_gap():
    orders = Orders(1, account := Account())
    orders.tried(orders.take(), [Choice("A", (), "", "SET", mark="*", polls=["SET"] * 200, is_endless=True)])
    assert not account.complete
    assert "give its retries a lower limit" in account.gaps()[0]


@pytest.mark.parametrize(
    ("text", "is_own"),
    [
        (b"SELECT shop.redeem($1)", True),
        (b"SELECT gen_invoice_number()", True),
        (b"SELECT gen_random_uuid(), to_char(clock_timestamp(), 'YY')", False),
        (b"insert into bills values (1, next_number())", True),
        (b"INSERT INTO shop.bills(id, at) VALUES(nextval('s'), now()) ON CONFLICT(id) DO NOTHING", False),
        (b"SELECT pg_advisory_lock(hashtext($1::varchar(9))), count(*) FROM bills", False),
    ],
)
def test_only_a_function_of_the_user_may_read_and_write(text, is_own):
    assert calls_own_function(text) is is_own


@pytest.mark.parametrize(
    ("further_statement", "is_compound"),
    [(b"", False), (b"INSERT INTO bills SELECT max(id) + 1 FROM bills;", True)],
)
def test_the_reset_of_a_session_is_atomic_unless_it_also_writes(further_statement, is_compound):
    text = (
        b"SELECT pg_advisory_unlock_all();\nCLOSE ALL;\nUNLISTEN *;\nRESET ALL;" + further_statement + b"\0"
    )
    query = b"Q" + (len(text) + 4).to_bytes(4) + text
    exchange = Exchange("postgres", "SELECT pg_advisory_unlock_all, CLOSE, UNLISTEN", request=query)
    assert _depends_on_unlocked_rows(exchange) is is_compound


@pytest.mark.parametrize(("ready", "is_followed"), [(("A", "worker"), True), (("worker",), False)])
def test_a_switch_counts_only_if_the_overtaken_function_could_go_on(ready, is_followed):
    order = Order(1, seen=[("A", "LPUSH"), ("A", "gets the reply to LPUSH")], at=1, actor="worker")
    choices = [Choice("A", ("A",), "", "LPUSH"), Choice("worker", ready, "", "GET")]
    assert order.is_followed_by(choices) is is_followed
