"""Proxies between sites. They forward connections over links, and decide how each connection recovers from a cut."""

from __future__ import annotations

import asyncio
import contextlib
import math
import socket
import struct
from collections.abc import Callable
from functools import partial

from crosswind.clusters.machine.addresses import Address
from crosswind.clusters.machine.capture import Captured
from crosswind.clusters.machine.host import accept
from crosswind.clusters.proxies.links import CutKind, End, Flow, Link
from crosswind.clusters.proxies.refusals import Opening
from crosswind.clusters.proxies.taps import Tap
from crosswind.clusters.proxies.traps import Fate, Side

# Linux: the least time before lost data is sent again, and before a lost SYN is. Both double every time.
RETRANSMIT_S = 0.2
SYN_RETRANSMIT_S = 1.0
# If one direction drops packets, the other stops after this time, since it gets no acknowledgements.
ACKS_MISSED_S = 0.1
# With our keepalive options, gRPC's kernel gives up a connection without acknowledgements for 0.4 s
# (TCP_USER_TIMEOUT), at the next retransmission. Here the proxy's kernel acknowledges everything, so the
# proxy must reset the connection itself.
KEEPALIVE_LIMIT_S = 0.5
# How often to check whether the sender of a recovering flow has sent more.
_POLL_INTERVAL_S = 0.005
# How long a server has to act on a killed caller's last message, before it hears of the end.
PARTING_S = 0.2
SOCKET_BUFFER_BYTES = 256 * 1024
# linux/in.h: `connect` chooses the port, not `bind`, which would soon run out of ports.
_IP_BIND_ADDRESS_NO_PORT = 24


