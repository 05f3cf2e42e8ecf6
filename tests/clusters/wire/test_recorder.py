"""The recorder waits for traffic in place of polling, and nobody else has to wait for that."""

import asyncio

import pytest

from crosswind import Raft
from crosswind._polling import until
from crosswind.clusters.machine import capture
from crosswind.clusters.wire import recorder
from crosswind.clusters.wire.declaration import Declaration
from tests.clusters.wire.traffic import GRANTED, PORTS, VOTE, Wire, post


class Source:
    """A capture with one connection, served as the supervisor does."""

    def __init__(self):
        self.capture = capture.Capture()
        self.connection = self.capture.open("a", "b", 1)
        self.orders = []
        self.is_waiting = False

    async def take(self, orders=None, wait_s=0.0):
        self.orders.append(orders)
        self.is_waiting = True
        await self.capture.wait(wait_s)
        self.is_waiting = False
        return self.capture.take()


async def eventually(condition):
    assert await until(condition, 30, 0.002, what="the recorder")


@pytest.fixture
def with_held_request(tmp_path, monkeypatch):
    """Return a function that runs a test while a request is held, and the recorder waits without a timeout."""
    monkeypatch.setattr(recorder, "_MAX_WAIT_S", 3600)

    async def run(test):
        source = Source()
        parcels = []
        reader = recorder.RaftRecorder(Declaration.of(Raft(), PORTS, Wire), tmp_path)
        reader.start(source.take, source.capture.end_wait)
        await reader.intercept(parcels.append)
        await eventually(lambda: source.is_waiting)
        request, _ = post("/vote", VOTE, GRANTED)
        source.connection.see(*request)
        await eventually(lambda: parcels and source.is_waiting)
        assert source.orders[-1]["limits"] == [(1, False, 0)]
        async with asyncio.timeout(30):
            await test(reader, source, parcels[0])

    return lambda test: asyncio.run(run(test))


@pytest.mark.parametrize(
    ("action", "key", "expected"),
    [
        ("release", "limits", []),
        ("reset_connection", "resets", [1]),
        ("disconnect_sender", "disconnects", [(1, False)]),
        ("disconnect_caller", "disconnects", [(1, False)]),
    ],
)
def test_an_order_reaches_the_proxies_while_the_nodes_are_silent(with_held_request, action, key, expected):
    async def test(reader, source, parcel):
        getattr(parcel, action)()
        await eventually(lambda: source.orders[-1][key] == expected)

    with_held_request(test)


def test_the_proxies_have_no_orders_once_an_interception_has_ended(with_held_request):
    async def test(reader, source, parcel):
        await reader.stop_intercepting()
        assert source.orders[-1] is None

    with_held_request(test)


def test_a_backlog_of_short_messages_comes_in_short_batches():
    source = Source()
    sent = [str(number).encode() for number in range(5 * capture.MAX_BATCH_EVENTS)]
    for data in sent:
        source.connection.see(False, data)

    batches = [source.capture.take()]
    while batches[-1]["has_more"]:
        batches.append(source.capture.take())

    events = [list(capture.events(batch)) for batch in batches]
    assert max(map(len, events)) == capture.MAX_BATCH_EVENTS
    assert [payload for batch in events for kind, *_, payload in batch if kind == capture.SEEN] == sent
