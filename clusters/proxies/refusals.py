"""Detects that a server rejects a peer because of the peer's address. Some servers trust only 127.0.0.1 by default."""

from __future__ import annotations

# The most bytes that are kept for a second attempt.
KEPT_BYTES = 256 * 1024
# PostgreSQL declines encryption; the caller then begins anew, in plain text.
_PLAIN_TEXT = b"N"
_MYSQL_HOST_NOT_PRIVILEGED = b"\xff" + (1130).to_bytes(2, "little")


class Opening:
    """The start of a connection from `host`, up to the server's first answer.

    sent: the caller's bytes so far, which a second attempt must send again
    """

    def __init__(self, host: str) -> None:
        self._host = host.encode()
        self._can_retry = True
        self.sent = bytearray()

    def note(self, request: bytes) -> None:
        self._can_retry &= len(self.sent) < KEPT_BYTES
        if self._can_retry:
            self.sent += request

    def is_refused(self, answer: bytes) -> bool:
        """Tell whether the server's next bytes refuse our address. Any other answer normally ends the opening."""
        by_redis = answer.startswith(b"-DENIED ")  # in protected mode
        # PostgreSQL gives the error 28000 with our address if pg_hba.conf has no entry for it.
        by_postgres = answer.startswith(b"E") and b"\0C28000\0" in answer and self._host in answer
        by_mysql = answer[4:7] == _MYSQL_HOST_NOT_PRIVILEGED  # after the packet's header
        if self._can_retry and (by_redis or by_postgres or by_mysql):
            return True
        if answer != _PLAIN_TEXT:
            self._can_retry = False
        self.sent.clear()
        return False
