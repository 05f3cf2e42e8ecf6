"""The interface of built-in and user-defined parsers. docs/reference/protocols.md describes how to write a parser."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping

from crosswind.clusters.proxies.exchanges.exchange import Side
from crosswind.clusters.proxies.exchanges.stream import Parsing, Stream


class Parser(ABC):
    """The base class for a protocol of your own, which gives its exchanges names.

    Each connection gets an object, made without arguments, that reads both directions.

    A parser reads from a `Stream`, and fills in the `Exchange` of each message.
    If it raises, the bytes still pass, and the rest of the connection has no names.

        class Lines(crosswind.Parser):
            def requests(self, stream):
                while True:
                    exchange = yield from stream.begin("lines")
                    exchange.name = (yield from stream.line()).split()[0].decode()
                    exchange.one_way = True

            def replies(self, stream): ...

    The stream's methods that wait are called with `yield from`:

    - `begin(protocol)` waits for the next message, and returns a new exchange for it.
    - `read(size, keep=256)` and `line(keep=256)` read that many bytes, or a line, and return the first `keep`.
    - `peek(most)` returns at least one byte, without reading it.
    - `answer(exchange)` does not wait. It makes the current message the reply to a request. `InFlight` keeps
      requests in order, and `ById` by a number.

    An exchange has these attributes:

    name, outcome: the same each time the application does the same thing. For a message that the server sends by
              itself, set both, with the outcome "pushed"
    routine:  it does none of the application's work
    one_way:  it gets no reply. Set its name only after its last byte
    harmless: the protocol guarantees that the server has changed nothing, so `explore` skips such a poll's repeats
    refusal:  a transient error with which the server does not act. `Replace(name, reply, request)` sends the
              server `request` instead, and replaces its answer
    failure:  a transient error after the server has acted: `Replace(name, reply)`

    If the role has ports with other protocols, add the static method `recognises`. The attribute
    `requires = {"module": "pip install …"}` names the libraries that the parser imports when it is made.
    """

    # {a module that the parser imports when it is made: how to install it}
    requires: Mapping[str, str] = {}
    # Whether a release knew this protocol only by turns. Trial lines with `turn` then keep their meaning.
    was_turns = False

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        """Tell whether a connection that starts with these bytes has this protocol. None: more bytes are needed.

        side: "reply" if the server speaks first
        """
        return True

    @abstractmethod
    def requests(self, stream: Stream) -> Parsing[None]:
        """Read what the caller sends, for ever."""

    @abstractmethod
    def replies(self, stream: Stream) -> Parsing[None]:
        """Read what the server sends, for ever."""


def starts_with(first: bytes, expected: bytes) -> bool | None:
    """Tell whether a connection starts with the expected bytes. Return None if more bytes are needed."""
    if first.startswith(expected):
        return True
    if expected.startswith(first):
        return None
    return False
