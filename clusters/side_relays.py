"""The packet shaper of a Compose file, with the relays (relays.py) that scenarios need. It runs in the side container.

As on hosts, a relay listens in its server's network namespace. So faults and distances still act on real packets.
"""

from __future__ import annotations

import asyncio
import signal
import socket
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from crosswind._polling import until
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import namespaces, process_tree
from crosswind.clusters.machine.addresses import listen
from crosswind.clusters.machine.capture import Batch, Capture, Orders
from crosswind.clusters.machine.host import accept
from crosswind.clusters.netns.ends import End
from crosswind.clusters.netns.hosts.redirects import EVERY_PORT, original_destination, redirect
from crosswind.clusters.netns.shaper.__main__ import main
from crosswind.clusters.netns.shaper.verbs import Shaper
from crosswind.clusters.proxies.proxy import Connection
from crosswind.clusters.relays import RELAY_PORTS, relay

_RELAY_PORT = RELAY_PORTS[0]


@dataclass
class _Relay:
    """The relay of one node. `callers` has the addresses whose connections the rules lead to it."""

    end: End
    listener: socket.socket
    callers: set[str] = field(default_factory=set)
    connections: set[Connection] = field(default_factory=set)

    def close(self) -> None:
        asyncio.get_running_loop().remove_reader(self.listener)
        self.listener.close()
        for connection in list(self.connections):
            connection.reset()


class RelayingShaper(Shaper):
    """A shaper that also relays and captures all TCP between some of its ends."""

    def __init__(self) -> None:
        super().__init__()
        self._capture = Capture()
        self._captured_nodes: list[str] = []
        self._relays: dict[str, _Relay] = {}
        self._node_at: dict[str, str] = {}

    async def capture(self, nodes: list[str]) -> None:
        """Begin to copy the traffic between these nodes. None of them may have started."""
        self._captured_nodes = nodes
        self._update_relays()

    async def take_capture(self, orders: Orders | None = None, wait_s: float = 0.0) -> Batch:
        self._capture.obey(orders)
        await self._capture.wait(wait_s)
        return self._capture.take()

    async def end_capture_wait(self) -> None:
        self._capture.end_wait()

    async def send_signal(self, pid: int, container: str, name: str) -> str | None:
        """Send SIGSTOP, SIGCONT or SIGKILL to a container's first process and its descendants.

        Return their most active state afterwards, or None if the container was not running.
        """
        if not _runs_in(container, pid):
            return None

        def find() -> process_tree.Tree:
            return {pid: 0, **process_tree.descendants(pid)}

        def state() -> str:
            return process_tree.busiest(map(process_tree.process_state, find()))

        if name == "SIGSTOP":
            for pause_s in process_tree.stopping(find):
                await asyncio.sleep(pause_s)
        elif name == "SIGCONT":
            process_tree.send(reversed(find()), signal.SIGCONT)
        else:
            process_tree.send(find(), signal.SIGKILL)
            await until(
                lambda: state() in process_tree.ENDED,
                process_tree.SIGNAL_OBEYED_S,
                process_tree.POLL_S,
                what="an exit",
            )
        return state()

    async def move(self, ends: dict[str, dict[str, Any]], others: list[str]) -> None:
        await super().move(ends, others)
        self._update_relays()

    def _update_relays(self) -> None:
        """Give each node a relay in its current namespace, and rules for its peers' current addresses."""
        ends = {node: end for node, end in self._ends.items() if node in self._captured_nodes}
        self._node_at = {address: node for node, end in ends.items() for address in end.addresses}
        if any(":" in address for address in self._node_at):
            raise ClusterError(
                "a scenario cannot hold messages back on IPv6; remove `enable_ipv6` from the networks"
            )

        for node in list(self._relays):
            if self._relays[node].end != ends.get(node):
                self._relays.pop(node).close()
        try:
            for node, end in ends.items():
                self._update_relay(node, end)
        except OSError as error:
            raise ClusterError(
                f"messages between containers cannot be held back ({error}); on the engine's host, try"
                " `sudo modprobe -a nft_chain_nat nft_nat nft_redir nft_socket`"
            ) from None

    def _update_relay(self, node: str, end: End) -> None:
        namespaces.join(end.namespace)
        if node not in self._relays:
            listener = listen(("0.0.0.0", _RELAY_PORT))
            asyncio.get_running_loop().add_reader(listener, self._accept, node)
            self._relays[node] = _Relay(end, listener)
        peers = self._node_at.keys() - set(end.addresses)
        if new_callers := peers - self._relays[node].callers:
            redirect({EVERY_PORT: _RELAY_PORT}, new_callers, only_callers=True)
            self._relays[node].callers |= new_callers

    def _accept(self, node: str) -> None:
        node_relay = self._relays[node]
        caller = accept(node_relay.listener)
        if caller is None:
            return
        try:
            address = caller.getpeername()[0]
            host, port = original_destination(caller)
        except OSError:  # it was reset
            caller.close()
            return
        if port == _RELAY_PORT:  # Otherwise the relay would call itself for ever.
            caller.close()
            return

        peer = self._node_at.get(address)
        captured = self._capture.open(peer, node, port) if peer else None
        relay(caller, address, (host, port), node_relay.end, node_relay.connections, captured)


def _runs_in(container: str, pid: int) -> bool:
    """Return whether a process runs and belongs to the container with this id. Its pid may have been reused."""
    try:
        groups = Path(f"/proc/{pid}/cgroup").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False
    return container in groups and process_tree.process_state(pid) not in process_tree.ENDED


if __name__ == "__main__":
    asyncio.run(main(RelayingShaper))
