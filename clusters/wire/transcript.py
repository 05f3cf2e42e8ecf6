"""Turns captured traffic into the lines of a recording. It does no I/O, and reads no clock."""

from __future__ import annotations

import json
from bisect import bisect_right
from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from itertools import islice

from crosswind._raft_messages import AppendEntries, End, Gap, Line, Message, Setup
from crosswind.clusters.machine import capture
from crosswind.clusters.wire.bodies import Bodies
from crosswind.clusters.wire.conversation import Conversation, DuplexConversation, Read
from crosswind.clusters.wire.declaration import Declaration
from crosswind.clusters.wire.decoders.call import Call, Decoder, Unreadable
from crosswind.clusters.wire.interception import Interception
from crosswind.clusters.wire.mapping import FieldMapping, Unclear

# One gap is enough to make a recording incomplete. More only help to find the cause.
_MAX_GAPS = 100
_CLAIM_LASTS_NS = 10**9


@dataclass
class _Direction:
    """`waiting` has (the offset of its end, when it was seen, the message) until a message is passed on."""

    seen_bytes: int = 0
    waiting: deque[tuple[int, int, Read]] = field(default_factory=deque)


@dataclass
class _Connection:
    """A connection between two nodes.

    caller:      "" while it is not known
    decoder:     None once the connection is unreadable
    accepted_ns: when the server was first reached. A cut can delay that until the server has restarted
    """

    number: int
    caller: str
    server: str
    opened_ns: int
    reports_passing: bool
    decoder: Decoder | None
    conversation: Conversation
    accepted_ns: int | None = None
    directions: tuple[_Direction, _Direction] = field(default_factory=lambda: (_Direction(), _Direction()))


@dataclass(frozen=True)
class _Claim:
    """An AppendEntries, by which a node claims to lead."""

    node: str
    term: int
    seen_ns: int


