"""The supervisor: a process that owns the links and the node processes of a local cluster.

    python -m crosswind.clusters.supervisor [--project COMPOSE_PROJECT]

The supervisor runs in its own session, so that Ctrl-C in a terminal does not reach the nodes. The harness
sends requests over its stdin and stdout (pipe.py). A notification {"exit": {"node", "time_ns", "code"}}
means that a process has exited unexpectedly.

The supervisor shuts down when the harness asks it to, or when its stdin closes because the harness was killed. It then
kills its children and closes every link. If the harness was killed, the supervisor also removes the Docker Compose
project and the harness' temporary directories.
"""

from __future__ import annotations

import argparse
import asyncio
import gc
import os
import signal
from collections.abc import Collection, Sequence
from threading import Thread
from typing import TYPE_CHECKING, Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import pipe, scratch
from crosswind.clusters.machine.addresses import Pair, lease, remove_store_sockets
from crosswind.clusters.machine.capture import Batch, Capture, Orders
from crosswind.clusters.machine.host import check_limits
from crosswind.clusters.machine.pipe import Tell
from crosswind.clusters.process.processes import Processes
from crosswind.clusters.process.verbs import ProcessVerbs
from crosswind.clusters.proxies.links import CutKind
from crosswind.clusters.proxies.listeners import Doors, texts
from crosswind.clusters.proxies.listeners import lease as lease_doors
from crosswind.clusters.proxies.network import Network
from crosswind.clusters.proxies.socket_watch.harmless import Harmless
from crosswind.clusters.proxies.tapping import Tapping

if TYPE_CHECKING:
    from crosswind._records import CallReports, CutReports
    from crosswind.clusters.proxies.gate import AdvanceReport
    from crosswind.clusters.proxies.lock_waits import LockWaits


# How long `advance` waits for the system to become idle.
_IDLE_WITHIN_S = 0.5


