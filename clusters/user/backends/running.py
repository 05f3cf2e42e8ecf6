"""Tests a system that is already running. Crosswind does not start or remove any part of that system.

The system's class defines the commands that inject faults.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine import host
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.supervisor_client import Supervision
from crosswind.clusters.proxies.links import CutKind
from crosswind.clusters.user.backends.fault_commands import OF_LINKS, Act
from crosswind.clusters.user.base import Described
from crosswind.clusters.user.clients.client import UserClient, describe
from crosswind.clusters.user.layout import Layout
from crosswind.system.description import Description
from crosswind.system.interface import Address, Fault, Node

# {fault: the capability of nemesis/nemesis.py that its commands give}
FAULTS = {"partition": "cut", "pause": "pause", "kill": "kill", "latency": "delay"}
# Methods whose first argument is a key.
KEYED = ("read", "write", "cas", "append", "read_list")
# {method that adds to something without a key: the method that shows whether it was empty}
UNKEYED = {"add": "members", "increment": "total"}
_FOR_TESTS = "use one that is for tests only, which `prepare` may empty"

T = TypeVar("T")
# A node, or the two ends of a directed link.
Place = tuple[str, ...]


class RunningCluster(Described):
    """The nodes of a system that is already running.

    nemesis/nemesis.py describes the fault methods and their results. There is one difference: the result of a link
    fault contains only "proof". This value says that the user's proof command has confirmed the fault.

    A fault ends when it is healed, when the cluster is stopped, or when this process ends, even by kill -9.
    """

    name = "running"
    capabilities = frozenset()
    unfit = ("cloud", "stop")
    may_be_quiet = False  # a proof is needed on every link

    def __init__(self, system: Any, seed: int, nodes: Sequence[str], *, data_dir: Path) -> None:
        super().__init__(system, seed, nodes)
        self._data_dir = data_dir.absolute()
        self._direct = {name: _node(self.description, name, self.layout) for name in self.nodes}
        self._own = f"run{time.time_ns() // 1_000_000}-"  # what this run's keys begin with
        self._looked: set[str] = set()  # methods of UNKEYED that have begun with nothing
        self._queue = _EmptyQueue(can_peek="peek" in self.description.client_methods)
        self._acts: dict[tuple[str, Place], Act] = {}  # the latest of each fault in each place
        self._acting = asyncio.Lock()  # a kill would end the process that a pause is just being shown for
        self._supervision: Supervision | None = None

    @classmethod
    def offers(cls, system: Any) -> frozenset[str]:
        return super().offers(system) | {
            FAULTS[name] for name in Description.of(system).faults if name in FAULTS
        }

    @staticmethod
    def check(system: Any) -> None:
        """Raise ClusterError for an address or a fault that cannot be used."""
        system = Description.of(system)
        layout = Layout.of_nodes(system, list(system.nodes))
        nodes = [_node(system, name, layout) for name in system.nodes]
        for name, fault in system.faults.items():
            if name not in FAULTS:
                raise ClusterError(f"faults has the unknown key {name!r}; valid keys: {', '.join(FAULTS)}")
            if not isinstance(fault, Fault):
                raise ClusterError(f"faults[{name!r}] is {fault!r}; expected Fault(do=…, undo=…, proof=…)")
            Act(name, fault, [nodes[0], nodes[-1]] if name in OF_LINKS else nodes[:1])

    # Starting and stopping.

    async def start(self) -> None:
        """Return when every node answers, one of them leads (if the system has leaders), and `prepare` has
        succeeded. Raises ClusterError."""
        try:
            self._supervision = await host.watch(self._data_dir)
            self.starts = dict.fromkeys(self.nodes, 1)
            await _all(map(self._until_ready, self.nodes))
            await self._until_usable()
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        """Undo every fault, and leave the system as it is. Idempotent."""
        supervision = self._supervision
        self._supervision = None
        if supervision is None:
            return
        try:
            async with self._acting:
                await _all(act.undo() for act in self._acts.values())
        finally:
            await _all(act.dismiss_guard() for act in self._acts.values())
            await self._end_user_code()
            await supervision.close()

    async def save_logs(self, into: Path) -> None:
        """Write into/lag.jsonl and into/exits.jsonl. The nodes' logs stay where they are."""
        host.save_records(self._data_dir, into, self.exits)

    def client(self, site: str, **how: Any) -> Any:
        return _OwnData(super().client(site, **how), self._own, self._looked, self._queue)

    async def still_harmed(self) -> list[str]:
        acts = list(self._acts.values())
        lasting = await _all(act.may_last() for act in acts)
        return [f"{act.name} has not ended" for act, lasts in zip(acts, lasting, strict=True) if lasts]

    # Faults.

    async def cut(self, links: Sequence[Pair], kind: CutKind) -> Facts:
        return await self._do("partition", links)

    async def mend(self, links: Sequence[Pair]) -> Facts:
        return await self._undo("partition", links)

    async def delay(self, links: Sequence[Pair], extra_ms: float, jitter_ms: float) -> Facts:
        return await self._do("latency", links, extra_ms, jitter_ms)

    async def undelay(self, links: Sequence[Pair]) -> Facts:
        return await self._undo("latency", links)

    async def pause(self, nodes: Sequence[str]) -> Facts:
        facts = await self._do("pause", [(name,) for name in nodes])
        return {name: of | {"state": "stopped"} for name, of in facts.items()}

    async def resume(self, nodes: Sequence[str]) -> Facts:
        facts = await self._undo("pause", [(name,) for name in nodes])
        return {name: of | {"state": "running"} for name, of in facts.items()}

    async def kill(self, nodes: Sequence[str], *, lose_unsynced: bool) -> Facts:
        """Kill nodes with the user's command, ignoring `lose_unsynced`. Report a node's start count as its pid."""
        facts = await self._do("kill", [(name,) for name in nodes])
        return {name: of | {"pid": self.starts[name], "gone": True} for name, of in facts.items()}

    async def stop_nodes(self, nodes: Sequence[str]) -> Facts:
        raise ClusterError("a system that is already running has no command for a graceful stop; use kill")

    async def start_nodes(self, nodes: Sequence[str]) -> Facts:
        facts = await self._undo("kill", [(name,) for name in nodes])
        for name in nodes:
            self.starts[name] += 1
        await _all(map(self._until_ready, nodes))
        return {name: of | {"pid": self.starts[name]} for name, of in facts.items()}

    async def _do(self, fault: str, places: Sequence[Place], *figures: float) -> Facts:
        """Inject a fault on these nodes or links, and return its facts.

        If the caller is cancelled, the commands keep running. The code that ends the fault waits for them.
        """
        return await asyncio.shield(self._do_all(fault, places, *figures))

    async def _do_all(self, fault: str, places: Sequence[Place], *figures: float) -> Facts:
        async with self._acting:
            for place in places:
                if (fault, place) in self._acts:  # a pause, if the node was killed meanwhile
                    await self._acts[fault, place].undo()
                if fault == "kill":  # the node's other faults may end with it
                    for (_, other), act in self._acts.items():
                        act.undo_may_fail |= place[0] in other
                nodes = [self._direct[name] for name in place]
                self._acts[fault, place] = Act(fault, self.description.faults[fault], nodes, *figures)
            await _all(self._acts[fault, place].do() for place in places)
        return self._facts(fault, places)

    async def _undo(self, fault: str, places: Sequence[Place]) -> Facts:
        return await asyncio.shield(self._undo_all(fault, places))

    async def _undo_all(self, fault: str, places: Sequence[Place]) -> Facts:
        async with self._acting:
            await _all(self._acts[fault, place].undo() for place in places if (fault, place) in self._acts)
        return self._facts(fault, places)

    def _facts(self, fault: str, places: Sequence[Place]) -> Facts:
        acts = {place: self._acts.get((fault, place)) for place in places}
        return {
            "->".join(place): {"proof": "succeeded"} if act is not None and act.was_shown else {}
            for place, act in acts.items()
        }

    async def _until_ready(self, name: str) -> None:
        await self._until(
            lambda: self._ready(self._direct[name]),
            lambda: f"{name} is not ready",
            what=f"{name} to be ready",
        )


