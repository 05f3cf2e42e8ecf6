"""A store with snapshots, and its twins that break only at a crash point. Run them with --nodes=1 --workload=set."""

import sys
from pathlib import Path

from tests.systems.stores.described import Hopeless, Quorum, pair

SERVER = Path(__file__).with_name("snapshot_server.py")


class Snapshots:
    ports = Quorum.ports
    Client = Quorum.Client
    bug = "none"
    every = 50

    def start(self, node, nodes):
        return [sys.executable, "-IS", SERVER, *pair(node.listen["store"]), self.bug, self.every]


class TrimsFirst(Hopeless, Snapshots):
    bug = "trims-first-at-load"


class RefusesLeftovers(Hopeless, Snapshots):
    bug = "refuses-leftovers"


class LongLog(Snapshots):
    every = 10**9


class TrimsFirstAtStart(Hopeless, LongLog):
    bug = "trims-first-at-start"


class TrimsFirstAtShutdown(Hopeless, LongLog):
    bug = "trims-first-at-shutdown"


class AnswersFirst(Hopeless, LongLog):
    bug = "answers-first"


class IgnoresErrors(Hopeless, LongLog):
    bug = "ignores-errors"
