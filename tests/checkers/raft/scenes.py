"""Runs of a user's Raft that last many seconds, written in the notation of transcripts.py. At first, a leads term 1."""

import re
from dataclasses import replace

from crosswind import _raft_messages as wire
from crosswind.checkers.history import History
from crosswind.checkers.raft.messages.recording import Recording
from tests.checkers.build import fault, ops, write
from tests.checkers.raft.transcripts import BEGINNING, _body

NS = 10**9
NODES = ("a", "b", "c")


class Scene:
    def __init__(self, end_s=40, *, fixed_members=True, **promises):
        self.lines = [wire.Setup(NODES, fixed_members), wire.End(end_s * NS)]
        self.faults = []
        self.did = []
        self.lag = []
        self.facts = {
            "system": "store.py",
            "nodes": list(NODES),
            "failover_s": 1,
            "recovered": True,
            "phases": {"start": 0, "load": 0, "heal": (end_s - 1) * NS, "end": end_s * NS},
            "liveness": {"catch_up_s": 15, "pre_vote": False, "check_quorum": False, **promises},
        }
        self._calls = {}
        self.send(0.5, BEGINNING)
        self.writes(1, 2, "ok")

    def send(self, at_s, text):
        """Add messages, a millisecond apart. A reply answers the latest request on its link."""
        for number, line in enumerate(text.strip().splitlines()):
            sender, _, receiver, words = line.split(maxsplit=3)
            body = _body(words)
            if isinstance(body, wire.Request):
                self._calls[sender, receiver] = len(self.lines)
            link = (sender, receiver) if isinstance(body, wire.Request) else (receiver, sender)
            seen_ns = int(at_s * NS) + number * 10**6
            self.lines.append(wire.Message(sender, receiver, seen_ns, body, call=self._calls[link]))
        return self

    def repeat(self, start_s, end_s, text):
        """Send these messages once a second. {+5} stands for that second plus 5, and {90-} for 90 minus it."""
        for second in range(start_s, end_s):
            filled = re.sub(r"\{\+(\d+)\}", lambda match, second=second: str(second + int(match[1])), text)
            self.send(
                second,
                re.sub(r"\{(\d+)-\}", lambda match, second=second: str(int(match[1]) - second), filled),
            )
        return self

    def writes(self, start_s, end_s, outcome, nodes=NODES):
        for second in range(start_s, end_s):
            for node in nodes:
                number = len(self.did)
                at_ms = second * 1000 + 10
                self.did.append(write(number, "k", number, at_ms, at_ms + 20, type=outcome, node=node))
        return self

    def fault(self, nemesis, nodes, start_s, end_s, **evidence):
        for op in fault(len(self.faults), nemesis, nodes, start_s * 1000, end_s * 1000):
            self.faults.append(replace(op, value=op.value | {"evidence": evidence}))
        return self

    def cut(self, links, start_s, end_s):
        """Cut links, of which "ab" is the one from a to b."""
        names = [f"{sender}->{receiver}" for sender, receiver in links.split()]
        return self.fault("partition", links[0], start_s, end_s, cut=names)

    def history(self):
        recording = Recording(lambda: self.lines)
        return History(ops(*self.did, faults=self.faults), facts=self.facts, lag=self.lag, raft=recording)
