"""The shared state of a cluster's decrypted connections: the authority, the servers' names, and errors."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Mapping

from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.proxies.tls.authority import Authority, names_in
from crosswind.clusters.proxies.tls.ends import End, client_context
from crosswind.clusters.proxies.tls.hello import Hello

# How long a caller's end may take to cross its link.
CLOSING_S = 0.3


class Decryptor:
    """The state of all decrypted links.

    dialled: {server: the address at which callers reach it}
    remote:  {server on another machine: the name that its certificate must have}
    failed:  {link: the reason why it cannot be decrypted}
    doubted: {link: a suspected reason for a failure}. Such a link counts as failed unless it is also in `working`
    unused:  {connection that has had no request yet: the time when its caller received the certificate, or None}
    """

    def __init__(self, dialled: Mapping[str, str], remote: Mapping[str, str]) -> None:
        self._dialled = dialled
        self._remote = remote
        self.authority = Authority()
        self.failed: dict[Pair, str] = {}
        self.doubted: dict[Pair, str] = {}
        self.working: set[Pair] = set()
        self.unused: dict[object, float | None] = {}

    def to_server(self, server: str, hello: Hello) -> End:
        """Return the TLS end that faces the server. It offers the server name and protocols of the caller's hello."""
        context = client_context(hello.protocols, verifies=server in self._remote)
        with contextlib.suppress(ValueError, TypeError):  # the caller's name is no host name
            return End(context, self._remote.get(server) or hello.server_name or None)
        return End(context, self._remote.get(server))

    def to_caller(self, server: str, hello: Hello, real: End) -> End:
        """Return the TLS endpoint that faces the caller. It imitates the real server's handshake with the proxy."""
        names = [self._dialled[server], hello.server_name, *names_in(real.tls.getpeercert(True) or b"")]
        protocol = real.tls.selected_alpn_protocol()
        return End(self.authority.context(tuple(dict.fromkeys(names)), protocol, real.was_asked))

    async def problem(self) -> tuple[Pair, str] | None:
        """Return a link that cannot be decrypted and the reason, or None.

        This first waits briefly for unused connections, since a caller may be about to close one.
        """
        deadline_s = time.monotonic() + CLOSING_S
        while self.unused and time.monotonic() < deadline_s:
            await asyncio.sleep(0.01)
        if self.failed:
            return next(iter(self.failed.items()))
        for link, reason in self.doubted.items():
            if link not in self.working:
                return link, reason
        return None
