"""The sockets that a system declares harmless. Their traffic is allowed to bypass the links."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase

from crosswind.clusters.errors import ClusterError

FORMS = '"tcp:PORT", "udp:PORT", "udp" or "unix:GLOB"'


class Harmless:
    """The entries in the `harmless` attribute of a system's class. Raises ClusterError if an entry is malformed.

    ports: {node: {port name: port number}}
    """

    def __init__(self, entries: Sequence[str], ports: Mapping[str, Mapping[str, int]]) -> None:
        if not isinstance(entries, list | tuple):
            raise ClusterError(f'harmless is {entries!r}; expected a tuple, such as harmless = ("udp",)')
        names = sorted({name for node_ports in ports.values() for name in node_ports})
        for entry in entries:
            if entry not in (*names, *(f"udp:{node}" for node in ports)) and not _well_formed(entry):
                raise ClusterError(
                    f"harmless has {entry!r}; expected a port's name ({', '.join(names)}), {FORMS}"
                )
        self._entries = set(entries)
        self._ports = ports

    def names(self, node: str, port: int) -> list[str]:
        """Return the names that a node has for a port."""
        return [name for name, number in self._ports[node].items() if number == port]

    def tcp(self, node: str, port: int, *, by_name: bool = True) -> bool:
        allowing_entries = [f"tcp:{port}"]
        port_names = self.names(node, port)
        if by_name:
            allowing_entries += port_names
        return not self._entries.isdisjoint(allowing_entries)

    def udp(self, node: str, port: int) -> bool:
        return not self._entries.isdisjoint(["udp", f"udp:{port}", f"udp:{node}", *self.names(node, port)])

    def unix(self, name: str) -> bool:
        return any(fnmatchcase(f"unix:{name}", entry) for entry in self._entries)


def _well_formed(entry: object) -> bool:
    if not isinstance(entry, str):
        return False
    match = re.fullmatch(r"udp|unix:.+|(?:tcp|udp):([1-9][0-9]{0,4})", entry)
    if not match:
        return False
    port = match[1]
    return port is None or int(port) < 2**16
