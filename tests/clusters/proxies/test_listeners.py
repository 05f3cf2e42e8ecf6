"""Who calls through the links, what proves a fault on them, and which ways around them are seen."""

import asyncio
import contextlib
import os
import socket
import subprocess
import sys

import pytest

from crosswind._polling import until
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.proxies.listeners import Doors, lease
from crosswind.clusters.proxies.socket_watch.harmless import Harmless
from crosswind.clusters.proxies.socket_watch.owners import sockets_of
from crosswind.nemesis.evidence import not_held, not_slowed

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs sock_diag")

PORTS = {"a": {"kv": 7300}, "b": {"kv": 7301}, "c": {}}
TO_A = [("b", "a"), ("c", "a")]
PUPPET = "from socket import *\nwhile True: said = None; exec(input()); print(said, flush=True)"


class Lab:
    """Three nodes and a client, which run the statements that they are sent."""

    def __init__(self, stack, harmless):
        self.puppets = {}
        for name in (*PORTS, "client"):
            command = [sys.executable, "-ISc", PUPPET]
            pipe = subprocess.PIPE
            self.puppets[name] = stack.enter_context(
                subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True)
            )
            stack.callback(self.puppets[name].kill)
        members = {puppet.pid: name for name, puppet in self.puppets.items()}
        allowed = Harmless(harmless, PORTS)
        lock, self.doors = lease(
            lambda block: Doors(block, PORTS, members.copy, allowed, delay_s=0, stall_limit_s=20, seed=1)
        )
        stack.callback(os.close, lock)
        stack.callback(self.doors.close)
        self.real = self.doors.real["a"]["kv"]
        self.public = self.doors.public["a"]["kv"]

    def do(self, name, statement):
        """Run a statement while the links stand still; return what it assigned to `said`."""
        puppet = self.puppets[name]
        print(f"real, public = {self.real}, {self.public}; {statement}", file=puppet.stdin, flush=True)
        said = puppet.stdout.readline()
        assert said, statement
        return said.strip()

    async def receive(self):
        """Wait until node a has got bytes on a new connection; return the caller's host."""
        return await asyncio.to_thread(self.do, "a", "c, (said, _) = s.accept(); c.recv(9)")


def in_lab(test, harmless=()):
    async def main():
        with contextlib.ExitStack() as stack:
            async with asyncio.timeout(30):
                return await test(Lab(stack, harmless))

    return asyncio.run(main())


LISTEN = "s = create_server(real)"
OTHER_PORT = "s = create_server((real[0], 7444))"
SEND = "c = create_connection(public); c.send(b'hello')"
TCP = "c = create_connection(at[:2])"
UNIX = "s = socket(AF_UNIX, {}); s.bind('\\0lab-' + real[0])"
# {way: (how node a listens, how it is called, what is said, the entry that allows it)}
WAYS = {
    "listen": (LISTEN, TCP, "b dials a directly at", "kv"),
    "other-port": (OTHER_PORT, TCP, "add this port to `ports`", "tcp:7444"),
    "ended": (OTHER_PORT, f"{TCP}; c.close()", "a gets short connections", "tcp:7444"),
    "ipv6": ("s = create_server(('::1', 0), family=AF_INET6)", TCP, "b dials a directly at [::1]", None),
    "ipv6-mapped": (LISTEN, "c = create_connection(('::ffff:' + at[0], at[1]))", "b dials a", "kv"),
    "unix": (
        UNIX.format("SOCK_STREAM") + "; s.listen()",
        "c = socket(AF_UNIX); c.connect(at)",
        "b is connected to a",
        "unix:@lab-*",
    ),
    "unix-datagrams": (UNIX.format("SOCK_DGRAM"), "pass", "a listens for datagrams", "unix:*"),
    "udp": ("s = socket(type=SOCK_DGRAM); s.bind(real)", "pass", "a listens for UDP", "udp"),
}


def bypasses(way, caller, harmless=()):
    async def test(lab):
        at = lab.do("a", f"{WAYS[way][0]}; said = repr(s.getsockname())")
        lab.doors.bypasses()
        lab.do(caller, f"at = {at}; {WAYS[way][1]}")
        if way == "ended":
            lab.do("a", "s.accept()[0].close()")
        return lab.doors.bypasses()

    return in_lab(test, harmless)


@pytest.mark.slow
@pytest.mark.parametrize("way", WAYS)
def test_a_way_around_the_links_is_seen_unless_it_is_harmless(way):
    if way.startswith("ipv6"):
        try:
            socket.create_server(("::1", 0), family=socket.AF_INET6).close()
        except OSError:
            pytest.skip("this machine has no IPv6")
    *_, expected, entry = WAYS[way]
    (said,) = bypasses(way, "b", ["tcp:1", "udp:1", "unix:/other"])
    assert expected in said
    if entry:
        assert bypasses(way, "b", [entry]) == []


@pytest.mark.slow
@pytest.mark.parametrize("caller", ["a", "client"])
@pytest.mark.parametrize("way", ["listen", "other-port", "unix"])
def test_clients_and_the_node_itself_need_no_link(way, caller):
    assert bypasses(way, caller) == []