class Supervisor(Tapping, ProcessVerbs):
    """Handles requests from the harness. Each public coroutine implements one kind of request.

    Arguments and results are JSON values. A link is given as [from, to].
    """

    def __init__(self, tell: Tell) -> None:
        self._tell = tell
        self._network: Network | None = None
        self._capture = Capture()
        self._lock_fd: int | None = None
        self._store_block: int | None = None
        self._lock_waits: dict[str, LockWaits] = {}

    async def open(
        self,
        nodes: list[str],
        dials: list[list[str]],
        delays_s: list[tuple[str, str, float]],
        seed: int,
        stores: Sequence[str] = (),
    ) -> dict[str, Any]:
        """Lease addresses for these nodes and object stores, and open the links.

        dials:    [source, destination] for each link, where the source opens the connections
        delays_s: [source, destination, one-way delay] for each link that has a delay

        Result: {"block", "grpc" and "http": {node: "ip:port"}, "links": [[source, destination, "ip:port"]]}.
        """
        block = lease(nodes, _pairs(dials), stores)
        self._lock_fd = block.lock_fd
        self._store_block = block.number if stores else None
        self._processes = Processes(lambda event: self._tell({"exit": event}), [block.lock_fd])
        delays = {(source, destination): delay_s for source, destination, delay_s in delays_s}
        self._network = Network(block, block.book.grpc, delays, seed)
        return {
            "block": block.number,
            "grpc": {node: _text(address) for node, address in block.book.grpc.items()},
            "http": {node: _text(address) for node, address in block.book.http.items()},
            "links": [
                [source, destination, _text(address)]
                for (source, destination), address in block.book.links.items()
            ],
        }

    async def open_doors(
        self,
        nodes: list[str],
        ports: dict[str, Any],
        delay_s: float,
        stall_limit_s: float,
        seed: int,
        harmless: Sequence[str] = (),
        clients: bool = False,
        scripted: bool = False,
        external: dict[str, str] | None = None,
        anonymous: Sequence[list[str]] = (),
        binds_all: Sequence[str] = (),
        delays_s: Sequence[tuple[str, str, float]] = (),
    ) -> dict[str, Any]:
        """Lease one public address for each node (proxies/listeners.py), and open links between all pairs of nodes.

        A node listens on its real address. Others connect to its public address, where a proxy applies the faults.
        Return {"real": addresses, "public": addresses}, where addresses is {node: {port name: "ip:port"}}.

        ports:         {name: number} for all nodes, or {node: {name: number}}
        delay_s:       the one-way delay between any two nodes
        stall_limit_s: how long a cut may stall a connection before the connection is reset
        harmless:      the sockets whose traffic may bypass the links
        clients:       whether clients have links too, and connections have taps, which parse requests and replies
        scripted:      whether a script drives the test. Then requests get names, and a new fault does not wait for
            traffic, because the script causes traffic only after the fault has begun
        external:      {node: host} for servers that are already running
        anonymous:     the pairs [caller, server] whose connections do not come from the caller's public address
        binds_all:     the nodes that may bind their ports on all addresses
        delays_s:      [source, destination, one-way delay] for each link whose delay is not `delay_s`
        """
        is_by_node = any(isinstance(value, dict) for value in ports.values())
        if is_by_node:
            ports_by_node = {node: ports.get(node, {}) for node in nodes}
        else:
            ports_by_node = dict.fromkeys(nodes, ports)
        allowed = Harmless(harmless, ports_by_node)
        taps = self._open_taps(self._crash, seed, naming=scripted)

        def open_in_block(block: int) -> Doors:
            return Doors(
                block,
                ports_by_node,
                self._members,
                allowed,
                delay_s=delay_s,
                stall_limit_s=stall_limit_s,
                seed=seed,
                taps=taps if clients else None,
                external=external,
                anonymous={(a, b) for a, b in anonymous},
                binds_all=binds_all,
            )

        self._lock_fd, doors = lease_doors(open_in_block)
        self._processes = Processes(lambda event: self._tell({"exit": event}), [self._lock_fd])
        self._network = doors
        for source, destination, link_delay_s in delays_s:
            doors.set_base_delay((source, destination), link_delay_s)
        if scripted:
            doors.seen_within_s = 0.0
        return {"real": texts(doors.real), "public": texts(doors.public)}

    async def open_processes(self) -> dict[str, Any]:
        """Prepare to run nodes without opening any links in this process."""
        self._processes = Processes(lambda event: self._tell({"exit": event}), [])
        return {}

    async def open_relays(
        self, ends: dict[str, Any], ports: dict[str, Any], seed: int, tapped: bool
    ) -> dict[str, Any]:
        """Open the relays for nodes on hosts, and return Relays.direct. `ends` maps names to the fields of an End."""
        from crosswind.clusters.netns.ends import End
        from crosswind.clusters.relays import Relays

        taps = self._open_taps(self._crash, seed, naming=True) if tapped else None
        self._relays = Relays({name: End(**end) for name, end in ends.items()}, ports, taps)
        return self._relays.direct

    async def capture(self, nodes: list[str]) -> None:
        """Begin to copy the traffic between these nodes, on the links or else in the relays."""
        (self._network or self._relays).capture_between(nodes, self._capture)

    async def take_capture(self, orders: Orders | None = None, wait_s: float = 0.0) -> Batch:
        """Obey the orders, and return the next batch. If that would be empty, first wait up to `wait_s` for traffic."""
        self._capture.obey(orders)
        await self._capture.wait(wait_s)
        return self._capture.take()

    async def end_capture_wait(self) -> None:
        self._capture.end_wait()

    async def hold_steps(
        self, workers: list[str], servers: dict[str, tuple[str, int]], pid: int, unwatched: Sequence[int] = ()
    ) -> None:
        """Start to hold each request until `advance` releases it. The links' base delays are off in this mode.

        workers: the nodes that have no port
        servers: {node: its real address}
        pid:     the process id of the test
        unwatched: those of its children that have nothing to do with this cluster
        """
        from crosswind.clusters.proxies.gate import Gate
        from crosswind.clusters.proxies.lock_waits import LockWaits
        from crosswind.clusters.proxies.threads import Threads

        threads = Threads(*self._roots(pid))
        self._threads = threads

        def activity(left_out: Collection[str]) -> object:
            """Return a snapshot of the threads' activity, without the nodes in `left_out`.

            Equal snapshots mean that no thread has run between them. Return None while a thread is busy, or while
            data is in transit.
            """
            skipped_roots = [root for root, name in self._groups().items() if name in left_out]
            return None if self.network.is_carrying() else threads.activity([*skipped_roots, *unwatched])

        for node, (host, port) in servers.items():
            self._lock_waits.setdefault(node, LockWaits((host, port)))
        self.network.skip_delays(skips=True)
        self._gate = Gate(self._taps, workers, self._lock_waits, activity)
        self._taps.gate = self._gate

    async def advance(self, number: int | list[int] | None, keep_reply: bool, wait_s: float) -> AdvanceReport:
        """Release held requests, or wait up to `wait_s` for traffic. Then wait briefly for the system to become idle.

        number:     the number of the held request to release, a list of such numbers, or None to release nothing
        keep_reply: whether to hold the replies to these requests when they arrive
        """
        step_numbers = [number] if isinstance(number, int) else number
        for step in step_numbers or ():
            self._gate.release(step, keep_reply=keep_reply)
        # `rest` waits for the system to become idle, and returns whether it did.
        is_quiet = await self._gate.rest(wait_s, limit_s=_IDLE_WITHIN_S)
        steps = self._gate.report()
        taps = self._taps
        return {
            "quiet": is_quiet,
            "steps": steps,
            "lifted": taps.gate is None,  # The taps no longer hold requests. The gate still knows its steps.
            "armed": bool(taps.armed),
            "pushes": self._gate.pushes.report(),
        }

    async def unasked(self, nodes: list[str]) -> dict[str, Any]:
        return {"requests": self._gate.unasked(nodes)}

    async def steer_pushes(self, action: str, node: str) -> None:
        await self._gate.steer(action, node)

    async def free_steps(self) -> dict[str, Any]:
        """Stop holding requests, and restore the links' delays. Return {"since": the log's next index}."""
        self.network.skip_delays(skips=False)
        self._taps.lift_gate()
        self._threads.close()
        return {"since": self._taps.logged}

    def _crash(self, name: str) -> None:
        if self._taps.gate:  # Stop holding requests, because those of a restarting node belong to no actor.
            asyncio.get_running_loop().call_soon(self._taps.lift_gate)
        self._kill_now(name)

    def _kill_now(self, name: str) -> None:
        self.processes.kill_now(name)

    def _roots(self, test: int) -> list[int]:
        """Return the roots of the process trees that must be idle between two steps.

        The test's process is enough, because the nodes are its descendants.
        """
        return [test]

    def _groups(self) -> dict[int, str]:
        return self.processes.groups()

    def _members(self) -> dict[int, str]:
        return self.processes.members()

    async def bypasses(self) -> dict[str, Any]:
        """Return {"said": [a sentence for each way in which traffic was seen to bypass the links]}."""
        return {"said": self.network.bypasses()}

    async def strangers(self, closely: bool) -> dict[str, Any]:
        """Return {"calls": [[node, address]]}, with a pair for each outside server that a node has called.

        The list is empty for nodes in their own network namespaces, which cannot reach servers outside the cluster.
        """
        doors = self._network
        return {"calls": doors.strangers.seen(closely=closely) if isinstance(doors, Doors) else []}

    async def delayed(self, links: list[list[str]]) -> dict[str, Any]:
        return await self.network.delayed(_pairs(links))

    async def delay_requests(
        self, links: list[list[str]], share: float, max_s: float, wait: bool
    ) -> CallReports:
        return await self.network.delay_requests(_pairs(links), share, max_s, wait)

    async def undelay_requests(self, links: list[list[str]]) -> CallReports:
        return await self.network.undelay_requests(_pairs(links))

    async def round_trips(self, links: list[list[str]]) -> dict[str, Any]:
        """Return {"ms": [the round-trip time of each link, or None]}."""
        return {"ms": await self.network.round_trips_ms(_pairs(links))}

    async def cut(self, links: list[list[str]], kind: CutKind) -> CutReports:
        return await self.network.cut(_pairs(links), kind)

    async def mend(self, links: list[list[str]]) -> CutReports:
        return await self.network.mend(_pairs(links))

    async def evidence(self, links: list[list[str]]) -> dict[str, Any]:
        return self.network.facts(_pairs(links))

    async def delay(self, links: list[list[str]], extra_s: float, jitter_s: float) -> dict[str, Any]:
        return await self.network.delay(_pairs(links), extra_s, jitter_s)

    async def throttle(self, links: list[list[str]], rate_bytes_s: float | None) -> dict[str, Any]:
        return await self.network.throttle(_pairs(links), rate_bytes_s)

    async def reset(self, links: list[list[str]]) -> CallReports:
        return await self.network.reset(_pairs(links))

    async def still_harmed(self) -> dict[str, Any]:
        links = self._network.still_harmed() if self._network else ()
        return {"said": [*links, *(await super().still_harmed())["said"]]}

    @property
    def network(self) -> Network:
        if self._network is None:
            raise ClusterError("the supervisor was asked for links before `open`")
        return self._network

    def close(self) -> None:
        if self._processes:
            self._processes.end_all()
        if self._store_block is not None:
            remove_store_sockets(self._store_block)
        if self._network:
            self._network.close()
        if self._lock_fd is not None:
            os.close(self._lock_fd)


