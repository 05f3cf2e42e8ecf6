"""Faults between two real network namespaces. What sockets receive there must agree with the proof."""

import asyncio
import contextlib
import ctypes
import os
import signal
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from pyroute2 import IPRoute

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.netns.ends import CLIENTS, End
from crosswind.clusters.netns.network import HasNetwork, Network
from crosswind.clusters.netns.shaper.connections import LISTENERS_FRESH_S
from crosswind.clusters.netns.shaper.namespace import CLONE_NEWNET
from tests.required import lacking

pytestmark = pytest.mark.slow
THERE = ("a", "b")
BACK = ("b", "a")
VERSIONS = (0, 1)  # places in End.addresses
NUMBERS = list(range(100))


class Host(ThreadPoolExecutor):
    """A thread in a new network namespace."""

    def __init__(self, number):
        super().__init__(1)
        if self.submit(ctypes.CDLL(None).unshare, CLONE_NEWNET).result():
            lacking("netns", "network namespaces", "these tests need root")
        thread = self.submit(os.readlink, "/proc/thread-self").result()
        self.end = End(f"/proc/{thread}/ns/net", (f"10.9.0.{number}", f"fd09::{number}"))

    def plug(self, peer=None):
        with IPRoute() as ip:
            if peer:
                other = {"ifname": "wire", "net_ns_fd": peer.end.namespace}
                ip.link("add", ifname="wire", kind="veth", peer=other)
            (wire,) = ip.link_lookup(ifname="wire")
            for index in (1, wire):
                ip.link("set", index=index, state="up")
            for address in self.end.addresses:
                ip.addr("add", index=wire, address=address, prefixlen=24, flags=2)

    def socket(self, kind, version):
        made = self.submit(socket.socket, (socket.AF_INET, socket.AF_INET6)[version], kind).result()
        made.settimeout(20)
        made.bind((self.end.addresses[version], 0))
        return made


@pytest.fixture(scope="module")
def hosts():
    with Host(1) as a, Host(2) as b:
        a.submit(a.plug, b).result()
        b.submit(b.plug).result()
        yield {"a": a, "b": b}


class Lab(HasNetwork, contextlib.AsyncExitStack):
    async def start(self, hosts, seed=1):
        self.hosts, self.failed = hosts, asyncio.Queue()
        self.net = self._network = await Network.start(seed, ended=self.failed.put_nowait)
        self.net.seen_within_s = 0
        self.push_async_callback(self.net.close)
        await self.net.move({name: host.end for name, host in hosts.items()})

    def pair(self, link, kind, version=0):
        return [self.enter_context(self.hosts[end].socket(kind, version)) for end in link]

    def connect(self, link=THERE, version=0):
        caller, listener = self.pair(link, socket.SOCK_STREAM, version)
        listener.listen()
        caller.connect(listener.getsockname())
        server = self.enter_context(listener.accept()[0])
        server.settimeout(20)
        return caller, server

    async def counted(self, fault, what, least):
        while (await self.net.counts([THERE], [fault]))["a->b"].get(what, 0) < least:
            await asyncio.sleep(0.01)

    async def datagrams(self, fault, amount, version=0, until=("packets", 100)):
        """Send NUMBERS during a fault; return those that arrive, and the counts."""
        sender, receiver = self.pair(THERE, socket.SOCK_DGRAM, version)
        sender.connect(receiver.getsockname())
        await self.net.harm([THERE], {fault: amount})
        for number in NUMBERS:
            sender.send(bytes([number]))
        await self.counted(fault, *until)
        receiver.sendto(b"back", sender.getsockname())
        assert sender.recv(9) == b"back"
        facts = await self.net.heal([THERE], [fault])
        sender.send(b"end")
        return [data[0] for data in iter(lambda: receiver.recv(9), b"end")], facts["a->b"]


def in_lab(test):
    async def run(hosts):
        async with asyncio.timeout(90), Lab() as lab:
            await lab.start(hosts)
            await test(lab)

    def wrapped(hosts):
        asyncio.run(run(hosts))

    return wrapped


@in_lab
async def test_the_counts_are_what_happened_to_datagrams(lab):
    for version, size in zip(VERSIONS, (29, 49), strict=True):
        got, facts = await lab.datagrams("cut", "packets", version, ("held_bytes", 100 * size))
        assert (got, facts) == ([], {"held_bytes": 100 * size})
        got, facts = await lab.datagrams("loss", 0.3, version)
        assert got == sorted(set(got))
        assert 15 < facts["dropped"] == 100 - len(got) < 45
        got, facts = await lab.datagrams("duplicate", 0.3, version)
        assert set(got) == set(NUMBERS)
        assert 15 < facts["duplicated"] == len(got) - 100 < 45
        got, facts = await lab.datagrams("reorder", 0.3, version)
        late = sum(number < max(got[: place + 1]) for place, number in enumerate(got))
        assert sorted(got) == NUMBERS
        assert 15 < facts["reordered"] == late < 45
        got, facts = await lab.datagrams("rate_bytes_s", 100, version)
        assert 0 < facts["queued"] == len(got) == 100 - facts["dropped"] < 50
    assert await lab.net.still_harmed() == []


