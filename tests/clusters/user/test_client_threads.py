"""Blocking and async clients under load: times, timeouts, errors, final reads, and the limit of the rate."""

import asyncio
import threading
import time
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest

from crosswind.checkers.history import History
from crosswind.clusters.user.clients.client import UserClient, is_async
from crosswind.clusters.user.clients.routes import ClientRoutes
from crosswind.harness.clients import rate_meter
from crosswind.harness.clients.load import Load
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.clients.roll_call import RollCall
from crosswind.harness.errors import RehearsalError
from crosswind.reports.terminal.rate import shortfall
from crosswind.system.interface import Fail, Node
from crosswind.workloads import WORKLOADS
from crosswind.workloads.own import OwnWorkload

NODES = {name: Node(name, Path(), {}, {}) for name in "ab"}
SLOW_CONNECT = "no connection to a: connecting took over timeout_s (0.1 s)"


class Rig:
    """A load on clients with these methods, without a cluster."""

    def __init__(self, workload=None, rate=1e6, concurrency=4, timeout_s=60, failed=(), **methods):
        client = type("Client", (), {"__init__": lambda *_: None, **methods})
        options = SimpleNamespace(
            uncertain=(), failed=failed, timeout_s=timeout_s, timeout_of=lambda _: timeout_s
        )
        routes = ClientRoutes(NODES)
        clients = SimpleNamespace(
            has_sessions=False,
            blocking=not is_async(client),
            cpu_s=float,
            sites=lambda _: {name: name for name in NODES},
            make=lambda slot, _: UserClient(
                client, NODES, first=slot.pinned or "a", turn=str, options=options, routes=routes
            ),
        )
        subject = SimpleNamespace(clients=lambda _: clients)
        plan = SimpleNamespace(
            seed=1,
            keys=None,
            rate=rate,
            least_rate=rate,
            concurrency=concurrency,
            subject=subject,
            workloads=("one",),
            rushing="",
        )
        self.recorder = Recorder()
        self.load = Load(plan, workload or WORKLOADS["unique-ids"](), None, self.recorder)

    def run(self, ok):
        async def run():
            stop = asyncio.Event()
            loading = asyncio.create_task(self.load.run(stop, measure=True))
            while self.recorder.counts["ok"] < ok and not loading.done():
                await asyncio.sleep(0.005)
            stop.set()
            await loading

        asyncio.run(run())
        return self.calls()

    def calls(self):
        return list(History(self.recorder.ops).calls())


def test_times_enclose_the_call_and_each_client_keeps_its_thread():
    def new_id(client):
        time.sleep(0)
        return time.monotonic_ns(), threading.get_ident()

    calls = Rig(new_id=new_id).run(500)
    assert all(call.invoke.time_ns <= call.completion.value[0] <= call.completion.time_ns for call in calls)
    assert len({(call.invoke.process, call.completion.value[1]) for call in calls}) <= 4


@pytest.mark.slow
@pytest.mark.parametrize("hangs_in", ["__init__", "new_id"])
def test_a_thread_that_timed_out_records_and_sends_nothing_more(hangs_in):
    release = threading.Event()
    closed = threading.Event()
    hung = []
    senders = []

    def step(client, name):
        if name == hangs_in and not hung:
            hung.extend((client, threading.current_thread()))
            release.wait()
            return "late"
        senders.append(client)
        return None

    rig = Rig(
        concurrency=1,
        timeout_s=0.1,
        failed=(Exception,),
        __init__=lambda client, *_: step(client, "__init__") and None,
        new_id=lambda client: step(client, "new_id"),
        close=lambda client: client in hung and closed.set(),
    )
    calls = rig.run(5)
    outcome = ("fail", SLOW_CONNECT) if hangs_in == "__init__" else ("info", "TimeoutError")
    assert (calls[0].type, calls[0].completion.error) == outcome
    assert not closed.is_set()
    sent = senders.count(hung[0])
    release.set()
    hung[1].join()
    assert (rig.calls(), senders.count(hung[0])) == (calls, sent)
    assert closed.wait(30)


