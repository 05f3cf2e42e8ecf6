"""The supervisor for a copy of a Compose stack. It runs in the side container, and sees all containers' processes.

Each service uses the network namespace of a holder container (container/holders.py). In that namespace, nftables
redirects all incoming TCP connections to one relay. The relay identifies the caller by the source address, and asks the
kernel for the original destination port. The test's own connections are tunnelled through the same pipe as its requests
(proxies/tunnel.py).
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import socket
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine import namespaces, pipe, process_tree
from crosswind.clusters.machine.addresses import Address, listen
from crosswind.clusters.machine.host import accept, check_limits
from crosswind.clusters.netns.hosts.redirects import (
    EVERY_PORT,
    enclose,
    original_destination,
    redirect,
    stand_in,
)
from crosswind.clusters.proxies.listeners import CLIENT, Routes
from crosswind.clusters.proxies.lock_waits import LockWaits
from crosswind.clusters.proxies.proxy import prepare
from crosswind.clusters.proxies.socket_watch import sockets
from crosswind.clusters.proxies.socket_watch.escapes import Escapes
from crosswind.clusters.proxies.socket_watch.harmless import Harmless
from crosswind.clusters.proxies.threads import Threads
from crosswind.clusters.proxies.tls import unwrapping
from crosswind.clusters.proxies.tunnel import Event, Tunnel
from crosswind.clusters.relays import RELAY_PORTS
from crosswind.clusters.supervisor import Supervisor

RELAY_PORT = RELAY_PORTS[0]
_HTTPS_PORT = 443
# A program has finished its start when this many samples in a row find it waiting.
_IDLE_SAMPLES = 6
_IDLE_PAUSE_S = 0.015


class SideSupervisor(Supervisor):
    """Answers the requests of backends/stack.py.

    It sends more notifications: {"tunnel": …} for tunnelled connections, {"killed": node} before it crashes a node, and
    {"refused": [container, address]} for a call that would have left the stack.
    """

    async def open_stack(
        self,
        holders: Facts,
        nodes: Facts,
        is_new: bool,
        harmless: list[str],
        certificate: str,
        tells_refusals: bool,
        delays_s: Sequence[tuple[str, str, float]] = (),
        **links: Any,
    ) -> None:
        """Open the relays. Call this before any of the user's programs starts.

        holders:        {container: {"pid", "addresses", "exits"}}. The pid is that of the pause container which holds
            the network namespace, and "exits" lists the [address, port] that the container may call outside the stack
        nodes:          {container with links: {"login": [port, user, password], "shared": paths that others mount}}
        is_new:         whether the holders have no nftables rules yet
        harmless:       the sockets whose traffic may bypass the links
        certificate:    the certificate with which the stubs of outside services answer HTTPS, or ""
        tells_refusals: whether to send a notification for each refused call to the outside. If not, such calls are
            collected for `strangers`
        delays_s:       [source, destination, one-way delay] for each link that has its own delay
        links:          keyword arguments for Routes
        """
        self._loop = asyncio.get_running_loop()
        self._holders = holders
        self._nodes = nodes
        self._own_namespace_fd = os.open("/proc/self/ns/net", os.O_RDONLY)
        self._owners: dict[str, str] = {}  # {address: its container}
        for name, holder in holders.items():
            self._owners |= dict.fromkeys(holder["addresses"], name)

        # The links between the containers, and the watch for calls that bypass them.
        taps = self._open_taps(self._crash, links["seed"], naming=True)
        self._network = self._routes = Routes([CLIENT, *nodes], taps=taps, **links)
        for source, destination, delay_s in delays_s:
            self._routes.set_base_delay((source, destination), delay_s)
        self._captured_nodes: list[str] = []
        # A new fault must not wait to see traffic, because a script causes its traffic only after the fault has begun.
        self._routes.seen_within_s = 0.0
        self._exits = {name: list(map(tuple, holder["exits"])) for name, holder in holders.items()}
        report_refusal = (lambda *call: self._tell({"refused": call})) if tells_refusals else None
        self._escapes = Escapes(
            self._owners, Harmless(harmless, {name: {} for name in holders}), self._exits, report_refusal
        )

        self._tls = unwrapping.context_of(certificate) if certificate else None
        self._unwrapping: set[asyncio.Task[None]] = set()
        self._tunnel = Tunnel(lambda *message: self._tell({"tunnel": message}))
        self._loopback = socket.create_server(("127.0.0.1", 0))  # It serves to make pairs of TCP sockets.
        self._pids: dict[str, int] = {}
        # {a starting node: a function for each connection that waits for it}
        self._starting: dict[str, list[Callable[[], None]]] = {}
        self._called: dict[str, int] = {}  # {node: the port at which it was last called}
        self._callers: set[str] = set()

        try:
            for name in holders:
                with self._in_network_of(name):
                    self._open_relay(name, is_new=is_new)
        except OSError as error:
            raise ClusterError(
                f"exchanges between containers cannot be watched ({error}); on the engine's host, try"
                " `sudo modprobe -a nft_chain_nat nft_nat nft_redir nft_socket nf_conntrack_netlink`"
            ) from None

    def _open_relay(self, name: str, *, is_new: bool) -> None:
        listener = listen(("0.0.0.0", RELAY_PORT))
        self._loop.add_reader(listener, self._accept, listener, name)
        if self._tls and self._nodes.get(name, {}).get("stub"):
            https = listen(("0.0.0.0", _HTTPS_PORT))  # the rules lead only open ports to the relay
            self._loop.add_reader(https, self._accept, https, name)
        if is_new:
            ipv4_addresses = [address for address in self._owners if ":" not in address]
            redirect({EVERY_PORT: RELAY_PORT}, ipv4_addresses)
            containers = [(address, None) for address in self._owners]  # None stands for all ports.
            enclose([*containers, *self._exits[name]])
        events = self._escapes.watch(name)
        self._loop.add_reader(events, self._escapes.hear, events, name, name in self._nodes)

    @contextlib.contextmanager
    def _in_network_of(self, name: str) -> Iterator[None]:
        """Enter a container's network namespace for a `with` block, so that new sockets are created there."""
        namespaces.join(f"/proc/{self._holders[name]['pid']}/ns/net")
        try:
            yield
        finally:
            namespaces.join(f"/proc/self/fd/{self._own_namespace_fd}")

    def _socket_in(self, name: str) -> socket.socket:
        with self._in_network_of(name):
            return socket.socket()

    # Connections.

    async def capture(self, nodes: list[str]) -> None:
        self._captured_nodes = nodes

    def _accept(self, listener: socket.socket, node: str) -> None:
        """Accept a connection that was redirected to a container's relay, and pass it on to its real destination."""
        caller = accept(listener)
        if caller is None:
            return
        try:
            address = caller.getpeername()[0]
            host, port = original_destination(caller)
        except OSError:  # it was reset
            caller.close()
            return
        # A call to the relay's own port was not redirected. Passing it on would make the relay call itself for ever.
        if port == RELAY_PORT:
            caller.close()
            return

        source = self._owners.get(address, "")  # The calling container, or "" if the caller is none of them.
        # A stub imitates an outside service. It speaks only HTTP, so HTTPS calls to it are decrypted here.
        stub_ports = self._nodes.get(node, {}).get("stub")
        if port == _HTTPS_PORT and stub_ports:
            # A task decrypts the connection into a socket pair, whose other end then calls the stub's HTTP port.
            plain_socket = socket.create_connection(self._loopback.getsockname())
            task = self._loop.create_task(self._unwrap(caller, plain_socket, source, node))
            self._unwrapping.add(task)
            task.add_done_callback(self._unwrapping.discard)
            caller, _ = self._loopback.accept()
            port = stub_ports[0]
        # The server sees a loopback address that represents the calling container.
        source_host = stand_in(address) if source else None
        self._carry(caller, source, node, (host, port), source_host)

    async def _unwrap(
        self, caller: socket.socket, plain_socket: socket.socket, source: str, stub: str
    ) -> None:
        assert self._tls
        prepare(caller)
        prepare(plain_socket)
        if not await unwrapping.unwrap(caller, plain_socket, self._tls):
            problem = f"{source} refuses the certificate of {stub}; make it trust $SSL_CERT_FILE"
            self._escapes.said[problem] = None  # `said` is an ordered set.

    def _carry(
        self, caller: socket.socket, source: str, node: str, server: Address, host: str | None
    ) -> None:
        """Relay a connection from `source` to a node's `server`, calling from the address `host`."""
        # A fault on this connection may have to crash one of its ends, which needs the pid of that node. So while an
        # end is starting, the connection waits. `started` then calls this method again.
        if starting_ends := self._starting.keys() & {source, node}:
            retry = partial(self._carry, caller, source, node, server, host)
            self._starting[starting_ends.pop()].append(retry)
            return

        # Record the calls that go over a link. `calls` reports them, and `hold_steps` uses the port.
        has_link = source == CLIENT or source in self._nodes
        if has_link:
            _, port = server
            self._called[node] = port
            self._callers.add(source)
        prepare(caller)
        new_socket = partial(self._socket_in, node)
        is_captured = source in self._captured_nodes and node in self._captured_nodes
        captured = self._capture.open(source, node, server[1]) if is_captured else None
        self._routes.carry(
            caller, source, node, server, source_host=host, new_socket=new_socket, captured=captured
        )

    async def dial(self, number: int, node: str, port: int, direct: bool) -> None:
        """Connect one of the test's tunnelled connections to a node's port.

        Inside the side container, the data passes through a pair of TCP sockets, since a Unix socket cannot be reset.
        """
        tunnel_socket = socket.create_connection(self._loopback.getsockname())
        tunnel_end = self._tunnel.open(number)
        host = next(
            (address for address in self._holders[node]["addresses"] if ":" not in address), "127.0.0.1"
        )
        prepare(tunnel_socket)
        caller, _ = self._loopback.accept()
        self._carry(caller, "" if direct else CLIENT, node, (host, port), None)
        await self._loop.create_connection(lambda: tunnel_end, sock=tunnel_socket)

    async def tunnel(self, number: int, event: Event, data: str) -> None:
        self._tunnel.hear(number, event, data)

    async def bypasses(self) -> Facts:
        for pid, name in self._groups().items():
            self._escapes.look_at_unix_sockets(name, pid, self._nodes[name]["shared"])
        return {"said": list(self._escapes.said)}

    async def strangers(self, closely: bool) -> Facts:
        return {"calls": list(self._escapes.strangers)}

    # Processes.

    async def starting(self, name: str) -> None:
        """Hold new connections to and from a node until `started` is called."""
        self._starting.setdefault(name, [])

    async def started(self, name: str, pid: int) -> None:
        """Record the pid of a container's first process (0 if it has ended), and release the held connections."""
        self._pids[name] = pid
        for carry in self._starting.pop(name, ()):
            carry()

    async def kill(self, names: list[str]) -> Facts:
        for name in names:
            self._kill_now(name)
        return {}

    def _kill_now(self, name: str) -> None:
        """Kill all processes of a container at once.

        A kill through the Docker engine is not enough, because the children survive the first process for a moment.
        """
        for pid in [pid for pid, node in self._groups().items() if node == name]:
            self._tell({"killed": name})
            process_tree.send([pid, *process_tree.descendants(pid)], signal.SIGKILL)

    def _groups(self) -> dict[int, str]:
        return {pid: name for name, pid in self._pids.items() if self._is_alive(name, pid)}

    def _is_alive(self, name: str, pid: int) -> bool:
        """Return whether a process runs and belongs to the container. Its pid may have been reused."""
        try:
            return Path(f"/proc/{pid}/ns/net").samefile(f"/proc/{self._holders[name]['pid']}/ns/net")
        except OSError:
            return False

    async def running(self) -> Facts:
        """Return {"names": the running nodes}, excluding nodes whose program is exiting.

        An exiting program is recognised by its empty command line. The command line is cleared before sockets close.
        """
        return {"names": [name for pid, name in self._groups().items() if process_tree.command_line(pid)]}

    async def still_harmed(self) -> Facts:
        return {"said": self.network.still_harmed()}

    async def listening(self, name: str) -> Facts:
        """Return {"ports": the ports on which a container listens for other containers}."""
        with self._in_network_of(name):
            addresses = [listener.local for listener in sockets.tcp(sockets.LISTENING)]
        ports = {port for host, port in addresses if not ip_address(host).is_loopback}
        return {"ports": sorted(ports - {RELAY_PORT})}

    async def is_idle(self, name: str) -> Facts:
        """Return {"idle": bool}. A node is idle if it is not using the CPU and not waiting for an SQL reply."""
        with contextlib.closing(Threads(self._pids[name])) as threads:
            for _ in range(_IDLE_SAMPLES):
                requests = [tap.asked for tap in self._taps.open if tap.link[0] == name and tap.asked]
                waits_for_sql = any(
                    request.protocol in ("postgres", "mysql") and not request.outcome for request in requests
                )
                if waits_for_sql or not threads.activity(()):  # `activity` is true only if all threads wait.
                    return {"idle": False}
                await asyncio.sleep(_IDLE_PAUSE_S)
        return {"idle": True}

    # Races.

    async def calls(self) -> Facts:
        """Return {"called": the nodes that received connections over a link, "callers": the sources of these}."""
        return {"called": list(self._called), "callers": list(self._callers)}

    async def hold_steps(
        self, workers: list[str], servers: dict[str, tuple[str, int]], pid: int, unwatched: Sequence[int] = ()
    ) -> None:
        """Hold each request, as the base class does, but ask about locks over each server's own loopback.

        The test's addresses and its pid mean nothing in the side container.
        """
        for name in self._nodes.keys() - self._lock_waits.keys():
            likely_port = self._called.get(name) or min((await self.listening(name))["ports"], default=0)
            port, user, password = self._nodes[name]["login"] or (likely_port, "", "")
            self._lock_waits[name] = LockWaits(
                ("127.0.0.1", port), user, password, partial(self._socket_in, name)
            )
        await super().hold_steps(workers, {}, pid, unwatched)

    def _roots(self, test: int) -> list[int]:
        return list(self._groups())


async def main() -> None:
    check_limits()
    requests, tell = await pipe.standard_streams()
    serving = asyncio.create_task(pipe.serve(requests, SideSupervisor(tell), tell))
    pipe.cancel_on_error(serving)
    await asyncio.wait([serving])


if __name__ == "__main__":
    asyncio.run(main())
