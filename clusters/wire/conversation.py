"""Turns the calls of one connection into Raft's messages, and pairs each reply with its request."""

from __future__ import annotations

import contextlib
import dataclasses
from collections import defaultdict, deque
from typing import NamedTuple

from msgspec.structs import replace

from crosswind._raft_messages import AppendEntries, AppendEntriesReply, Body, InstallSnapshot, Request
from crosswind.clusters.wire.bodies import Bodies
from crosswind.clusters.wire.decoders.call import BODY, Call, Unreadable
from crosswind.clusters.wire.mapping import FieldMapping, Mapped, Unclear
from crosswind.clusters.wire.remedy import Remedy, literal, without_replies

_READ_BODY = f'read fields["{BODY}"] in Raft(translate=…)'


class Read(NamedTuple):
    """A message of Raft.

    number:  is the same for a request and its reply; None if a reply's request is not known
    request: what a reply answers, if that is known
    is_judged: False if it belongs to another Raft group than the chosen one
    """

    kind: str
    body: Body
    number: int | None
    mapped: Mapped
    request: Body | None = None
    is_judged: bool = True

    @property
    def signature(self) -> str | None:
        """Return what the sender calls itself, if it does."""
        values = self.mapped.values
        return str(values["sender"]) if "sender" in values else None


class _Stream:
    """The requests on a stream that wait for a reply. None stands for a request that is not Raft's."""

    def __init__(self, in_order: bool) -> None:
        self._in_order = in_order
        self._requests: deque[Read | None] = deque()
        # Once two requests wait, nothing tells which of them a reply answers. They are then only counted.
        self._unordered_count = 0

    def add(self, request: Read | None) -> None:
        self._requests.append(request)
        if not self._in_order and len(self._requests) + self._unordered_count > 1:
            self._unordered_count += len(self._requests)
            self._requests.clear()

    def answer(self) -> Read | None:
        """Note a reply, and return its request if that is known."""
        self._unordered_count = max(0, self._unordered_count - 1)
        return self._requests.popleft() if self._requests else None


