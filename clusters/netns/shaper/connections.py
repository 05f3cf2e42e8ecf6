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
    """The TCP sockets of one network namespace."""

    def __init__(self, namespace: Namespace) -> None:
        self._channel = namespace.raw_socket(socket.AF_NETLINK, NETLINK_SOCK_DIAG)
        self._listening_ports: set[int] = set()
        self._listed_s = 0.0

    def listens(self, port: int) -> bool:
        """Return whether a socket listens on this port. An unknown port refreshes the list, but not too often."""
        if port not in self._listening_ports and time.monotonic() > self._listed_s + LISTENERS_FRESH_S:
            self._listening_ports = {sock["idiag_sport"] for sock in self._sockets(diag.SS_LISTEN)}
            self._listed_s = time.monotonic()
        return port in self._listening_ports

    def to_port(self, port: int) -> list[int]:
        """Return the remote port of each established connection to the local port `port`."""
        return [
            sock["idiag_dport"] for sock in self._sockets(diag.SS_ESTABLISHED) if sock["idiag_sport"] == port
        ]

    def reset(
        self, peers: Collection[str], spared: Collection[tuple[int, int]] = ()
    ) -> Iterator[tuple[str, int]]:
        """Reset the TCP connections to the addresses in `peers`, except those whose pair of ports is in `spared`.

        For each connection, yield the peer's address and the milliseconds since the peer last sent data.
        """
        for sock in list(self._sockets(diag.SS_ESTABLISHED)):
            if (sock["idiag_sport"], sock["idiag_dport"]) in spared:
                continue
            peer = sock["idiag_dst"].removeprefix("::ffff:")
            if peer in peers and self._destroy(sock):
                yield peer, sock.get_attr("INET_DIAG_INFO")["tcpi_last_data_recv"]

    def close(self) -> None:
        self._channel.close()

    def _sockets(self, state: int) -> Iterator[Any]:
        for family in (socket.AF_INET, socket.AF_INET6):  # Go and Java serve IPv4 from IPv6 sockets
            selector = {"idiag_states": 1 << state, "idiag_ext": WITH_TCP_INFO}
            for data in self._ask(diag.SOCK_DIAG_BY_FAMILY, NLM_F_DUMP, family, selector):
                sock = diag.inet_diag_msg(data)
                sock.decode()
                yield sock

    def _destroy(self, sock: Any) -> bool:
        """End a socket that `_sockets` has listed. Return False if it has been closed meanwhile."""
        family = sock["idiag_family"]
        selector = {name: sock[name] for name in ("idiag_sport", "idiag_dport", "idiag_if", "idiag_cookie")}
        for name in ("idiag_src", "idiag_dst"):  # The kernel takes an address as four words of 32 bits.
            selector[name] = struct.unpack("!4I", socket.inet_pton(family, sock[name]).ljust(16, b"\0"))
        try:
            self._ask(diag.SOCK_DESTROY, 0, family, selector)
        except OSError as error:
            if error.errno in (errno.ENOENT, errno.ESTALE):
                return False
            raise ClusterError(
                f"cannot reset a connection: {error.strerror}; it needs a kernel with CONFIG_INET_DIAG_DESTROY"
            ) from None
        return True

    def _ask(self, kind: int, flags: int, family: int, selector: dict[str, Any]) -> list[bytes]:
        fields = {"sdiag_family": family, "sdiag_protocol": socket.IPPROTO_TCP, **selector}
        return request(self._channel, encode(diag.inet_diag_req(), kind, flags, **fields))