async def serve(requests: asyncio.StreamReader, tell: Tell) -> bool:
    """Answer requests until the input ends. Return whether the harness closed the pipe cleanly, with a goodbye."""
    supervisor = Supervisor(tell)
    try:
        return await pipe.serve(requests, supervisor, tell)
    finally:
        supervisor.close()


def _pairs(links: list[list[str]]) -> list[Pair]:
    return [(a, b) for a, b in links]


def _text(address: tuple[str, int]) -> str:
    return f"{address[0]}:{address[1]}"


async def main(project: str | None) -> None:
    """Serve the harness, and then remove what it has left behind. `project` is its Compose project, if any."""
    check_limits()
    harness = os.getppid()
    serving = asyncio.create_task(serve(*await pipe.standard_streams()))
    pipe.cancel_on_error(serving)
    loop = asyncio.get_running_loop()
    for signal_number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        loop.add_signal_handler(signal_number, serving.cancel)
    await asyncio.wait([serving])
    if serving.cancelled():
        # A signal or an internal error has ended the supervisor, and not the harness.
        return

    # Leave the working directory, which may be within one that `scratch.clear` is about to remove.
    os.chdir("/")
    said_goodbye = serving.result()  # Without a goodbye, the harness was killed, and has not cleaned up.
    if project and not said_goodbye:
        from crosswind.clusters.container.leftovers import remove_after_kill

        # Clear the directories in a thread meanwhile, because the removal of the project may have to wait for a
        # Compose command that was still creating it when the harness was killed.
        Thread(target=scratch.clear, args=(scratch.UNMOUNTED_WITHIN_S, harness)).start()
        remove_after_kill(project)
    scratch.clear(0.0 if said_goodbye else scratch.UNMOUNTED_WITHIN_S, harness)


def _tune_memory() -> None:
    # No collection needs to scan the modules again, not even the one at the exit.
    gc.freeze()
    # Each read of a socket or a pipe allocates a large buffer. glibc maps and unmaps every one of them, which costs
    # more than the read, until it has once freed a larger block (M_MMAP_THRESHOLD in man 3 mallopt).
    bytes(pipe.LINE_BYTES)


if __name__ == "__main__":
    _tune_memory()
    arguments = argparse.ArgumentParser()
    arguments.add_argument("--project")
    asyncio.run(main(**vars(arguments.parse_args())))