class _EmptyQueue:
    """Checks that a queue is empty at the start.

    The check runs only once for all clients, because it may have to dequeue an element.
    """

    def __init__(self, *, can_peek: bool) -> None:
        self._can_peek = can_peek
        self._looking = asyncio.Lock()
        self._found: str | None = None

    async def expect(self, client: UserClient) -> None:
        """Raise ClusterError unless the queue was empty."""
        async with self._looking:
            if self._found is None:
                self._found = await self._look(client)
        if self._found:
            raise ClusterError(f"the queue is not empty: {self._found}; {_FOR_TESTS}")

    async def _look(self, client: UserClient) -> str:
        element = await (client.peek() if self._can_peek else client.dequeue())
        if element is None:
            return ""
        if self._can_peek:
            return f"`peek` returned {element!r:.50}"
        try:
            await client.enqueue(element)
        except Exception as error:
            return f"`dequeue` took {element!r}, and `enqueue` failed ({describe(error)}), so put it back by hand"
        return f"`dequeue` took {element!r:.50}, and `enqueue` put it back at the end"


class _OwnData:
    """A client wrapper that keeps this run's data apart from the data of earlier runs.

    It puts the prefix `own` before every key, and checks that a set, a counter or a queue is empty at the start.
    """

    def __init__(self, client: UserClient, own: str, looked: set[str], queue: _EmptyQueue) -> None:
        self._client = client
        self._own = own
        self._looked = looked
        self._queue = queue

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._client, name)
        if name in KEYED:
            return lambda key, *rest: found(self._own + key, *rest)
        if name in ("enqueue", "dequeue"):
            return partial(self._on_queue, name)
        if name in UNKEYED and name not in self._looked:
            return partial(self._first, name)
        if name == "send" and name not in self._looked:
            return self._first_send
        return partial(self._txn, name) if name in ("txn", "register_txn") else found

    async def _on_queue(self, name: str, *arguments: Any) -> Any:
        await self._queue.expect(self._client)
        return await getattr(self._client, name)(*arguments)

    async def _first(self, name: str, value: int) -> None:
        """Check that a set or counter is empty, and then add its first value. Raises ClusterError if it is not."""
        look = UNKEYED[name]
        found = await getattr(self._client, look)()
        if found and found not in ("0", b"0"):
            raise ClusterError(
                f"before the first `{name}`, `{look}` returned {found!r:.50}; expected an empty set or counter:"
                f" {_FOR_TESTS}"
            )
        self._looked.add(name)
        await getattr(self._client, name)(value)

    async def _first_send(self, partition: int, value: int) -> Any:
        """Send the first value to a log, and return its offset. Raises ClusterError if the log was not empty.

        Offsets may begin at 0 or at 1, so both count as the start of an empty log.
        """
        offset = await self._client.send(partition, value)
        if isinstance(offset, int) and offset > 1:
            raise ClusterError(f"the first `send` got offset {offset}; expected an empty log: {_FOR_TESTS}")
        self._looked.add("send")
        return offset

    async def _txn(self, name: str, operations: Iterable[Sequence[Any]]) -> list[list[Any]]:
        done = await getattr(self._client, name)(
            [[f, self._own + key, value] for f, key, value in operations]
        )
        return [[f, key.removeprefix(self._own), value] for f, key, value in done]


async def _all(tasks: Iterable[Awaitable[T]]) -> list[T]:
    """Wait for all tasks, even if one fails. Then raise the first error, or return the results."""
    results = await asyncio.gather(*tasks, return_exceptions=True)
    for result in results:
        if isinstance(result, BaseException):
            raise result
    return results  # type: ignore[return-value]


def _node(system: Description, name: str, layout: Layout) -> Node:
    """Build a Node from the entry `name` of the system's `nodes`.

    The entry is either {port name: "host:port"}, or a host, which is combined with the port numbers in `ports`.
    """
    at = system.nodes[name]
    if isinstance(at, str):
        at = {port: f"{at}:{number}" for port, number in layout.ports[name].items()}
    if not isinstance(at, dict) or not all(
        str(address).rpartition(":")[2].isdigit() for address in at.values()
    ):
        raise ClusterError(f"nodes[{name!r}] is {at!r}; expected a host, or {{port's name: 'host:port'}}")
    addresses = {port: Address(address) for port, address in at.items()}
    return Node(name, Path(name), addresses, addresses, role=layout.roles[name])
