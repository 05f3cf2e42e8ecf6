from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from random import Random

import pytest

from crosswind.system.interface import Fail
from crosswind.system.orchestrator.client import Answer, CompareAndSet, Put, Read, Refused, Request
from crosswind.system.orchestrator.operations import Operations
from crosswind.workloads.append import Lists
from crosswind.workloads.drawn_registers import LIVE_REGISTERS, OPERATIONS_A_REGISTER
from crosswind.workloads.register import Registers
from crosswind.workloads.workload import Value, Workload


class Carrier:
    """Carries requests to what answers them at once."""

    def __init__(self, answer: Callable[[Request], Answer]) -> None:
        self._answer = answer

    async def open(self, deadline_s: float) -> None: ...
    async def close(self) -> None: ...
    async def submit(self, request: Request, *, ask_twice: bool = False) -> Answer:
        return self._answer(request)


def outcome(
    workload: Workload, f: str, value: Value, answer: Callable[[Request], Answer]
) -> tuple[str, Value]:
    """The completion's (type, value)."""
    try:
        return "ok", asyncio.run(workload.call(Operations(Carrier(answer)), f, value))
    except Fail:
        return "fail", value


class Store:
    """Registers that answer at once."""

    def __init__(self) -> None:
        self.values: dict[str, str] = {}
        self.index = 0

    def answer(self, request: Request) -> Answer:
        self.index += 1
        if isinstance(request, Read):
            return Answer("n", self.index, value=self.values.get(request.key))
        if isinstance(request, CompareAndSet) and self.values.get(request.key) != request.expected:
            return Answer("n", self.index, swapped=False)
        assert isinstance(request, (Put, CompareAndSet))
        self.values[request.key] = request.value
        return Answer("n", self.index)


def drive(workload: Registers, seed: int, count: int, concurrency: int) -> list[tuple[str, Value, str]]:
    """(f, value, completion's type), with so many operations on their way, which end in any order."""
    rng = Random(seed)
    store = Store()
    ending = Random(f"{seed}/ending")
    on_the_way: list[tuple[str, Value]] = []
    done: list[tuple[str, Value, str]] = []
    for _ in range(count):
        on_the_way.append(workload.draw(rng))
        if len(on_the_way) == concurrency:
            f, value = on_the_way.pop(ending.randrange(concurrency))
            kind, _ = outcome(workload, f, value, store.answer)
            done.append((f, value, kind))
    return done


@pytest.mark.slow
def test_one_seed_and_the_same_answers_one_load() -> None:
    assert drive(Registers(), 7, 500, 5) == drive(Registers(), 7, 500, 5)
    assert drive(Registers(), 7, 500, 5) != drive(Registers(), 8, 500, 5)


@pytest.mark.parametrize("concurrency", [1, 12, 25])
@pytest.mark.slow
def test_a_decent_share_of_compare_and_sets_succeed_and_some_fail(concurrency: int) -> None:
    kinds = Counter(kind for f, _, kind in drive(Registers(), 7, 5000, concurrency) if f == "cas")
    assert 0.2 < kinds["ok"] / kinds.total() < 0.95


@pytest.mark.slow
def test_unique_values_and_several_registers_that_retire() -> None:
    done = drive(Registers(), 7, 5000, 1)
    written = [value[1] if f == "write" else value[1][1] for f, value, _ in done if f != "read"]
    assert len(written) == len(set(written))
    assert all(type(value) is int for value in written)
    operations = Counter(value[0] for _, value, _ in done)
    assert max(operations.values()) == OPERATIONS_A_REGISTER
    assert len({value[0] for _, value, _ in done[:60]}) >= LIVE_REGISTERS
    shares = Counter(f for f, _, _ in done)
    assert all(shares[f] > 0.2 * len(done) for f in ("read", "write", "cas"))


@pytest.mark.parametrize("workload", [Registers(without={"cas"}), Lists()])
def test_what_clients_use_outlasts_a_time_without_a_leader(workload: Workload) -> None:
    """Else no read would show what a fault did to the values from before."""

    def refuse(request: Request) -> Answer:
        raise Refused("not the leader")

    rng = Random(7)
    drawn = []

    async def call_without_a_leader() -> None:
        for _ in range(2000):
            f, value = workload.draw(rng)
            with pytest.raises(Fail):
                await workload.call(Operations(Carrier(refuse)), f, value)
            drawn.append(value[0])

    asyncio.run(call_without_a_leader())
    assert set(drawn) == set(drawn[:50])


def test_final_reads_cover_every_register_ever_written() -> None:
    workload = Registers()
    rng = Random(7)
    written: dict[str, None] = {}
    for _ in range(1500):
        f, (key, _) = workload.draw(rng)
        if f != "read":
            written[key] = None
        assert workload.final_reads() == [("read", [key, None]) for key in written]
    assert len(written) > LIVE_REGISTERS


@pytest.mark.parametrize(
    ("f", "value", "request_", "answer", "expected"),
    [
        ("write", ["r0", 3], Put("r0", "3"), Answer("n", 5), ("ok", ["r0", 3])),
        ("read", ["r0", None], Read("r0"), Answer("n", 5), ("ok", ["r0", None])),
        ("read", ["r0", None], Read("r0"), Answer("n", 6, value="3"), ("ok", ["r0", 3])),
        ("cas", ["r0", [3, 4]], CompareAndSet("r0", "3", "4"), Answer("n", 7), ("ok", ["r0", [3, 4]])),
        (
            "cas",
            ["r0", [None, 4]],
            CompareAndSet("r0", None, "4"),
            Answer("n", 8, swapped=False),
            ("fail", ["r0", [None, 4]]),
        ),
    ],
)
def test_what_the_orchestrator_is_asked_and_what_its_answers_mean(
    f: str, value: Value, request_: Request, answer: Answer, expected: tuple[str, Value]
) -> None:
    asked: list[Request] = []

    def answering(request: Request) -> Answer:
        asked.append(request)
        return answer

    assert outcome(Registers(), f, value, answering) == expected
    assert asked == [request_]


def test_an_old_answer_is_no_news() -> None:
    workload = Registers()
    outcome(workload, "read", ["r0", None], lambda _: Answer("n", 9, value="5"))
    outcome(workload, "read", ["r0", None], lambda _: Answer("n", 8, value="4"))
    rng = Random(7)
    expected = [v[1][0] for f, v in (workload.draw(rng) for _ in range(60)) if f == "cas" and v[0] == "r0"]
    assert 5 in expected
    assert 4 not in expected


def test_who_only_reads_draws_reads() -> None:
    workload = Registers()
    rng = Random(3)
    assert {workload.draw(rng, reads_only=True)[0] for _ in range(200)} == {"read"}
    assert workload.final_reads() == []
