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
from typing import TYPE_CHECKING, Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.clock import VirtualClock
from crosswind.clusters.orchestrator import observer, sites
from crosswind.clusters.orchestrator.distances import Distances
from crosswind.clusters.orchestrator.simulation.draws import Draws
from crosswind.clusters.orchestrator.simulation.drills.run import drill_violations, drills_of
from crosswind.clusters.orchestrator.simulation.earlier import EarlierAgent
from crosswind.clusters.orchestrator.simulation.executors import (
    FAILED_UPLOAD_EVERY,
    RARELY_FAILED_UPLOAD_EVERY,
    SimExecutor,
)
from crosswind.clusters.orchestrator.simulation.harms import POLL_S, Harms
from crosswind.clusters.orchestrator.simulation.heartbeats import Heartbeats
from crosswind.clusters.orchestrator.simulation.knobs import MS, Knobs
from crosswind.clusters.orchestrator.simulation.network import Network, Pair
from crosswind.clusters.orchestrator.simulation.node import BOOT_NS, JOB_LEASE_S, SimNode, ledger_term, terms
from crosswind.clusters.orchestrator.simulation.raft_links import SimRaftLinks
from crosswind.clusters.orchestrator.simulation.shell import ShellNode
from crosswind.clusters.orchestrator.simulation.store import SimBucket
from crosswind.clusters.orchestrator.simulation.stub import SimConversation, SimRegistry, SimStub
from crosswind.clusters.orchestrator.simulation.watching import Watching
from crosswind.clusters.orchestrator.sites import cloud
from crosswind.system.orchestrator import job_operations
from crosswind.system.orchestrator.client import Client, Service
from crosswind.system.orchestrator.control_plane.wal_format import WalError
from crosswind.system.orchestrator.job_operations import JobOperations
from crosswind.system.orchestrator.jobs.client import JobClient
from crosswind.system.orchestrator.object_client import BUCKET
from crosswind.system.orchestrator.worker.agent import Agent
from crosswind.system.orchestrator.worker.config import AddressBook, Config

if TYPE_CHECKING:
    from crosswind._records import (
        CutReports,
        DelayReports,
        NodeExit,
        NodeStatus,
        PacketReports,
        ProcessReport,
        ProcessReports,
    )

# Worker agents log their search for a leader, which is of no use here.
logging.getLogger("crosswind").addHandler(logging.NullHandler())

SEEN_WITHIN_S = 2.0
# How long a majority without faults may leave a command unanswered, if the range of election timeouts is
# wide.
PROGRESS_NS = 6_000 * MS
# The interval of the periodic checks.
LOOK_NS = 250 * MS
# How often workers send heartbeats, and how soon they try again after a failed call, its time included.
HEARTBEAT_S = 5.0
RETRY_S = 3.0
# After one in this many runs, a copy of a node's state machine gets many more entries than a run has time for.
LONG_LIFE_EVERY = 16
# A range of election timeouts counts as wide from this width on. In a narrow range, votes split more often.
WIDE_MS = 200
# A majority must make progress although this share of the packets is disturbed.
NOISE = 0.06
# The trace is hashed with the constants of the 64-bit FNV-1a hash.
FNV = 0x100000001B3
_FNV_OFFSET_BASIS = 0xCBF29CE484222325
MASK = (1 << 64) - 1


