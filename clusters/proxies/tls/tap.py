"""A tap that terminates TLS. It decrypts each direction, applies faults as any tap does, and encrypts the result.

The proxy completes its handshake with the server first, because the caller must get the protocol that the server
chooses.
"""

from __future__ import annotations

import ssl
import time
from collections.abc import Callable

from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.proxies.exchanges.exchange import Exchange, Piece
from crosswind.clusters.proxies.taps import Tap, Taps, Wire
from crosswind.clusters.proxies.tls import problems
from crosswind.clusters.proxies.tls.decryptor import Decryptor
from crosswind.clusters.proxies.tls.ends import End
from crosswind.clusters.proxies.tls.hello import Hello, NoHello, read_hello
from crosswind.clusters.proxies.traps import Fate, Side

# A caller that closes so soon after the certificate, and has sent nothing, may have refused it.
REFUSES_WITHIN_S = 3.0
# PostgreSQL's SSLRequest and GSSENCRequest. The server answers each with one byte.
_POSTGRES_REQUESTS = (bytes.fromhex("0000000804d2162f"), bytes.fromhex("0000000804d21630"))
# MySQL's SSLRequest is packet 1, of 32 bytes. A login is longer.
_MYSQL_REQUEST = b"\x20\0\0\x01"
_MYSQL_REQUEST_BYTES = 36
# The mechanism in PostgreSQL's SASLInitialResponse, after its type and length.
_BINDING = b"SCRAM-SHA-256-PLUS\0"
# A server may answer so when a health check connects and closes.
_ALERT = b"\x15\x03"
# How much a caller may send before the proxy's handshake with the server is complete.
_MAX_OPENING_BYTES = 2**20
_OTHER: dict[Side, Side] = {"request": "reply", "reply": "request"}

Sifted = tuple[bytes, Fate | None]


