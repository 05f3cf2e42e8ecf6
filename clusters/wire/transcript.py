"""Turns captured traffic into the lines of a recording. It does no I/O, and reads no clock."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from itertools import islice

from msgspec import structs

from crosswind._raft_messages import AppendEntries, End, Gap, Line, Message, Setup
from crosswind.clusters.machine import capture
from crosswind.clusters.wire.bodies import Bodies
from crosswind.clusters.wire.confirmation import misfits
from crosswind.clusters.wire.confirmation.links import Links
from crosswind.clusters.wire.confirmation.samples import Samples
from crosswind.clusters.wire.conversation import Conversation, DuplexConversation
from crosswind.clusters.wire.declaration import Declaration
from crosswind.clusters.wire.decoders.call import Call, Decoder, UnknownFormat, Unreadable
from crosswind.clusters.wire.interception import Interception
from crosswind.clusters.wire.mapping import FieldMapping, Unclear
from crosswind.clusters.wire.pairing import Pairing, Read
from crosswind.clusters.wire.participants import Boots, Signatures, Voters
from crosswind.clusters.wire.shared_ports import SharedPorts, UnknownConnection
from crosswind.clusters.wire.translation import Library, translated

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
    accepted_ns: when the server was reached, if it was. A cut can delay that until the server has restarted
    is_signed:   whether the caller is known only by what it calls itself
    """

    number: int
    caller: str
    server: str
    port: int
    opened_ns: int
    reports_passing: bool
    decoder: Decoder | None
    conversation: Conversation
    accepted_ns: int | None = None
    is_signed: bool = False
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
        self._unreadable: Gap | None = None
        self.shared_ports = SharedPorts()
        self._library = Library()
        self.voters = Voters(declaration)
        self.byte_count = 0
        self.call_count = 0
        self.message_count = 0
        self.until_ns = 0
        self.last_dialed_ns: dict[tuple[str, str], int] = {}
        self.interception: Interception | None = None
        self._bodies = Bodies(declaration.raft, self.mapping)
        self._pairing = Pairing(in_order=declaration.raft.in_order)
        self._connections: dict[int, _Connection] = {}
        self._samples = Samples()
        self._links = Links(declaration)
        self._boots = Boots()
        self._signatures = Signatures()
        # The ports on which Raft's messages have come from callers that the proxy could not identify.
        self._anonymous_ports: set[int] = set()
        # For the replies to AppendEntries so far: whether each was a message of its own.
        self._replies_are_one_way: set[bool] = set()
        self._claim: _Claim | None = None

    @property
    def unreadable(self) -> Gap | None:
        """Return the first traffic that could not be read. Its sender is "" if it may have been a client's."""
        gaps = filter(None, [self._unreadable, *self.shared_ports.gaps])
        return min(gaps, key=lambda gap: (not gap.sender, gap.time_ns), default=None)

    @property
    def _is_one_way(self) -> bool:
        return self._replies_are_one_way == {True} and not self._declaration.raft.duplex

    def note_start(self, node: str, time_ns: int) -> None:
        self._boots.note_start(node, time_ns)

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
        has_restarted = self._boots.at(claim.node, claim.seen_ns) < self._boots.latest(claim.node)
        return None if has_restarted else claim.node

    def has_seen_leader(self) -> bool:
        return bool(self._samples.reigns)

    def obstacle(self) -> str | None:
        """Return why some of the nodes' traffic cannot be read. No checker of Raft can pass after that."""
        return self.refusal or (
            self.unreadable.reason if self.unreadable and self.unreadable.sender else None
        )

    def misfit(self) -> str | None:
        """Return why the messages so far contradict the mapping, with a remedy."""
        return (
            self._pairing.contradiction
            or self._links.misfit()
            or misfits.describe_misfits(self._samples, self._declaration.raft)
        )

    def is_confirmed(self) -> bool:
        """Return whether the messages have shown how entries are replicated, and fit the mapping."""
        return misfits.shows_replication(self._samples) and self.misfit() is None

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
        yield from self.shared_ports.gaps[:_MAX_GAPS]
        if self._bodies.operation_error:
            yield Gap(0, self._bodies.operation_error)
        misfit = self.misfit()
        if problem := self.obstacle() or misfit:
            # The mapping is shown even if a violation that clients saw leads the report.
            notes = (*notes, f"to correct: {problem}")
        yield Setup(
            self.voters.current(),
            fixed_members=self._declaration.raft.fixed_members,
            tells_operations=bool(self._declaration.raft.operation) and not self._bodies.operation_error,
            mapping=(
                *self.mapping.describe(),
                *self._pairing.describe(),
                *self.shared_ports.describe(),
                *self.voters.describe(),
                *self._links.describe(),
                *notes,
            ),
            # That library changes its members only by entries, which the rules see.
            membership_call="" if self._library.is_used else self.mapping.membership_call,
            unread_field=self.mapping.unread_field,
            misfit=misfit or "",
            unseen_fields=misfits.unseen_fields(self._samples),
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
                port,
                time_ns,
                reports_passing,
                self._declaration.new_decoder(),
                self._new_conversation(),
                # A sniffer reports a connection again when the server accepts it.
                accepted_ns=None if reports_passing else time_ns,
            )
            if caller:
                self.voters.note_dial(server, port)
                self.last_dialed_ns[self.names[caller], server] = time_ns

    def _new_conversation(self) -> Conversation:
        if self._declaration.raft.duplex:
            return DuplexConversation(self.mapping, self._bodies)
        return Conversation(self.mapping, self._bodies, self._pairing)

    def _decode(self, connection: _Connection, is_reply: bool, time_ns: int, data: bytes) -> None:
        if is_reply:
            self.voters.note_answer(connection.server, connection.port)
        if connection.decoder is None:
            return
        direction = connection.directions[is_reply]
        start = direction.seen_bytes
        earlier_count = len(direction.waiting)
        direction.seen_bytes += len(data)
        self.byte_count += len(data)
        try:
            for call in connection.decoder.feed(is_reply, data):
                if call.is_dropped:
                    connection.conversation.note_dropped(is_reply, call)
                    continue
                self.call_count += 1
                if call.prefix:
                    self.shared_ports.note_raft(connection.number, connection.port, call.prefix)
                for message in self._translate(connection, is_reply, time_ns, call):
                    self._read(connection, is_reply, time_ns, message)
        except UnknownFormat as error:
            self._note_unknown_format(connection, time_ns, error)
        except Unreadable as error:
            connection.decoder = None
            self._note_unreadable(connection, time_ns, error)

        for assumption in self._pairing.take_assumptions():
            self._write(structs.replace(assumption, connection=connection.number, time_ns=time_ns))

        if self.interception and len(direction.waiting) > earlier_count:
            reads = [read for _, _, read in islice(direction.waiting, earlier_count, None)]
            messages = [self._message(connection, is_reply, read, time_ns, None) for read in reads]
            self.interception.add(
                connection.number,
                is_reply,
                start,
                direction.seen_bytes,
                messages,
                is_one_way=self._is_one_way,
            )

    def _close(self, connection: _Connection) -> None:
        for message in self._waiting(connection):
            self._write(message)
        if self.interception:
            self.interception.note_closed(connection.number)

    def _translate(self, connection: _Connection, is_reply: bool, time_ns: int, call: Call) -> list[Call]:
        functions = self._declaration.translations
        lacks_definition = bool(call.problem) and not call.metadata
        if self.mapping.ignores(call.name):
            return [call]
        try:
            if calls := [call] if lacks_definition else translated(functions, is_reply, call):
                return [message for each in calls for message in self._library.translated(is_reply, each)]
        except Unreadable as error:
            self._note_unreadable(connection, time_ns, error)
        return [replace(call, fields={}, problem="", is_ignored=True)]

    def _read(self, connection: _Connection, is_reply: bool, time_ns: int, call: Call) -> None:
        try:
            read = connection.conversation.read(is_reply, call)
        except (Unreadable, RecursionError) as error:
            self._note_unreadable(connection, time_ns, error)
            return
        if read is None:
            if not is_reply and not self.mapping.ignores(call.name):
                self._samples.add_other(connection.caller, call)
            return
        self._library.note_message(call)
        if not read.is_judged:
            return
        if not is_reply:
            self._identify_caller(connection, read)
        elif call.is_one_way and not connection.caller:
            return  # The node that asked for this stream was gone before it began.
        if not connection.caller:
            reason = "a caller closed its connection before it could be identified"
            self.note_gap(time_ns, reason, receiver=connection.server)
            return
        if connection.caller != connection.server:
            self._record(connection, is_reply, time_ns, call, read)

    def _record(self, connection: _Connection, is_reply: bool, time_ns: int, call: Call, read: Read) -> None:
        """Record a message between two known nodes, unless they are of another group."""
        sender = connection.server if is_reply else connection.caller
        receiver = connection.caller if is_reply else connection.server
        port_name = self._declaration.port_names.get((connection.server, connection.port), "")
        self._links.add(sender, receiver, port_name, read.body)
        if not self._links.reaches_voters(sender):
            return

        self.message_count += 1
        if read.kind == "AppendEntriesReply":
            self._replies_are_one_way.add(call.is_one_way or not is_reply)
        self.voters.note_message(connection.caller, connection.server, connection.port)
        self._samples.add(sender, receiver, is_reply, call, read)
        self._follow_leader(sender, read, time_ns)
        direction = connection.directions[is_reply]
        if connection.reports_passing:
            direction.waiting.append((direction.seen_bytes, time_ns, read))
        else:
            self._write(self._message(connection, is_reply, read, time_ns, None))

    def _note_unknown_format(self, connection: _Connection, time_ns: int, error: UnknownFormat) -> None:
        if error.is_final:
            connection.decoder = None
        is_from_node = connection.caller or connection.port in self._anonymous_ports
        if is_from_node and not self.shared_ports.is_full:
            gap = Gap(time_ns, str(error), connection.caller, connection.server)
            unknown = UnknownConnection(connection.port, error.first_bytes, gap)
            self.shared_ports.note_unknown(connection.number, unknown)
        else:
            self._note_unreadable(connection, time_ns, error)

    def _note_unreadable(self, connection: _Connection, time_ns: int, error: Exception) -> None:
        if self._unreadable is None or (connection.caller and not self._unreadable.sender):
            self._unreadable = Gap(time_ns, str(error), connection.caller, connection.server)
        if isinstance(error, Unclear):
            self.refusal = self.refusal or str(error)
        elif not connection.caller and connection.port not in self._anonymous_ports:
            return  # It is a client, because the nodes keep their connections open until they are identified.
        self.note_gap(time_ns, str(error), connection.caller, connection.server)

    def _identify_caller(self, connection: _Connection, read: Read) -> None:
        """Learn what each node calls itself, and use that for a caller that the proxy could not identify."""
        if not connection.caller:
            self._anonymous_ports.add(connection.port)
        signature = read.signature
        if signature is None or connection.is_signed:
            return
        if connection.caller:
            self._signatures.note(read.kind, connection.caller, signature)
        elif signer := self._signatures.signer(read.kind, signature):
            connection.caller = signer
            connection.is_signed = True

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
        boot_of_caller = self._boots.shortly_before if connection.is_signed else self._boots.at
        caller = (connection.caller, boot_of_caller(connection.caller, connection.opened_ns))
        server = (connection.server, self._boots.at(connection.server, connection.accepted_ns))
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
