"""Builds recordings of Raft's messages, one millisecond apart."""

from crosswind import _raft_messages as wire
from crosswind.checkers import OF_RAFT
from crosswind.checkers.history import History, Op
from crosswind.checkers.raft.messages.recording import Recording
from crosswind.checkers.raft.messages.verdicts import RULES, by_messages


class Talk:
    """Begins with a cluster in which `a` leads term 1, and has committed entry 1 on all nodes."""

    def __init__(self, **setup):
        self.lines = [wire.Setup(("a", "b", "c"), **setup)]
        self.ops = []
        self.now_ns = 0
        self.boots = {}
        self.facts = {}
        self.elect("a", 1, last=(0, 0))
        self.replicate("a", "bc", 1, (0, 0), [1])
        self.append("a", "b", 1, (1, 1), commit=1)

    def tick(self):
        self.now_ns += 1_000_000
        return self.now_ns

    def send(self, sender, receiver, body, call=None):
        message = wire.Message(
            sender,
            receiver,
            self.tick(),
            body,
            call=call or len(self.lines),
            sender_boot=self.boots.get(sender, 0),
        )
        self.lines.append(message)
        return message

    def tell(self, sender, receiver, reply):
        """Send a reply as a call of its own, so that its request is not known."""
        self.lines.append(
            wire.Message(sender, receiver, self.tick(), reply, sender_boot=self.boots.get(sender, 0))
        )

    def ask(self, candidate, voter, term, last=(1, 1), **fields):
        return self.send(candidate, voter, wire.RequestVote(term, *last, **fields))

    def append(self, leader, follower, term, previous, entries=(), commit=0):
        """Send entries, each given as an Entry or as its term. `previous` is (index, term)."""
        entries = tuple(wire.Entry(entry, "") if isinstance(entry, int) else entry for entry in entries)
        return self.send(leader, follower, wire.AppendEntries(term, *previous, commit, entries))

    def answer(self, request, yes=True, term=None):
        kind = (
            wire.RequestVoteReply if isinstance(request.body, wire.RequestVote) else wire.AppendEntriesReply
        )
        body = kind(request.body.term if term is None else term, yes)
        return self.send(request.receiver, request.sender, body, request.call)

    def elect(self, candidate, term, last=(1, 1), voter="b"):
        self.answer(self.ask(candidate, voter, term, last))

    def replicate(self, leader, followers, *request, **fields):
        for follower in followers:
            self.answer(self.append(leader, follower, *request, **fields))

    def gap(self):
        self.lines.append(wire.Gap(self.tick(), "bad bytes", "a", "b"))

    def op(self, kind, f, value, process=0):
        self.ops.append(Op(len(self.ops), self.tick(), process, kind, f, value, "a"))

    def fault(self, nemesis, node, actions=("inject", "heal")):
        value = {
            "step": len(self.ops),
            "nodes": [node],
            "took_effect": True,
            "evidence": {node: {"gone": True}},
        }
        for action in actions:
            for kind in ("invoke", "info"):
                self.op(kind, nemesis, value | {"action": action}, "nemesis")

    def whole_lines(self):
        return [*self.lines, wire.End(self.tick())]

    def verdicts(self):
        history = History(self.ops, facts=self.facts, raft=Recording(self.whole_lines))
        names = OF_RAFT if self.lines[0].tells_operations else RULES
        return {name: by_messages(name, history) for name in names}

    def alarms(self):
        """Return the kinds of all anomalies, the earliest first."""
        anomalies = [anomaly for verdict in self.verdicts().values() for anomaly in verdict.anomalies]
        return [anomaly.kind for anomaly in sorted(anomalies, key=lambda anomaly: anomaly.time_ns)]
