"""A parser for SMTP (RFC 5321), with pipelining and BDAT. It also reads each mail that the server accepts."""

from __future__ import annotations

import re

from crosswind.clusters.proxies.exchanges import mails
from crosswind.clusters.proxies.exchanges.errors import Replace
from crosswind.clusters.proxies.exchanges.exchange import Side
from crosswind.clusters.proxies.exchanges.parser import Parser, starts_with
from crosswind.clusters.proxies.exchanges.stream import InFlight, Parsing, Stream, Unreadable

_ROUTINE = ("EHLO", "HELO", "AUTH", "STARTTLS", "NOOP", "RSET", "QUIT", "VRFY", "HELP")
_ENVELOPE = ("MAIL", "RCPT", "DATA", "BDAT")
_MESSAGE = "send mail"
# The codes with which the server asks for the text of a mail, and for the next step of an AUTH.
_START_MAIL_INPUT = b"354"
_AUTH_CHALLENGE = b"334"
# The first byte of a TLS handshake.
_TLS_HANDSHAKE = b"\x16"
# A server may answer any command so. Both sides then close the connection.
_CLOSING = Replace(
    "421 Service not available", b"421 4.3.2 Service not available, closing transmission channel\r\n"
)


class Smtp(Parser):
    was_turns = True

    def __init__(self) -> None:
        self._in_flight: InFlight[bytearray] = InFlight()  # with the command or the mail
        self._last_code = b""  # of the last reply, which says what the client sends next

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        return side == "reply" and starts_with(first, b"220")

    def requests(self, stream: Stream) -> Parsing[None]:
        # The parts of a mail that BDAT commands have sent so far.
        chunks = bytearray()
        while True:
            exchange = yield from stream.begin("smtp")
            # The code of the server's last reply says whether a command, a mail or credentials come next. The code is
            # cleared, because it says nothing about the messages after that.
            last_code = self._last_code
            self._last_code = b""
            is_alone = not self._in_flight
            # `replies` gets this buffer, which is filled below with the command or the mail.
            data = bytearray()
            self._in_flight.add(exchange, data)
            if last_code == _START_MAIL_INPUT:
                exchange.name = _MESSAGE
                exchange.refusal = _CLOSING
                yield from _read_mail(stream, data)
                continue

            line = yield from stream.line()
            command, *arguments = line.decode("latin-1").upper().split(" ")
            if last_code == _AUTH_CHALLENGE:  # the line has credentials, and no command
                command = "AUTH"
            if command not in (*_ROUTINE, *_ENVELOPE):  # It may be FTP, which has the same greeting as SMTP.
                raise Unreadable
            is_last_chunk = command == "BDAT" and "LAST" in arguments
            exchange.name = _MESSAGE if is_last_chunk else command
            exchange.routine = command in _ROUTINE
            # The proxy itself sends the injected error, so no earlier command may still be waiting for its reply.
            exchange.refusal = _CLOSING if is_alone and not exchange.routine else None

            if command == "BDAT":
                if not (arguments and arguments[0].isdecimal()):
                    raise Unreadable
                chunks += yield from stream.read(int(arguments[0]), keep=mails.MOST_BYTES - len(chunks))
                if is_last_chunk:
                    data += chunks
            else:
                data += line
                chunks.clear()
            if command == "STARTTLS":
                # End this request now. If the server agrees, the caller's next bytes are a TLS handshake.
                stream.cut()
                if (yield from stream.peek(1)) == _TLS_HANDSHAKE:
                    raise Unreadable("tls")

    def replies(self, stream: Stream) -> Parsing[None]:
        """Read the server's replies and set their outcomes. Attach each accepted mail to its exchange."""
        # The recipients that the server has accepted for the current mail.
        recipients: list[str] = []
        while True:
            exchange = yield from stream.begin("smtp")
            data = None  # The command or mail that this reply answers; None if no request is waiting.
            if self._in_flight:
                exchange, data = self._in_flight.popleft()
                stream.answer(exchange)

            # A hyphen after the code means that the reply has another line.
            line = yield from stream.line()
            while line[3:4] == b"-":
                line = yield from stream.line()
            if not re.match(rb"[2-5]\d\d", line):
                raise Unreadable
            self._last_code = line[:3]
            is_accepted = line.startswith(b"2")

            if data is None:
                exchange.name = "notice"
                exchange.outcome = "pushed"
                exchange.routine = True
                continue
            exchange.outcome = self._last_code.decode()
            exchange.harmless = exchange.name != _MESSAGE
            if is_accepted and exchange.name == "MAIL":
                recipients = []
            elif is_accepted and exchange.name == "RCPT":
                # Take the address from "RCPT TO:<address>", if there is one.
                recipients += re.findall(r": *<?([^\s>]*)", data.decode(errors="replace"))[:1]
            elif is_accepted and exchange.name == _MESSAGE:
                exchange.mail = mails.row_of(recipients, bytes(data))


def _read_mail(stream: Stream, mail: bytearray) -> Parsing[None]:
    """Read the lines after a DATA command into `mail`. A line with only a dot ends them."""
    while True:
        line = yield from stream.line(mails.MAX_LINE_BYTES)
        if line == b".":
            return
        # The client has put another dot before each line that starts with one.
        mail += (line.removeprefix(b".") + b"\n")[: mails.MOST_BYTES - len(mail)]
