"""A run does not wait out its deadlines for a node that has ended after it was ready."""

import sys

import pytest

import crosswind
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.reports.stored.record import load
from crosswind.system.loading import word_of

pytestmark = pytest.mark.slow

SERVER = """
import os, socket, sys, time
host, port = sys.argv[1].split(":")
listener = socket.create_server((host, int(port)))
while not os.path.exists("asked"):
    time.sleep(0.05)
sys.exit("panic: cannot rename")
"""


class Panics(crosswind.System):
    ports = {"tcp": 8000}
    network = "proxies"
    failover_s = 1

    def start(self, node, nodes):
        return [sys.executable, "-c", SERVER, node.listen["tcp"]]

    class Client:
        def __init__(self, node, nodes):
            (node.directory / "asked").touch()

        def read(self, key):
            return None

        def write(self, key, value):
            raise crosswind.Fail("no answer")


class PanicsInItsElection(Panics):
    def leads(self, node):
        (node.directory / "asked").touch()
        return False


def plan_for(system):
    return Plan("register", ("none",), 1, system=word_of(system), nodes=1)


def test_an_exit_ends_the_wait_for_a_leader(tmp_path):
    with pytest.raises(
        crosswind.ClusterError, match="ended with code 1 before a node led: panic: cannot rename"
    ):
        run_plan(plan_for(PanicsInItsElection), tmp_path)


def test_an_exit_ends_the_rehearsal_and_fails_the_run(tmp_path):
    run = load(run_plan(plan_for(Panics), tmp_path).directory)
    assert run.validity == "no"
    assert "before the load began: panic: cannot rename" in str(run.meta)
