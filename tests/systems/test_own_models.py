"""Whole runs of users' workloads that a model judges."""

import sys
import threading

import pytest

import crosswind

pytestmark = pytest.mark.slow
GUARD = threading.Lock()
STATE = {}


class InMemory:
    """Its clients share objects in the test's memory; the node only has to run."""

    ports = {"http": 8000}

    def start(self, node, nodes):
        return [sys.executable, "-m", "http.server", "-b", node.listen["http"].host, node.listen["http"].port]

    class Client:
        def __init__(self, node, nodes):
            pass

        def acquire(self):
            with GUARD:
                if "holder" in STATE:
                    return False
                STATE.update(holder=self, token=STATE["token"] + STATE["step"])
                return STATE["token"]

        def release(self):
            with GUARD:
                if STATE.get("holder") is not self:
                    return False
                del STATE["holder"]
                return True


class Tokens:
    model = "fenced-mutex"

    def draw(self, rng):
        return rng.choice(["acquire", "release"]), None


def run(step):
    STATE.clear()
    STATE.update(token=10**6, step=step)
    return crosswind.run(
        InMemory(), Tokens(), "none", nodes=1, time_limit_s=3, rate=200, concurrency=3, seed=1
    )


def test_the_rehearsal_does_not_keep_a_fenced_lock():
    run(step=1)
    assert STATE["token"] > 10**6 + 2
    with pytest.raises(AssertionError, match="token"):
        run(step=-1)