class DecryptingTap(Tap):
    """The tap on one connection of a decrypted link. If the caller does not start TLS, it acts as an ordinary tap.

    A side is a direction: "request" goes from the caller to the server, and "reply" goes back. `_ends[side]` is the
    TLS end that receives the bytes of that direction. Its `encrypt()` without text returns the bytes that TLS itself
    has to send, such as those of the handshake.

    Each step returns (the bytes to forward, the fate). The fate is what then happens to the connection, such as
    "reset" or "hold". It is None if nothing happens.
    """

    def __init__(
        self, decryptor: Decryptor, taps: Taps, link: Pair, reset: Callable[[], None], wire: Wire
    ) -> None:
        super().__init__(taps, link, reset, self)
        self._decryptor = decryptor
        self._encrypted_wire = wire
        # The method that handles the next bytes. Each step of the connection sets the following one.
        self._step: Callable[[Side, bytes], Sifted] = self._open
        self._opening = b""  # the caller's bytes, until the server has shaken hands
        self._hello = Hello("", ())
        self._has_greeted = False  # whether the server has spoken first, as MySQL does
        self._awaits_postgres_answer = False
        # {side: the end at which its bytes arrive}
        self._ends: dict[Side, End] = {}

    def sift(self, side: Side, data: bytes) -> Sifted:
        return self._step(side, data)

    def end(self) -> None:
        if not self._has_ended:
            self._note_doubt()
        super().end()

    # The wire of the tap within.

    def send(self, side: Side, data: bytes) -> None:
        self._encrypted_wire.send(side, self._ends[_OTHER[side]].encrypt(data) if self._ends else data)

    def resume(self, side: Side, data: bytes, fate: Fate | None) -> None:
        self._encrypted_wire.resume(side, self._encrypt(side, data, fate) if self._ends else data, fate)

    # The steps of a connection.

    def _open(self, side: Side, data: bytes) -> Sifted:
        """Handle the bytes of a connection up to the caller's ClientHello.

        The messages with which PostgreSQL and MySQL switch to TLS are forwarded, but the parsers do not see them.
        """
        if side == "reply":
            # PostgreSQL's answer to a request for TLS, and a TLS alert, are no part of the application's protocol.
            if self._awaits_postgres_answer or data.startswith(_ALERT):
                self._awaits_postgres_answer = False
                return data, None
            self._has_greeted = True
            return super().sift(side, data)

        data = self._opening + data
        self._opening = b""
        mysql_request = b""
        if data in _POSTGRES_REQUESTS:
            self._awaits_postgres_answer = True
            return data, None
        if self._has_greeted and data.startswith(_MYSQL_REQUEST):
            mysql_request = data[:_MYSQL_REQUEST_BYTES]
            data = data[_MYSQL_REQUEST_BYTES:]
        try:
            hello = read_hello(data)
        except NoHello:  # the caller does not use TLS
            self._step = super().sift
            return self._step(side, mysql_request + data)
        if hello is None:  # The hello is incomplete, so keep the bytes until more have come.
            self._opening = mysql_request + data
            return b"", None

        # Keep the caller's hello for later, and send the server a hello of our own.
        self._step = self._greet_server
        self._opening = data
        self._hello = hello
        server = self._decryptor.to_server(self.server, hello)
        self._ends["reply"] = server  # `_ends` has the TLS end at which each side's bytes arrive.
        # Register this connection in `unused`, which holds the connections that have had no request yet. The value is
        # the time at which the caller got our certificate. It is None until `_greet_server` sends the certificate.
        self._decryptor.unused[self] = None
        server.receive(b"")  # this starts the handshake
        return mysql_request + server.encrypt(), None

    def _greet_server(self, side: Side, data: bytes) -> Sifted:
        """Continue the handshake with the server. When it is complete, begin the one with the caller."""
        server = self._ends["reply"]
        if side == "request":
            # The caller's bytes wait for its own handshake. If there are too many, reset without a message.
            self._opening += data
            return (b"", None) if len(self._opening) < _MAX_OPENING_BYTES else self._fail("")
        try:
            server.receive(data)
        except ssl.SSLError as error:
            # `was_asked` tells whether the server has asked for a client certificate.
            return self._fail(problems.with_server(self._link, error, was_asked=server.was_asked))
        if not server.is_ready:
            # Send the server the next message of the handshake.
            self._encrypted_wire.send("request", server.encrypt())
            return b"", None
        # The server's part of the handshake is done. We keep back our last message to the server for now, so that the
        # server cannot close the connection before the caller has finished its own handshake.
        self._ends["request"] = self._decryptor.to_caller(self.server, self._hello, server)
        self._step = self._greet_caller
        # Note when the caller gets our certificate. If it closes soon after, it may have refused the certificate.
        self._decryptor.unused[self] = time.monotonic()
        return self._greet_caller("request", self._opening)

    def _greet_caller(self, side: Side, data: bytes) -> Sifted:
        """Continue the handshake with the caller. When it is complete, relay what both sides have sent so far."""
        caller = self._ends["request"]
        try:
            self._ends[side].receive(data)
        except ssl.SSLError as error:
            return self._fail(problems.with_caller(self._link, error))
        # Send the caller the next message of the handshake.
        self._encrypted_wire.send("reply", caller.encrypt())
        if not caller.is_ready:
            return b"", None

        self._step = self._relay
        # With no new bytes, `_relay` passes on what the TLS end has already received.
        for_server, fate = self._relay("request", b"")
        if fate:
            return for_server, fate
        # Send these bytes now instead of returning them, because relaying the replies may cause more bytes for the
        # server, which must come later.
        self._encrypted_wire.send("request", for_server)
        # Relay what the server has sent meanwhile. Unlike `send`, `resume` also carries out a fate.
        self._encrypted_wire.resume("reply", *self._relay("reply", b""))
        return b"", None

    def _relay(self, side: Side, data: bytes) -> Sifted:
        """Decrypt the bytes of one side, apply the faults, and encrypt the result for the other side."""
        source = self._ends[side]
        try:
            source.receive(data)
            text = source.decrypt()
        except ssl.SSLError as error:
            needs_certificate = side == "reply" and "CERTIFICATE" in str(error.reason)
            return self._fail(problems.CLIENT_CERTIFICATE if needs_certificate else "")
        if answer := source.encrypt():
            # TLS itself may have to answer the sender, for example after a KeyUpdate.
            self._encrypted_wire.send(_OTHER[side], answer)

        if side == "request" and text:
            # A PostgreSQL login that is bound to the server's certificate cannot work with ours. Its message has the
            # kind "p" and a small length (4 bytes), and then names the mechanism.
            binds_channel = text.startswith(b"p\0\0") and text.startswith(_BINDING, 5)
            if binds_channel:
                return self._fail(problems.CHANNEL_BINDING)
            self._decryptor.unused.pop(self, None)
            self._decryptor.working.add(self._link)

        if text:
            passed, fate = super().sift(side, text)
        else:
            # No whole record has arrived yet. A direction that a fault holds must stay held.
            passed = b""
            fate = "hold" if side in self._held else None
        if side == "request" and source.has_closed:
            self.end()
        return self._encrypt(side, passed, fate), fate

    def _encrypt(self, side: Side, text: bytes, fate: Fate | None) -> bytes:
        """Encrypt text for the receiver. Append the sender's close_notify, if any, unless a fault holds it back."""
        closes = self._ends[side].has_closed and not fate and not self._is_hit
        return self._ends[_OTHER[side]].encrypt(text, close=closes)

    # Failures.

    def _fail(self, problem: str) -> Sifted:
        """Reset the connection, and ignore its further bytes. Record `problem` for the link unless it is ""."""
        if problem:
            self._decryptor.failed.setdefault(self._link, problem)
        self._decryptor.unused.pop(self, None)
        self._step = lambda side, data: (b"", None)
        return b"", "reset"

    def _note_doubt(self) -> None:
        """Record a warning if the way the connection ended suggests that a peer refused the proxy without an alert."""
        server = self._ends.get("reply")
        certificate_sent_s = self._decryptor.unused.pop(self, None)
        if server and server.was_asked and not server.is_ready:
            doubt = problems.CLIENT_CERTIFICATE
        elif certificate_sent_s and time.monotonic() - certificate_sent_s < REFUSES_WITHIN_S:
            doubt = problems.closed(self._link)
        else:
            return
        self._decryptor.doubted.setdefault(self._link, doubt)
        unused = Exchange("tls", "unused TLS connection", routine=True, problem=doubt)
        self._taps.note(self._link, Piece(b"", "request", unused, unused.name, names=True), "request")
