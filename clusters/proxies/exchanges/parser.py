"""The interface of all parsers, ours and users'. docs/protocols.md describes how to write one."""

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
    """Tell whether a connection starts with the expected bytes, or return None if it still may."""
    return first.startswith(expected) or (None if expected.startswith(first) else False)
