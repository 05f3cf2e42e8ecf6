"""Reads transcripts of Raft's messages, and judges them after a trip through a real decoder.

The notation is that of a finding's proof. Each line takes a millisecond.

    a → b  RequestVote term=2 last=1@1          or PreVote
    b → a  vote granted, term=2                 answers the latest open request on that link
    a → b  AppendEntries term=2 prev=1@1 [2@2 3@2:x] commit=1
    b → a  append refused, term=2
    b → a  append accepted, term=2 match=3 (one-way)
    a → b  InstallSnapshot term=2 last=5@1
    a → b  bad bytes
    b      start                                without any, the node's boots are not known
    b      fault kill                           or "fault disk begins"
    p0     invoke write 7                       a client's operation on the key k

After a colon, an entry has its command, "write=7", "index=3" or "members". A line that begins with + is only in the
broken twin, and one with - only in the correct one. All transcripts begin with BEGINNING, unless they say "fresh".
"""

import json
import re

from crosswind import Raft
from crosswind import _raft_messages as wire
from crosswind.checkers import OF_RAFT
from crosswind.checkers.history import History, Op
from crosswind.checkers.raft.messages.recording import Recording
from crosswind.checkers.raft.messages.verdicts import RULES, by_messages
from crosswind.checkers.released_faults import released
from tests.clusters.wire.dialects import Dialect
from tests.clusters.wire.traffic import Wire
from tests.clusters.wire.transports import Http, send

BEGINNING = """
a → b  RequestVote term=1 last=0@0
b → a  vote granted, term=1
a → b  AppendEntries term=1 prev=0@0 [1@1] commit=0
b → a  append accepted, term=1
a → c  AppendEntries term=1 prev=0@0 [1@1] commit=0
c → a  append accepted, term=1
a → b  AppendEntries term=1 prev=1@1 [] commit=1
"""
PAPER = Http(Dialect())
PORTS = {node: {"raft": 1} for node in ("a", "b", "c", "learner")}
REQUESTS = {wire.RequestVoteReply: wire.RequestVote, wire.AppendEntriesReply: wire.AppendEntries}


class Story:
    """The events of a transcript. `arguments` are those of `crosswind.Raft`."""

    def __init__(self, text="", transport=PAPER, *, broken=False, **arguments):
        self.raft = Raft(**{"voters": ("a", "b", "c"), **transport.arguments, **arguments})
        self.ops = []
        self.facts = {}
        self.now_ns = 0
        self._transport = transport
        self._traffic = []
        self._starts = []
        self._open_requests = []

        lines = [line.strip() for line in text.splitlines()]
        if "fresh" not in lines:
            lines = BEGINNING.splitlines() + lines
        for line in lines:
            if line not in ("", "fresh") and not line.startswith(("#", "-" if broken else "+")):
                self._read(line.lstrip("+- "))

    def record(self):
        """Return a Wire that has read the traffic."""
        target = Wire(self.raft, PORTS)
        for start in self._starts:
            target.transcript.note_start(*start)
        send(target, self._transport, self._traffic)
        target.now_ns = self.now_ns + 1
        return target.flush()

    def verdicts(self):
        return verdicts_on(self.record(), self.ops, self.facts)

    def _read(self, line):
        self.now_ns += 1_000_000
        match line.split(maxsplit=3):
            case [sender, "→", receiver, "bad bytes"]:
                self._traffic.append(wire.Gap(self.now_ns, "", sender, receiver))
            case [sender, "→", receiver, text]:
                self._send(sender, receiver, text)
            case [node, "start"]:
                self._starts.append((node, self.now_ns))
            case [node, "fault", nemesis]:
                self._fault(nemesis, node, ("inject", "heal"))
            case [node, "fault", nemesis, "begins"]:
                self._fault(nemesis, node, ("inject",))
            case [client, "invoke" | "ok" | "info" as kind, f, value]:
                self._op(int(client[1:]), kind, f, ["k", json.loads(value)])
            case _:
                raise ValueError(f"cannot read {line!r}")

    def _send(self, sender, receiver, text):
        body = _body(text.removesuffix(" (one-way)"))
        call = None
        if isinstance(body, wire.Request):
            call = len(self._traffic)
            self._open_requests.append(((sender, receiver, type(body)), call))
        elif not text.endswith("(one-way)"):
            wanted = (receiver, sender, REQUESTS[type(body)])
            call = dict(self._open_requests)[wanted]
            self._open_requests.remove((wanted, call))
        self._traffic.append(wire.Message(sender, receiver, self.now_ns, body, call=call))

    def _fault(self, nemesis, node, actions):
        if (
            nemesis == "wipe"
        ):  # A run stores what its faults do. Without that, only the older faults are known.
            self.facts["declared"] = {"wipe": released("bit-rot")}
        value = {
            "step": len(self.ops),
            "nodes": [node],
            "took_effect": True,
            "evidence": {node: {"gone": True}},
        }
        for action in actions:
            for kind in ("invoke", "info"):
                self._op("nemesis", kind, nemesis, value | {"action": action})
                self.now_ns += 1_000_000

    def _op(self, process, kind, f, value):
        self.ops.append(Op(len(self.ops), self.now_ns, process, kind, f, value, "a"))


def verdicts_on(target, ops=(), facts=None):
    """Return {checker: verdict} for what a Wire has read."""
    recording = Recording(lambda: target.lines(object))
    history = History(list(ops), facts=facts or {}, raft=recording)
    names = OF_RAFT if recording.setup.tells_operations else RULES
    return {name: by_messages(name, history) for name in names}


def _body(text):
    numbers = [int(number) for number in re.findall(r"-?\d+", re.sub(r"\[.*\]", "", text))]
    match text.split():
        case ["RequestVote" | "PreVote" as kind, _, _]:
            return wire.RequestVote(*numbers, is_pre_vote=kind == "PreVote")
        case ["vote", "granted," | "refused," as outcome, _]:
            return wire.RequestVoteReply(*numbers, outcome == "granted,")
        case ["AppendEntries", *_]:
            entries = re.search(r"\[(.*)\]", text)[1].split()
            return wire.AppendEntries(*numbers, tuple(map(_entry, entries)))
        case ["append", "accepted," | "refused," as outcome, *_]:
            return wire.AppendEntriesReply(numbers[0], outcome == "accepted,", *numbers[1:])
        case ["InstallSnapshot", _, _]:
            return wire.InstallSnapshot(*numbers)
    raise ValueError(f"cannot read {text!r}")


def _entry(text):
    position, _, content = text.partition(":")
    term = int(position.partition("@")[2])
    match content.split("="):
        case ["members"]:
            return wire.Entry(term, "", is_configuration=True)
        case ["index", index]:
            return wire.Entry(term, "", int(index))
        case [f, value]:
            return wire.Entry(term, "", operation=(f, "k", value))
    return wire.Entry(term, content)