class SimCluster(Harms):
    """A simulated cluster with its own event loop. It has 1, 3 or 5 control-plane nodes and 4 workers in 3 clouds.

    knobs:        the cluster's settings; None for the settings of the real clusters
    keeps_events: whether nodes keep event logs, which are needed to check a saved run
    watch:        a factory for the observer of every step (checkers.inside.Watchdog); None for no observer
    jobs:         whether the workers run jobs, and the clients submit them
    drills:       whether a watched run ends with the drills of its seed

    trace_hash: the hash of all steps so far. The same seed and schedule give the same hash on every machine.
    """

    name = "simulator"
    node_counts = (1, 3, 5)
    capabilities = frozenset(
        {"cut", "cut-messages", "pause", "kill", "delay", "lose", "duplicate", "reorder", "corrupt", "rate"}
        | {"hold", "trigger", "disk", "disk-log", "clock", "elections", "raft"}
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
        distances: Distances | None = None,
        knobs: Knobs | None = None,
        keeps_events: bool = True,
        watch: Callable[..., Watching] | None = None,
        clock: VirtualClock | None = None,
        workers: bool = True,
        jobs: bool = False,
        drills: bool = True,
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
        self._has_drills = drills

        # {node or worker: how often it has started}
        self.starts: dict[str, int] = {}
        self.exits: list[NodeExit] = []
        self.trace_hash = _FNV_OFFSET_BASIS
        # Each step is (time in ns, the node's number, the kind of step, a detail); see `trace`.
        self.steps: list[tuple[int, int, int, int]] | None = [] if keeps_events else None

        self.network = Network(self.loop, seed, knobs, cross_cloud_ms, distances)
        self.raft_links = SimRaftLinks(self.nodes, self.now_ns, self._end_period)
        self._nodes: dict[str, SimNode] = {}
        # The observer must exist before the nodes, because each node passes it to its checks.
        self.watching = watch(self.nodes, self._term_at, self._terms) if watch is not None else None
        self.heartbeats: Heartbeats | None = None
        if self.watching is not None and knobs.commits_heartbeats:
            self.heartbeats = Heartbeats(self.watching)
        node_class = ShellNode if knobs.shell else SimNode
        for number, name in enumerate(self.nodes):
            self._nodes[name] = node_class(self, name, number, seed, knobs)

        self._draws = Draws(seed, "cluster")
        self._stubs: dict[Pair, SimStub] = {}
        self._agents: dict[str, asyncio.Task[None]] = {}
        self._executors: dict[str, SimExecutor] = {}
        self.runs_jobs = jobs
        self.bucket = SimBucket(BUCKET)
        self._worker_started_ns: dict[str, int] = {}
        # The nodes that a fault has stopped. Their exit is expected.
        self._stopped_on_purpose: set[str] = set()
        # When a fault last began or ended, and the size of the largest healthy group of nodes since then.
        self._faults_changed_ns = 0
        self._healthy_count = 0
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
        self._end_period()
        if self.watching is not None:
            self._run_periodic_checks()

    def _run_periodic_checks(self) -> None:
        """Run the periodic checks of all nodes and workers, and schedule the next round until the cluster stops."""
        if not self._stopped:
            for node in self._nodes.values():
                if node.checks is not None:
                    node.checks.looks()
                if self.heartbeats is not None:
                    self.heartbeats.check(node)
            for worker in self._agents:
                self._check_worker(worker)
            self.loop.at(self.loop.now_ns + LOOK_NS, self._run_periodic_checks)

    def _check_worker(self, worker: str) -> None:
        """Check that a worker keeps sending heartbeats, and retries soon after a heartbeat fails."""
        assert self.watching is not None
        stubs = (self._stub(worker, node) for node in self.nodes)
        last_used_stub = max(stubs, key=lambda stub: stub.called_ns)
        since_ns = max(last_used_stub.called_ns, self._worker_started_ns[worker])
        quiet_s = (self.loop.now_ns - since_ns) / 1e9
        allowed_s = HEARTBEAT_S + RETRY_S if last_used_stub.has_succeeded else RETRY_S
        if quiet_s > allowed_s:
            message = f"has sent no heartbeat for {quiet_s:.1f} s"
            self.watching.object("silent-worker", message, self.loop.now_ns, worker)

    async def stop(self) -> None:
        """Stop all workers and nodes, and run their final checks. Idempotent."""
        was_stopped = self._stopped
        self._stopped = True
        for agent in self._agents.values():
            agent.cancel()
        self._agents.clear()
        for worker in list(self._executors):
            self._kill_executor(worker)
        for node in self._nodes.values():
            node.close()

        # Some bugs of the state machine show only after more entries than a run has. So for one seed in
        # LONG_LIFE_EVERY, `lives_on` applies many more entries to a copy of one node's state machine. We choose a node
        # that is up to date, which means that it has reached `watching.told`, the highest index that any node has
        # applied.
        has_just_completed = not (was_stopped or self.loop.is_halted)
        if self.watching is not None and self.seed % LONG_LIFE_EVERY == 0 and has_just_completed:
            for node in self._nodes.values():
                if node.applied_index == self.watching.told and node.checks:
                    node.checks.lives_on()
                    break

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
        (into / "lag.jsonl").write_text("")  # Under virtual time, the host has no lag.
        (into / "exits.jsonl").write_text("".join(json.dumps(node_exit) + "\n" for node_exit in self.exits))
        with (into / "trace.jsonl").open("w") as file:
            file.writelines(
                f"[{time_ns},{node},{kind},{number}]\n" for time_ns, node, kind, number in self.steps or ()
            )

    # What happens inside.

    def trace(self, node: int, what: int, number: int) -> None:
        """Add one step of a node to the trace and to its hash.

        node:   the node's number
        what:   the kind of step: 1 to 4 or 8 for a message, 5 for a request, 6 for a sync, 7 for a timer, 9 for a
                kill, and 10 for a snapshot
        number: a detail of the step, such as the term of a message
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
        self._end_period()
        if node.name not in self._stopped_on_purpose:
            self.exits.append({"node": node.name, "time_ns": self.loop.now_ns, "code": 4, "why": why})

    def finish(self) -> None:
        """Check that the cluster has made progress since a fault last began or ended. Then run the drills."""
        self._end_period()
        if self.watching is None or not self._has_drills:
            return
        drills = drills_of(self.seed, jobs=self.runs_jobs and self.knobs.varies_jobs)
        for kind, message in drill_violations(self.seed, drills):
            self.watching.object(kind, message, self.loop.now_ns)

    def _term_at(self, node: str, index: int) -> int | None:
        return ledger_term(self._nodes[node], index)

    def _terms(self, node: str) -> list[int | None]:
        return terms(self._nodes[node])

    def _end_period(self) -> None:
        """Note that a fault begins or ends, and check that a healthy majority made progress since the last change."""
        now_ns = self.loop.now_ns
        if self.watching is not None:
            bound_ns = self._progress_bound_ns()
            self.watching.calm(self._faults_changed_ns, now_ns, self._healthy_count, bound_ns)
        self._faults_changed_ns = now_ns
        self._healthy_count = self._largest_healthy_group()

    def _count_healthy(self) -> None:
        """Record the size of the largest healthy group of nodes. If it is a majority, it must make progress."""
        self._healthy_count = self._largest_healthy_group()

    def _progress_bound_ns(self) -> int:
        low, high = self.knobs.election_ms
        return PROGRESS_NS if high - low >= WIDE_MS else 10 * PROGRESS_NS

    def _largest_healthy_group(self) -> int:
        """Return the size of the largest group of nodes that run and are all well connected."""
        if self.raft_links.is_intercepting:
            return 0
        nodes = self._nodes.items()
        running = [name for name, node in nodes if node.listens and not node.paused and node.disk.slow <= 1]
        for size in range(len(running), 0, -1):
            for group in combinations(running, size):
                if all(self.network.is_good(a, b, NOISE) for a in group for b in group if a != b):
                    return size
        return 0

    def _boot(self, name: str) -> None:
        """Start a node, after a short delay. It stays down if its log is damaged."""
        self.loop.at(self.loop.now_ns + self._draws.between(*BOOT_NS), self._start_node, name)

    def _start_node(self, name: str) -> None:
        """Start a node unless it runs. If it refuses a log that no fault has damaged, report that as a violation."""
        node = self._nodes[name]
        if node.listens:
            return
        try:
            node.start()
        except WalError as error:
            if name in self._flipped:
                return  # The node is right to refuse a log that a fault has damaged.
            # A real node exits with code 3 if it cannot use its log.
            self.exits.append({"node": name, "time_ns": self.loop.now_ns, "code": 3, "why": str(error)})
            if self.watching is not None:
                message = f"does not start, though nothing damaged its log: {error}"
                self.watching.object("log-refused", message, self.loop.now_ns, name)
            return
        self.starts[name] = self.starts.get(name, 0) + 1
        self._end_period()  # One more node is healthy, so the check of progress starts a new period.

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
        """Return the real client, with simulated connections from this site. Raises ClusterError for "workers"."""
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

    def job_operations(self, site: str, pinned: str | None) -> JobOperations:
        """Return the real client of the workload `jobs`, with simulated connections from this site."""
        client = JobClient(
            {pinned: pinned} if pinned else self.addresses(site),
            cluster_id=self.cluster_id,
            timeout_s=job_operations.TIMEOUT_S,
            converse=lambda node, _: self._conversation(site, node),
        )
        return JobOperations(client, self.bucket, is_simulated=True, lease_s=JOB_LEASE_S)

    def _stub(self, site: str, name: str) -> SimStub:
        if (site, name) not in self._stubs:
            self._stubs[site, name] = SimStub(self.network, site, self._nodes[name])
        return self._stubs[site, name]

    async def status(self, node: str) -> NodeStatus | None:
        return self._nodes[node].status()

    async def statuses(self) -> dict[str, NodeStatus]:
        statuses = {name: node.status() for name, node in self._nodes.items()}
        return {name: status for name, status in statuses.items() if status is not None}

    async def leader(self) -> str | None:
        return observer.leader(await self.statuses())

    async def worker_states(self) -> dict[str, Any] | None:
        leader = await self.leader()
        if leader is None:
            return None
        replica = self._nodes[leader].replica
        if self.knobs.shares_silence and not (replica and replica.is_current):
            return None  # The route /cluster-state also waits until the leader is current.
        views = self._nodes[leader].registry.views()
        return {
            "node": leader,
            "workers": {view.id: "online" if view.online else "offline" for view in views},
        }

    async def still_harmed(self) -> list[str]:
        flipped = [f"{node} has a flipped bit in its files" for node in sorted(self._flipped)]
        triggers = [f"a trigger waits for {trigger.kind}" for trigger in self._triggers.values()]
        node_faults = [fault for node in self._nodes.values() for fault in node.still_harmed()]
        return [*self.network.still_harmed(), *node_faults, *flipped, *triggers]

    # Links.

    async def cut(self, links: Sequence[Pair], kind: str) -> CutReports:
        self._end_period()
        self.network.cut(links, kind)
        self._count_healthy()
        await self._until_held(links)
        return self.network.bytes(links)

    async def mend(self, links: Sequence[Pair]) -> CutReports:
        traffic = self.network.bytes(links)
        self.network.mend(links)
        self._end_period()
        return traffic

    async def shape(self, links: Sequence[Pair], how: Mapping[str, float]) -> PacketReports:
        self._end_period()
        self.network.shape(links, how)
        self._count_healthy()
        return self.network.packets(links, next(iter(how)))

    async def unshape(self, links: Sequence[Pair], which: Sequence[str]) -> PacketReports:
        packet_counts = self.network.packets(links, which[0])
        self.network.unshape(links, which)
        self._end_period()
        return packet_counts

    async def delay(self, links: Sequence[Pair], extra_ms: float, jitter_ms: float) -> DelayReports:
        before = self._round_trips(links)
        self._end_period()
        self.network.delay(links, extra_ms, jitter_ms)
        self._count_healthy()
        return _round_trip_report(before, self._round_trips(links))

    async def undelay(self, links: Sequence[Pair]) -> DelayReports:
        before = self._round_trips(links)
        self.network.undelay(links)
        self._end_period()
        return _round_trip_report(before, self._round_trips(links))

    async def _until_held(self, links: Sequence[Pair]) -> None:
        """Wait until each link has held back some bytes, but at most 2 s."""
        until_ns = self.loop.now_ns + int(SEEN_WITHIN_S * 1e9)
        while self.loop.now_ns < until_ns and not all(self.network.held_bytes(a, b) for a, b in links):
            await asyncio.sleep(POLL_S)

    def _round_trips(self, links: Sequence[Pair]) -> dict[Pair, float]:
        return {(a, b): self.network.round_trip_ms(a, b) for a, b in links}

    # Processes.

    async def pause(self, nodes: Sequence[str]) -> ProcessReports:
        self._end_period()
        for name in nodes:
            if name in self._nodes:
                self._nodes[name].pause()
            else:
                self._stop_worker(name)
                if name in self._executors:
                    self._executors[name].pause()
        self._count_healthy()
        return {name: {"pid": self._pid(name), "state": self._process_state(name)} for name in nodes}

    async def resume(self, nodes: Sequence[str]) -> ProcessReports:
        for name in nodes:
            if name in self._nodes:
                self._nodes[name].resume()
            elif name not in self._agents:
                self._start_worker(name)
        self._end_period()
        return {name: {"pid": self._pid(name), "state": self._process_state(name)} for name in nodes}

    async def kill(self, nodes: Sequence[str], *, lose_unsynced: bool) -> ProcessReports:
        self._end_period()
        reports = {name: self._kill(name, {}, lose_unsynced=lose_unsynced) for name in nodes}
        self._count_healthy()
        return reports

    async def stop_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        self._end_period()
        reports = {name: self._kill(name, {"exit_code": 0}, lose_unsynced=False) for name in nodes}
        self._count_healthy()
        return reports

    async def start_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        old_pids = {name: self._pid(name) for name in nodes}
        for name in nodes:
            self._stopped_on_purpose.discard(name)
            if name in self._nodes:
                self._boot(name)
            elif name not in self._agents:
                self._start_worker(name)
        await asyncio.sleep((BOOT_NS[1] + MS) / 1e9)  # This is longer than the longest boot.
        return {name: {"pid": self._pid(name), "was_pid": old_pids[name]} for name in nodes}

    def _kill(self, name: str, details: ProcessReport, *, lose_unsynced: bool) -> ProcessReport:
        """Kill a node or a worker, and return the report of it, to which `details` are added."""
        pid = self._pid(name)
        lost_bytes = 0
        if name in self._nodes:
            self._stopped_on_purpose.add(name)
            self.raft_links.note_crash(name)
            lost_bytes = self._nodes[name].crash(lose_unsynced=lose_unsynced)
        else:
            self._stop_worker(name)
            self._kill_executor(name)
        return {"pid": pid, "gone": True, "lost_bytes": lost_bytes, **details}

    def _pid(self, name: str) -> int:
        """Return a number that changes with every boot, since simulated nodes have no pid."""
        if name in self._nodes:
            return 1000 * (self._nodes[name].number + 1) + self._nodes[name].boot
        return 100_000 + self.starts.get(name, 0)

    def _process_state(self, name: str) -> str:
        """Return the state as `ps` would show it: "T" for a stopped process, and "S" for a sleeping one."""
        if name in self._nodes:
            return "T" if self._nodes[name].paused else "S"
        return "S" if name in self._agents else "T"

    # Workers: the real agent and the real executor, on the virtual loop.

    def _start_worker(self, name: str) -> None:
        """Run a worker's agent as a task, with stubs that call the nodes through the simulated network."""
        self.starts[name] = self.starts.get(name, 0) + 1
        self._worker_started_ns[name] = self.loop.now_ns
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
        agent_class = Agent if self.knobs.commits_heartbeats else EarlierAgent
        agent = agent_class(config, registry, Random(f"{self.seed}/worker/{name}/{self.starts[name]}"))
        self._agents[name] = self.loop.create_task(agent.run())
        if name in self._executors:
            self._executors[name].resume()
        elif self.runs_jobs:
            draws = Draws(self.seed, "executor", name, self.starts[name])
            conversations = {node: self._conversation(name, node) for node in self.nodes}
            failed_upload_every = (
                FAILED_UPLOAD_EVERY if self.knobs.varies_jobs else RARELY_FAILED_UPLOAD_EVERY
            )
            self._executors[name] = SimExecutor(
                name, self.cluster_id, conversations, self.bucket, draws, failed_upload_every
            )

    def _kill_executor(self, name: str) -> None:
        if name in self._executors:
            self._executors.pop(name).kill()

    def _conversation(self, site: str, node: str) -> SimConversation:
        """Return a connection with a stub of its own, so that its calls do not count as a worker's heartbeats."""
        return SimConversation(SimStub(self.network, site, self._nodes[node]), self._nodes[node])

    def _stop_worker(self, name: str) -> None:
        agent = self._agents.pop(name, None)
        if agent is not None:
            agent.cancel()


def _round_trip_report(before: Mapping[Pair, float], now: Mapping[Pair, float]) -> Facts:
    return {f"{a}->{b}": {"rtt_before_ms": ms, "rtt_ms": now[a, b]} for (a, b), ms in before.items()}
