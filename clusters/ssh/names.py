"""Makes node names resolvable for the clients, which run on the harness' machine."""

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
    """Make Python resolve these host names within a `with` block.

    file: a new file to mount over /etc/hosts, so that drivers in C resolve the names too. Call `own_mounts` first
    """

    def with_node_names(resolve: Callable[..., Any]) -> Callable[..., Any]:
        return lambda host, *args, **kwargs: resolve(addresses.get(host, host), *args, **kwargs)

    with contextlib.ExitStack() as stack:
        if file and HOSTS.exists():
            lines = "".join(f"{address} {name}\n" for name, address in addresses.items())
            file.write_bytes(lines.encode() + HOSTS.read_bytes())
            namespaces.bind(file, HOSTS)
            stack.callback(namespaces.unmount, HOSTS)
        # Wrap the resolvers of the `socket` module until the block ends.
        for name in ("getaddrinfo", "gethostbyname", "gethostbyname_ex"):
            stack.callback(setattr, socket, name, vars(socket)[name])
            setattr(socket, name, with_node_names(vars(socket)[name]))
        yield
