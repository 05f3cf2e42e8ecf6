"""Runs a user's system (system/interface.py) as local processes, behind links that can be cut."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import socket
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from crosswind.clusters.container.recreating import Preload
from crosswind.clusters.disks.of_nodes import Disks
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine import host
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.environment import inherited_environment
from crosswind.clusters.user.crash_points import HasPoints
from crosswind.clusters.user.decryption import Decryption
from crosswind.clusters.user.members import Members
from crosswind.clusters.user.traps import Traps
from crosswind.clusters.user.versions import Versions
from crosswind.system.interface import Address, Node

if TYPE_CHECKING:
    from crosswind._records import CallReports

# The one-way delay between any two nodes.
DELAY_S = 0.002
# Real networks keep a connection that was cut for minutes. Systems give it up earlier, by their own timeouts.
STALL_LIMIT_S = 20.0


class SystemCluster(Members, Versions, HasPoints):
    """A cluster in which each node is a local process tree with its own directory. The nodes connect through links.

    nemesis/nemesis.py defines the methods and their results.

    clients:  whether clients also connect through links, which some faults require
    scripted: whether a script drives the test. This implies `clients`, and provides `traps`
    decrypt:  the links, between roles or nodes, on which the proxies of a scripted test terminate TLS
    links:    if False, the nodes connect to each other directly. This is used to measure the overhead of links
    disks:    whether each node's files are on a disk that can lose power (disks/), which some faults require
    """

    name = "local"
    delay_s = DELAY_S
    reads_traffic = True
    holds_traffic = True
    has_distances = True
    capabilities = Members.capabilities | {"split", "reset", "lose-reply", "close", "delay-request", "points"}

    def __init__(
        self,
        system: Any,
        seed: int,
        nodes: Sequence[str],
        *,
        data_dir: Path,
        links: bool = True,
        disks: bool = False,
        clients: bool = False,
        scripted: bool = False,
        decrypt: Sequence[Pair] = (),
    ) -> None:
        super().__init__(system, seed, nodes, data_dir)
        self._has_links = links
        self.has_client_links = clients or scripted
        self.traps = Traps(self._ask) if scripted else None
        self.decryption = Decryption(decrypt, self.roles, self._data_dir, self._ask)
        self._seed = seed
        self._disks = Disks() if disks else None
        self._is_early = False  # whether only `start_early` has run
        self._preloads: dict[str, tuple[Path, Preload]] = {}

    @staticmethod
    def check(system: Any) -> None:
        """Raise ClusterError if this machine cannot run such a cluster."""
        if not sys.platform.startswith("linux"):
            raise ClusterError(
                "testing your own system needs Linux; use a Linux machine, container or virtual machine"
            )

    # Starting and stopping.

    async def start_early(self, roles: Sequence[str]) -> None:
        """Open the links and start the nodes of these roles, but do not call `prepare`. `start` does the rest later."""
        self._is_early = True
        await self._open()
        await self.start_nodes([name for name in self.nodes if self.roles[name] in roles])

    async def is_intact(self) -> bool:
        """Return whether the supervisor and all nodes that were started still run."""
        try:
            await self.hear_exits()
        except ClusterError:
            return False
        return not (self.exits or self.restarts or self._failure.done())

    async def start(self) -> None:
        """Start the cluster, and wait until it is usable.

        That is when every node is ready, one of them leads (if the system has leaders), and `prepare` has succeeded.
        Raises ClusterError, which shows the last lines of a node's log.
        """
        is_open = self._is_early  # `start_early` has opened the links already.
        self._is_early = False
        try:
            if not is_open:
                await self._open()
            # If `decrypt` names links, the proxies begin to terminate TLS on them around this block.
            async with self.decryption.starting(self._peer_nodes, self.external):
                self.started_ns = time.monotonic_ns()
                await self._start_roles()
                await self._until_usable()
            if self._disks:
                await self._disks.sync()  # The set-up is durable before the faults begin.
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        """End every process and every link. Idempotent."""
        supervision = self._supervision
        self._supervision = None
        for task in self._restarting.values():
            task.cancel()
        if supervision is not None:
            await self._end_user_code(has_run=not self._is_early)
            await supervision.close()
        if self._disks:
            await self._disks.unmount()

    async def save_logs(self, into: Path) -> None:
        """Copy the nodes' output to into/<node>/stdout.log and stderr.log.

        Also write into/lag.jsonl and into/exits.jsonl.
        """
        for name in self.nodes:
            (into / name).mkdir(parents=True, exist_ok=True)
            for log in ("stdout.log", "stderr.log"):
                with contextlib.suppress(FileNotFoundError):
                    await asyncio.to_thread(shutil.copyfile, self._data_dir / name / log, into / name / log)
        await self.logs.save(into)
        if self.raft_recorder:
            await self.raft_recorder.save(into)
        host.save_records(self._data_dir, into, self.exits)

    async def _connect(self) -> Facts:
        """Create the links, and return {"real": addresses, "public": addresses}.

        The addresses are {node: {port's name: "ip:port"}}. A node binds its real addresses, and others dial the public.
        """
        # `harmless` lists the traffic that may bypass the links without a complaint, such as idle UDP sockets.
        harmless = self.description.harmless
        declared_harmless = [harmless] if isinstance(harmless, str) else list(harmless)
        idle_udp = [f"udp:{name}" for name in self.nodes if self._descriptions[name].idle_udp]
        # This request makes the supervisor open the proxies' listeners, one for each port of each node.
        return await self._ask(
            "open_doors",
            nodes=list(self.nodes),
            ports=dict(self.layout.ports),
            delay_s=self.delay_s,
            delays_s=self.clouds.delays_s(),
            stall_limit_s=STALL_LIMIT_S,
            seed=self._seed,
            harmless=declared_harmless + idle_udp,
            clients=self.has_client_links,
            scripted=self.traps is not None,
            external={
                name: await _resolve_host(name, host_name) for name, host_name in self.external.items()
            },
            # These are the links between different roles. On them, the server need not see the caller's own address,
            # because only nodes of the same role dial back. So the calls come from 127.0.0.1, which Redis and
            # PostgreSQL admit by default.
            anonymous=[(a, b) for a in self.nodes for b in self.nodes if self.roles[a] != self.roles[b]],
            binds_all=[name for name in self.nodes if self._descriptions[name].binds_all],
        )

    async def _use_parsers(self) -> None:
        """Send the roles' user-defined parsers to the proxies."""
        parsers = {
            name: self._descriptions[name].parser for name in self.nodes if self._descriptions[name].parser
        }
        # Only a scripted test has traps, and only there do the proxies parse requests.
        if parsers and self.traps:
            from crosswind.clusters.proxies.exchanges.packing import pack
            from crosswind.clusters.proxies.exchanges.parser import Parser

            # A role's attribute `parser` may be something unrelated, such as an ArgumentParser. That is skipped.
            packed = {
                name: pack(parser, self.roles[name])
                for name, parser in parsers.items()
                if isinstance(parser, type | str | Parser)
            }
            await self._ask("use_parsers", packed=packed)

    async def _open(self) -> None:
        """Start the supervisor, create the links and the disks, and work out each node's addresses."""
        await self._supervise()
        addresses = await self._connect()
        await self._use_parsers()
        if self.raft_recorder:
            await self._record(self.raft_recorder)

        for name in self.nodes:
            # A node binds its real addresses. Others dial its public ones, which lead through the links.
            real = {port: Address(text) for port, text in addresses["real"][name].items()}
            public = {port: Address(text) for port, text in addresses["public"][name].items()}
            directory = self._data_dir / name / "disk" if self._disks else self._data_dir / name
            self._peer_nodes[name] = Node(
                name,
                directory,
                listen=real,
                address=public if self._has_links else real,
                role=self.roles[name],
                zone=self.zones.get(name, ""),
                shell=self._shell(name),
            )
            # The harness dials the real addresses. A role may name another port for it to use (`direct_ports`).
            substitutes = self._descriptions[name].direct_ports or {}
            direct = {port: real[substitutes.get(port, port)] for port in real}
            self._direct_nodes[name] = replace(self._peer_nodes[name], address=direct)

        if self._disks:
            await self._disks.mount({name: node.directory for name, node in self._peer_nodes.items()})
        # The host's stalls are measured so that time bounds can allow for them. A scripted test, which is the only
        # kind that has traps, checks no time bounds, so it needs no measurement.
        if self.traps is None:
            await self._ask("measure", path=str(self._data_dir / host.LAG))

    async def _spawn(self, name: str, argv: Sequence[str], env: dict[str, str]) -> Facts:
        # A scripted test lists each unsynced change of a disk, and temporary files would only add to them.
        if self._disks and self.traps is None and "TMPDIR" not in env:
            env = env | {"TMPDIR": str(await self._disks.temporary_folder(name))}
        if name in self._preloads:
            folder, preload = self._preloads[name]
            env = env | preload({**inherited_environment(), **env}, str(folder))
        return await super()._spawn(name, argv, env | self.decryption.environment(name, env))

    async def preload(self, name: str, folder: Path, preload: Preload) -> None:
        """Give a node that is down a folder to read, and more variables, from its next start on."""
        self._preloads[name] = folder, preload

    async def find_workers(self) -> list[str]:
        """Return the workers, which are the nodes that have no port."""
        return [name for name in self.nodes if not self._direct_nodes[name].address]

    def _location(self, node: Node) -> str:
        if node.name in self.external:
            return ""
        if node.pid is None:  # It runs on another machine.
            return f"files in {node.directory}"
        # A disk that can lose power is mounted only for its node.
        root = f"/proc/{node.pid}/root" if self._disks else ""
        return f"pid {node.pid}  files in {root}{node.directory}"

    def _client_nodes(self) -> Mapping[str, Node]:
        return self._peer_nodes if self.has_client_links else self._direct_nodes

    async def _round_trips_ms(self, links: Sequence[Pair]) -> list[float | None]:
        return list((await self._ask("round_trips", links=list(links)))["ms"])

    async def reset(self, links: Sequence[Pair]) -> CallReports:
        return await self._ask("reset", links=list(links))

    async def lose_replies(self, links: Sequence[Pair], share: float) -> CallReports:
        return await self._lose_messages(links, "reset", share)

    async def keep_replies(self, links: Sequence[Pair]) -> CallReports:
        return await self._ask("keep_messages", links=list(links), fate="reset")

    async def close_connections(self, links: Sequence[Pair], share: float) -> CallReports:
        return await self._lose_messages(links, "close", share)

    async def keep_connections(self, links: Sequence[Pair]) -> CallReports:
        return await self._ask("keep_messages", links=list(links), fate="close")

    async def _lose_messages(self, links: Sequence[Pair], fate: str, share: float) -> Facts:
        wait = self.traps is None
        return await self._ask("lose_messages", links=list(links), fate=fate, share=share, wait=wait)

    async def delay_requests(self, links: Sequence[Pair], share: float, max_ms: float) -> CallReports:
        wait = self.traps is None
        return await self._ask(
            "delay_requests", links=list(links), share=share, max_s=max_ms / 1e3, wait=wait
        )

    async def undelay_requests(self, links: Sequence[Pair]) -> CallReports:
        return await self._ask("undelay_requests", links=list(links))

    async def traffic(self) -> Facts:
        return await super().traffic() | {"bypasses": await self.bypasses(), "restarts": self.restarts}


async def _resolve_host(role: str, name: str) -> str:
    try:
        return await asyncio.to_thread(socket.gethostbyname, name)
    except (OSError, UnicodeError):
        raise ClusterError(
            f"role {role}: {name} has no IPv4 address; give External a host that has one"
        ) from None
