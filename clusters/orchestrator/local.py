"""The local cluster: real processes on loopback addresses, with real gRPC and fsync, and links that can be cut.

It needs neither root nor containers. A supervisor process owns the links and the processes (supervisor.py).
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

from crosswind.clusters.disks.of_nodes import Disks
from crosswind.clusters.errors import ClusterError, node_ended
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine import host
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.clock import HostClock
from crosswind.clusters.machine.environment import inherited_environment
from crosswind.clusters.machine.supervisor_client import last_lines, python_env
from crosswind.clusters.orchestrator import launch, node_files, object_store, sites
from crosswind.clusters.orchestrator.distances import Distances
from crosswind.clusters.orchestrator.launch import ProcessLocation
from crosswind.clusters.orchestrator.observer import Observed, Observer
from crosswind.clusters.process.supervised import Supervised
from crosswind.clusters.process.template import Fork
from crosswind.clusters.proxies.links import CutKind
from crosswind.clusters.proxies.stacks.python import with_hook
from crosswind.system.orchestrator import job_operations
from crosswind.system.orchestrator.client import Client, Service
from crosswind.system.orchestrator.job_operations import JobOperations
from crosswind.system.orchestrator.jobs.client import JobClient
from crosswind.system.orchestrator.object_client import ObjectClient
from crosswind.system.raft import Raft

if TYPE_CHECKING:
    from crosswind._records import CutReports, NodeExit, ProcessReports
    from crosswind.clusters.wire.recorder import RaftRecorder

START_TIMEOUT_S = 40.0


class LocalCluster(Observed, Supervised):
    """A cluster of 1, 3 or 5 control-plane nodes in three clouds. If `workers` is true, it also has four workers.

    cross_cloud_ms: the one-way delay between clouds. Links within a cloud have no delay
    distances:      the round trip for each pair of clouds, in place of `cross_cloud_ms`
    delays_ms:      {(source, destination): one-way delay} for links that differ from that default
    data_dir:       has one subdirectory for each node's data. It is kept after the cluster stops
    mutant:         the planted bug with which the control plane starts (system/orchestrator/mutants)
    store:          whether to also start an object store (the service "minio"). Workers reach it through links
    jobs:           whether the clients of a run submit jobs, which needs `store`
    disks:          whether the control plane's logs are on disks that can lose power (disks/). Some faults need this
    records_raft:   whether Raft's messages are recorded for `save_logs`. They are not if connections are encrypted
    env:            additional environment variables for every process. If TLS_DIR is set here or in this process,
                    connections are encrypted, and links cannot distinguish messages from other bytes

    starts: {node: number of starts}
    exits:  a dict {"node", "time_ns", "code", "why"} for each process that exited unexpectedly

    nemesis/nemesis.py describes the fault methods and their results. These methods accept the names of workers and
    services as well as nodes.
    """

    name = "local"
    node_counts = (1, 3, 5)
    # These are the capabilities of a cluster that has an object store.
    capabilities = Supervised.capabilities | {
        "cut-messages",
        "elections",
        "hold-sync",
        "raft",
        object_store.NAME,
    }
    roles = sites.ROLES
    zones = sites.ZONES

    def __init__(
        self,
        seed: int,
        *,
        nodes: int = 3,
        workers: bool = True,
        cross_cloud_ms: float = 25.0,
        distances: Distances | None = None,
        delays_ms: Mapping[Pair, float] | None = None,
        data_dir: Path,
        mutant: str | None = None,
        jobs: bool = False,
        store: bool = False,
        disks: bool = False,
        records_raft: bool = False,
        env: Mapping[str, str] | None = None,
    ) -> None:
        self.nodes = sites.control_plane(nodes)
        self.workers = sites.WORKERS if workers else ()
        self.services = tuple(sites.SERVICES) if store else ()
        # The name of a service is also a capability, which the cluster has only if it runs that service.
        absent_services = frozenset(sites.SERVICES) - frozenset(self.services)
        self.capabilities = (type(self).capabilities - absent_services) | frozenset(self.services)
        self.client_sites = sites.CLIENT_SITES
        self.cluster_id = f"local-{seed}"
        self.starts: dict[str, int] = {}
        self.exits: list[NodeExit] = []

        self._seed = seed
        # The pairs (source, destination) in which the source opens connections.
        self._connections = sites.dials(self.nodes, self.workers, self.services)
        distances = distances or Distances.equal(2 * cross_cloud_ms)
        self._delays_ms = {
            (a, b): distances.one_way_ms(sites.cloud(a), sites.cloud(b))
            for a, b in sites.cross_cloud(self._connections)
        }
        self._delays_ms.update(delays_ms or {})
        self._data_dir = data_dir.absolute()
        self._mutant = mutant
        self.runs_jobs = jobs
        self._env = dict(env or {})
        self._disks = Disks() if disks else None
        self._tls = launch.client_tls(self._env)
        if self._tls is not None:
            # The links cannot recognise messages in encrypted traffic.
            self.capabilities -= {"cut-messages", "hold"}
        self.raft_recorder = self._new_raft_recorder() if records_raft and self._tls is None else None
        if self.raft_recorder is None:
            self.capabilities -= {"raft"}

        # These are set at the start: the observer, the number of the cluster's address block, and its addresses.
        self._observer: Observer | None = None
        self._block = 0
        self._grpc: dict[str, str] = {}
        self._http: dict[str, str] = {}
        self._links: dict[Pair, str] = {}

    clock = HostClock

    @staticmethod
    def check() -> None:
        """Raise ClusterError if this process may not open enough files, or has no certificates in TLS_DIR."""
        host.check_limits()
        launch.client_tls({})

    # Starting and stopping.

    async def start(self) -> None:
        """Start the cluster, and wait until every control-plane node is ready and the store has its bucket.

        If a node fails to start, stop everything, and raise ClusterError with the node's name and last log lines.
        """
        try:
            await self._open()
            await self.measure_host()
            names = [*self.nodes, *self.workers, *self.services]
            await self._start_all(names, until_serving=[*self.nodes, *self.services])
            for service in self.services:
                await asyncio.to_thread(object_store.make_bucket, self._grpc[service])
        except BaseException:
            await self.stop()
            raise

    async def measure_host(self) -> None:
        """Have the supervisor measure the host's lag, so that delays of the host are not blamed on the system."""
        await self._ask("measure", path=str(self._data_dir / host.LAG))

    async def stop(self) -> None:
        """End every process and close every link. Idempotent."""
        observer = self._observer
        self._observer = None
        supervision = self._supervision
        self._supervision = None
        if self.raft_recorder:
            self.raft_recorder.stop()
        if observer is not None:
            await observer.close()
        if supervision is not None:
            await supervision.close()
        if self._disks:
            await self._disks.unmount()

    async def save_logs(self, into: Path) -> None:
        """Copy each node's files to `into`/<node>/, and write lag.jsonl and exits.jsonl to `into`.

        The files are stdout.log, stderr.log, wal.jsonl and events-*.jsonl, plus metrics.prom if the node answers.

        All nodes are paused during the copy. Otherwise a node could commit entries that are missing from the copies
        of other nodes' logs, and a correct system would appear to have a bug.
        """
        # After a failure of the cluster itself, the nodes have ended at different times, so their logs would suggest
        # a bug that is not there.
        if self._supervision is not None and self._failure.done():
            return
        nodes = [*self.nodes, *self.workers]
        metrics = dict(zip(nodes, await asyncio.gather(*map(self.metrics, nodes)), strict=True))
        names = [*nodes, *self.services]
        started_names = [name for name in names if name in self.starts] if self._supervision else []

        with contextlib.suppress(ClusterError):  # if the supervisor has ended, so have all nodes
            await self._ask("pause", names=started_names)
        try:
            for name in names:
                await asyncio.to_thread(
                    node_files.save_node, self._directory(name), into / name, metrics.get(name)
                )
                # With simulated disks, a node's write-ahead log is on its disk, and not in its directory.
                if self._disks and name in self.nodes:
                    await self._disks.copy(name, node_files.LOG, into / name)
        finally:
            with contextlib.suppress(ClusterError):
                await self._ask("resume", names=started_names)
        if self.raft_recorder:
            await self.raft_recorder.save(into)
        host.save_records(self._data_dir, into, self.exits)

    # Addresses and state.

    def addresses(self, site: str) -> dict[str, str]:
        """Return {control-plane node: "ip:port"} for connections from a site, through its links."""
        return self._link_addresses(site, self.nodes)

    def client(
        self,
        site: str,
        *,
        client_id: str,
        pinned: str | None = None,
        retry: bool = False,
        service: Service = "control-plane",
    ) -> Client | ObjectClient:
        """Return a client at this site.

        pinned: the only node to which the client sends requests, if any
        retry:  whether the client retries commands. It is ignored for the service "workers", which has no sessions
        """
        if service == "workers":
            workers = self.worker_addresses(site)
            return ObjectClient(
                workers, cluster_id=self.cluster_id, client_id=client_id, pinned=pinned, tls=self._tls
            )
        return Client(
            self.addresses(site),
            cluster_id=self.cluster_id,
            client_id=client_id,
            pinned=pinned,
            retry=retry,
            tls=self._tls,
        )

    def job_operations(self, site: str, pinned: str | None) -> JobOperations:
        """Return a client of the workload `jobs` at this site. It reaches the store without a link."""
        addresses = self.addresses(site)
        client = JobClient(
            {pinned: addresses[pinned]} if pinned else addresses,
            cluster_id=self.cluster_id,
            tls=self._tls,
            timeout_s=job_operations.TIMEOUT_S,
        )
        return JobOperations(client, object_store.bucket(self._grpc[object_store.NAME]))

    def worker_addresses(self, site: str) -> dict[str, str]:
        """Return {worker: "ip:port"} for connections from a site."""
        return self._link_addresses(site, self.workers)

    def majority_round_trips_ms(self) -> dict[str, float]:
        """Return {node: the least time in which a majority, which includes the node, can answer it}."""

        def round_trip_ms(a: str, b: str) -> float:
            return self._delays_ms.get((a, b), 0.0) + self._delays_ms.get((b, a), 0.0)

        return {
            node: sorted(round_trip_ms(node, peer) for peer in self.nodes)[len(self.nodes) // 2]
            for node in self.nodes
        }

    def grpc_address(self, node: str) -> str:
        """Return a node's direct gRPC address. It bypasses the links, so use it only to observe the node."""
        return self._grpc[node]

    def http_address(self, node: str) -> str:
        return self._http[node]

    def _observer_or_none(self) -> Observer | None:
        return self._observer

    async def cut(self, links: Sequence[Pair], kind: CutKind) -> CutReports:
        """Cut links. Raises ClusterError if `kind` is "messages" and the connections are encrypted."""
        if kind == "messages" and self._tls is not None:
            raise ClusterError(
                "with TLS_DIR set, the proxies cannot see the encrypted messages, so only packets can be cut"
            )
        return await super().cut(links, kind)

    async def link_evidence(self, links: Sequence[Pair]) -> Facts:
        """Return the current counters of these links, in the format that `cut` returns."""
        return await self._ask("evidence", links=list(links))

    async def start_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        return await self._start_all(nodes, until_serving=nodes)

    # Private methods.

    def _new_raft_recorder(self) -> RaftRecorder:
        from crosswind.clusters.wire.declaration import Declaration
        from crosswind.clusters.wire.recorder import RaftRecorder
        from crosswind.system.orchestrator.pb import raft_pb2

        declaration = Declaration.of(Raft(raft_pb2), {node: {} for node in self.nodes}, LocalCluster)
        return RaftRecorder(declaration, self._data_dir)

    async def _open(self) -> None:
        """Start the supervisor, have it lease addresses and open the links, and mount the nodes' disks, if any."""
        await self._supervise()
        addresses = await self._ask(
            "open",
            nodes=[*self.nodes, *self.workers],
            stores=list(self.services),
            dials=self._connections,
            delays_s=[[a, b, delay_ms / 1e3] for (a, b), delay_ms in self._delays_ms.items()],
            seed=self._seed,
        )
        self._block = addresses["block"]
        self._grpc = addresses["grpc"]
        self._http = addresses["http"]
        self._links = {(a, b): address for a, b, address in addresses["links"]}
        await self._start_templates()
        self._observer = Observer(self.cluster_id, self._grpc, self._http, self._tls)
        if self.raft_recorder:
            await self._record(self.raft_recorder)
        if self._disks:
            await self._disks.mount({name: self._directory(name) / "disk" for name in self.nodes})

    async def _start_templates(self) -> None:
        env = launch.template_environment(python_env(inherited_environment()) | self._env)
        templates = launch.template_modules(
            self._mutant, workers=bool(self.workers), store=bool(self.services)
        )
        for name, modules in templates.items():
            await self._ask("start_template", name=name, modules=modules, env=with_hook(env))

    async def _start_node(self, name: str) -> Facts:
        """Start a worker, the store or a control-plane node, unless it runs.

        Return {"pid": its pid now, "was_pid": its pid before}. The two are equal if it was running already.
        """
        started_ns = time.monotonic_ns()
        if name in self.workers:
            env = launch.worker_environment(name, self.cluster_id, self._seed, self._location(name))
            for service in self.services:
                env |= object_store.worker_environment(self._links[name, service])
            report = await self._spawn(name, self.worker_command(), env)
        elif name in self.services:
            report = await self._spawn(
                name, self.store_command(), object_store.environment(self._directory(name))
            )
        else:
            env = launch.node_environment(name, self.cluster_id, self._seed, self._location(name))
            env["PUBLIC_URLS"] = ",".join(f"{node}=http://{self._http[node]}" for node in self.nodes)
            if self.services:
                env["PUBLIC_STORE_URL"] = f"http://{self._grpc[object_store.NAME]}"
            if self._disks:
                # The write-ahead log goes on the simulated disk. The event log stays outside, where no fault hits it.
                env |= {
                    "DATA_DIR": str(self._directory(name) / "disk"),
                    "EVENT_DIR": str(self._directory(name)),
                }
            report = await self._spawn(name, self.node_command(), env)
        if report["pid"] != report["was_pid"]:
            self.starts[name] = self.starts.get(name, 0) + 1
            if self.raft_recorder:
                self.raft_recorder.transcript.note_start(name, started_ns)
        return report

    async def _spawn(self, name: str, argv: Sequence[str], variables: Mapping[str, str]) -> Facts:
        inherited = inherited_environment()
        if name in self.services:
            inherited = {key: value for key, value in inherited.items() if not object_store.is_setting(key)}
        env = {**python_env(inherited), **variables, **self._env}
        if name in self.nodes:
            env = with_hook(env)
        directory = str(self._directory(name))
        fork = asdict(self._fork_of(name, argv)) if launch.can_fork(argv) else None
        if self._disks and name in self.nodes:
            argv = await self._disks.command(name, argv)
        return await self._ask(
            "spawn", timeout_s=START_TIMEOUT_S, name=name, argv=argv, env=env, directory=directory, fork=fork
        )

    def _fork_of(self, name: str, argv: Sequence[str]) -> Fork:
        """Return how to fork a process. A node changes its template at each start."""
        turn = self.nodes.index(name) + self.starts.get(name, 0) if name in self.nodes else 0
        template = launch.TEMPLATES[turn % len(launch.TEMPLATES)]
        if self._disks and name in self.nodes:
            disk = self._disks.of(name)
            return Fork(template, argv, str(disk.path), disk.namespaces())
        return Fork(template, argv, str(self._directory(name)))

    def _location(self, name: str) -> ProcessLocation:
        peers = ",".join(f"{node}={address}" for node, address in self.addresses(name).items())
        return ProcessLocation(self._grpc[name], self._http[name], peers, self._directory(name))

    # The command of each process. Tests override these.

    def node_command(self) -> list[str]:
        return launch.node_command(self._mutant)

    def worker_command(self) -> list[str]:
        return launch.worker_command(self._mutant)

    def store_command(self) -> list[str]:
        return object_store.command(
            self._grpc[object_store.NAME], self._block, self._directory(object_store.NAME)
        )

    async def _start_all(self, names: Sequence[str], *, until_serving: Sequence[str]) -> Facts:
        """Start the processes in `names`, and wait until those in `until_serving` serve.

        Raises ClusterError if one of the started processes ends before that.
        """
        earlier_exit_count = len(self.exits)
        deadline_s = time.monotonic() + START_TIMEOUT_S
        reports = await asyncio.gather(*map(self._start_node, names))
        await asyncio.gather(
            *(self._until_one_serves(name, names, earlier_exit_count, deadline_s) for name in until_serving)
        )
        return dict(zip(names, reports, strict=True))

    async def _until_one_serves(
        self, name: str, started: Sequence[str], earlier_exit_count: int, deadline_s: float
    ) -> None:
        """Wait until `name` serves. Raises ClusterError if one of `started` ends, or time is up.

        earlier_exit_count: the number of exits before the start; those do not count
        """
        # `_serves` waits briefly, so this loop needs no sleep.
        while not await self._serves(name):
            self._expect_no_failure()
            for node_exit in self.exits[earlier_exit_count:]:
                if node_exit["node"] in started:
                    code = node_exit["code"]
                    node = node_exit["node"]
                    raise node_ended(
                        node, f"{node} ended with code {code} while starting{self._last_log_lines(node)}"
                    )
            if time.monotonic() > deadline_s:
                raise ClusterError(
                    f"{name} did not answer within {START_TIMEOUT_S:g} s{self._last_log_lines(name)}"
                )

    async def _serves(self, name: str) -> bool:
        """Return whether a process is ready to answer requests. This may wait briefly."""
        if name not in self.services:
            return bool(self._observer and await self._observer.serving(name, timeout_s=0.5))
        serving = await asyncio.to_thread(object_store.serves, self._grpc[name])
        if not serving:  # the connection may have been refused at once
            await asyncio.sleep(0.05)
        return serving

    def _last_log_lines(self, name: str) -> str:
        directory = self._directory(name)
        return last_lines(directory / "stdout.log", directory / "stderr.log")

    def _link_addresses(self, site: str, names: Sequence[str]) -> dict[str, str]:
        """Return {name: the address of the link to it} for those of `names` to which the site connects."""
        addresses = {node: self._links[site, node] for node in names if (site, node) in self._links}
        expects_links = names not in ((), (site,))
        if expects_links and not addresses:
            raise ClusterError(f"there is no site {site}, or the cluster has not been started")
        return addresses

    def _directory(self, name: str) -> Path:
        return self._data_dir / name
