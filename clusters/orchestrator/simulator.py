"""The simulated cluster: the same replicas, clients and workers in one process, under virtual time.

Everything that happens is an event of one loop (clusters/orchestrator/simulation/), and every random choice is a
function of the seed.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Callable, Mapping, Sequence
from itertools import combinations
from pathlib import Path
from random import Random
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.clock import VirtualClock
from crosswind.clusters.orchestrator import observer, sites
from crosswind.clusters.orchestrator.simulation.draws import Draws
from crosswind.clusters.orchestrator.simulation.harms import POLL_S, Harms
from crosswind.clusters.orchestrator.simulation.knobs import MS, Knobs
from crosswind.clusters.orchestrator.simulation.network import Network, Pair
from crosswind.clusters.orchestrator.simulation.node import BOOT_NS, SimNode, ledger_term, terms
from crosswind.clusters.orchestrator.simulation.shell import ShellNode
from crosswind.clusters.orchestrator.simulation.stub import SimConversation, SimRegistry, SimStub
from crosswind.clusters.orchestrator.simulation.watching import Watching
from crosswind.clusters.orchestrator.sites import cloud
from crosswind.system.orchestrator.client import Client, Service
from crosswind.system.orchestrator.control_plane.wal_format import WalError
from crosswind.system.orchestrator.worker.agent import Agent
from crosswind.system.orchestrator.worker.config import AddressBook, Config

# Worker agents log their search for a leader, which is of no use here.
logging.getLogger("crosswind").addHandler(logging.NullHandler())

SEEN_WITHIN_S = 2.0
# How long a majority without faults may leave a command unanswered, if the range of election timeouts is
# wide.
PROGRESS_NS = 6_000 * MS
LOOK_NS = 250 * MS
# How often workers send heartbeats, and how soon they try again after a failed call, its time included.
HEARTBEAT_S = 5.0
RETRY_S = 3.0
# After one in so many runs, a node's state machine gets entries for which a run is too short.
LONG_LIFE_EVERY = 16
WIDE_MS = 200
# A majority must make progress although this share of the packets is disturbed.
NOISE = 0.06
FNV = 0x100000001B3
MASK = (1 << 64) - 1


class SimCluster(Harms):
    """A simulated cluster with its own event loop. It has 1, 3 or 5 control-plane nodes and 4 workers in 3 clouds.

    knobs:        the cluster's settings; None for the settings of the real clusters
    keeps_events: whether nodes keep event logs, which are needed to check a saved run
    watch:        a factory for the observer of every step (checkers.inside.Watchdog); None for no observer

    trace_hash: the hash of all steps so far. The same seed and schedule give the same hash on every machine.
    """

    name = "simulator"
    node_counts = (1, 3, 5)
    capabilities = frozenset(
        {"cut", "cut-messages", "pause", "kill", "delay", "lose", "duplicate", "reorder", "corrupt", "rate"}
        | {"hold", "trigger", "disk", "disk-log", "clock", "elections"}
    )
    services: tuple[str, ...] = ()
    roles = sites.ROLES
    zones = sites.ZONES
    client_sites = sites.CLIENT_SITES

    def __init__(
        self,
        seed: int,
        *,
        nodes: int = 3,
        cross_cloud_ms: float = 25.0,
        knobs: Knobs | None = None,
        keeps_events: bool = True,
        watch: Callable[..., Watching] | None = None,
        clock: VirtualClock | None = None,
        workers: bool = True,
        **_: Any,
    ) -> None:
        super().__init__()
        knobs = knobs or Knobs()
        self.loop = (clock or VirtualClock()).loop
        self.seed = seed
        self.knobs = knobs
        self.nodes = sites.control_plane(nodes)
        self.workers = sites.WORKERS if workers else ()
        self.cluster_id = f"sim-{seed}"
        self.keeps_events = keeps_events
        self.starts: dict[str, int] = {}
        self.exits: list[Facts] = []
        self.trace_hash = 0xCBF29CE484222325
        self.steps: list[tuple[int, int, int, int]] | None = [] if keeps_events else None
        self.network = Network(self.loop, seed, knobs, cross_cloud_ms)
        self._nodes: dict[str, SimNode] = {}
        self.watching = watch(self.nodes, self._term_at, self._terms) if watch is not None else None
        host = ShellNode if knobs.shell else SimNode
        self._nodes |= {name: host(self, name, number, seed, knobs) for number, name in enumerate(self.nodes)}
        self._draws = Draws(seed, "cluster")
        self._stubs: dict[Pair, SimStub] = {}
        self._agents: dict[str, asyncio.Task[None]] = {}
        self._worked_since_ns: dict[str, int] = {}
        self._asked_to_end: set[str] = set()
        self._calm_ns = 0
        self._healthy = 0
        self._stopped = False

    clock = VirtualClock

    @staticmethod
    def check() -> None:
        """Do nothing: the simulator runs wherever Python does."""

    def now_ns(self) -> int:
        return self.loop.now_ns

    # Starting and stopping.

    async def start(self) -> None:
        for name in self.nodes:
            self._boot(name)
        for worker in self.workers:
            self._start_worker(worker)
        self._changed()
        if self.watching is not None:
            self._look()

    def _look(self) -> None:
        """Run the periodic checks of all nodes and workers, and schedule the next round until the cluster stops."""
        if not self._stopped:
            for node in self._nodes.values():
                if node.checks is not None:
                    node.checks.looks()
            for worker in self._agents:
                self._look_at_worker(worker)
            self.loop.at(self.loop.now_ns + LOOK_NS, self._look)

    def _look_at_worker(self, worker: str) -> None:
        """Check that a worker keeps sending heartbeats, and retries soon after a heartbeat fails."""
        assert self.watching is not None
        last = max((self._stub(worker, node) for node in self.nodes), key=lambda stub: stub.called_ns)
        since_ns = max(last.called_ns, self._worked_since_ns[worker])
        quiet_s = (self.loop.now_ns - since_ns) / 1e9
        if quiet_s > (HEARTBEAT_S if last.has_succeeded else 0) + RETRY_S:
            said = f"has sent no heartbeat for {quiet_s:.1f} s"
            self.watching.object("silent-worker", said, self.loop.now_ns, worker)

    async def stop(self) -> None:
        """Stop all workers and nodes, and run their final checks. Idempotent."""
        was_stopped = self._stopped
        self._stopped = True
        for agent in self._agents.values():
            agent.cancel()
        self._agents.clear()
        for node in self._nodes.values():
            node.close()
        is_over = not (was_stopped or self.loop.is_halted)
        if self.watching is not None and self.seed % LONG_LIFE_EVERY == 0 and is_over:
            checks = [
                n.checks for n in self._nodes.values() if n.applied_index == self.watching.told and n.checks
            ]
            if checks:
                checks[0].lives_on()

    async def save_logs(self, into: Path) -> None:
        """Write the same log files as the local cluster, plus trace.jsonl, which lists every step.

        Those files are lag.jsonl, exits.jsonl, and each node's events-*.jsonl and wal.jsonl.
        """
        for name, node in self._nodes.items():
            directory = into / name
            directory.mkdir(parents=True)
            for number, events in enumerate(node.events, start=1):
                lines = (json.dumps(event, separators=(",", ":")) + "\n" for event in events)
                (directory / f"events-{number:04d}.jsonl").write_text("".join(lines))
            if node.disk.exists:
                (directory / "wal.jsonl").write_bytes(node.disk.data())
        (into / "lag.jsonl").write_text("")
        (into / "exits.jsonl").write_text("".join(json.dumps(facts) + "\n" for facts in self.exits))
        with (into / "trace.jsonl").open("w") as file:
            file.writelines(f"[{t},{node},{what},{number}]\n" for t, node, what, number in self.steps or ())

    # What happens inside.

    def trace(self, node: int, what: int, number: int) -> None:
        """Add one step of a node to the trace and to its hash.

        what: 1 to 4 for a message, 5 for a request, 6 for a sync, 7 for a timer, and 9 for a kill
        """
        now_ns = self.loop.now_ns
        step = (now_ns << 8) + (node << 4) + what + (number << 20)
        self.trace_hash = ((self.trace_hash ^ step) * FNV) & MASK
        if self.steps is not None:
            self.steps.append((now_ns, node, what, number))

    def peer(self, name: str) -> SimNode:
        return self._nodes[name]

    def asks(self) -> None:
        """Note that a client has sent a request."""
        if self.watching is not None:
            self.watching.asked(self.loop.now_ns)

    def ended(self, node: SimNode, why: str) -> None:
        """Note that a node ended by itself."""
        self._changed()
        if node.name not in self._asked_to_end:
            self.exits.append({"node": node.name, "time_ns": self.loop.now_ns, "code": 4, "why": why})

    def finish(self) -> None:
        """Check that the cluster has made progress since a fault last began or ended."""
        self._changed()

    def _term_at(self, node: str, index: int) -> int | None:
        return ledger_term(self._nodes[node], index)

    def _terms(self, node: str) -> list[int | None]:
        return terms(self._nodes[node])

    def _changed(self) -> None:
        """Note that a fault begins or ends, and check that a healthy majority has made progress until now."""
        watching = self.watching
        now_ns = self.loop.now_ns
        if watching is not None:
            bound_ns = self._progress_bound_ns()
            watching.calm(self._calm_ns, now_ns, self._healthy, bound_ns)
        self._calm_ns = now_ns
        self._healthy = self._largest_healthy()

    def _harmed(self) -> None:
        """Record the size of the largest healthy group of nodes. If it is a majority, it must make progress."""
        self._healthy = self._largest_healthy()

    def _progress_bound_ns(self) -> int:
        low, high = self.knobs.election_ms
        return PROGRESS_NS if high - low >= WIDE_MS else 10 * PROGRESS_NS

    def _largest_healthy(self) -> int:
        """Return the size of the largest group of nodes that run and are all well connected."""
        nodes = self._nodes.items()
        up = [name for name, n in nodes if n.listens and not n.paused and n.disk.slow <= 1]
        for size in range(len(up), 0, -1):
            for group in combinations(up, size):
                if all(self.network.is_good(a, b, NOISE) for a in group for b in group if a != b):
                    return size
        return 0

    def _boot(self, name: str) -> None:
        """Start a node, after a short delay. It stays down if its log is damaged."""
        self.loop.at(self.loop.now_ns + self._draws.between(*BOOT_NS), self._come_up, name)

    def _come_up(self, name: str) -> None:
        node = self._nodes[name]
        if node.listens:
            return
        try:
            node.start()
        except WalError as error:
            if name in self._flipped:
                return  # correct: it must not start from that log
            self.exits.append({"node": name, "time_ns": self.loop.now_ns, "code": 3, "why": str(error)})
            if self.watching is not None:
                said = f"it does not start, though nothing damaged its log: {error}"
                self.watching.object("log-refused", said, self.loop.now_ns, name)
            return
        self.starts[name] = self.starts.get(name, 0) + 1
        self._changed()

    # Addresses and state.

    def addresses(self, site: str) -> dict[str, str]:
        return {node: node for node in self.nodes}

    def worker_addresses(self, site: str) -> dict[str, str]:
        return {worker: worker for worker in self.workers}

    def client(
        self,
        site: str,
        *,
        client_id: str,
        pinned: str | None = None,
        retry: bool = False,
        service: Service = "control-plane",
    ) -> Client:
        if service == "workers":
            raise ClusterError(
                "simulated workers run no tasks; run this workload with --cluster=local or docker"
            )
        return Client(
            self.addresses(site),
            cluster_id=self.cluster_id,
            client_id=f"{client_id} é",  # text that is not ASCII must survive every log and snapshot
            pinned=pinned,
            retry=retry,
            converse=lambda name, _: SimConversation(self._stub(site, name), self._nodes[name]),
        )

    def _stub(self, site: str, name: str) -> SimStub:
        if (site, name) not in self._stubs:
            self._stubs[site, name] = SimStub(self.network, site, self._nodes[name])
        return self._stubs[site, name]

    async def status(self, node: str) -> dict[str, Any] | None:
        return self._nodes[node].status()

    async def statuses(self) -> dict[str, dict[str, Any]]:
        answers = {name: node.status() for name, node in self._nodes.items()}
        return {name: answer for name, answer in answers.items() if answer is not None}

    async def leader(self) -> str | None:
        return observer.leader(await self.statuses())

    async def worker_states(self) -> dict[str, Any] | None:
        leader = await self.leader()
        if leader is None:
            return None
        replica = self._nodes[leader].replica
        if self.knobs.shares_silence and not (replica and replica.is_current):
            return None  # /cluster-state waits for that too
        views = self._nodes[leader].registry.views()
        return {"node": leader, "workers": {v.id: "online" if v.online else "offline" for v in views}}

    async def still_harmed(self) -> list[str]:
        flipped = [f"{node} has a flipped bit in its files" for node in sorted(self._flipped)]
        triggers = [f"a trigger waits for {trigger.kind}" for trigger in self._triggers.values()]
        of_nodes = [said for node in self._nodes.values() for said in node.still_harmed()]
        return [*self.network.still_harmed(), *of_nodes, *flipped, *triggers]

    # Links.

    async def cut(self, links: Sequence[Pair], kind: str) -> Facts:
        self._changed()
        self.network.cut(links, kind)
        self._harmed()
        await self._until_held(links)
        return self.network.bytes(links)

    async def mend(self, links: Sequence[Pair]) -> Facts:
        facts = self.network.bytes(links)
        self.network.mend(links)
        self._changed()
        return facts

    async def shape(self, links: Sequence[Pair], how: Mapping[str, float]) -> Facts:
        self._changed()
        self.network.shape(links, how)
        self._harmed()
        return self.network.packets(links, next(iter(how)))

    async def unshape(self, links: Sequence[Pair], which: Sequence[str]) -> Facts:
        facts = self.network.packets(links, which[0])
        self.network.unshape(links, which)
        self._changed()
        return facts

    async def delay(self, links: Sequence[Pair], extra_ms: float, jitter_ms: float) -> Facts:
        before = self._round_trips(links)
        self._changed()
        self.network.delay(links, extra_ms, jitter_ms)
        self._harmed()
        return _trips(before, self._round_trips(links))

    async def undelay(self, links: Sequence[Pair]) -> Facts:
        before = self._round_trips(links)
        self.network.undelay(links)
        self._changed()
        return _trips(before, self._round_trips(links))

    async def _until_held(self, links: Sequence[Pair]) -> None:
        """Wait until each link has held back some bytes, but at most 2 s."""
        until_ns = self.loop.now_ns + int(SEEN_WITHIN_S * 1e9)
        while self.loop.now_ns < until_ns and not all(self.network.held_bytes(a, b) for a, b in links):
            await asyncio.sleep(POLL_S)

    def _round_trips(self, links: Sequence[Pair]) -> dict[Pair, float]:
        return {(a, b): self.network.round_trip_ms(a, b) for a, b in links}

    # Processes.

    async def pause(self, nodes: Sequence[str]) -> Facts:
        self._changed()
        for name in nodes:
            if name in self._nodes:
                self._nodes[name].pause()
            else:
                self._stop_worker(name)
        self._harmed()
        return {name: {"pid": self._pid(name), "state": self._state(name)} for name in nodes}

    async def resume(self, nodes: Sequence[str]) -> Facts:
        for name in nodes:
            if name in self._nodes:
                self._nodes[name].resume()
            elif name not in self._agents:
                self._start_worker(name)
        self._changed()
        return {name: {"pid": self._pid(name), "state": self._state(name)} for name in nodes}

    async def kill(self, nodes: Sequence[str], *, lose_unsynced: bool) -> Facts:
        self._changed()
        facts = {name: self._end(name, {}, lose_unsynced=lose_unsynced) for name in nodes}
        self._harmed()
        return facts

    async def stop_nodes(self, nodes: Sequence[str]) -> Facts:
        self._changed()
        facts = {name: self._end(name, {"exit_code": 0}, lose_unsynced=False) for name in nodes}
        self._harmed()
        return facts

    async def start_nodes(self, nodes: Sequence[str]) -> Facts:
        facts = {name: {"was_pid": self._pid(name)} for name in nodes}
        for name in nodes:
            self._asked_to_end.discard(name)
            if name in self._nodes:
                self._boot(name)
            elif name not in self._agents:
                self._start_worker(name)
        await asyncio.sleep((BOOT_NS[1] + MS) / 1e9)
        return {name: {"pid": self._pid(name), **facts[name]} for name in nodes}

    def _end(self, name: str, more: Facts, *, lose_unsynced: bool) -> Facts:
        pid = self._pid(name)
        lost_bytes = 0
        if name in self._nodes:
            self._asked_to_end.add(name)
            lost_bytes = self._nodes[name].crash(lose_unsynced=lose_unsynced)
        else:
            self._stop_worker(name)
        return {"pid": pid, "gone": True, "lost_bytes": lost_bytes, **more}

    def _pid(self, name: str) -> int:
        """Return a number that changes with every boot, since simulated nodes have no pid."""
        if name in self._nodes:
            return 1000 * (self._nodes[name].number + 1) + self._nodes[name].boot
        return 100_000 + self.starts.get(name, 0)

    def _state(self, name: str) -> str:
        if name in self._nodes:
            return "T" if self._nodes[name].paused else "S"
        return "S" if name in self._agents else "T"

    # Workers: the real agent, on the virtual loop.

    def _start_worker(self, name: str) -> None:
        self.starts[name] = self.starts.get(name, 0) + 1
        self._worked_since_ns[name] = self.loop.now_ns
        config = Config(
            worker_id=name,
            cluster_id=self.cluster_id,
            cloud=cloud(name),
            listen_address=name,
            http_address=name,
            advertise_address=name,
            orchestrator=AddressBook(self.nodes),
            heartbeat_interval_s=HEARTBEAT_S,
            seed=self.seed,
            store_endpoint=None,
            log_level="ERROR",
        )
        registry = SimRegistry({node: self._stub(name, node) for node in self.nodes})
        agent = Agent(config, registry, Random(f"{self.seed}/worker/{name}/{self.starts[name]}"))
        self._agents[name] = self.loop.create_task(agent.run())

    def _stop_worker(self, name: str) -> None:
        agent = self._agents.pop(name, None)
        if agent is not None:
            agent.cancel()


def _trips(before: Mapping[Pair, float], now: Mapping[Pair, float]) -> Facts:
    return {f"{a}->{b}": {"rtt_before_ms": ms, "rtt_ms": now[a, b]} for (a, b), ms in before.items()}
