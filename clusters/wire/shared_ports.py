"""Tells Raft's connections from the others on a port whose callers first send a prefix that chooses the protocol."""

from __future__ import annotations

from typing import NamedTuple

from crosswind._raft_messages import Gap

# Before its first election, a system opens few connections.
_MAX_UNEXPLAINED = 1000


class UnknownConnection(NamedTuple):
    """A connection in an unknown format, and the gap that it is unless it belongs to another protocol."""

    port: int
    first_bytes: bytes
    gap: Gap


class SharedPorts:
    """The prefixes of Raft's connections. Other protocols may be used before the first of these shows the prefix."""

    def __init__(self) -> None:
        self._prefixes: dict[int, bytes] = {}
        self._unexplained: dict[int, UnknownConnection] = {}

    @property
    def gaps(self) -> list[Gap]:
        return [unknown.gap for unknown in self._unexplained.values()]

    @property
    def is_full(self) -> bool:
        return len(self._unexplained) >= _MAX_UNEXPLAINED

    @property
    def awaits_prefix(self) -> bool:
        """Return whether there are unknown connections, and each begins with what may be a protocol's number."""
        starts = [unknown.first_bytes[0] for unknown in self._unexplained.values()]
        return bool(starts) and all(0 < start < 10 for start in starts)

    def note_raft(self, connection: int, port: int, prefix: bytes) -> None:
        self._unexplained.pop(connection, None)
        if port not in self._prefixes:
            self._prefixes[port] = prefix
            self._unexplained = {
                number: unknown for number, unknown in self._unexplained.items() if self._may_be_raft(unknown)
            }

    def note_unknown(self, connection: int, unknown: UnknownConnection) -> None:
        if self._may_be_raft(unknown):
            self._unexplained[connection] = unknown

    def describe(self) -> list[str]:
        return [
            f"not Raft's: unknown formats on port {port} that do not begin with 0x{prefix.hex()}"
            for port, prefix in self._prefixes.items()
        ]

    def _may_be_raft(self, unknown: UnknownConnection) -> bool:
        prefix = self._prefixes.get(unknown.port, b"")
        return unknown.first_bytes.startswith(prefix) and unknown.first_bytes != prefix
