"""Injects the faults that a user asks for into a running cluster, and heals them.

The cluster's own fault methods do the work, and the checks of the nemeses decide whether a fault is proven.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Literal, Protocol

from crosswind._polling import until
from crosswind._records import CutReports, DelayReports, ProcessReports
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator import sites
from crosswind.nemesis.evidence import conclude, count, ended, name, not_delayed, not_held, still_delayed
from crosswind.nemesis.nemesis import Evidence, Facts, Link, Step
from crosswind.nemesis.process.outages import hold_still, let_go, start_again, take_down
from crosswind.nemesis.targets import Chosen

NODES = sites.control_plane(3)
PROCESSES = (*NODES, *sites.WORKERS, *sites.SERVICES)
CLOUDS = tuple(sites.cloud(node) for node in NODES)
Kind = Literal["partition", "latency", "pause", "kill"]
# The order of healing. A process must run before its links can be mended, and a link must be whole before its round
# trip can be measured.
_HEAL_ORDER: tuple[Kind, ...] = ("pause", "kill", "partition", "latency")
# How long a partition waits for its proof. A follower sends nothing by itself until its next keepalive or election.
PROOF_WITHIN_S = 5.0
_POLL_S = 0.05


class Target(Protocol):
    """The fault methods that both kinds of cluster have. nemesis/nemesis.py describes them."""

    async def cut(self, links: Sequence[Link], kind: Literal["packets"]) -> CutReports: ...
    async def mend(self, links: Sequence[Link]) -> CutReports: ...
    async def link_evidence(self, links: Sequence[Link]) -> CutReports: ...
    async def delay(self, links: Sequence[Link], extra_ms: float, jitter_ms: float) -> DelayReports: ...
    async def undelay(self, links: Sequence[Link]) -> DelayReports: ...
    async def pause(self, nodes: Sequence[str]) -> ProcessReports: ...
    async def resume(self, nodes: Sequence[str]) -> ProcessReports: ...
    async def kill(self, nodes: Sequence[str], *, lose_unsynced: bool) -> ProcessReports: ...
    async def start_nodes(self, nodes: Sequence[str]) -> ProcessReports: ...
    async def still_harmed(self) -> list[str]: ...

    async def process_states(self) -> dict[str, str]:
        """Return {process: "running", "paused" or "down"}, whoever has paused or ended it."""


@dataclass(frozen=True, slots=True)
class Request:
    """A fault that a user asks for, or "heal".

    names:         the clouds of a partition or a latency, or else the processes
    round_trip_ms: what a latency adds to the round trip
    """

    kind: Kind | Literal["heal"]
    names: Sequence[str] = ()
    round_trip_ms: float = 0.0


@dataclass(slots=True)
class Reply:
    """The lines to print, and whether all that was asked for is proven."""

    proven: bool
    lines: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class _Active:
    """A fault that is not healed yet. `links` is empty for a fault of processes."""

    kind: Kind
    links: Sequence[Link]
    undo: Callable[[], Awaitable[Evidence]]


class Faults:
    """The faults that a user has injected into one cluster."""

    def __init__(self, cluster: Target) -> None:
        self._cluster = cluster
        self._active: list[_Active] = []
        self._step_count = 0

    @property
    def are_active(self) -> bool:
        return bool(self._active)

    async def carry_out(self, request: Request) -> Reply:
        """Inject a fault, or heal all. Raises ClusterError."""
        match request.kind:
            case "heal":
                return await self._heal()
            case "partition":
                evidence = await self._partition(request.names)
            case "latency":
                evidence = await self._latency(request.names, request.round_trip_ms)
            case "pause":
                evidence = await self._pause(request.names)
            case "kill":
                evidence = await self._kill(request.names)
        return Reply(evidence.took_effect, [_summary(evidence), *_measurements(evidence)])

    async def _partition(self, clouds: Sequence[str]) -> Evidence:
        """Cut one cloud from all others, or two clouds from each other."""
        already_cut = self._links_with("partition")
        links = [link for link in _links_between(clouds) if link not in already_cut]
        if not links:
            raise ClusterError(f"{_between(clouds)} is already cut; `crosswind cluster heal` ends that")

        # Two running nodes always talk to each other, so a cut between them must hold bytes back. The other links may
        # be quiet, because a worker may have no connection that crosses the cut.
        busy_links = await self._links_of_running_nodes(links)
        may_be_quiet = [link for link in links if link not in busy_links]

        def evidence_from(facts: CutReports) -> Evidence:
            held_bytes = sum(count(facts, link, "held_bytes") for link in links)
            proof = f"partition of {_between(clouds)}: {held_bytes:,} bytes held back"
            return conclude((), {"cut": facts}, not_held(facts, links, may_be_quiet), proof)

        async def evidence_so_far() -> Evidence:
            return evidence_from(await self._cluster.link_evidence(links))

        async def undo() -> Evidence:
            return ended(evidence_from(await self._cluster.mend(links)), {}, [], "the links work again")

        try:
            await self._cluster.cut(links, "packets")
        except ClusterError:
            await self._cluster.mend(links)  # Some of the links may have been cut.
            raise
        self._active.append(_Active("partition", links, undo))
        return await until(
            evidence_so_far,
            PROOF_WITHIN_S,
            _POLL_S,
            lambda evidence: evidence.took_effect,
            what="traffic on each cut link between running nodes",
        )

    async def _latency(self, clouds: Sequence[str], round_trip_ms: float) -> Evidence:
        """Add half of `round_trip_ms` to each direction between two clouds."""
        links = _links_between(clouds)
        if self._links_with("latency").intersection(links):
            raise ClusterError(f"{_between(clouds)} is already delayed; run `crosswind cluster heal` first")
        extra_ms = round_trip_ms / 2
        measurable_links = set(await self._links_of_running_nodes(links)) - self._links_with("partition")
        unmeasurable_links = [link for link in links if link not in measurable_links]
        # `undo` reads `evidence`. If `delay` raises an error below, `undo` finds this placeholder.
        evidence = conclude((), {}, ["the delay failed"], "")

        async def undo() -> Evidence:
            facts = await self._cluster.undelay(links)
            complaints = still_delayed(evidence.facts.get("delayed", {}), facts, links, extra_ms)
            return ended(evidence, {}, complaints, "the delay has ended")

        self._active.append(_Active("latency", links, undo))
        facts = await self._cluster.delay(links, extra_ms, 0.0)
        proof = f"latency of {_between(clouds)}: the round trip is {round_trip_ms:g} ms longer"
        evidence = conclude(
            (), {"delayed": facts}, not_delayed(facts, links, extra_ms, unmeasurable_links), proof
        )
        return evidence

    async def _pause(self, processes: Sequence[str]) -> Evidence:
        chosen = await self._choose(processes, in_states=("running",))
        step = self._new_step("pause")
        self._active.append(_Active("pause", (), partial(let_go, self._cluster, step)))
        return await hold_still(self._cluster, step, chosen)

    async def _kill(self, processes: Sequence[str]) -> Evidence:
        chosen = await self._choose(processes, in_states=("running", "paused"))
        step = self._new_step("kill")
        self._active.append(_Active("kill", (), partial(start_again, self._cluster, step, "killed")))
        kill = partial(self._cluster.kill, lose_unsynced=False)
        return await take_down(self._cluster, step, chosen, "killed", kill)

    async def _heal(self) -> Reply:
        """Undo each fault, and then bring back the processes that something else has paused or ended."""
        lines = []
        for fault in sorted(self._active, key=lambda fault: _HEAL_ORDER.index(fault.kind)):
            lines.append(_summary(await fault.undo()))
            self._active.remove(fault)

        states = await self._cluster.process_states()
        if paused := [process for process, state in states.items() if state == "paused"]:
            await self._cluster.resume(paused)
            lines.append(f"resumed: {', '.join(paused)}")
        if down := [process for process, state in states.items() if state == "down"]:
            await self._cluster.start_nodes(down)
            lines.append(f"started again: {', '.join(down)}")

        remaining_harm = await self._cluster.still_harmed()
        return Reply(not remaining_harm, [*lines, *(remaining_harm or ["no fault is left"])])

    async def _choose(self, processes: Sequence[str], in_states: Sequence[str]) -> Chosen:
        """Return those of the processes that are in one of the states. Raises ClusterError if none is."""
        states = await self._cluster.process_states()
        chosen = tuple(process for process in processes if states[process] in in_states)
        if not chosen:
            first = processes[0]
            raise ClusterError(f"{first} is already {states[first]}; `crosswind cluster heal` brings it back")
        return Chosen(chosen)

    async def _links_of_running_nodes(self, links: Sequence[Link]) -> list[Link]:
        states = await self._cluster.process_states()
        running_nodes = {node for node in NODES if states[node] == "running"}
        return [link for link in links if running_nodes.issuperset(link)]

    def _links_with(self, kind: Kind) -> set[Link]:
        return {link for fault in self._active if fault.kind == kind for link in fault.links}

    def _new_step(self, kind: Kind) -> Step:
        self._step_count += 1
        return Step(self._step_count, 0.0, kind, "inject", kind)


def _links_between(clouds: Sequence[str]) -> list[Link]:
    """Return both directions of each connection between two clouds, or between one cloud and all others."""
    connections = sites.dials(NODES, sites.WORKERS, sites.SERVICES)
    links = []
    for source, destination in dict.fromkeys(sites.cross_cloud(connections)):
        is_of_processes = source in PROCESSES and destination in PROCESSES
        if is_of_processes and {sites.cloud(source), sites.cloud(destination)}.issuperset(clouds):
            links.append((source, destination))
    return links


def _between(clouds: Sequence[str]) -> str:
    first, *others = clouds
    others = others or [cloud for cloud in CLOUDS if cloud != first]
    return f"{first} | {', '.join(others)}"


def _summary(evidence: Evidence) -> str:
    return evidence.summary if evidence.took_effect else f"not proven: {evidence.summary}"


def _measurements(evidence: Evidence) -> list[str]:
    """Return a line for each process that the fault has hit, and for each of its links between two nodes."""
    node_links = {name((source, destination)) for source in NODES for destination in NODES}
    lines = []
    for facts in evidence.facts.values():
        for subject, measured in facts.items():
            if subject in node_links or subject in PROCESSES:
                lines.append(f"  {subject}: {_describe(measured)}")
    return lines


def _describe(measured: Facts) -> str:
    if "held_bytes" in measured:
        return f"{measured['held_bytes']:,} bytes held back"
    if "rtt_ms" in measured:
        return f"round trip {_ms(measured['rtt_ms'])}, before {_ms(measured['rtt_before_ms'])}"
    if "gone" in measured:
        return f"process {measured['pid']} {'is gone' if measured['gone'] else 'still runs'}"
    return f"process {measured['pid']} is in the state {measured['state']}"


def _ms(duration_ms: float | None) -> str:
    return "not measured" if duration_ms is None else f"{duration_ms:.0f} ms"