@in_lab
async def test_the_seed_decides_which_packets_are_lost(lab):
    first = await lab.datagrams("loss", 0.5)
    for seed in (1, 2):
        await lab.aclose()
        await lab.start(lab.hosts, seed)
        assert (await lab.datagrams("loss", 0.5) == first) == (seed == 1)


@in_lab
async def test_pings_measure_a_delay_but_prove_no_fault(lab):
    await lab.net.harm([THERE], {"cut": "packets", "loss": 1})
    facts = (await lab.delay([THERE, BACK], 50, 10))["a->b"]
    assert facts["rtt_ms"] >= 99
    assert facts["delayed_bytes"] == 0
    assert await lab.net.heal([THERE], ["cut", "loss"]) == {"a->b": {"held_bytes": 0, "dropped": 0}}
    assert sorted(await lab.net.still_harmed()) == [f"{of} is still harmed: delay" for of in ("a->b", "b->a")]
    got, facts = await lab.datagrams("delay", [50, 40], until=("delayed_bytes", 100))
    assert (got, facts) == (NUMBERS, {"delayed_bytes": 100})


@in_lab
async def test_a_connection_goes_on_as_soon_as_a_cut_is_mended(lab):
    for kind in ("packets", "messages"):
        caller, server = lab.connect()
        server.setblocking(False)
        await lab.cut([THERE, BACK], kind)
        caller.send(b"x")
        await lab.counted("cut", "held_bytes", 100)  # it was sent again
        with pytest.raises(BlockingIOError):
            server.recv(9)
        await lab.mend([THERE, BACK])
        assert server.recv(9) == b"x"


@in_lab
async def test_a_refusing_cut_fails_connections_and_datagrams(lab):
    for version in VERSIONS:
        caller, _ = lab.connect(THERE, version)
        sender, receiver = lab.pair(THERE, socket.SOCK_DGRAM, version)
        sender.connect(receiver.getsockname())
        await lab.cut([THERE, BACK], "refused")
        with pytest.raises(ConnectionRefusedError):
            lab.connect(THERE, version)
        for end, error in ((caller, ConnectionResetError), (sender, ConnectionRefusedError)):
            end.send(b"x")
            with pytest.raises(error):
                end.recv(9)
        assert (await lab.mend([THERE, BACK]))["a->b"]["held_bytes"] > 0


@in_lab
async def test_a_lost_reply_is_a_reset_after_the_request_has_arrived(lab):
    for version in VERSIONS:
        await lab.lose_replies([THERE], 1)
        (caller, server) = lab.connect(THERE, version)
        other_way = lab.connect(BACK, version)
        await asyncio.sleep(LISTENERS_FRESH_S)
        for sender, receiver in (other_way, other_way[::-1], (caller, server)):
            sender.send(b"data")
            assert receiver.recv(9) == b"data"
        server.send(b"reply")
        with pytest.raises(ConnectionResetError):
            caller.recv(9)
        assert (await lab.keep_replies([THERE]))["a->b"]["lost_replies"] == 1


@in_lab
async def test_a_reset_ends_idle_connections_whoever_dialled(lab):
    at_a = [lab.connect(THERE, 0)[0], lab.connect(BACK, 1)[1]]
    facts = await lab.reset([THERE, BACK])
    assert sum(counts["reset_connections"] for counts in facts.values()) == 2
    for end in at_a:
        with pytest.raises(ConnectionResetError):
            end.recv(9)


@in_lab
async def test_polls_of_the_harness_prove_nothing(lab):
    await lab.net.move({CLIENTS: lab.hosts["a"].end, "b": lab.hosts["b"].end})
    links = [(CLIENTS, "b")]

    async def ask():
        caller, _ = lab.connect()
        caller.send(b"leads?")
        return caller

    polled = await lab.net.poll("b", ask)
    await lab.cut(links)
    polled.close()
    assert await lab.net.poll("b", ask) is None
    assert await lab.mend(links) == {"client->b": {"held_bytes": 0}}
    assert await lab.net.poll("b", ask)
    await asyncio.sleep(0.2)  # many ticks of the kernel's clock
    await ask()
    assert await lab.reset(links) == {"client->b": {"reset_connections": 1}}


@in_lab
async def test_a_dead_shaper_is_reported_and_leaves_no_fault(lab):
    await lab.cut([THERE, BACK])
    async with Lab() as second:
        with pytest.raises(ClusterError, match="a already has another network fault"):
            await second.start(lab.hosts)
    assert second.failed.empty()
    os.kill(lab.net.pid, signal.SIGKILL)
    assert "shapes packets" in str(await lab.failed.get())
    caller, server = lab.connect()
    assert server.getpeername() == caller.getsockname()