class Connection:
    """A proxied connection from one site to another. It has one Flow for each direction.

    The connection uses two links, one for each direction, and a cut of either link affects it. The network calls `obey`
    whenever a cut begins or ends.
    """

    def __init__(
        self,
        client: socket.socket,
        destination: Address,
        there: Link,
        back: Link,
        on_close: Callable[[Connection], None],
        *,
        stall_limit_s: float = KEEPALIVE_LIMIT_S,
        source_host: str | None = None,
        on_refused: Callable[[], None] = lambda: None,
        counted: bool = True,
        new_socket: Callable[[], socket.socket] = socket.socket,
        captured: Captured | None = None,
    ) -> None:
        """Start forwarding a client's connection to its destination.

        there, back:   the links for the client's bytes, and for the server's
        stall_limit_s: the connection is reset if it stalls for longer
        source_host:   the source address that the destination sees
        on_refused:    called if the destination refuses that address
        counted:       whether the traffic counts as evidence of a fault's effect
        new_socket:    creates the outgoing socket; needed if the destination is in another network namespace
        captured:      gets a copy of the traffic, and may hold it back
        """
        self._captured = captured
        if captured:
            captured.carrier = self
        self._disconnected: socket.socket | None = None
        self._new_socket = new_socket
        self.counted = counted
        self._source_host = source_host
        self._stall_limit_s = stall_limit_s
        self._loop = asyncio.get_running_loop()
        self._client = client
        self._server: socket.socket | None = None
        self._destination = destination
        self._there = there
        self._back = back
        self._round_trip_s = there.delay_s + back.delay_s
        self._on_close = on_close
        self._opened_s = self._loop.time()
        self._closed = False
        self._timers: list[asyncio.TimerHandle] = []
        self._dialling: asyncio.Task[None] | None = None

        # The flow from the client to the server. The one back exists once the server has accepted.
        self._forward = self._new_flow(there, client, "request")
        # A cut of messages applies from the start. A cut of packets prevents the connection instead (see below).
        self._forward.hold = messages_only(there.cut)
        self._backward: Flow | None = None
        self._tap: Tap | None = None
        self._early_reply = b""  # what the tap has answered before the server accepted
        # This keeps the client's first bytes, for a second attempt if the server refuses our source address.
        self._opening = Opening(source_host) if source_host else None
        self._on_refused = on_refused
        self._finished_flows: list[Flow] = []  # those whose FIN has been forwarded

        if self._are_packets_cut():
            # No handshake could pass the cut, so `obey` dials only when the cut has ended.
            self._forward.kept_out = True
            for link in (there, back):
                if counted and link.cut is not None:
                    link.held_connections += 1
        else:
            self._dial()

    @property
    def tap(self) -> Tap | None:
        """Return the tap, which decides what passes."""
        return self._tap

    @tap.setter
    def tap(self, tap: Tap) -> None:
        self._tap = tap
        tap.caller_port = lambda: int(self._client.getpeername()[1])
        tap.own_address = lambda: "{}:{}".format(*self._server.getsockname()) if self._server else ""

    def _new_flow(self, link: Link, source: socket.socket, side: Side) -> Flow:
        flow: Flow = Flow(
            link,
            source,
            client=side == "request",
            on_end=lambda end: self._on_flow_end(flow, end),
            counted=self.counted,
        )
        flow.on_data = partial(self._sift, side, flow)
        if self._captured:
            flow.on_passed = partial(self._captured.note_passed, side == "reply")
            flow.max_bytes = partial(self._max_bytes, side == "reply")
        if side == "request":
            flow.on_fin = lambda: self.tap.note_fin() if self.tap else None
        return flow

    def _sift(self, side: Side, flow: Flow, data: bytes) -> None:
        """Pass the bytes that a flow has read through the tap.

        If the bytes are the server's refusal of our source address, connect again from another address instead.
        """
        if self._opening and side == "reply" and self._opening.is_refused(data):
            self._redial(bytes(self._opening.sent))
            return
        passed, fate = self.tap.sift(side, data) if self.tap else (data, None)
        if fate:
            self._opening = None
        elif self._opening and side == "request":
            self._opening.note(passed)
        self._pass_on(flow, passed, fate)

    def _pass_on(self, flow: Flow, data: bytes, fate: Fate | None) -> None:
        """Forward bytes, and then do to the connection what the tap has decided.

        fate: "reset" and "close" end the connection. "hang" silences this direction for good, and "hold" pauses it.
            "part" gives the server time to act on the bytes, and then closes. None changes nothing
        """
        if fate == "close" and data and flow is self._backward:
            # Cork the socket, so that the FIN shares a segment with these bytes. Otherwise chance would decide whether
            # a quick caller sees the close before it sends its next request.
            self._client.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        if self._captured and data:
            self._captured.see(flow is self._backward, data)
        flow.take(data)
        if fate in ("reset", "close"):
            flow.end(End(fate))
        elif fate == "hang":
            flow.fall_silent()
        elif fate == "hold":
            flow.pause()
        elif fate == "part":
            flow.fall_silent()
            if self._backward:
                self._backward.close()
            self._loop.call_later(PARTING_S + self._round_trip_s, self.close)

    def send(self, side: Side, data: bytes) -> None:
        """Insert bytes that the tap has produced into one direction of the connection."""
        flow = self._forward if side == "request" else self._backward
        if flow:
            flow.take(data)
        else:
            self._early_reply += data

    def resume(self, side: Side, data: bytes, fate: Fate | None) -> None:
        """Resume a direction that the tap has held, and forward these bytes first."""
        flow = self._forward if side == "request" else self._backward
        if flow and not self._closed:
            flow.resume()
            self._pass_on(flow, data, fate)

    # Scenarios (capture.Carrier).

    def _max_bytes(self, is_reply: bool) -> float:
        assert self._captured
        receiver = self._client if is_reply else self._server
        if self._disconnected and self._disconnected is receiver:
            return 0
        return self._captured.max_bytes[is_reply]

    def pass_more(self) -> None:
        for flow in (self._forward, self._backward):
            if flow and not self._closed:
                flow.pass_more()
        is_interception_over = math.inf in (self._max_bytes(False), self._max_bytes(True))
        if self._disconnected and is_interception_over:
            self._loop.call_later(PARTING_S, self.reset)

    def disconnect(self, is_server: bool) -> None:
        """Reset the connection for one end only, as a firewall between the two hosts may do.

        That end's earlier bytes are still on their way. The other end learns of the reset only after the scenario.
        """
        flow, end = (self._backward, self._server) if is_server else (self._forward, self._client)
        if self._disconnected or not (flow and end):
            return
        self._disconnected = end
        flow.fall_silent()
        _linger_zero(end)
        end.close()

    # Opening.

    def _are_packets_cut(self) -> bool:
        """Return whether packets are cut in either direction, which would block a TCP handshake."""
        return "packets" in (self._there.cut, self._back.cut)

    def _dial(self) -> None:
        self._forward.kept_out = False
        self._dialling = self._loop.create_task(self._connect())

    def _redial(self, sent: bytes) -> None:
        """Reconnect to a server that has refused our source address, this time from 127.0.0.1.

        `sent` has the caller's bytes so far, which are sent again. The caller does not notice any of this.
        """
        assert self._backward
        assert self._server
        self._on_refused()
        self._cancel_timers()
        for part in (self._forward, self._backward, self._server):
            part.close()
        self._source_host = None
        self._opening = None
        self._backward = None
        self._server = None
        self._finished_flows.clear()
        self._forward = self._new_flow(self._there, self._client, "request")
        self._forward.hold = self._there.cut
        self._forward.take(sent)
        self._dial()

    async def _connect(self) -> None:
        """Connect to the server, and start both flows. Reset the client's connection if the server refuses."""
        server = self._new_socket()
        prepare(server)
        try:
            if self._source_host:
                server.setsockopt(socket.IPPROTO_IP, _IP_BIND_ADDRESS_NO_PORT, 1)
                server.bind((self._source_host, 0))
            await self._loop.sock_connect(server, self._destination)
        except OSError:  # nothing listens there: a real machine would have refused the connection
            server.close()
            self.reset()
            return
        except asyncio.CancelledError:
            server.close()
            raise

        self._dialling = None
        self._server = server
        if self._captured:
            self._captured.note_passed(False, 0)  # The time of this report tells which process has accepted.
        backward = self._new_flow(self._back, server, "reply")
        self._backward = backward
        # On a real network the handshake takes a round trip, and only then can bytes start on their way.
        handshake_end_s = self._opened_s + self._round_trip_s
        self._forward.connect(server, backward, not_before_s=handshake_end_s + self._there.delay_s)
        backward.connect(self._client, self._forward, not_before_s=handshake_end_s + self._back.delay_s)
        if self._early_reply:
            backward.take(self._early_reply)
        # Apply the cuts that are active now.
        self.obey()

    # Cuts.

    def obey(self) -> None:
        """Apply the cuts that are now active."""
        self._cancel_timers()
        if self._backward is None:  # the server has not accepted yet
            self._forward.hold = messages_only(self._there.cut)
            if self._dialling is None and not self._are_packets_cut():
                # The cut has ended. A real client would get through with its next retransmitted SYN.
                next_syn_s = next_attempt_s(self._opened_s, SYN_RETRANSMIT_S, self._loop.time())
                self._call_at(next_syn_s, self._dial)
            return

        # For each direction, start to obey a new cut, or stop obeying one that has ended. A flow that a cut of packets
        # has held is not released at once: it recovers as TCP would.
        recovering_flows = []
        for flow, opposite in ((self._forward, self._backward), (self._backward, self._forward)):
            cut = flow.link.cut
            # If only the opposite direction drops packets, this one gets no acknowledgements, and soon stalls too.
            loses_acks = opposite.link.cut == "packets"
            if loses_acks and cut != "packets":
                self._call_at(self._loop.time() + ACKS_MISSED_S, partial(flow.keep_back, "packets"))
            # `flow.hold` is the kind of cut that the flow is obeying so far.
            if cut is not None and cut != flow.hold:
                flow.keep_back(cut)
            has_cut_ended = flow.hold and cut is None and not loses_acks
            if has_cut_ended:
                if flow.hold == "messages":
                    flow.release()  # the connection itself was never harmed
                else:
                    recovering_flows.append(flow)
        if self._are_packets_cut():
            self._give_up_in_time()
        if recovering_flows:
            self._recover(recovering_flows)

    def _stalled_s(self) -> float | None:
        """Return the time at which bytes were first held back, or None if none are."""
        flows = (self._forward, self._backward)
        return min((flow.stalled_s for flow in flows if flow and flow.stalled_s is not None), default=None)

    def _give_up_in_time(self) -> None:
        """Reset the connection once a cut of packets has stalled it for too long."""
        now_s = self._loop.time()
        stalled_s = self._stalled_s()
        due_s = (now_s if stalled_s is None else stalled_s) + self._stall_limit_s
        if due_s <= now_s:
            self.reset()
        else:
            self._call_at(due_s, self._give_up_in_time)

    def _recover(self, flows: list[Flow]) -> None:
        """Release held flows after a cut, at the time when the sender's kernel would have retransmitted.

        If the kernel would have given up, reset the connection instead. A kernel retransmits when its timeout expires,
        or one round trip after new bytes have shown the receiver what is missing. benchmarks/link_recovery.py compares
        this model with a real network.
        """
        now_s = self._loop.time()
        stalled_s = self._stalled_s()
        if stalled_s is None:  # Nothing was sent during the cut, so nothing has to be retransmitted.
            self._release(flows)
        elif now_s - stalled_s > self._stall_limit_s:
            self.reset()
        else:
            # Schedule both ways of recovery. The earlier one cancels the other.
            retransmission_s = next_attempt_s(stalled_s, RETRANSMIT_S + self._round_trip_s, now_s)
            self._call_at(retransmission_s, lambda: self._release(flows))
            self._release_when_sender_continues(flows, [flow.waiting_bytes() for flow in flows])

    def _release_when_sender_continues(self, flows: list[Flow], waiting_bytes: list[int]) -> None:
        """Wait until the sender of any flow sends more bytes, and release all the flows one round trip later."""
        now_s = self._loop.time()
        if any(flow.waiting_bytes() > before for flow, before in zip(flows, waiting_bytes, strict=True)):
            self._call_at(now_s + self._round_trip_s, lambda: self._release(flows))
        else:
            self._call_at(
                now_s + _POLL_INTERVAL_S, lambda: self._release_when_sender_continues(flows, waiting_bytes)
            )

    def _release(self, flows: list[Flow]) -> None:
        self._cancel_timers()
        for flow in flows:
            flow.release()

    def _call_at(self, at_s: float, action: Callable[[], None]) -> None:
        self._timers.append(self._loop.call_at(at_s, action))

    def _cancel_timers(self) -> None:
        for timer in self._timers:
            timer.cancel()
        self._timers.clear()

    # Ending.

    def _on_flow_end(self, flow: Flow, end: End) -> None:
        """Pass the end of one direction on to its receiver. Close the connection when both directions have ended."""
        if self.tap and flow is self._forward:
            self.tap.end()
        receiver = self._server if flow is self._forward else self._client
        if end is End.CLOSE:  # A fault closes both directions at once.
            self.close()
            return
        if end is End.RESET or receiver is None:
            self.reset()
            return

        # The sender has closed its direction cleanly, with a FIN. The other direction may go on.
        self._finished_flows.append(flow)
        if len(self._finished_flows) == 2:
            self._close()
            return
        try:
            receiver.shutdown(socket.SHUT_WR)
        except OSError:
            self.reset()

    def reset(self) -> None:
        """Reset the connection for both sides."""
        for end in (self._client, self._server):
            if end is not None and end.fileno() >= 0:
                _linger_zero(end)
        self._close()

    def close(self) -> None:
        """End the connection cleanly: both sides read the end of the stream, and get a reset if they send more."""
        for end in filter(None, (self._client, self._server)):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_WR)
                end.recv(4 * SOCKET_BUFFER_BYTES)  # a socket that is closed with unread bytes sends RST
        self._close()

    def _close(self) -> None:
        """Close both sockets, and stop the flows and timers. Idempotent."""
        if self._closed:
            return
        self._closed = True
        if self._captured:
            self._captured.close()
        if self.tap:
            self.tap.end()
        self._cancel_timers()
        # `_connect` calls this too when it is refused, and must not cancel itself.
        if self._dialling and self._dialling is not asyncio.current_task(self._loop):
            self._dialling.cancel()
        self._forward.close()
        self._client.close()
        if self._backward and self._server:
            self._backward.close()
            self._server.close()
        self._on_close(self)


