"""Stores for the faults that need hosts. Each correct one is followed by its broken twins."""

import json
import sys
from pathlib import Path

from crosswind.system.interface import Fail
from tests.systems.stores.described import Hopeless, Quorum, SetsidTimeoutMeansFailed, pair

SERVER = Path(__file__).with_name("datagram_server.py")


class Datagrams:
    """Nodes that forward requests to the first one by UDP."""

    network = "hosts"
    ports = {"store": 7200}
    bug = None

    def start(self, node, nodes):
        return [sys.executable, "-IS", SERVER, json.dumps([pair(nodes[0].address["store"]), self.bug])]

    class Client(Quorum.Client):
        def add(self, element):
            if self.ask("add", element) == "failed":
                raise Fail("the node says so")

        def members(self):
            return self.ask("members")


class TrustsDelivery(Hopeless, Datagrams):
    bug = "trusts-delivery"


class AppliesTwice(Datagrams):
    bug = "applies-twice"


class TrustsOrder(Datagrams):
    bug = "trusts-order"


class LateMeansFailed(Datagrams):
    bug = "late-means-failed"


class SilenceMeansFailed(Quorum):
    Client = SetsidTimeoutMeansFailed.Client
