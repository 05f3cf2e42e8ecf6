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
# A server may answer any command so. Both sides then close the connection.
_CLOSING = Replace(
    "421 Service not available", b"421 4.3.2 Service not available, closing transmission channel\r\n"
)
_MOST_LINE_BYTES = 2**20


class Smtp(Parser):
    was_turns = True

    def __init__(self) -> None:
        self._in_flight: InFlight[bytearray] = InFlight()  # with the command or the mail
        self._code = b""  # of the last reply, which says what the client sends next

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        return side == "reply" and starts_with(first, b"220")

    def requests(self, stream: Stream) -> Parsing[None]:
        chunks = bytearray()
        while True:
            exchange = yield from stream.begin("smtp")
            code = self._code
            self._code = b""
            is_alone = not self._in_flight
            self._in_flight.add(exchange, data := bytearray())
            if code == b"354":
                exchange.name = _MESSAGE
                exchange.refusal = _CLOSING
                while (line := (yield from stream.line(_MOST_LINE_BYTES))) != b".":
                    data += (line.removeprefix(b".") + b"\n")[: mails.MOST_BYTES - len(data)]
                continue
            line = yield from stream.line()
            verb, *words = ["AUTH"] if code == b"334" else line.decode("latin-1").upper().split(" ")
            if verb not in (*_ROUTINE, *_ENVELOPE):  # FTP has the same greeting
                raise Unreadable
            exchange.name = _MESSAGE if verb == "BDAT" and "LAST" in words else verb
            exchange.routine = verb in _ROUTINE
            exchange.refusal = _CLOSING if is_alone and not exchange.routine else None
            if verb == "BDAT":
                if not (words and words[0].isdecimal()):
                    raise Unreadable
                chunks += yield from stream.read(int(words[0]), mails.MOST_BYTES - len(chunks))
                data += chunks if exchange.name == _MESSAGE else b""
            else:
                data += line
                chunks.clear()
            if verb == "STARTTLS":
                stream.cut()
                if (yield from stream.peek(1)) == b"\x16":
                    raise Unreadable("tls")

    def replies(self, stream: Stream) -> Parsing[None]:
        recipients: list[str] = []
        while True:
            exchange = yield from stream.begin("smtp")
            data = None
            if self._in_flight:
                exchange, data = self._in_flight.popleft()
                stream.answer(exchange)
            while (line := (yield from stream.line()))[3:4] == b"-":
                pass
            if not re.match(rb"[2-5]\d\d", line):
                raise Unreadable
            self._code, is_accepted = line[:3], line.startswith(b"2")
            if data is None:
                exchange.name = "notice"
                exchange.outcome = "pushed"
                exchange.routine = True
                continue
            exchange.outcome = self._code.decode()
            exchange.harmless = exchange.name != _MESSAGE
            if is_accepted and exchange.name == "MAIL":
                recipients = []
            elif is_accepted and exchange.name == "RCPT":
                recipients += re.findall(r": *<?([^\s>]*)", data.decode(errors="replace"))[:1]
            elif is_accepted and exchange.name == _MESSAGE:
                exchange.mail = mails.row_of(recipients, bytes(data))