class Proxy:
    """Accepts connections from one site to another, and forwards them."""

    def __init__(self, listener: socket.socket, destination: Address, there: Link, back: Link) -> None:
        self.connections: dict[Connection, None] = {}
        self.capture: Callable[[], Captured | None] = lambda: None
        self._listener = listener
        self._destination = destination
        self._there = there
        self._back = back
        self._loop = asyncio.get_running_loop()
        self._loop.add_reader(listener, self._accept)

    def _accept(self) -> None:
        client = accept(self._listener)
        if client is None:
            return
        prepare(client)
        connection = Connection(
            client, self._destination, self._there, self._back, self._forget, captured=self.capture()
        )
        self.connections[connection] = None

    def _forget(self, connection: Connection) -> None:
        self.connections.pop(connection, None)

    def close(self) -> None:
        self._loop.remove_reader(self._listener)
        self._listener.close()
        for connection in list(self.connections):
            connection.reset()


def prepare(end: socket.socket) -> None:
    end.setblocking(False)
    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    # Small, so that a slow or cut link soon blocks its sender.
    end.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SOCKET_BUFFER_BYTES)
    end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SOCKET_BUFFER_BYTES)


def _linger_zero(end: socket.socket) -> None:
    """Make a later `close` send RST."""
    end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


def messages_only(cut: CutKind | None) -> CutKind | None:
    """Return `cut` if its kind is "messages", or else None. Only that kind affects a connection during its setup."""
    return cut if cut == "messages" else None


def next_attempt_s(first_s: float, interval_s: float, now_s: float) -> float:
    """Return the time of the next attempt with exponential backoff.

    The first attempt was at `first_s`. The first pause is `interval_s`, and each later pause is twice as long.
    """
    at_s = first_s
    while at_s < now_s:
        at_s += interval_s
        interval_s *= 2
    return at_s
