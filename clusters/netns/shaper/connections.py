"""Lists and destroys the TCP sockets in a network namespace, through the kernel's sock_diag interface."""

from __future__ import annotations

import errno
import socket
import struct
import time
from collections.abc import Collection, Iterator
from typing import Any

from pyroute2.netlink import NETLINK_SOCK_DIAG, NLM_F_DUMP, diag

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.netns.shaper.namespace import Namespace
from crosswind.clusters.netns.shaper.netlink import encode, request

WITH_TCP_INFO = 2
LISTENERS_FRESH_S = 0.2


class Connections:
    def __init__(self, namespace: Namespace) -> None:
        self._channel = namespace.raw_socket(socket.AF_NETLINK, NETLINK_SOCK_DIAG)
        self._listening: set[int] = set()
        self._listed_s = 0.0

    def listens(self, port: int) -> bool:
        if port not in self._listening and time.monotonic() > self._listed_s + LISTENERS_FRESH_S:
            self._listening = {found["idiag_sport"] for found in self._sockets(diag.SS_LISTEN)}
            self._listed_s = time.monotonic()
        return port in self._listening

    def to_port(self, port: int) -> list[int]:
        """Return the remote port of each established connection to the local port `port`."""
        return [it["idiag_dport"] for it in self._sockets(diag.SS_ESTABLISHED) if it["idiag_sport"] == port]

    def reset(
        self, peers: Collection[str], spared: Collection[tuple[int, int]] = ()
    ) -> Iterator[tuple[str, int]]:
        """Reset the TCP connections to the addresses in `peers`, except those whose pair of ports is in `spared`.

        For each connection, yield the peer's address and the milliseconds since the peer last sent data.
        """
        for found in list(self._sockets(diag.SS_ESTABLISHED)):
            if (found["idiag_sport"], found["idiag_dport"]) in spared:
                continue
            peer = found["idiag_dst"].removeprefix("::ffff:")
            if peer in peers and self._destroy(found):
                yield peer, found.get_attr("INET_DIAG_INFO")["tcpi_last_data_recv"]

    def close(self) -> None:
        self._channel.close()

    def _sockets(self, state: int) -> Iterator[Any]:
        for family in (socket.AF_INET, socket.AF_INET6):  # Go and Java serve IPv4 from IPv6 sockets
            which = {"idiag_states": 1 << state, "idiag_ext": WITH_TCP_INFO}
            for data in self._ask(diag.SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, family, which):
                found = diag.inet_diag_msg(data)
                found.decode()
                yield found

    def _destroy(self, found: Any) -> bool:
        """End a socket; return False if it has been closed meanwhile."""
        family = found["idiag_family"]
        which = {name: found[name] for name in ("idiag_sport", "idiag_dport", "idiag_if", "idiag_cookie")}
        for name in ("idiag_src", "idiag_dst"):
            which[name] = struct.unpack("!4I", socket.inet_pton(family, found[name]).ljust(16, b"\0"))
        try:
            self._ask(diag.SOCK_DESTROY, 0, family, which)
        except OSError as error:
            if error.errno in (errno.ENOENT, errno.ESTALE):
                return False
            raise ClusterError(
                f"cannot reset a connection: {error.strerror}; it needs a kernel with CONFIG_INET_DIAG_DESTROY"
            ) from None
        return True

    def _ask(self, kind: int, flags: int, family: int, which: dict[str, Any]) -> list[bytes]:
        fields = {"sdiag_family": family, "sdiag_protocol": socket.IPPROTO_TCP, **which}
        return request(self._channel, encode(diag.inet_diag_req(), kind, flags, **fields))