class Transcript:
    """What has been read of one cluster's traffic.

    write:   gets each message and each gap
    names:   {what the capture calls a node, such as its address: the node}
    refusal: the first reason why the user must change the declaration
    interception: during a scenario, it learns of each message as soon as that is seen
    """

    def __init__(self, declaration: Declaration, write: Callable[[Line], None]) -> None:
        self._declaration = declaration
        self._write = write
        self.names = {node: node for node in declaration.ports}
        self.mapping = FieldMapping(declaration.raft)
        self.gaps: dict[tuple[str, str, str], Gap] = {}
        self.refusal: str | None = None
        self.message_count = 0
        self.until_ns = 0
        self.interception: Interception | None = None
        self._bodies = Bodies(declaration.raft, self.mapping)
        self._connections: dict[int, _Connection] = {}
        self._starts_ns: dict[str, list[int]] = defaultdict(list)
        self._signers: dict[str | None, set[str]] = defaultdict(set)
        self._claim: _Claim | None = None

    def note_start(self, node: str, time_ns: int) -> None:
        self._starts_ns[node].append(time_ns)

    def note_gap(self, time_ns: int, reason: str, sender: str = "", receiver: str = "") -> None:
        key = (reason, sender, receiver)
        if key not in self.gaps and len(self.gaps) < _MAX_GAPS:
            self.gaps[key] = Gap(time_ns, reason, sender, receiver)
            self._write(self.gaps[key])

    def leader(self, silence_s: float) -> str | None:
        """Return the node that sends entries in the highest term, unless it has restarted or been silent since."""
        if len(self._declaration.voters) == 1:
            return self._declaration.voters[0]
        claim = self._claim
        if claim is None or self.until_ns - claim.seen_ns > silence_s * 1e9:
            return None
        has_restarted = self._boot(claim.node, claim.seen_ns) < len(self._starts_ns[claim.node])
        return None if has_restarted else claim.node

    def feed(self, batch: capture.Batch) -> None:
        for kind, number, is_reply, time_ns, payload in capture.events(batch):
            connection = self._connections.get(number)
            if kind == capture.OPENED:
                self._open(number, time_ns, *json.loads(payload))
            elif kind == capture.LOST:
                self.note_gap(time_ns, payload.decode())
            elif connection is None:
                continue
            elif kind == capture.SEEN:
                self._decode(connection, is_reply, time_ns, payload)
            elif kind == capture.PASSED:
                self._pass_on(connection, is_reply, time_ns, int(payload))
            else:
                self._close(self._connections.pop(number))
        self.until_ns = batch["until_ns"]
        self.refusal = self.refusal or self._bodies.operation_error

    def last_lines(self, *notes: str) -> Iterator[Line]:
        """Yield the lines that complete what has been written so far. `notes` are shown with the mapping."""
        for connection in self._connections.values():
            yield from self._waiting(connection)
        if self._bodies.operation_error:
            yield Gap(0, self._bodies.operation_error)
        yield Setup(
            self._declaration.voters,
            fixed_members=self._declaration.raft.fixed_members,
            tells_operations=bool(self._declaration.raft.operation) and not self._bodies.operation_error,
            mapping=(*self.mapping.describe(), *notes),
            membership_call=self.mapping.membership_call,
            unread_field=self.mapping.unread_field,
        )
        yield End(self.until_ns)

    def _open(
        self, number: int, time_ns: int, caller: str, server: str, port: int, reports_passing: bool
    ) -> None:
        ports = self._declaration.ports
        is_from_peer = not caller or (caller != server and self.names.get(caller) in ports)
        server = self.names.get(server, "")
        if is_from_peer and server in ports and ports[server] in (None, port):
            self._connections[number] = _Connection(
                number,
                self.names.get(caller, ""),
                server,
                time_ns,
                reports_passing,
                self._declaration.new_decoder(),
                self._new_conversation(),
            )

    def _new_conversation(self) -> Conversation:
        raft = self._declaration.raft
        if raft.duplex:
            return DuplexConversation(self.mapping, self._bodies)
        return Conversation(self.mapping, self._bodies, in_order=raft.in_order)

    def _decode(self, connection: _Connection, is_reply: bool, time_ns: int, data: bytes) -> None:
        if connection.decoder is None:
            return
        direction = connection.directions[is_reply]
        start = direction.seen_bytes
        earlier_count = len(direction.waiting)
        direction.seen_bytes += len(data)
        try:
            for call in connection.decoder.feed(is_reply, data):
                self._read(connection, is_reply, time_ns, call)
        except Unreadable as error:
            connection.decoder = None
            self._note_unreadable(connection, time_ns, error)

        if self.interception and len(direction.waiting) > earlier_count:
            reads = [read for _, _, read in islice(direction.waiting, earlier_count, None)]
            messages = [self._message(connection, is_reply, read, time_ns, None) for read in reads]
            self.interception.add(connection.number, is_reply, start, direction.seen_bytes, messages)

    def _close(self, connection: _Connection) -> None:
        for message in self._waiting(connection):
            self._write(message)
        if self.interception:
            self.interception.note_closed(connection.number)

    def _read(self, connection: _Connection, is_reply: bool, time_ns: int, call: Call) -> None:
        try:
            read = connection.conversation.read(is_reply, call)
        except (Unreadable, RecursionError) as error:
            self._note_unreadable(connection, time_ns, error)
            return
        if read is None:
            return
        if not is_reply:
            self._identify_caller(connection, read.signature)
        if not connection.caller:
            reason = "a caller closed its connection before it could be identified"
            self.note_gap(time_ns, reason, receiver=connection.server)
            return
        if connection.caller == connection.server:
            return

        self.message_count += 1
        self._follow_leader(connection.server if is_reply else connection.caller, read, time_ns)
        direction = connection.directions[is_reply]
        if connection.reports_passing:
            direction.waiting.append((direction.seen_bytes, time_ns, read))
        else:
            self._write(self._message(connection, is_reply, read, time_ns, None))

    def _note_unreadable(self, connection: _Connection, time_ns: int, error: Exception) -> None:
        if isinstance(error, Unclear):
            self.refusal = self.refusal or str(error)
        elif not connection.caller:  # It is a client. A format of the nodes also comes from known callers.
            return
        self.note_gap(time_ns, str(error), connection.caller, connection.server)

    def _identify_caller(self, connection: _Connection, signature: str | None) -> None:
        """Learn what each node calls itself, and use that for a caller that the proxy could not identify."""
        if signature is None:
            return
        if connection.caller:
            self._signers[signature].add(connection.caller)
        # If all nodes have the same signature so far, the system may never set that field.
        elif len(self._signers[signature]) == 1 and (signature != "[]" or len(self._signers) > 1):
            (connection.caller,) = self._signers[signature]

    def _follow_leader(self, sender: str, read: Read, time_ns: int) -> None:
        body = read.body
        claim = self._claim
        if isinstance(body, AppendEntries):
            # A system that forgets its terms goes on with a lower one.
            if claim is None or body.term >= claim.term or time_ns - claim.seen_ns > _CLAIM_LASTS_NS:
                self._claim = _Claim(sender, body.term, time_ns)
        elif claim and claim.node == sender and body.term > claim.term:
            self._claim = None

    def _pass_on(self, connection: _Connection, is_reply: bool, time_ns: int, total_bytes: int) -> None:
        connection.accepted_ns = connection.accepted_ns or time_ns
        waiting = connection.directions[is_reply].waiting
        while waiting and waiting[0][0] <= total_bytes:
            _, seen_ns, read = waiting.popleft()
            self._write(self._message(connection, is_reply, read, seen_ns, time_ns))
        if self.interception:
            self.interception.note_passed(connection.number, is_reply, total_bytes)

    def _waiting(self, connection: _Connection) -> Iterator[Message]:
        for is_reply in (False, True):
            for _, seen_ns, read in connection.directions[is_reply].waiting:
                yield self._message(connection, is_reply, read, seen_ns, None)

    def _message(
        self, connection: _Connection, is_reply: bool, read: Read, seen_ns: int, passed_ns: int | None
    ) -> Message:
        caller = (connection.caller, self._boot(connection.caller, connection.opened_ns))
        server = (
            connection.server,
            self._boot(connection.server, connection.accepted_ns or connection.opened_ns),
        )
        (sender, sender_boot), (receiver, receiver_boot) = (server, caller) if is_reply else (caller, server)
        return Message(
            sender,
            receiver,
            seen_ns,
            read.body,
            connection.number,
            read.number,
            passed_ns,
            sender_boot,
            receiver_boot,
        )

    def _boot(self, node: str, time_ns: int) -> int:
        return bisect_right(self._starts_ns[node], time_ns)
