"""Says which ways out of a Compose file's copy stay open."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Protocol, runtime_checkable

from crosswind.clusters.container.engine import Engine
from crosswind.clusters.machine.consent import split

_RESOLVE = "import socket, sys; print(*{it[4][0] for it in socket.getaddrinfo(sys.argv[1], None)})"


class Enclosure(Protocol):
    def may_reach(self, role: str) -> list[str]:
        """Return the hosts, or "host:port", that a role may call."""

    def note_refusal(self, role: str, address: str, *, is_starting: bool) -> None: ...


@runtime_checkable
class HasEnclosure(Protocol):
    @property
    def enclosure(self) -> Enclosure | None: ...

    @property
    def stubs(self) -> Mapping[str, Path]: ...


async def resolve(engine: Engine, holder: str, servers: list[str]) -> list[tuple[str, int | None]]:
    """Return the addresses and ports of servers. Only the container knows names such as host.docker.internal."""
    addresses = []
    for host, port in map(split, servers):
        code, output = await engine.execute(holder, ["python3", "-ISc", _RESOLVE, host])
        if code == 0:
            addresses += [(address, port) for address in output.decode().split()]
    return addresses
