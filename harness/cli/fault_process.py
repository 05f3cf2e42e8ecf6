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
from crosswind.harness.cli.fault import FaultRequest
from crosswind.harness.cli.fault_links import LinkFault
from crosswind.nemesis.nemesis import Evidence, Facts, Step
from crosswind.nemesis.process.outages import hold_still, let_go, start_again, take_down
from crosswind.nemesis.targets import Chosen

ENDS = {"kill": "killed", "stop": "stopped"}


class Fault:
    """One fault in containers or processes that already run.

    It uses the code of the nemeses to inject the fault and to check its effect.
    """

    def __init__(self, asked: FaultRequest, cluster: NamedContainers | NamedProcesses) -> None:
        self._request = asked
        self._cluster = cluster
        self._step = Step(0, 0.0, asked.kind, "inject", asked.kind)
        self._link_fault = LinkFault(asked, self._containers) if len(asked.sides) > 1 else None

    @property
    def _containers(self) -> NamedContainers:
        """Return the cluster as containers. Unlike processes, they have links and can be restarted."""
        assert isinstance(self._cluster, NamedContainers)
        return self._cluster

    async def inject(self) -> Evidence:
        cluster = self._cluster
        chosen = Chosen(self._cluster.nodes)
        kind = self._request.kind
        if self._link_fault:
            return await self._link_fault.inject()
        if kind == "pause":
            return await hold_still(cluster, self._step, chosen)
        end_processes = cluster.kill if kind == "kill" else cluster.stop_nodes
        return await take_down(cluster, self._step, chosen, ENDS[kind], end_processes)

    async def heal(self) -> Evidence:
        """Heal the fault, and return the evidence that it took effect and has ended."""
        if self._link_fault:
            return await self._link_fault.heal()
        if self._request.kind == "pause":
            return await let_go(self._cluster, self._step)
        return await start_again(self._containers, self._step, ENDS[self._request.kind])


async def carry_out(asked: FaultRequest, over: asyncio.StreamReader) -> int:
    """Inject the fault, wait, heal the fault, and return the exit code. Raises ClusterError.

    over: a stream that reaches EOF when the fault must end
    """
    names = [name for side in asked.sides for name in side]
    cluster = (
        NamedProcesses(names)
        if asked.processes
        else NamedContainers(names, links=len(asked.sides) > 1, seed=asked.seed)
    )
    try:
        await cluster.start()
        if over.at_eof():
            tell("it was to end before it had begun")
            return 1

        fault = Fault(asked, cluster)
        # A reset happens only once, and a process that was ended cannot be started again.
        ends_processes = asked.processes and asked.kind in ENDS
        if asked.kind == "reset" or ends_processes:
            evidence = await fault.inject()
            say(evidence, {})
            if asked.processes:
                tell("whatever has started it must start it again")
        else:
            evidence = await _inject_and_heal(fault, asked.for_s, over)

        remaining_effects = await cluster.still_harmed()
        for effect in remaining_effects:
            tell(effect)
        return 0 if evidence.took_effect and not remaining_effects else 1
    finally:
        await cluster.close()


async def _inject_and_heal(fault: Fault, duration_s: float | None, over: asyncio.StreamReader) -> Evidence:
    """Keep a fault active until its time is up or `over` reaches EOF. Print and return the evidence."""
    try:
        inject_evidence = await fault.inject()
        say(inject_evidence, {})
        tell(f"it ends in {duration_s:g} s, or with Ctrl-C" if duration_s else "it ends with Ctrl-C")
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(duration_s):
                await over.read()
    finally:
        heal_evidence = await fault.heal()
    say(heal_evidence, inject_evidence.facts)
    return heal_evidence


def say(evidence: Evidence, known: Facts) -> None:
    """Print the summary of a fault's evidence, and the facts that differ from those in `known`."""
    tell(evidence.summary if evidence.took_effect else f"no effect: {evidence.summary}")
    for group, facts in evidence.facts.items():
        if known.get(group) == facts:
            continue
        for name, details in facts.items():
            values = ", ".join(f"{key} {value}" for key, value in details.items())
            tell(f"  {name}: {values}")


def tell(line: str) -> None:
    """Print a line. Ignore a closed output, since the fault must still be healed."""
    with contextlib.suppress(OSError):
        print(line, flush=True)


async def main(asked: FaultRequest) -> int:
    """Carry out the fault until stdin closes or a signal arrives. Return the exit code."""
    loop = asyncio.get_running_loop()
    over = asyncio.StreamReader()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(over), sys.stdin)
    for signal_number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        loop.add_signal_handler(signal_number, over.feed_eof)
    try:
        return await carry_out(asked, over)
    except HelperFailed:
        raise
    except ClusterError as error:
        print(f"crosswind: {error}", file=sys.stderr)
        return EXIT_BAD_INPUT


if __name__ == "__main__":
    sys.exit(asyncio.run(main(FaultRequest(**json.loads(sys.argv[1])))))
