"""Creates sockets in the network namespace of a node or of the clients."""

from __future__ import annotations

import ctypes
import os
import socket
from pathlib import Path

from crosswind.clusters.netns.ends import End

CLONE_NEWNET = 0x40000000
OWN = Path("/proc/thread-self/ns/net")
_LIBC = ctypes.CDLL(None, use_errno=True)


class Namespace:
    """An open network namespace. Opening raises FileNotFoundError or ProcessLookupError if its process has exited."""

    def __init__(self, end: End) -> None:
        self._file = Path(end.namespace).open("rb", buffering=0)  # noqa: SIM115
        if end.container and end.container not in (Path(end.namespace).parents[1] / "cgroup").read_text():
            self.close()
            raise ProcessLookupError("the container's pid now belongs to another process")

    def raw_socket(self, family: int, protocol: int) -> socket.socket:
        """Return a non-blocking raw socket, which stays in this namespace when the process enters another."""
        is_here = os.path.samestat(os.fstat(self._file.fileno()), OWN.stat())  # staying needs no SYS_ADMIN
        if not is_here and _LIBC.setns(self._file.fileno(), CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        return socket.socket(family, socket.SOCK_RAW | socket.SOCK_NONBLOCK, protocol)

    def close(self) -> None:
        self._file.close()
