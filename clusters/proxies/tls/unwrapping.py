"""Ends a caller's TLS in front of a proxy, for a server that speaks plain text."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
import tempfile


def context_of(certificate: str) -> ssl.SSLContext:
    """Return a server's context for a key and its certificate in PEM."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.NamedTemporaryFile("w") as file:  # `ssl` takes only paths
        print(certificate, file=file, flush=True)
        context.load_cert_chain(file.name)
    return context


async def unwrap(caller: socket.socket, plain: socket.socket, context: ssl.SSLContext) -> bool:
    """Speak TLS with `caller`, and copy the plain text to and from `plain` until either side ends.

    Return False if the caller refuses the handshake. A connection that merely breaks is no refusal, and gives True.
    """
    loop = asyncio.get_running_loop()
    requests = asyncio.StreamReader()
    replies, plain_writer = await asyncio.open_connection(sock=plain)
    try:
        tls_transport, _ = await loop.connect_accepted_socket(
            lambda: asyncio.StreamReaderProtocol(requests), caller, ssl=context
        )
    except OSError as error:
        plain_writer.close()
        return not isinstance(error, ssl.SSLError)
    await asyncio.gather(_copy(requests, plain_writer.transport), _copy(replies, tls_transport))
    plain_writer.close()
    return True


async def _copy(source: asyncio.StreamReader, target: asyncio.WriteTransport) -> None:
    with contextlib.suppress(OSError):
        while data := await source.read(2**16):
            target.write(data)
        target.close()
        return
    target.abort()
