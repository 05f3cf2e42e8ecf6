"""The common part of all clusters of a user's system: clients, leaders, and waiting until nodes are ready."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from random import Random
from typing import Any

from crosswind.clusters import elections
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.clock import HostClock
from crosswind.clusters.user.client import Calls, UserClient, describe
from crosswind.clusters.user.client_routes import ClientRoutes
from crosswind.clusters.user.options import Options
from crosswind.system.interface import Node

Facts = dict[str, Any]

START_TIMEOUT_S = 60.0
# SQL that a database has called wrong for so long will not become right.
WRONG_SQL_S = 10.0
POLL_S = 0.05
# What a method raises because it is wrong, not because the system does not answer yet.
MISTAKES = (NameError, TypeError, AttributeError, ImportError, SyntaxError)


class Described:
    """A base for clusters, which calls the methods of the class that describes the system (system/interface.py).

    A cluster fills `_direct` when it starts.
    system: the class; one object of it serves one cluster
    starts: {node: boots started}. exits: {"node", "time_ns", "code", "why"} of processes that ended unasked
    """

    services = workers = ()
    homes: Mapping[str, str] = {}
    clock = HostClock
    # Nodes may have nothing to say to each other, as followers of a primary.
    may_be_quiet = True
    # Nemeses that it does not support, though it has the capabilities that they need.
    unfit: tuple[str, ...] = ("cloud",)
    # What it supports for every system.
    capabilities: frozenset[str]

    def __init__(self, system: type[Any], seed: int, nodes: Sequence[str]) -> None:
        self._system = system()
        self._options = Options.of(self._system)
        self.nodes = tuple(nodes)
        self.capabilities = self.offers(system)
        self.client_sites = tuple(f"client-{node}" for node in self.nodes)
        self.starts: dict[str, int] = {}
        self.exits: list[Facts] = []
        self.has_leader = hasattr(system, "leads")
        # How long faults that are aimed at the leader wait for one.
        self.leader_deadline_s = 2 * max(1.0, self._options.failover_s or 0.0)
        self._ask_timeout_s = max(0.5, self._options.timeout_s / 4)  # of `leads` and `members`
        self._draws = Random(f"{seed}/any-node")
        self._calls = Calls()
        self._direct: dict[str, Node] = {}  # as the harness and its clients see them
        self._routes = ClientRoutes(self._direct)
        # {node: number of its leadership}, of those that lead by their last answer.
        self._terms: dict[str, int] = {}
        self._led = 0
        self._leader: str | None = None  # of the nodes that answered last
        self._trouble = ""  # why a node last did not tell whether it leads

    @classmethod
    def offers(cls, system: type[Any]) -> frozenset[str]:
        """Return what the cluster supports for this system, of CAPABILITIES in nemesis/nemesis.py."""
        return cls.capabilities | ({"elections"} if hasattr(system, "leads") else frozenset())

    async def _end_user_code(self) -> None:
        """Call the system's `close`, if it has one, and nothing of its class afterwards."""
        if hasattr(self._system, "close"):
            with contextlib.suppress(Exception):
                await self._calls.call(self._system.close)
        self._calls.close()
        self._routes.close()

    async def _until_usable(self) -> None:
        """Returns when one of the nodes leads (if the system has leaders) and `prepare` has succeeded."""
        prepared = not hasattr(self._system, "prepare")
        unled_s = time.monotonic() + self.leader_deadline_s
        refused = ""

        async def is_led() -> bool:
            """A cluster that elects no leader by itself may wait for `prepare` to form it."""
            nonlocal prepared, refused
            if await self.leader():
                return True
            if not prepared and time.monotonic() >= unled_s:
                try:
                    prepared, refused = await self._prepare(), ""
                except Exception as error:  # it may rely on a leader, and fail in any way without one
                    refused = f"; `prepare`: {describe(error)}"
            return False

        if self.has_leader:
            await self._until(is_led, lambda: f"no node leads{refused or self._trouble}")
        if not prepared:
            await self._until(self._prepare, lambda: "`prepare` does not succeed")
        self._routes = ClientRoutes(self._direct)
        self._routes.watch()

    def _as_peers(self) -> list[Node]:
        """Return the nodes with the addresses by which they reach each other."""
        return list(self._direct.values())

    async def traffic(self) -> Facts:
        """Return what checkers must know about the ways that the system's traffic took."""
        return {"clients_stay": self._routes.stay}

    async def unready(self, name: str) -> str:
        """Return why a node is not ready; "" if it is."""
        try:
            async with asyncio.timeout(self._options.catch_up_s):
                return "" if await self._ready(self._direct[name]) else "`ready` returns False"
        except MISTAKES:
            raise
        except Exception as error:
            return describe(error)

    async def unsettled(self) -> str:
        """Wait for the system's `settled`, if it has one. Return why it did not come in time; "" if it did."""
        if not hasattr(self._system, "settled"):
            return ""
        within_s, last = 4 * self._options.catch_up_s, ""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                while True:
                    try:
                        if await self._calls.call(self._system.settled, list(self._direct.values())):
                            return ""
                    except MISTAKES:
                        raise
                    except Exception as error:
                        last = f" (last: {describe(error)})"
                    await asyncio.sleep(POLL_S)
        return (
            f"`settled` was not true within {within_s:g} s{last}; raise catch_up_s if the work takes longer"
        )

    def addresses(self, site: str) -> dict[str, str]:
        return {name: next(iter(node.address.values())) for name, node in self._direct.items()}

    def client(self, site: str, *, client_id: str, pinned: str | None = None, **_: Any) -> UserClient:
        """Return a logical client. If it is not pinned, it begins with the leader."""
        return UserClient(
            self._system.Client,
            self._direct,
            self._calls,
            first=pinned or self._leader or self._draws.choice(self.nodes),
            turn=(lambda refused: refused) if pinned else self._turn,
            options=self._options,
            routes=self._routes,
        )

    def _turn(self, refused: str) -> str:
        """Return the node to ask after one that refused: the leader, or else the next."""
        if self._leader not in (None, refused):
            return self._leader
        return self.nodes[(self.nodes.index(refused) + 1) % len(self.nodes)]

    async def statuses(self) -> dict[str, Facts]:
        """Return the status of each node that answers. The harness numbers leaders by itself, as terms; these are
        not the system's own."""
        answers = await asyncio.gather(*map(self._look, self.nodes))
        said = {}
        for name, leads in zip(self.nodes, answers, strict=True):
            if leads is None:
                continue
            if leads and name not in self._terms:
                self._led += 1
                self._terms[name] = self._led
            elif not leads:
                self._terms.pop(name, None)
            said[name] = {
                "node": name,
                "boot": self.starts.get(name, 0),
                "term": self._terms.get(name, self._led),
                "role": "leader" if leads else "follower",
                "leader": name if leads else None,
                **dict.fromkeys(("commit_index", "applied_index", "last_log_index"), 0),
            }
        leaders = [name for name in said if name in self._terms]
        self._leader = max(leaders, key=self._terms.__getitem__, default=None)
        return said

    async def _look(self, name: str) -> bool | None:
        """Return whether a node leads; None: it does not answer."""
        ask = self._system.leads if self.has_leader else _accepts
        try:
            async with asyncio.timeout(self._ask_timeout_s):
                return bool(await self._calls.call(ask, self._direct[name])) and self.has_leader
        except MISTAKES:
            raise
        except Exception as error:
            self._trouble = f"; {name}: {describe(error)}"
            return None

    async def leader(self) -> str | None:
        """Return the node that leads; of several that say so, the one that began last. In a system without
        leaders, draw a node."""
        if not self.has_leader:
            return self._draws.choice(self.nodes)
        await self.statuses()
        return self._leader

    async def elected(self, after_term: int, within_s: float) -> tuple[str, int] | None:
        """Return (leader, term) once a node leads in a later term than that; None if none does in time, which
        is at least as long as a failover takes, unless within_s is 0."""
        patience_s = max(within_s, self.leader_deadline_s) if within_s else 0.0
        return await elections.elected(self.statuses, after_term, patience_s)

    async def worker_states(self) -> None:
        return None

    async def _ready(self, node: Node) -> bool:
        return bool(await self._calls.call(getattr(self._system, "ready", _accepts), node))

    async def _prepare(self) -> bool:
        await self._calls.call(self._system.prepare, self._as_peers())
        return True

    async def _until(self, ask: Callable[[], Awaitable[Any]], otherwise: Callable[[], str]) -> None:
        """Asks again and again until the answer is true. Raises ClusterError after start_s, with
        what was last raised: a system that starts may answer in any way."""
        began_s = since_s = time.monotonic()
        deadline_s, last = began_s + (self._options.start_s or START_TIMEOUT_S), ""
        while time.monotonic() < deadline_s:
            try:
                async with asyncio.timeout(deadline_s - time.monotonic()):
                    if await ask():
                        return
            except (ClusterError, *MISTAKES):
                raise
            except Exception as error:
                if (said := f"; last: {describe(error)}") != last and (
                    time.monotonic() < deadline_s or not last
                ):
                    last, since_s = said, time.monotonic()
                # Every SQL driver has a class of this name (PEP 249).
                is_wrong_sql = any(kind.__name__ == "ProgrammingError" for kind in type(error).__mro__)
                if is_wrong_sql and time.monotonic() - since_s > WRONG_SQL_S:
                    raise ClusterError(f"{otherwise()}{last}") from None
            await asyncio.sleep(POLL_S)
        raise ClusterError(f"after {deadline_s - began_s:g} s (start_s) {otherwise()}{last}")


async def _accepts(node: Node) -> bool:
    """Return True if all ports accept connections; raises OSError otherwise."""
    for address in node.listen.values():
        _, writer = await asyncio.open_connection(address.host, address.port)
        writer.close()
    return True