@pytest.mark.slow
@pytest.mark.parametrize(
    "entries", ["udp", ["tcp"], ["tcp:0"], ["udp:65536"], ["unix:"], ["vk"], [7946], [[]]]
)
def test_a_malformed_entry_is_refused(entries):
    with pytest.raises(ClusterError, match=r"^harmless .*; expected .*$"):
        Harmless(entries, PORTS)


@pytest.mark.slow
def test_sockets_that_only_send_datagrams_are_no_bypass():
    async def test(lab):
        lab.do(
            "a", "s = socket(AF_UNIX, SOCK_DGRAM); s.bind(''); u = socket(type=SOCK_DGRAM); u.connect(real)"
        )
        assert lab.doors.bypasses() == []

    in_lab(test)


@pytest.mark.slow
def test_peers_call_from_their_public_addresses():
    async def test(lab):
        lab.do("a", LISTEN)
        for caller, last in (("b", "102"), ("c", "103"), ("client", "1")):
            lab.do(caller, SEND)
            assert (await lab.receive()).endswith(f".{last}")
        assert lab.doors.bypasses() == []

    in_lab(test)


@pytest.mark.slow
def test_only_bytes_of_the_nodes_prove_a_delay():
    async def test(lab):
        lab.do("a", LISTEN)
        for caller, proves in (("client", False), ("b", True), ("client", False)):
            await lab.doors.delay(TO_A, 0.01, 0)
            assert all(await lab.doors.round_trips_ms(TO_A))
            lab.do(caller, SEND)
            await lab.receive()
            await lab.doors.delay(TO_A, 0, 0)
            assert (not not_slowed(await lab.doors.delayed(TO_A), TO_A)) is proves

    in_lab(test)


@pytest.mark.slow
@pytest.mark.parametrize("has_talked", [False, True])
def test_a_held_greeting_proves_nothing_on_a_link_that_was_never_used(has_talked):
    async def test(lab):
        lab.do("a", LISTEN)
        if has_talked:
            lab.do("b", SEND)
            await lab.receive()
        lab.do("b", SEND)
        await lab.doors.cut(TO_A[:1], "packets")
        await until_held(lab)
        assert (not not_held(await lab.doors.mend(TO_A[:1]), TO_A[:1], ())) is has_talked

    in_lab(test)


@pytest.mark.slow
@pytest.mark.parametrize("link", TO_A)
def test_a_caller_that_has_closed_does_not_pass_a_cut(link):
    async def test(lab):
        lab.do("a", LISTEN)
        lab.do(link[0], f"{SEND}; c.close()")
        await lab.doors.cut([link], "packets")
        await until_held(lab)
        assert not any(facts["passed_bytes"] for facts in lab.doors.facts(TO_A).values())

    in_lab(test)


@pytest.mark.slow
def test_a_caller_whose_process_is_ending_does_not_pass_a_cut():
    async def test(lab):
        lab.do("a", LISTEN)
        lab.do("b", f"{SEND}; import _thread, ctypes, time; _thread.start_new_thread(time.sleep, (60,))")
        # As in a killed process for a moment, the first thread is gone, and another still has the socket.
        puppet = lab.puppets["b"]
        print("ctypes.CDLL(None).pthread_exit(0)", file=puppet.stdin, flush=True)
        while sockets_of(puppet.pid):
            os.sched_yield()

        await lab.doors.cut([("b", "a")], "packets")
        await until_held(lab)
        assert not any(facts["passed_bytes"] for facts in lab.doors.facts(TO_A).values())

    in_lab(test)


@pytest.mark.slow
def test_a_caller_that_has_closed_is_known_by_the_address_that_it_bound():
    async def test(lab):
        lab.do("a", LISTEN)
        own = lab.doors.real["b"]["kv"][0], 0
        lab.do("b", f"c = create_connection(public, source_address={own}); c.send(b'hello'); c.close()")
        assert await lab.receive() == lab.doors.public["b"]["kv"][0]

    in_lab(test)


async def until_held(lab):
    while not any(link["held_bytes"] for link in lab.doors.facts(TO_A).values()):
        await asyncio.sleep(0.01)


@pytest.mark.slow
@pytest.mark.parametrize(("caller", "idle_survey_s"), [("socket()", 3600), ("old", 0.5)])
def test_the_watch_of_an_idle_cluster_sees_a_bypass_by_itself(caller, idle_survey_s, monkeypatch):
    monkeypatch.setattr("crosswind.clusters.proxies.socket_watch.bypasses.IDLE_SURVEY_S", idle_survey_s)

    async def test(lab):
        lab.do("a", LISTEN)
        lab.do("b", "old = socket()")
        assert lab.doors.bypasses() == []
        lab.do("b", f"c = {caller}; c.connect(real)")
        return await until(lab.doors._bypasses.seen, 20, 0.05, what="the bypass")

    (message,) = in_lab(test)
    assert "b dials a directly" in message
