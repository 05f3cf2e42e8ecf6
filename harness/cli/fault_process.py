"""The child process of `crosswind fault`. It injects one fault into running containers or processes, and heals it.

    python -m crosswind.harness.cli.fault_process '{"kind": "pause", …}'

This process runs in its own session. It heals the fault when the time is up, when it receives a signal, or when its
stdin closes. A closed stdin means that the parent command has ended, even if it was killed with `kill -9`.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import signal
import sys

from crosswind.checkers.cli import EXIT_BAD_INPUT
from crosswind.clusters.container.named_containers import NamedContainers
from crosswind.clusters.errors import ClusterError, HelperFailed
from crosswind.clusters.process.named_processes import NamedProcesses
from crosswind.harness.cli.fault import Asked
from crosswind.harness.cli.fault_links import LinkFault
from crosswind.nemesis.nemesis import Evidence, Facts, Step
from crosswind.nemesis.process.outages import hold_still, let_go, start_again, take_down
from crosswind.nemesis.targets import Chosen

ENDS = {"kill": "killed", "stop": "stopped"}


class Fault:
    """One fault in containers or processes that already run.

    It uses the code of the nemeses to inject the fault and to check its effect.
    """

    def __init__(self, asked: Asked, cluster: NamedContainers | NamedProcesses) -> None:
        self._asked = asked
        self._cluster = cluster
        self._step = Step(0, 0.0, asked.kind, "inject", asked.kind)
        self._of_links = LinkFault(asked, self._containers) if len(asked.sides) > 1 else None

    @property
    def _containers(self) -> NamedContainers:
        """Return the cluster as containers. Unlike processes, they have links and can be restarted."""
        assert isinstance(self._cluster, NamedContainers)
        return self._cluster

    async def inject(self) -> Evidence:
        cluster = self._cluster
        chosen = Chosen(self._cluster.nodes)
        kind = self._asked.kind
        if self._of_links:
            return await self._of_links.inject()
        if kind == "pause":
            return await hold_still(cluster, self._step, chosen)
        end = cluster.kill if kind == "kill" else cluster.stop_nodes
        return await take_down(cluster, self._step, chosen, ENDS[kind], end)

    async def heal(self) -> Evidence:
        """Heal the fault, and return the evidence that it took effect and has ended."""
        if self._of_links:
            return await self._of_links.heal()
        if self._asked.kind == "pause":
            return await let_go(self._cluster, self._step)
        return await start_again(self._containers, self._step, ENDS[self._asked.kind])


async def carry_out(asked: Asked, over: asyncio.StreamReader) -> int:
    """Inject the fault, wait, heal the fault, and return the exit code. Raises ClusterError.

    over: a stream that reaches EOF when the fault must end
    """
    words = [word for side in asked.sides for word in side]
    cluster = (
        NamedProcesses(words)
        if asked.processes
        else NamedContainers(words, links=len(asked.sides) > 1, seed=asked.seed)
    )
    try:
        await cluster.start()
        if over.at_eof():
            tell("it was to end before it had begun")
            return 1
        fault = Fault(asked, cluster)
        stays = asked.kind == "reset" or (asked.processes and asked.kind in ENDS)
        try:
            begun = evidence = await fault.inject()
            say(begun, {})
            if stays and asked.processes:
                tell("whatever has started it must start it again")
            elif not stays:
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
    """Print the summary of a fault's evidence, and the facts that differ from those in `known`."""
    tell(("" if evidence.took_effect else "no effect: ") + evidence.summary)
    for group, facts in evidence.facts.items():
        for name, fact in facts.items() if known.get(group) != facts else ():
            tell(f"  {name}: {', '.join(f'{what} {value}' for what, value in fact.items())}")


def tell(line: str) -> None:
    """Print a line. Ignore a closed output, since the fault must still be healed."""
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
    except HelperFailed:
        raise
    except ClusterError as error:
        print(f"crosswind: {error}", file=sys.stderr)
        return EXIT_BAD_INPUT


if __name__ == "__main__":
    sys.exit(asyncio.run(main(Asked(**json.loads(sys.argv[1])))))