@pytest.mark.slow
@pytest.mark.parametrize("threaded", [False, True])
def test_a_client_lives_in_one_thread_from_its_constructor_to_its_close(threaded):
    threads_by_client = {}
    closed = threading.Semaphore(0)
    release = threading.Event()
    numbers = count()

    def note_thread(client, *_):
        threads_by_client.setdefault(client, set()).add(threading.current_thread())

    def put(client):
        note_thread(client)
        number = next(numbers)
        if number < 4:
            release.wait()
        elif number % 7 == 0:
            raise Fail("refused")
        elif number % 11 == 0:
            raise ConnectionError("lost")

    def close(client):
        note_thread(client)
        closed.release()

    workload = OwnWorkload("own", SimpleNamespace(draw=lambda rng: "put", threaded=threaded), ["put"])
    Rig(workload, timeout_s=0.1, __init__=note_thread, put=put, close=close).run(100)
    release.set()
    assert all(closed.acquire(timeout=30) for _ in list(threads_by_client))
    assert {len(threads) for threads in threads_by_client.values()} == {1}


def test_a_close_that_hangs_does_not_stop_the_load():
    release = threading.Event()
    numbers = count()

    def new_id(client):
        if next(numbers) == 0:
            raise Fail("refused")

    calls = Rig(concurrency=1, new_id=new_id, close=lambda _: release.wait()).run(1)
    release.set()
    assert [call.type for call in calls[:2]] == ["fail", "ok"]


class Awaited:
    """The methods of an async client that connects when it is awaited."""

    def __await__(self):
        return asyncio.Event().wait().__await__()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["blocking", "async", "awaited"])
def test_a_slow_constructor_fails_the_rehearsal_and_the_final_reads_and_sends_nothing(kind):
    sent = []
    made = []
    closed = threading.Semaphore(0)

    async def send(client, *arguments):
        sent.append(arguments)

    def connect(client, *_):
        made.append(client)
        time.sleep(0.12 * (kind != "awaited"))

    method = (lambda _, *arguments: sent.append(arguments)) if kind == "blocking" else send
    more = {"__await__": Awaited.__await__} if kind == "awaited" else {}
    workload = WORKLOADS["set"]()
    rig = Rig(
        workload,
        timeout_s=0.1,
        __init__=connect,
        add=method,
        members=method,
        close=lambda _: closed.release(),
        **more,
    )
    with pytest.raises(
        RehearsalError, match=r"fail, .*connecting took over timeout_s.*Client.__init__ faster"
    ):
        asyncio.run(rig.load.rehearse(0.05))
    assert asyncio.run(rig.load.final_reads(0.05)) == (1, 0)
    assert {(call.type, call.completion.error) for call in rig.calls()} == {("fail", SLOW_CONNECT)}
    assert kind == "awaited" or all(closed.acquire(timeout=30) for _ in made)
    assert (sent, rig.load.slow_connects) == ([], len(rig.calls()))


def test_a_bug_in_one_client_ends_the_others_in_their_calls():
    numbers = count(1)
    release = threading.Event()
    rig = Rig(new_id=lambda _: release.wait() if next(numbers) < 4 else 1 / 0)
    with pytest.raises(ExceptionGroup) as raised:
        rig.run(1)
    release.set()
    assert raised.group_contains(ZeroDivisionError)
    assert [call.completion.type for call in rig.calls()] == ["info"] * 4


@pytest.mark.parametrize("threaded", [False, True])
def test_a_users_workload_has_no_races_and_keeps_its_event_loop(threaded):
    def draw(rng):
        assert threaded or asyncio.get_running_loop()
        number = own.number
        time.sleep(0)
        own.number = number + 1
        return "put", number

    own = SimpleNamespace(draw=draw, number=0, threaded=threaded)
    calls = Rig(OwnWorkload("own", own, ["put"]), put=lambda *_: time.sleep(0)).run(100)
    assert [call.invoke.value for call in calls] == list(range(len(calls)))


def test_many_final_reads_are_shared_and_each_is_made_at_every_node():
    workload = WORKLOADS["register"]()
    keys = [f"r{number}" for number in range(700)]
    workload.final_reads = lambda: [("read", [key, None]) for key in keys]
    rig = Rig(workload, read=lambda *_: 1, write=lambda *_: None)
    roll_call = RollCall(rig.load, "ab", "ab", 0.0, None)
    asyncio.run(roll_call.before())
    facts = asyncio.run(roll_call.final_reads())
    reads = [rig.recorder.ops[index] for index in facts["ops"]]
    assert facts["wanted"] == facts["answered"] == 2100
    assert {(op.node, op.value[0]) for op in reads} == {
        (node, key) for node in (None, *NODES) for key in keys
    }
    assert len({op.process for op in reads}) == 8


