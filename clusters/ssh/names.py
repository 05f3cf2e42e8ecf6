"""Lets the clients, which run at the harness, resolve the names of nodes."""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

from crosswind.clusters.machine import namespaces

HOSTS = Path("/etc/hosts")


def own_mounts() -> bool:
    """Move this thread, and the threads that it starts later, into a new mount namespace. Return whether it worked."""
    try:
        namespaces.unshare(namespaces.MOUNTS)
    except OSError:
        return False
    return True


@contextlib.contextmanager
def resolving(addresses: Mapping[str, str], file: Path | None) -> Iterator[None]:
    """Let Python resolve these names within the block.

    file: after `own_mounts`, a new file that takes the place of /etc/hosts, so that drivers in C know them too
    """

    def knowing(resolve: Callable[..., Any]) -> Callable[..., Any]:
        return lambda host, *more, **how: resolve(addresses.get(host, host), *more, **how)

    with contextlib.ExitStack() as stack:
        if file and HOSTS.exists():
            lines = "".join(f"{address} {name}\n" for name, address in addresses.items())
            file.write_bytes(lines.encode() + HOSTS.read_bytes())
            namespaces.bind(file, HOSTS)
            stack.callback(namespaces.unmount, HOSTS)
        for name in ("getaddrinfo", "gethostbyname", "gethostbyname_ex"):
            stack.callback(setattr, socket, name, vars(socket)[name])
            setattr(socket, name, knowing(vars(socket)[name]))
        yield