class Conversation:
    """The messages of one connection. `in_order` is that of `crosswind.Raft`."""

    def __init__(self, mapping: FieldMapping, bodies: Bodies, *, in_order: bool) -> None:
        self._mapping = mapping
        self._bodies = bodies
        self._in_order = in_order
        self._streams: dict[int, _Stream] = defaultdict(lambda: _Stream(in_order))
        self._single_calls: dict[int, Read | None] = {}
        # The last single call of Raft that got a reply. HTTP's body may go on with further replies.
        self._answered_channel: int | None = None
        self._request_count = 0

    def read(self, is_reply: bool, call: Call) -> Read | None:
        """Return the message in a call; None if it has none of Raft. Raises Unreadable for this call only."""
        if self._mapping.ignores(call.name):
            return None
        is_request_of_server = is_reply and call.kind and not call.kind.endswith("Reply")
        if call.is_one_way or is_request_of_server:
            return self._map(call)
        if not is_reply:
            return self._read_request(call)

        is_further_reply = call.channel == self._answered_channel and call.channel not in self._single_calls
        if call.is_stream or call.channel in self._streams or is_further_reply:
            return self._read_from_stream(call)
        request = self._single_calls.pop(call.channel, None)
        if request is None:
            return self._read_other_reply(call)
        self._answered_channel = call.channel
        reply = self._read_reply(call, request)
        return self._paired(reply, request) if reply else None

    def _read_request(self, call: Call) -> Read | None:
        request = None
        try:
            if call.problem:
                remedy = f"if it is not Raft's, write {self._mapping.remedy_for_other_call(call.name)}"
                if BODY in call.metadata:
                    remedy += f", or else {_READ_BODY}"
                raise Unreadable(f"{call.problem}; {remedy}")
            message = self._map(call)
            if message is None or not isinstance(message.body, Request):
                return message  # Some systems send a reply as a call of its own.
            if isinstance(message.body, InstallSnapshot) and not message.body.term:
                return None  # This only continues the data of a snapshot.
            if message.body.term < 0:
                return None  # No node has such a term. Some systems send it to see who is alive.
            request = message
            return request
        finally:
            # A stream also counts a request that could not be read, or else later replies would be paired wrongly.
            self._await_reply(call, request)

    def _await_reply(self, call: Call, request: Read | None) -> None:
        channel = call.channel
        earlier = self._single_calls.get(channel)
        if earlier and earlier.kind == "InstallSnapshot" and (request or earlier).kind == earlier.kind:
            self._single_calls[channel] = request or earlier  # All pieces of a snapshot get one reply.
            return
        if channel in self._single_calls:  # A second request makes the call a stream.
            self._streams[channel].add(self._single_calls.pop(channel))
        if call.is_stream or channel in self._streams:
            self._streams[channel].add(request)
        else:
            self._single_calls[channel] = request

    def _read_other_reply(self, call: Call) -> Read | None:
        """Read the reply to a call that is no request of Raft. A node may fetch its messages with such a call."""
        if call.kind:
            return self._map(call)
        if call.fields and (kind := self._request_in(call)):
            remedy = Remedy(
                computed={f"call == {literal(f'{call.name:.100}Reply')}": {"call": literal(kind)}}
            )
            raise Unclear(
                f"the reply to {call.name!r:.100} seems to hold {kind}; if it always does, and from a leader, write"
                f" {remedy}, or if it never changes a node's log, {Remedy(calls={call.name: None})}"
            )
        return None

    def _request_in(self, call: Call) -> str | None:
        """Return the kind of request whose fields a reply has."""
        if self._mapping.has_field(call, "AppendEntries", "prev_log_index", "prev_log_term"):
            return "AppendEntries"
        if "snapshot" in call.name.lower() and self._mapping.has_field(
            call, "InstallSnapshot", "last_included_term"
        ):
            return "InstallSnapshot"
        return None

    def _read_heartbeat_reply(self, call: Call, heartbeat: Read) -> Read | None:
        """Read the reply only if it tells of the log. Its `success` often just says that the heartbeat arrived."""
        tells_of_log = call.kind or self._mapping.has_field(call, "AppendEntriesReply", "match_index")
        reply = self._map(call, "AppendEntriesReply", heartbeat) if tells_of_log else None
        if reply is None or call.kind:
            return reply
        return reply._replace(body=replace(reply.body, success=reply.body.term <= heartbeat.body.term))

    def _read_error(self, call: Call, request: Read) -> Read | None:
        """Read a refusal that comes with an error's status. Any other error is no reply of Raft."""
        kind = f"{request.kind}Reply"
        with contextlib.suppress(Unclear):
            if self._mapping.has_field(call, kind, "term"):
                reply = self._map(call, kind, request)
                return reply if reply and reply.body.term else None
            if kind == "AppendEntriesReply" and self._mapping.has_field(call, kind, "success"):
                reply = self._map(dataclasses.replace(call, fields={**call.fields, "term": 0}), kind, request)
                return reply if reply and not reply.mapped.values.get("success") else None
        return None

    def _read_reply(self, call: Call, request: Read) -> Read | None:
        if request.kind == "Heartbeat":
            return self._read_heartbeat_reply(call, request)
        if call.is_error:
            return self._read_error(call, request)
        if call.problem:
            raise Unreadable(
                f"in its reply, {call.problem}; if that is only a receipt, write {without_replies(call.name)},"
                f" or else {_READ_BODY}"
            )
        if not call.fields and request.kind != "InstallSnapshot":
            return None
        return self._map(call, f"{request.kind}Reply", request)

    def _read_from_stream(self, call: Call) -> Read | None:
        request = self._streams[call.channel].answer()
        if request is None and BODY in call.metadata and call.problem and not call.is_error:
            raise Unreadable(f"in its reply, {call.problem}; {_READ_BODY}")
        reply = self._read_reply(call, request) if request else self._map(call)
        if reply is None:
            return None
        if isinstance(reply.body, AppendEntriesReply):
            # A follower that names the index may also merge its replies, or send further ones.
            if reply.body.match_index is not None and not self._in_order:
                return reply
            if request is None and reply.body.success:
                raise Unclear(
                    "a reply on a stream does not say which entries it acknowledges; write Raft(…, in_order=True)"
                    " if each request gets one reply in order, or name its match_index in Raft(…, fields=…)"
                )
        return self._paired(reply, request) if request else reply

    def _map(self, call: Call, kind: str | None = None, request: Read | None = None) -> Read | None:
        mapped = None if call.is_ignored else self._mapping.map(call, kind)
        if mapped is None:
            return None
        kind = mapped.plan.kind
        is_judged = self._bodies.groups.is_judged(mapped, request.mapped if request else None)
        # The user's `operation` need not understand the entries of other groups.
        values = mapped.values if is_judged else mapped.values | {"entries": ()}
        body = self._bodies.build(kind, values, has_schema=call.has_schema)
        if call.is_one_way or not isinstance(body, Request):
            return Read(kind, body, None, mapped, is_judged=is_judged)
        self._request_count += 1
        return Read(kind, body, self._request_count, mapped, is_judged=is_judged)

    def _paired(self, reply: Read, request: Read) -> Read:
        """Return the reply with its request."""
        body = reply.body
        if isinstance(body, AppendEntriesReply) and isinstance(request.body, AppendEntries):
            body = self._bodies.match_indices.interpret(body, request.body, reply.mapped)
        return Read(reply.kind, body, request.number, reply.mapped, request.body, reply.is_judged)


class DuplexConversation(Conversation):
    """The messages of a connection on which both ends send requests. No reply is paired with its request."""

    def __init__(self, mapping: FieldMapping, bodies: Bodies) -> None:
        super().__init__(mapping, bodies, in_order=False)
        # {whether the server sent it: the terms of that end's AppendEntries}
        self._append_terms: dict[bool, set[int]] = {False: set(), True: set()}

    def read(self, is_reply: bool, call: Call) -> Read | None:
        """Return the message in a call. Here `is_reply` only tells that the server sent it."""
        if not call.is_stream or call.problem:
            return super().read(is_reply, call)
        message = None if self._mapping.ignores(call.name) else self._map(call)
        if message is None or not message.is_judged:
            return message

        body = message.body
        if isinstance(body, AppendEntries):
            self._append_terms[is_reply].add(body.term)
        elif isinstance(body, AppendEntriesReply):
            if body.success and body.match_index is None:
                raise Unclear(
                    "a reply does not say which entries it acknowledges; name its match_index in Raft(…, fields=…)"
                )
            terms = self._append_terms[not is_reply]
            if body.term or not terms:
                return message
            if len(terms) == 1:
                return message._replace(body=replace(body, term=max(terms)))
            # The leader counts the reply for its latest term. But it may be late, and so promises nothing.
            return message._replace(body=replace(body, counted_term=max(terms)))
        return message