async def slow_answer(client):
    await asyncio.sleep(0.1)


@pytest.mark.slow
@pytest.mark.parametrize("new_id", [slow_answer, lambda _: time.sleep(0.1)])
def test_a_slow_system_is_named_as_the_limit(new_id, monkeypatch):
    monkeypatch.setattr(rate_meter, "_cpu_ticks", lambda: (0, 0))
    rig = Rig(rate=1000, new_id=new_id)
    rig.run(16)
    assert "not the 1,000 asked for. The system was the limit" in shortfall({"rate": rig.load.meter.facts()})


@pytest.mark.slow
def test_a_slow_harness_is_named_as_the_limit(monkeypatch):
    monkeypatch.setattr(rate_meter, "_cpu_ticks", lambda: (0, 0))
    own = SimpleNamespace(draw=lambda rng: time.sleep(0.05) or "get")
    rig = Rig(OwnWorkload("own", own, ["get"]), concurrency=1, get=lambda _: None)
    rig.run(8)
    assert "at full speed. The harness was the limit" in shortfall({"rate": rig.load.meter.facts()})


@pytest.mark.parametrize(
    ("rate", "stall_s", "fault", "said"),
    [
        (100, 0, True, ""),
        (100, 5, True, "The faults"),
        (100, 5, False, "The system"),
        (80, 5, True, ""),
        (80, 1, False, ""),
        (80, 5, False, "The system"),
    ],
)
def test_a_stall_counts_against_the_system_only_without_a_fault(rate, stall_s, fault, said):
    now_s = 0.0
    recorder = Recorder(lambda: int(now_s * 1e9))
    meter = rate_meter.RateMeter(SimpleNamespace(rate=rate, least_rate=rate, concurrency=1), recorder)
    for number in range(200):
        now_s += 1 / rate
        asked = recorder.invoke(0, "read", None, None)
        if number == 100:
            now_s += stall_s
            for action in ("inject", "heal") * fault:
                recorder.nemesis("invoke", "pause", {"action": action})
                recorder.nemesis("info", "pause", {"action": action})
        meter.note(0, asked.time_ns, asked, recorder.complete(0, "ok", "read", None, None), 0.0)
    asyncio.run(meter.watch(SimpleNamespace(done=lambda: True)))
    assert shortfall({"rate": meter.facts()}).partition(". ")[2][:10] == said


@pytest.mark.parametrize(
    ("outcome", "down_s", "limit"),
    [("ok", 60, "faults"), ("ok", 0.1, "system"), ("info", 0.1, "unanswered")],
)
def test_a_slow_system_is_the_limit_only_if_it_was_up_and_answered(outcome, down_s, limit):
    now_s = 0.0
    recorder = Recorder(lambda: int(now_s * 1e9))
    meter = rate_meter.RateMeter(SimpleNamespace(rate=20, least_rate=20, concurrency=1), recorder)
    for number in range(51):
        asked = recorder.invoke(number, "read", None, None)
        if number == 50:
            recorder.nemesis("invoke", "power-off", {"action": "inject"})
        now_s += down_s if number == 50 else 0.1
        meter.note(0, asked.time_ns, asked, recorder.complete(number, outcome, "read", None, None), 0.0)
    asyncio.run(meter.watch(SimpleNamespace(done=lambda: True)))
    assert meter.facts()["limit"] == limit
    assert ("raise" in shortfall({"rate": meter.facts()})) == (limit == "system")


@pytest.mark.parametrize(
    ("harness", "machine", "limit"),
    [
        (0.63, 0.88, "machine"),
        (0.63, 0.6, "system"),
        (0.2, 0.88, "system"),
        (0.05, 1, "system"),
        (0.9, 0.88, "harness"),
    ],
)
def test_the_system_is_not_blamed_while_clients_wait_for_a_core(harness, machine, limit, monkeypatch):
    monkeypatch.setattr(rate_meter.os, "sched_getaffinity", lambda _: {0, 1}, raising=False)
    meter = rate_meter.RateMeter(
        SimpleNamespace(rate=1000, least_rate=1000, concurrency=1), Recorder(lambda: 0)
    )
    meter.note(0, 0, SimpleNamespace(time_ns=0), SimpleNamespace(time_ns=10**9, type="ok", error=None), 0)
    meter._ended_ns = 10**9
    meter._fault_free_usage = rate_meter._Usage(1, harness, 0, 1 - machine, 1)
    assert meter.facts()["limit"] == limit
