"""The proxy's two ends of one TLS connection, without any I/O."""

from __future__ import annotations

import contextlib
import ssl
from functools import lru_cache
from weakref import WeakSet

READ_BYTES = 64 * 1024
_HANDSHAKE = 22
_CERTIFICATE_REQUEST = 13
# The connections whose servers have asked for a client certificate.
_ASKED: WeakSet[ssl.SSLObject] = WeakSet()


class End:
    """One endpoint of a TLS connection. Its methods raise ssl.SSLError.

    is_ready:   whether the handshake is complete
    has_closed: whether the peer has sent close_notify
    """

    def __init__(self, context: ssl.SSLContext, server_name: str | None = None) -> None:
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        is_server = context.protocol == ssl.PROTOCOL_TLS_SERVER
        self.tls = context.wrap_bio(self._incoming, self._outgoing, is_server, server_name)
        self.is_ready = False
        self.has_closed = False
        self._is_closing = False

    @property
    def was_asked(self) -> bool:
        """Tell whether the peer has asked for a client certificate."""
        return self.tls in _ASKED

    def receive(self, data: bytes) -> None:
        """Store bytes received from the peer, and continue the handshake if it is not complete."""
        self._incoming.write(data)
        if not self.is_ready:
            with contextlib.suppress(ssl.SSLWantReadError):
                self.tls.do_handshake()
                self.is_ready = True

    def decrypt(self) -> bytes:
        """Return the plain text that has arrived."""
        parts = []
        try:
            while part := self.tls.read(READ_BYTES):
                parts.append(part)
            self.has_closed = True
        except ssl.SSLZeroReturnError:
            self.has_closed = True
        except ssl.SSLWantReadError:
            pass
        return b"".join(parts)

    def encrypt(self, text: bytes = b"", *, close: bool = False) -> bytes:
        """Encrypt `text`, and return it with all other pending TLS output. If `close`, append a close_notify."""
        with contextlib.suppress(ssl.SSLError):  # the connection has failed, and is being reset
            if text and not self._is_closing:
                self.tls.write(text)
            if close and not self._is_closing:
                self._is_closing = True
                self.tls.unwrap()
        return self._outgoing.read()


@lru_cache(64)
def client_context(protocols: tuple[str, ...], *, verifies: bool) -> ssl.SSLContext:
    """Return the SSL context for the proxy's connections to a server. `protocols` are offered through ALPN."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if verifies:
        context.load_default_certs()
    else:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    if protocols:
        context.set_alpn_protocols(protocols)
    # No public interface shows a CertificateRequest.
    context._msg_callback = _note_request  # type: ignore[attr-defined]
    return context


def _note_request(
    tls: ssl.SSLObject, direction: str, version: int, content_type: int, message_type: int, data: bytes
) -> None:
    if (content_type, message_type) == (_HANDSHAKE, _CERTIFICATE_REQUEST):
        _ASKED.add(tls)
