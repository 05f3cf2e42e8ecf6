"""Tests a system that is already running. Crosswind does not start or remove any part of that system.

The system's class defines the commands that inject faults.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from crosswind._stored_texts import NOT_READY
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

if TYPE_CHECKING:
    from crosswind._records import CutReports, DelayReports, ProcessReports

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
    isolates_data = True
    capabilities = frozenset()
    unfit = ("cloud", "stop")
    may_be_quiet = False  # a proof is needed on every link

    def __init__(self, system: Any, seed: int, nodes: Sequence[str], *, data_dir: Path) -> None:
        super().__init__(system, seed, nodes)
        self._data_dir = data_dir.absolute()
        self._direct_nodes = {name: _node(self.description, name, self.layout) for name in self.nodes}
        self._key_prefix = f"run{time.time_ns() // 1_000_000}-"  # what this run's keys begin with
        # The methods whose set, counter or log was found empty before their first call.
        self._checked_methods: set[str] = set()
        self._queue = _EmptyQueue(can_peek="peek" in self.description.client_methods)
        # {(fault, node or link): its latest injection}
        self._acts: dict[tuple[str, Place], Act] = {}
        # Faults change one at a time. Otherwise a kill could end a process whose pause is just being proven.
        self._acting = asyncio.Lock()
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
            # The constructor checks the placeholders in the commands. Nothing is run.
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
        return _IsolatedClient(
            super().client(site, **how), self._key_prefix, self._checked_methods, self._queue
        )

    async def still_harmed(self) -> list[str]:
        acts = list(self._acts.values())
        lasting = await _all(act.may_last() for act in acts)
        return [f"{act.name} has not ended" for act, lasts in zip(acts, lasting, strict=True) if lasts]

    # Faults.

    async def cut(self, links: Sequence[Pair], kind: CutKind) -> CutReports:
        return await self._do("partition", links)

    async def mend(self, links: Sequence[Pair]) -> CutReports:
        return await self._undo("partition", links)

    async def delay(self, links: Sequence[Pair], extra_ms: float, jitter_ms: float) -> DelayReports:
        return await self._do("latency", links, extra_ms, jitter_ms)

    async def undelay(self, links: Sequence[Pair]) -> DelayReports:
        return await self._undo("latency", links)

    async def pause(self, nodes: Sequence[str]) -> ProcessReports:
        results = await self._do("pause", [(name,) for name in nodes])
        return {name: result | {"state": "stopped"} for name, result in results.items()}

    async def resume(self, nodes: Sequence[str]) -> ProcessReports:
        results = await self._undo("pause", [(name,) for name in nodes])
        return {name: result | {"state": "running"} for name, result in results.items()}

    async def kill(self, nodes: Sequence[str], *, lose_unsynced: bool) -> ProcessReports:
        """Kill nodes with the user's command, ignoring `lose_unsynced`. Report a node's start count as its pid."""
        results = await self._do("kill", [(name,) for name in nodes])
        return {name: result | {"pid": self.starts[name], "gone": True} for name, result in results.items()}

    async def stop_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        raise ClusterError("a system that is already running has no command for a graceful stop; use kill")

    async def start_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        results = await self._undo("kill", [(name,) for name in nodes])
        for name in nodes:
            self.starts[name] += 1
        await _all(map(self._until_ready, nodes))
        return {name: result | {"pid": self.starts[name]} for name, result in results.items()}

    async def _do(self, fault: str, targets: Sequence[Place], *figures: float) -> Facts:
        """Inject a fault on these nodes or links, and return its facts.

        If the caller is cancelled, the commands keep running. The code that ends the fault waits for them.
        """
        return await asyncio.shield(self._do_all(fault, targets, *figures))

    async def _do_all(self, fault: str, targets: Sequence[Place], *figures: float) -> Facts:
        async with self._acting:
            for target in targets:
                if (fault, target) in self._acts:  # A pause is still open if its node was killed meanwhile.
                    await self._acts[fault, target].undo()
                if fault == "kill":  # the node's other faults may end with it
                    for (_, other_target), act in self._acts.items():
                        if target[0] in other_target:
                            act.undo_may_fail = True
                nodes = [self._direct_nodes[name] for name in target]
                self._acts[fault, target] = Act(fault, self.description.faults[fault], nodes, *figures)
            await _all(self._acts[fault, target].do() for target in targets)
        return self._proofs(fault, targets)

    async def _undo(self, fault: str, targets: Sequence[Place]) -> Facts:
        return await asyncio.shield(self._undo_all(fault, targets))

    async def _undo_all(self, fault: str, targets: Sequence[Place]) -> Facts:
        async with self._acting:
            await _all(
                self._acts[fault, target].undo() for target in targets if (fault, target) in self._acts
            )
        return self._proofs(fault, targets)

    def _proofs(self, fault: str, targets: Sequence[Place]) -> Facts:
        acts = {target: self._acts.get((fault, target)) for target in targets}
        return {
            "->".join(target): {"proof": "succeeded"} if act is not None and act.was_shown else {}
            for target, act in acts.items()
        }

    async def _until_ready(self, name: str) -> None:
        await self._wait_until(
            lambda: self._ready(self._direct_nodes[name]),
            lambda: f"{name} {NOT_READY}",
            what=f"{name} to be ready",
        )


class _EmptyQueue:
    """Checks that a queue is empty at the start.

    The check runs only once for all clients, because it may have to dequeue an element.
    """

    def __init__(self, *, can_peek: bool) -> None:
        self._can_peek = can_peek
        self._lock = asyncio.Lock()
        self._problem: str | None = None

    async def expect(self, client: UserClient) -> None:
        """Raise ClusterError unless the queue was empty."""
        async with self._lock:
            if self._problem is None:
                self._problem = await self._find_element(client)
        if self._problem:
            raise ClusterError(f"the queue is not empty: {self._problem}; {_FOR_TESTS}")

    async def _find_element(self, client: UserClient) -> str:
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


class _IsolatedClient:
    """A client wrapper that keeps this run's data apart from the data of earlier runs.

    It puts a prefix before every key, and checks that a set, a counter or a queue is empty at the start.
    """

    def __init__(
        self, client: UserClient, key_prefix: str, checked_methods: set[str], queue: _EmptyQueue
    ) -> None:
        self._client = client
        self._key_prefix = key_prefix
        self._checked_methods = checked_methods
        self._queue = queue

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._client, name)
        if name in KEYED:
            return lambda key, *rest: attribute(self._key_prefix + key, *rest)
        if name in ("enqueue", "dequeue"):
            return partial(self._on_queue, name)
        if name in UNKEYED and name not in self._checked_methods:
            return partial(self._first_addition, name)
        if name == "send" and name not in self._checked_methods:
            return self._first_send
        if name in ("txn", "register_txn"):
            return partial(self._txn, name)
        return attribute

    async def _on_queue(self, name: str, *arguments: Any) -> Any:
        await self._queue.expect(self._client)
        return await getattr(self._client, name)(*arguments)

    async def _first_addition(self, name: str, value: int) -> None:
        """Check that a set or counter is empty, and then add its first value. Raises ClusterError if it is not."""
        read_method = UNKEYED[name]
        content = await getattr(self._client, read_method)()
        is_empty = not content or content in ("0", b"0")
        if not is_empty:
            raise ClusterError(
                f"before the first `{name}`, `{read_method}` returned {content!r:.50};"
                " expected an empty set or counter:"
                f" {_FOR_TESTS}"
            )
        self._checked_methods.add(name)
        await getattr(self._client, name)(value)

    async def _first_send(self, partition: int, value: int) -> Any:
        """Send the first value to a log, and return its offset. Raises ClusterError if the log was not empty.

        Offsets may begin at 0 or at 1, so both count as the start of an empty log.
        """
        offset = await self._client.send(partition, value)
        if isinstance(offset, int) and offset > 1:
            raise ClusterError(f"the first `send` got offset {offset}; expected an empty log: {_FOR_TESTS}")
        self._checked_methods.add("send")
        return offset

    async def _txn(self, name: str, operations: Iterable[Sequence[Any]]) -> list[list[Any]]:
        results = await getattr(self._client, name)(
            [[function, self._key_prefix + key, value] for function, key, value in operations]
        )
        return [[function, key.removeprefix(self._key_prefix), value] for function, key, value in results]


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
    entry = system.nodes[name]
    if isinstance(entry, str):
        entry = {port: f"{entry}:{number}" for port, number in layout.ports[name].items()}
    if not isinstance(entry, dict) or not all(
        str(address).rpartition(":")[2].isdigit() for address in entry.values()
    ):
        raise ClusterError(f"nodes[{name!r}] is {entry!r}; expected a host, or {{port's name: 'host:port'}}")
    addresses = {port: Address(address) for port, address in entry.items()}
    return Node(name, Path(name), addresses, addresses, role=layout.roles[name])
