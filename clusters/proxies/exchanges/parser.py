"""The interface of all parsers, ours and users'. docs/protocols.md describes how to write one."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping

from crosswind.clusters.proxies.exchanges.exchange import Side
from crosswind.clusters.proxies.exchanges.stream import Parsing, Stream


class Parser(ABC):
    """Both directions of one connection. Each connection gets its own object, made without arguments.

    A parser reads from a `Stream`, and fills in the `Exchange` of each message.
    If it raises, the bytes still pass, and the rest of the connection has no names.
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
