"""Turns the calls of one connection into Raft's messages, and pairs each reply with its request."""

from __future__ import annotations

import contextlib
import dataclasses
from collections import defaultdict
from typing import NoReturn

from msgspec.structs import replace

from crosswind._raft_messages import (
    NAME_REQUEST_ID,
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    OrderedReply,
    Request,
    RequestVote,
)
from crosswind.clusters.wire.bodies import Bodies
from crosswind.clusters.wire.decoders.call import BODY, Call, Unreadable
from crosswind.clusters.wire.mapping import FieldMapping, Unclear
from crosswind.clusters.wire.pairing import Pairing, Read, Stream
from crosswind.clusters.wire.remedy import Remedy, literal, without_replies
from crosswind.clusters.wire.vocabulary import OUTCOMES, REQUEST_FIELDS

_READ_BODY = f'read fields["{BODY}"] in Raft(translate=…)'


class Conversation:
    """The messages of one connection."""

    def __init__(self, mapping: FieldMapping, bodies: Bodies, pairing: Pairing) -> None:
        self._mapping = mapping
        self._bodies = bodies
        self._pairing = pairing
        self._streams: dict[int, Stream] = defaultdict(lambda: Stream(pairing))
        self._single_calls: dict[int, Read | None] = {}
        # The last single call of Raft that got a reply. HTTP's body may go on with further replies.
        self._answered_channel: int | None = None
        self._request_count = 0
        self._requested_kinds: set[str] = set()

    def note_dropped(self, is_reply: bool, call: Call) -> None:
        """Note a message for which the user's `decode` has returned None."""
        self._streams[call.channel].note_dropped(is_reply)

    def read(self, is_reply: bool, call: Call) -> Read | None:
        """Return the message in a call; None if it has none of Raft. Raises Unreadable for this call only."""
        if self._mapping.ignores(call.name):
            return None
        if self._is_named_like_its_request(is_reply, call):
            call = dataclasses.replace(call, kind=f"{call.kind}Reply")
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

    def _is_named_like_its_request(self, is_reply: bool, call: Call) -> bool:
        """Return whether a reply has the kind of a request, as in a format that has one name for both directions."""
        if call.is_one_way or call.kind not in REQUEST_FIELDS:
            return False
        if self._mapping.has_field(call, call.kind, *REQUEST_FIELDS[call.kind]):
            return False
        if is_reply and call.kind in self._requested_kinds:
            return True
        kind = f"{call.kind}Reply"
        return kind in OUTCOMES and self._mapping.has_field(call, kind, OUTCOMES[kind])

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
            self._requested_kinds.add(request.kind)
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
            first = self._single_calls.pop(channel)
            first_id = self._mapping.request_id(call.name, first.mapped.fields) if first else None
            self._streams[channel].add(first, first_id)
        if call.is_stream or channel in self._streams:
            self._streams[channel].add(request, self._mapping.request_id(call.name, call.fields))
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
        answer = self._streams[call.channel].answer(self._mapping.request_id(call.name, call.fields))
        if answer is None:
            return None
        if answer.assumption:
            self._check_assumption(call, answer.assumption, answer.request)
        request = answer.request
        if request is None and BODY in call.metadata and call.problem and not call.is_error:
            raise Unreadable(f"in its reply, {call.problem}; {_READ_BODY}")
        reply = self._read_reply(call, request) if request else self._map(call)
        if reply is None:
            return None
        if answer.is_surplus and self._pairing.in_order and not isinstance(reply.body, Request):
            self._refute_order(f"{reply.kind} came when no request waited")

        if isinstance(reply.body, AppendEntriesReply):
            # A follower that names the index may also merge its replies, or send further ones.
            if reply.body.match_index is not None and not (self._pairing.in_order or answer.is_by_id):
                return reply
            if request is None and reply.body.success:
                self._refuse_unpaired_success()
        return self._paired(reply, request) if request else reply

    def _check_assumption(self, call: Call, assumption: OrderedReply, request: Read | None) -> None:
        """Note a reply that only `in_order` pairs, and compare what it tells of itself with that request."""
        is_vote = self._mapping.is_vote_reply(call)
        is_other = is_vote is None and not self._mapping.has_field(
            call, "RequestVoteReply", "term", "vote_granted"
        )
        match_index = self._mapping.match_index(call)
        self._pairing.note_assumption(
            replace(assumption, is_vote=is_vote, is_other=is_other, match_index=match_index)
        )
        if is_vote is None or (request is None and not is_vote):
            return
        if is_vote != (request is not None and isinstance(request.body, RequestVote)):
            answered = "a request for a vote" if is_vote else "a leader's request"
            expected = request.kind if request else "another call"
            self._refute_order(f"the reply to {answered} came in the place of that to {expected}")

    def _refute_order(self, reason: str) -> NoReturn:
        text = f"in_order=True does not hold, since {reason}; {NAME_REQUEST_ID}"
        self._pairing.contradiction = self._pairing.contradiction or text
        raise Unclear(text)

    def _refuse_unpaired_success(self) -> NoReturn:
        problem = "a reply on a stream does not say which entries it acknowledges"
        if self._pairing.has_ids:
            ignored = Remedy(fields=dict.fromkeys(self._mapping.paths_of("request_id")))
            raise Unclear(
                f"{problem}, and its request_id is not that of one waiting request; if that field means something"
                f" else, write {ignored}"
            )
        if self._pairing.in_order:
            self._refute_order("a reply to AppendEntries came in the place of that to another call")
        raise Unclear(
            f"{problem}; write Raft(…, in_order=True) if each request gets one reply in order, or name its"
            f" match_index in Raft(…, fields=…), or {NAME_REQUEST_ID}"
        )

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
        super().__init__(mapping, bodies, Pairing(in_order=False))
        # {whether the server sent it: the terms of that end's AppendEntries}
        self._append_terms: dict[bool, set[int]] = {False: set(), True: set()}

    def read(self, is_reply: bool, call: Call) -> Read | None:
        """Return the message in a call. Here `is_reply` only tells that the server sent it."""
        if not call.is_stream or call.problem:
            return super().read(is_reply, call)
        if self._is_named_like_its_request(is_reply, call):
            call = dataclasses.replace(call, kind=f"{call.kind}Reply")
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
