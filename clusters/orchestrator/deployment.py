"""A running Docker cluster: its containers, the connections to them, and the measurement of this host's lag."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from pathlib import Path

from crosswind.clusters.container.containers import Containers
from crosswind.clusters.container.engine import Condition, Engine
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import host
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.pipe import LINE_BYTES, Pipe
from crosswind.clusters.machine.slots import Slot
from crosswind.clusters.machine.supervisor_client import Supervision, last_lines
from crosswind.clusters.orchestrator import compose
from crosswind.clusters.orchestrator.firewall import Firewall
from crosswind.clusters.orchestrator.remote import RemoteObserver
from crosswind.clusters.orchestrator.shaping import Shaping

START_TIMEOUT_S = 60.0


class Deployment:
    """A running Docker cluster. `nodes` and `workers` name the containers that have gRPC services.

    carriers:   {cloud: the pipe to the process that runs the clients of that cloud}
    cut_from:   {link: its counters of (dropped, passed) bytes when it was cut}, the baseline of a cut's evidence
    taken_over: whether this run has taken over an existing cluster, which it must heal at its end
    failure:    gets the first error that neither the system under test nor a fault has caused
    """

    def __init__(
        self, engine: Engine, slot: Slot, data_dir: Path, nodes: Sequence[str], workers: Sequence[str]
    ) -> None:
        self.engine = engine
        self.slot = slot
        self.cluster_id = ""
        self._ports = dict.fromkeys(nodes, compose.GRPC_PORT) | dict.fromkeys(workers, compose.WORKER_PORT)
        self.containers = Containers(engine, self.container, self._on_started, self._on_ending)
        self.firewall = Firewall(engine, compose.homes(slot.number), self.container)
        self.shaping = Shaping()
        self.carriers: dict[str, Pipe] = {}
        self.observer: RemoteObserver | None = None
        self.cut_from: dict[Pair, tuple[int, int]] = {}
        self.taken_over = False
        self.failure: asyncio.Future[ClusterError] = asyncio.get_running_loop().create_future()
        self._data_dir = data_dir
        self._pipes: list[Pipe] = []
        self._supervision: Supervision | None = None

    def container(self, site: str) -> str:
        return compose.container(self.slot.number, site)

    async def watch_host(self, *, own: bool) -> None:
        self._supervision = await host.watch(self._data_dir, slot=self.slot, own=own, on_end=self.fail)

    async def _start_client_runners(self) -> None:
        """Start the processes in the clients' container: one for each cloud's clients, and one observer."""
        command = ["python", "-m", "crosswind.clusters.orchestrator.client_runner"]
        # A process' user id decides from which cloud its traffic seems to come. The observer comes last.
        uids = [*compose.CLIENT_UIDS.values(), compose.OBSERVER_UID]
        *carriers, observer_pipe = await asyncio.gather(
            *(self._start_process(compose.CLIENTS, command, user=str(uid)) for uid in uids)
        )
        self.carriers = dict(zip(compose.CLIENT_UIDS, carriers, strict=True))

        grpc_addresses = {name: f"{name}:{port}" for name, port in self._ports.items()}
        http_addresses = {name: f"{name}:{compose.HTTP_PORT}" for name in self._ports}
        http_addresses[compose.STORE] = f"{compose.STORE}:{compose.STORE_PORT}"
        await observer_pipe.ask(
            "observe",
            timeout_s=START_TIMEOUT_S,
            cluster_id=self.cluster_id,
            grpc_addresses=grpc_addresses,
            http_addresses=http_addresses,
        )
        self.observer = RemoteObserver(observer_pipe)

    async def serves(self, name: str) -> bool:
        """Return whether a node, a worker or the store is ready for use."""
        assert self.observer is not None
        if name != compose.STORE:
            return await self.observer.serving(name, timeout_s=0.5)
        answer = await self.observer.get(name, "/")
        if answer is None:
            return False
        status, _ = answer
        return status < 500

    async def close(self) -> None:
        await asyncio.gather(*(pipe.close(ended_within_s=1.0) for pipe in self._pipes))
        if self._supervision is not None:
            await self._supervision.close()
        self.slot.release()
        self.engine.close()

    async def _on_started(self, site: str, condition: Condition) -> None:
        if site in self._ports:
            await self.firewall.prepare(site, condition)
        if site == compose.CLIENTS:
            await self._start_client_runners()
        if site == compose.GATEWAY:
            command = ["python", "-m", "compose.gateway.control"]
            await self.shaping.use(await self._start_process(compose.GATEWAY, command, user="root"))

    async def _on_ending(self, site: str) -> None:
        await self._keep_counts(site)
        self.firewall.gone(site)
        if site == compose.GATEWAY:
            self.shaping.gone()

    async def _keep_counts(self, site: str) -> None:
        """Save the byte counters of the cut links to a site, because the counters are lost when its container exits."""
        with contextlib.suppress(ClusterError):
            incoming_links = [(src, dst) for src, dst in self.cut_from if dst == site]
            counts = await self.firewall.counts(incoming_links)
            # A cut's evidence is the current counter minus the baseline. The next container's counters will start at
            # 0, so the baseline is lowered by the same amount, and the evidence stays as it is.
            for link, (held_bytes, passed_bytes) in counts.items():
                held_before, passed_before = self.cut_from[link]
                self.cut_from[link] = held_before - held_bytes, passed_before - passed_bytes

    def fail(self, error: ClusterError) -> None:
        if not self.failure.done():
            self.failure.set_result(error)

    async def _start_process(self, site: str, argv: Sequence[str], user: str) -> Pipe:
        """Start a process in the site's container; return the pipe to it."""
        log = self._data_dir / f"{site}-{user}.log"
        with log.open("ab") as errors:
            process = await asyncio.create_subprocess_exec(
                *compose.exec_command(self.container(site), argv, user=user),
                stdin=asyncio.subprocess.PIPE,
                stdout=asyncio.subprocess.PIPE,
                stderr=errors,
                start_new_session=True,
                limit=LINE_BYTES,
            )
        module = argv[-1]  # Each command is `python -m MODULE`.
        pipe = Pipe(
            process,
            f"{module} in {site}",
            last_words=lambda: last_lines(log),
            # No fault stops the clients' container, so the end of a process there is a failure.
            ended=self.fail if site == compose.CLIENTS else lambda error: None,
        )
        self._pipes.append(pipe)
        return pipe
