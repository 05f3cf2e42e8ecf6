"""Injects one fault into containers or processes that run already, and heals it: `crosswind fault` behind the scenes.

    python -m crosswind.harness.cli.fault_process '{"kind": "pause", …}'

This process is in a session of its own. It heals the fault after some time, when a signal asks it to, and when its
stdin ends: the command that has started it has ended then, even if by `kill -9`.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import signal
import sys

from crosswind.checkers.cli import EXIT_BAD_INPUT
from crosswind.clusters.container.named_containers import NamedContainers
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.process.named_processes import NamedProcesses
from crosswind.harness.cli.fault import Asked
from crosswind.nemesis.evidence import conclude, ended, not_delayed, not_held, still_delayed
from crosswind.nemesis.nemesis import Evidence, Facts, Link, Step
from crosswind.nemesis.outages import hold_still, let_go, start_again, take_down
from crosswind.nemesis.targets import Chosen

ENDS = {"kill": "killed", "stop": "stopped"}


class Fault:
    """One fault of a cluster that has started. The nemeses' own parts carry it out and judge the evidence."""

    def __init__(self, asked: Asked, cluster: NamedContainers | NamedProcesses) -> None:
        self._asked, self._cluster = asked, cluster
        self._step = Step(0, 0.0, asked.kind, "inject", asked.kind)
        near = len(asked.sides[0])
        self._links: list[Link] = [
            link for a in cluster.nodes[:near] for b in cluster.nodes[near:] for link in ((a, b), (b, a))
        ]
        self._between = " and ".join(map(", ".join, (cluster.nodes[:near], cluster.nodes[near:])))
        self._begun = conclude(cluster.nodes, {}, ["the fault failed before it was complete"], "")

    @property
    def _containers(self) -> NamedContainers:
        """Return the cluster, for what processes lack: links, and a way to start again."""
        assert isinstance(self._cluster, NamedContainers)
        return self._cluster

    async def inject(self) -> Evidence:
        cluster, chosen = self._cluster, Chosen(self._cluster.nodes)
        match self._asked.kind:
            case "partition":
                self._begun = self._held(await self._containers.links.cut(self._links))
            case "latency":
                by_ms = self._asked.by_ms
                facts = await self._containers.links.delay(self._links, by_ms, 0.0)
                proof = f"latency: {by_ms:g} ms more each way between {self._between}"
                complaints = not_delayed(facts, self._links, by_ms, [])
                self._begun = conclude(cluster.nodes, {"delayed": facts}, complaints, proof)
            case "pause":
                self._begun = await hold_still(cluster, self._step, chosen)
            case how:
                end = cluster.kill if how == "kill" else cluster.stop_nodes
                self._begun = await take_down(cluster, self._step, chosen, ENDS[how], end)
        return self._begun

    async def heal(self) -> Evidence:
        """Return the evidence of the fault and of its end."""
        cluster, links = self._cluster, self._links
        match self._asked.kind:
            case "partition":
                evidence = self._held(await self._containers.links.mend(links))
                return ended(evidence, {}, await self._containers.restarted(), "the links work again")
            case "latency":
                facts = await self._containers.links.undelay(links)
                before = self._begun.facts.get("delayed", {})
                complaints = (
                    still_delayed(before, facts, links, self._asked.by_ms)
                    + await self._containers.restarted()
                )
                return ended(self._begun, {"undelayed": facts}, complaints, "it has ended")
            case "pause":
                return await let_go(cluster, self._step)
            case how:
                return await start_again(self._containers, self._step, ENDS[how])

    def _held(self, facts: Facts) -> Evidence:
        held_bytes = sum(fact["held_bytes"] for fact in facts.values())
        proof = f"partition: {held_bytes:,} bytes held back between {self._between}"
        return conclude(
            self._cluster.nodes, {"links": facts}, not_held(facts, self._links, self._links), proof
        )


async def carry_out(asked: Asked, over: asyncio.StreamReader) -> int:
    """Inject the fault, wait, and heal it; return the exit code. Raises ClusterError.

    over: ends when the fault is to end
    """
    words = [word for side in asked.sides for word in side]
    cluster = NamedProcesses(words) if asked.processes else NamedContainers(words, links=len(asked.sides) > 1)
    try:
        await cluster.start()
        if over.at_eof():
            tell("it was to end before it had begun")
            return 1
        fault = Fault(asked, cluster)
        stays = asked.processes and asked.kind in ENDS
        try:
            begun = evidence = await fault.inject()
            say(begun, {})
            if stays:
                tell("whatever has started it must start it again")
            else:
                tell("it ends " + (f"in {asked.for_s:g} s, or " if asked.for_s else "") + "with Ctrl-C")
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(asked.for_s):
                        await over.read()
        finally:
            if not stays:
                evidence = await fault.heal()
        if not stays:
            say(evidence, begun.facts)
        left = await cluster.still_harmed()
        for harm in left:
            tell(harm)
        return 0 if evidence.took_effect and not left else 1
    finally:
        await cluster.close()


def say(evidence: Evidence, known: Facts) -> None:
    """Print evidence, and those of its facts that are new."""
    tell(("" if evidence.took_effect else "no effect: ") + evidence.summary)
    for group, facts in evidence.facts.items():
        for name, fact in facts.items() if known.get(group) != facts else ():
            tell(f"  {name}: {', '.join(f'{what} {value}' for what, value in fact.items())}")


def tell(line: str) -> None:
    """Print a line. If nobody reads it any more, the fault must be healed nevertheless."""
    with contextlib.suppress(OSError):
        print(line, flush=True)


async def main(asked: Asked) -> int:
    loop = asyncio.get_running_loop()
    over = asyncio.StreamReader()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(over), sys.stdin)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        loop.add_signal_handler(number, over.feed_eof)
    try:
        return await carry_out(asked, over)
    except ClusterError as error:
        print(f"crosswind: {error}", file=sys.stderr)
        return EXIT_BAD_INPUT


if __name__ == "__main__":
    sys.exit(asyncio.run(main(Asked(**json.loads(sys.argv[1])))))
