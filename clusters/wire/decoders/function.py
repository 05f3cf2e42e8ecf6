"""Decodes any format with a user's function, which reads one message as if from a file."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from crosswind.clusters.wire.decoders.call import Call, Unreadable, check_size
from crosswind.system.raft import Readable


class _Incomplete(BaseException):
    """Ends the function if bytes are missing. It is no Exception, so that the function does not catch it."""


class _Input:
    """The unread bytes of one direction."""

    def __init__(self, is_reply: bool) -> None:
        self.is_reply = is_reply
        self._buffer = bytearray()
        self._position = 0

    def read(self, size: int) -> bytes:
        if size < 0:
            raise ValueError("read needs a size that is not negative")
        end = self._position + size
        check_size(end)
        if end > len(self._buffer):
            raise _Incomplete
        self._position = end
        return bytes(self._buffer[end - size : end])

    def readline(self) -> bytes:
        newline = self._buffer.find(b"\n", self._position)
        if newline < 0:
            check_size(len(self._buffer))
            raise _Incomplete
        return self.read(newline + 1 - self._position)

    def feed(self, data: bytes, decode: Callable[[Readable], object]) -> Iterator[object]:
        """Yield what `decode` returns for each message that is now complete."""
        self._buffer += data
        while self._buffer:
            self._position = 0
            try:
                result = decode(self)
            except _Incomplete:
                return
            except Exception as error:
                raise Unreadable(f"`decode` raised {type(error).__name__}: {error!s:.100}") from None
            if not self._position:
                raise Unreadable("`decode` read nothing; expected it to read one message")
            del self._buffer[: self._position]
            yield result


class ByFunction:
    """The decoder of one connection, which counts as one stream."""

    def __init__(self, decode: Callable[[Readable], object]) -> None:
        self._decode = decode
        self._inputs = (_Input(False), _Input(True))

    def feed(self, is_reply: bool, data: bytes) -> Iterator[Call]:
        for fields in self._inputs[is_reply].feed(data, self._decode):
            if isinstance(fields, Mapping):
                yield Call("", 0, fields, is_stream=True, has_schema=False)
            elif fields is None:
                yield Call("", 0, is_stream=True, is_dropped=True)
            else:
                raise Unreadable(f"`decode` returned a {type(fields).__name__}; expected a dict or None")
