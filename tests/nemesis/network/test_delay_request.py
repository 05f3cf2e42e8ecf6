"""The fault `delay-request`: its draws, its proof, and what it does to real connections."""

import select
import socket
from random import Random

import pytest

import crosswind
from crosswind.clusters.proxies.links import Link
from crosswind.nemesis import NEMESES, schedule
from tests.nemesis.fake import NODES, FakeCluster, step, wait


def delays(seed):
    link = Link("api", "db", 0.0, Random(seed))
    assert link.draw_request_delay() == 0
    link.request_delays.append((0.2, 0.1))
    return link, [link.draw_request_delay() for _ in range(1000)]


def test_the_seed_says_which_requests_are_late():
    link, drawn = delays(1)
    late = [delay_s for delay_s in drawn if delay_s]
    assert 150 < len(late) == link.delayed_requests < 250
    assert min(late) >= 0.05
    assert max(late) <= 0.1
    assert drawn == delays(1)[1] != delays(2)[1]
    assert link.harms() == ["delays requests"]


def test_it_leaves_the_steps_of_other_faults_alone():
    def resets(names):
        steps = schedule.draw(names, 7, NODES, (), 30)
        return [(it.at_s, it.target, it.options) for it in steps if it.nemesis == "reset"]

    assert resets(["reset"]) == resets(["delay-request", "reset"]) != []


def test_it_has_no_effect_without_a_delayed_request():
    class Idle(FakeCluster):
        async def delay_requests(self, links, share, max_ms):
            return {f"{a}->{b}": {"delayed_requests": 0} for a, b in links}

    asked = step("delay-request", "all", share=0.1, max_ms=50)
    assert wait(NEMESES["delay-request"].inject(FakeCluster(), asked)).took_effect
    assert not wait(NEMESES["delay-request"].inject(Idle(), asked)).took_effect


@pytest.mark.slow
def test_a_request_is_overtaken_only_on_another_connection():
    with crosswind.start({"db": crosswind.Redis()}, network="proxies") as app:
        at = app.address("db").host, app.address("db").port
        with socket.create_connection(at, 30) as late, socket.create_connection(at, 30) as quick:
            # The first request is always late, and at this share the next ones are not.
            with app.fault("delay-request", "client", "db", share=0.001, max_ms=3000):
                late.sendall(b"INCRBY n 10\r\n")
                assert not select.select([late], [], [], 0.5)[0]
                late.sendall(b"INCRBY n 100\r\n")
                quick.sendall(b"INCR n\r\n")
                assert quick.recv(100) == b":1\r\n"
            with late.makefile("rb") as replies:
                assert [replies.readline(), replies.readline()] == [b":11\r\n", b":111\r\n"]
