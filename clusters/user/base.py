"""Code shared by all clusters that run a user's system: creating clients, finding leaders, and waiting for nodes."""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import cached_property, partial
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any

from crosswind._log import waiting_for
from crosswind._polling import until
from crosswind.clusters import elections
from crosswind.clusters.errors import ClusterError, node_ended
from crosswind.clusters.facts import Facts
from crosswind.clusters.logs.files import Source
from crosswind.clusters.logs.follower import LogFollower
from crosswind.clusters.logs.settings import LogSettings
from crosswind.clusters.machine.addresses import Pair, accepts_at_once
from crosswind.clusters.machine.clock import HostClock
from crosswind.clusters.machine.open_files import written_outside
from crosswind.clusters.user.actions import actions_of
from crosswind.clusters.user.clients.client import UNCERTAIN, Calls, UserClient, describe
from crosswind.clusters.user.clients.routes import ClientRoutes
from crosswind.clusters.user.clouds import MEASURED_WITHIN_S, Clouds
from crosswind.clusters.user.layout import Layout, expect_arguments
from crosswind.clusters.user.options import Options
from crosswind.system.commands import Shell
from crosswind.system.description import Description, Hook
from crosswind.system.interface import Fail, Node
from crosswind.system.program_client.client import close_pool, is_program, open_pool
from crosswind.system.program_client.pool import Pool
from crosswind.system.program_client.process import ProgramError

if TYPE_CHECKING:
    from crosswind._records import LastMembers, NodeExit, RoleStatus
    from crosswind.clusters.wire.declaration import Declaration
    from crosswind.clusters.wire.recorder import RaftRecorder

START_TIMEOUT_S = 60.0
# If a database has rejected the same SQL as wrong for this long, the start fails without further retries.
WRONG_SQL_S = 10.0
POLL_S = 0.05
# Just after their start, two nodes may both claim to lead. Only leaders of shards do so for longer.
SETTLES_WITHIN_S = 2.0
# A method raises these because it has a bug, and not because the system does not answer yet.
MISTAKES = (NameError, TypeError, AttributeError, ImportError, SyntaxError, ProgramError)


class Described(ABC):
    """A base class for clusters. It calls the methods of the user's system class (system/interface.py).

    A subclass fills `_direct_nodes` when it starts.
    system: a system class (which the cluster instantiates once), an instance of it, or a Description of either
    starts: {node: how many times it was started}
    exits:  a dict with "node", "time_ns", "code" and "why" for each process that exited unexpectedly
    """

    services = workers = ()
    name: str
    zones: Mapping[str, str] = {}
    clock = HostClock
    # Whether links may carry no traffic. For example, the followers of a primary do not talk to each other.
    may_be_quiet = True
    # The nemeses that the cluster does not support, although it has the capabilities that they need.
    unfit: tuple[str, ...] = ()
    # The capabilities that the cluster has for every system.
    capabilities: frozenset[str]
    # Whether faults of links take "client" as a site.
    has_client_links = False
    # Whether the cluster's clients themselves keep a run's data apart from older data.
    isolates_data = False
    # Whether the cluster can see the traffic between its nodes, which a class with `raft` needs.
    reads_traffic = False
    # Whether it can also hold that traffic back, which scenarios need.
    holds_traffic = False
    # Whether it can put a distance between its nodes.
    has_distances = False
    _data_dir: Path

    def __init__(self, system: Any, seed: int, nodes: Sequence[str]) -> None:
        expect_arguments(Description.of(system))
        self.description = Description.of(system).instantiated()
        self.layout = self.layout_of(self.description, nodes)
        self.roles = self.layout.roles
        # {node: the description of its role}
        self._descriptions = {name: self.description.for_role(role) for name, role in self.roles.items()}
        self.options = Options.of(self.description)
        self._log_settings = {
            name: LogSettings.of(self.description, role) for name, role in self.roles.items()
        }
        self.nodes = tuple(self.roles)
        self._raft = self.raft_of(self.description, self.layout)
        self.capabilities = self.offers(self.description)
        self.starts: dict[str, int] = {}
        self.exits: list[NodeExit] = []
        self.clouds = Clouds()
        self.measured_round_trips_ms: dict[str, float] = {}  # by pair of clouds
        self.started_ns: int | None = None  # when the first start of the nodes began

        self.has_leader = self.description.has_leaders
        self._sharded = False  # whether several nodes lead while nothing is broken
        self._first_leaders: set[str] = set()
        # How long faults that are aimed at the leader wait for one.
        self.leader_deadline_s = 2 * max(1.0, self.options.failover_s or 0.0)
        self._ask_timeout_s = max(0.5, self.options.timeout_s / 4)  # of `leads` and `members`
        self._random = Random(f"{seed}/any-node")
        # This calls the user's functions: async ones on the event loop, and the others in threads.
        self._calls = Calls()
        self._client_programs: Pool | None = None
        if is_program(self.description.Client):
            self._client_programs = open_pool(
                self.description.Client,
                timeout_s=self.options.timeout_s,
                start_s=self.options.start_s or START_TIMEOUT_S,
            )
        # Gets the settings that a node is about to start with, since they may hold secrets.
        self.on_start: Callable[[Mapping[str, object]], None] = lambda settings: None
        self._direct_nodes: dict[str, Node] = {}  # as the harness and its clients see them
        self._routes = ClientRoutes(self._direct_nodes)

        # {node: its made-up term}, for the nodes that claimed to lead in their last answer (see `statuses`).
        self._terms: dict[str, int] = {}
        self._last_term = 0
        self._leader: str | None = None  # the newest leader among the nodes that answered last
        self._slow_nodes: set[str] = set()  # the nodes whose last answer timed out
        # Why a node last failed to tell whether it leads, as the end of a message.
        self._last_leads_error = ""

    @classmethod
    def offers(cls, system: Any) -> frozenset[str]:
        """Return the capabilities (CAPABILITIES in nemesis/nemesis.py) that the cluster has for this system."""
        description = Description.of(system)
        capabilities = {"user-code"}
        if description.has_leaders:
            capabilities.add("elections")
        if description.raft is not None and cls.reads_traffic and cls.holds_traffic:
            capabilities.add("raft")
        if description.state is not None:
            capabilities.add("state")
        # Those faults end and start nodes several times in one step, without an operator's help.
        heals_itself = description.has_replicas and description.recover is None
        if heals_itself and "points" in cls.capabilities:
            capabilities.add("catch-up")
        if description.has_actions:
            capabilities.add("maintenance")
        return cls.capabilities | capabilities

    @classmethod
    def layout_of(cls, system: Any, nodes: Sequence[str]) -> Layout:
        """Return the system's layout. `nodes` gives the node names, unless the system's roles define them.

        Raises ClusterError.
        """
        has_names = Description.of(system).way in ("start", "nodes")
        return Layout.of_nodes(system, nodes) if has_names else Layout.of_roles(system)

    @classmethod
    def raft_of(cls, description: Description, layout: Layout) -> Declaration | None:
        """Return the class's `raft`, checked; None if it has none. Raises ClusterError."""
        if description.raft is None:
            return None
        if not cls.reads_traffic:
            raise ClusterError(
                f"Raft's messages cannot be read on the cluster `{cls.name}`, only between local processes and in"
                " a Compose file; set `raft = None` here"
            )
        from crosswind.clusters.wire.declaration import Declaration

        owner = description.owner("raft") or description.kind
        return Declaration.of(description.raft, layout.ports, owner, layout.roles)

    @cached_property
    def raft_recorder(self) -> RaftRecorder | None:
        if self._raft is None:
            return None
        from crosswind.clusters.wire.recorder import RaftRecorder

        return RaftRecorder(self._raft, self._data_dir)

    def place(self, clouds: Clouds) -> None:
        """Put the nodes in their clouds, before the start. Real machines keep the distances that they have."""
        self.clouds = clouds if self.has_distances else Clouds(clouds.zones)
        self.zones = clouds.zones

    async def _round_trips_ms(self, links: Sequence[Pair]) -> list[float | None]:
        """Measure the round trip of each link. It is None if no answer came."""
        raise ClusterError(f"cluster {self.name} cannot measure round trips")

    @abstractmethod
    async def start(self) -> None: ...
    @abstractmethod
    async def stop(self) -> None: ...
    @abstractmethod
    async def save_logs(self, into: Path) -> None: ...
    @abstractmethod
    async def still_harmed(self) -> list[str]: ...

    async def last_members(self) -> LastMembers:
        """Wait until all nodes list the same members again. Return {} if the membership was never changed."""
        return {}

    @cached_property
    def logs(self) -> LogFollower:
        """The follower of the nodes' logs. It uses the log files and patterns that the system's class declares."""
        return LogFollower(self._log_settings, self._log_sources, self._data_dir / "logs.copies")

    async def _log_sources(self, name: str) -> Mapping[str, Source]:
        """Return where this machine can read a node's output and its log files now."""
        raise ClusterError(f"cluster {self.name} cannot read logs")

    async def _before_power_off(self, nodes: Sequence[str]) -> None:
        await self.logs.read(nodes, ended=True)

    def node(self, name: str) -> Node:
        """Return a node with its direct addresses, which bypass all links."""
        return self._direct_nodes[name]

    def how_to_reach(self) -> list[str]:
        """Return lines that tell a person each node's addresses, and where its files are."""
        lines = []
        for node in map(self.node, self.nodes):
            addresses = [f"{port} {address}" for port, address in node.address.items()]
            lines.append("  ".join([node.name, *addresses, self._location(node)]).rstrip())
        return lines

    def _location(self, node: Node) -> str:
        """Say where a node's process and its files are, if the cluster knows that."""
        return ""

    def outside_files(self) -> dict[str, list[str]]:
        """Return {node: the files that it holds open for writing, and that outlast the cluster}, for local nodes."""
        files_by_node = {}
        for node in list(self._direct_nodes.values()):
            if node.pid and (files := written_outside(node.pid, self._data_dir)):
                files_by_node[node.name] = files
        return files_by_node

    def for_clients(self, name: str) -> Node:
        """Return a node with the addresses that clients dial."""
        return self._client_nodes()[name]

    async def run_on(
        self, name: str, argv: Sequence[str], stdin: bytes = b"", timeout_s: float = 60.0
    ) -> subprocess.CompletedProcess[bytes]:
        """Run a command in a node's directory. Raises ClusterError or subprocess.TimeoutExpired."""
        raise ClusterError(f"cluster {self.name} cannot run commands on {name}")

    def _shell(self, name: str) -> Shell:
        """Return a blocking wrapper of `run_on` for the user's code, which runs in threads."""
        loop = asyncio.get_running_loop()
        thread = threading.current_thread()

        def execute(
            argv: Sequence[str], stdin: bytes, timeout_s: float
        ) -> subprocess.CompletedProcess[bytes]:
            if threading.current_thread() is thread:
                raise TypeError(
                    "a command on a node would block the event loop; in an async method,"
                    " use `await asyncio.to_thread(node.run, …)`"
                )
            return asyncio.run_coroutine_threadsafe(self.run_on(name, argv, stdin, timeout_s), loop).result()

        return Shell(name, execute)

    async def call(self, function: Callable[..., Any], *arguments: Any) -> Any:
        return await self._calls.call(function, *arguments)

    def actions(self) -> Mapping[str, tuple[Callable[..., Any], Sequence[str]]]:
        return actions_of(self.description)

    def is_refusal(self, error: Exception) -> bool:
        """Return whether an error is the system's refusal or silence, and not a bug in the user's code."""
        expected: tuple[type[BaseException], ...]
        expected = (
            Fail,
            subprocess.SubprocessError,
            *UNCERTAIN,
            *self.options.uncertain,
            *self.options.failed,
        )
        return isinstance(error, expected) and not isinstance(error, MISTAKES)

    def can_lead(self, name: str) -> bool:
        speaks_raft = self._raft is not None and name in self._raft.ports
        return speaks_raft or self._descriptions[name].leads is not None

    async def recover(self, down: Callable[[], Collection[str]]) -> None:
        """Call the system's `recover`, if it has one, until it succeeds.

        down: returns the nodes to pass to `recover` with `up=False`
        """

        async def recovered(recover: Hook) -> bool:
            nodes = [replace(node, up=node.name not in down()) for node in self._as_peers()]
            await self._calls.call(recover, nodes)
            return True

        if self.description.recover:
            await self._wait_until(
                partial(recovered, self.description.recover),
                lambda: "`recover` does not succeed",
                what="`recover` to succeed",
            )

    async def _end_user_code(self, *, has_run: bool = True) -> None:
        """Call the system's `close` method, if it exists and the system has run. No user code is called after this."""
        if self.raft_recorder:
            self.raft_recorder.stop()
        await self.logs.stop()
        if has_run:
            for part in (self.description, *self.description.parts.values()):
                if part.close:
                    with contextlib.suppress(Exception):
                        await self._calls.call(part.close)
        self._calls.close()
        if self._client_programs is not None:
            close_pool(self.description.Client, self._client_programs)
        self._routes.close()

    async def _until_usable(self) -> None:
        """Wait until one of the nodes leads (if the system has leaders) and `prepare` has succeeded."""
        self.logs.start()
        if pairs := self.clouds.distant_pairs():
            trips_ms: list[float | None] = await until(
                partial(self._round_trips_ms, pairs),
                MEASURED_WITHIN_S,
                POLL_S,
                self.clouds.are_punctual,
                what="the round trips between the clouds",
            )
            self.measured_round_trips_ms = self.clouds.proven(trips_ms)
        if self._client_programs is not None:
            with waiting_for("the client program to start"):
                await self._calls.call(self._client_programs.warm_up)

        # `prepare` usually runs once a node leads. Some systems have no leader until `prepare` has formed the cluster,
        # so it is also tried when no leader has appeared within `leader_deadline_s`.
        is_prepared = self.description.prepare is None
        prepare_without_leader_at_s = time.monotonic() + self.leader_deadline_s
        prepare_error = ""
        expects_messages_at_s = prepare_without_leader_at_s + 2 * self.leader_deadline_s

        async def has_a_leader() -> bool:
            """Return whether a node leads. If none does for a while, call `prepare`, which may form the cluster."""
            nonlocal is_prepared, prepare_error
            # Only an answer counts here, so that a `leads` which never answers is reported before any fault.
            await self.statuses()
            leader = self._leader
            if not leader:
                self.expect_no_exit("a node led")
            await self._check_raft(expects_messages=time.monotonic() >= expects_messages_at_s)
            if leader:
                return True
            if not is_prepared and time.monotonic() >= prepare_without_leader_at_s:
                try:
                    is_prepared = await self._prepare()
                    prepare_error = ""
                except Exception as error:  # it may rely on a leader, and fail in any way without one
                    prepare_error = f"; `prepare`: {describe(error)}"
            return False

        async def has_one_leader() -> bool:
            await self.statuses()  # This updates `_terms`, which has an entry for each leader.
            return len(self._terms) <= 1

        def why_no_leader() -> str:
            messages = f"; {self.raft_recorder.summary()}" if self.raft_recorder else ""
            return f"no node leads{prepare_error or self._last_leads_error}{messages}"

        if self.has_leader:
            await self._wait_until(has_a_leader, why_no_leader, what="a leader")
        if not is_prepared:
            await self._wait_until(
                self._prepare, lambda: "`prepare` does not succeed", what="`prepare` to succeed"
            )

        # A system that keeps several leaders while nothing is broken counts as sharded.
        if self.has_leader:
            has_settled: bool = await until(has_one_leader, SETTLES_WITHIN_S, POLL_S, what="a single leader")
            self._sharded = not has_settled
        self._first_leaders = set(self._terms)
        await self._check_raft(expects_messages=False)

        # From now on, record which nodes the clients connect to.
        self._routes = ClientRoutes(self._client_nodes())
        self._routes.watch()

    def expect_no_exit(self, goal: str) -> None:
        """Raise ClusterError if a node has ended by itself, and the others have had the time to go on without it.

        goal: what the caller is still waiting for, such as "a node led"
        """
        for node_exit in self.exits:
            if time.monotonic() - node_exit["time_ns"] / 1e9 >= self.leader_deadline_s:
                name = node_exit["node"]
                last_output = node_exit.get("why") or "see the end of its log"
                raise node_ended(
                    name, f"{name} ended with code {node_exit['code']} before {goal}: {last_output}"
                )

    async def _check_raft(self, *, expects_messages: bool) -> None:
        if self.raft_recorder:
            await self.raft_recorder.catch_up()
            self.raft_recorder.check(expects_messages=expects_messages)

    def _client_nodes(self) -> Mapping[str, Node]:
        """Return the nodes with the addresses that clients dial."""
        return self._direct_nodes

    def _as_peers(self) -> list[Node]:
        """Return the nodes with the addresses by which they reach each other."""
        return list(self._direct_nodes.values())

    async def traffic(self) -> Facts:
        """Return facts for the checkers: whether clients stay with their nodes, and whether the system is sharded."""
        return {"clients_stay": self._routes.stay, "sharded": self._sharded}

    async def unready(self, name: str) -> str:
        """Return why a node is not ready; "" if it is."""
        try:
            async with asyncio.timeout(self.options.catch_up_s):
                return "" if await self._ready(self._direct_nodes[name]) else "`ready` returns False"
        except MISTAKES:
            raise
        except Exception as error:
            return describe(error)

    async def unsettled(self) -> str:
        """Wait until the system's `settled` returns true, if it has that method.

        Return "" on success, or a message after the timeout.
        """
        settled = self.description.settled
        if settled is None:
            return ""
        within_s = self.options.settle_s
        last_error = ""
        with waiting_for("`settled` to be true"), contextlib.suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                while True:
                    try:
                        if await self._calls.call(settled, list(self._direct_nodes.values())):
                            return ""
                    except MISTAKES:
                        raise
                    except Exception as error:
                        last_error = f" (last: {describe(error)})"
                    await asyncio.sleep(POLL_S)
        return f"`settled` was not true within {within_s:g} s{last_error}; raise catch_up_s if the work takes longer"

    def addresses(self, site: str) -> dict[str, str]:
        return {
            name: next(iter(node.address.values()))
            for name, node in self._direct_nodes.items()
            if node.address
        }

    def client(self, site: str, *, client_id: str, pinned: str | None = None, **_: Any) -> UserClient:
        """Return a logical client. If it is not pinned, it begins with the leader."""
        return UserClient(
            self.description.Client,
            self._client_nodes(),
            first=pinned or self._serving_leader() or self._random.choice(self.layout.served),
            turn=(lambda refused: refused) if pinned else self._next_node,
            options=self.options,
            routes=self._routes,
        )

    def _next_node(self, refused: str) -> str:
        """Return the node to try after node `refused` has refused a request: the leader, or else the next node."""
        served = self.layout.served
        leader = self._serving_leader()
        if leader and leader != refused:
            return leader
        return served[(served.index(refused) + 1) % len(served)]

    def _serving_leader(self) -> str | None:
        return self._leader if self._leader in self.layout.served and not self._sharded else None

    async def statuses(self) -> dict[str, RoleStatus]:
        """Return the status of each node that answers.

        The role is "leader", "follower", or "up" for a node that cannot lead.
        The terms are not the system's own. The harness makes them up: each node that newly claims to lead gets the
        next number. This method also updates `_leader` to the node with the highest term.
        """
        answers = await asyncio.gather(*map(self._ask_if_leader, self.nodes))
        statuses: dict[str, RoleStatus] = {}
        for name, leads in zip(self.nodes, answers, strict=True):
            if leads is None:  # The node does not answer.
                continue
            if leads and name not in self._terms:
                self._last_term += 1
                self._terms[name] = self._last_term
            elif not leads:
                self._terms.pop(name, None)

            if leads:
                role = "leader"
            elif self.can_lead(name):
                role = "follower"
            else:
                role = "up"
            statuses[name] = {
                "node": name,
                "boot": self.starts.get(name, 0),
                "term": self._terms.get(name, self._last_term) if self.can_lead(name) else 0,
                "role": role,
                "leader": name if leads else None,
            }

        leaders = [name for name in statuses if name in self._terms]
        self._leader = max(leaders, key=lambda name: self._terms[name], default=None)
        return statuses

    async def _ask_if_leader(self, name: str) -> bool | None:
        """Return whether a node is a leader, or None if the node does not answer."""
        # A node without a `leads` method only has to accept connections. It leads only if Raft's messages say so.
        leads = self._descriptions[name].leads
        try:
            async with asyncio.timeout(self._ask_timeout_s):
                answer = await self._calls.call(leads or accepts, self._direct_nodes[name])
        except MISTAKES:
            raise
        except Exception as error:
            self._last_leads_error = f"; {name}: {describe(error)}"
            if isinstance(error, TimeoutError):
                self._slow_nodes.add(name)
            else:
                self._slow_nodes.discard(name)
            return None
        self._slow_nodes.discard(name)
        return bool(answer) if leads else self._leads_by_messages(name)

    def _leads_by_messages(self, name: str) -> bool:
        silence_s = self.leader_deadline_s / 2
        return self.raft_recorder is not None and self.raft_recorder.transcript.leader(silence_s) == name

    async def leader(self) -> str | None:
        """Return the current leader. If several nodes claim to lead, return the one that became leader last.

        In a system that always has several leaders, choose one of them at random. In a system without leaders, choose
        any node.
        """
        return await self.leader_among(self.nodes)

    async def leader_among(self, nodes: Sequence[str]) -> str | None:
        """Return a leader as `leader` does, but prefer one of `nodes` in a system that has several leaders.

        The choice is limited to `nodes` if one of them leads now, or led at the start.
        """
        if not self.has_leader:
            return self._random.choice(self.nodes)
        leaders = [name for name, status in (await self.statuses()).items() if status["role"] == "leader"]
        if not self._sharded:
            # A busy leader may answer `leads` too late, while its messages show that it still leads.
            return self._leader or next(filter(self._leads_by_messages, self._slow_nodes), None)
        current_and_first_leaders = {*leaders, *self._first_leaders}
        if not current_and_first_leaders.isdisjoint(nodes):
            leaders = [name for name in leaders if name in nodes]
        return self._random.choice(leaders) if leaders else None

    async def elected(self, after_term: int, within_s: float) -> tuple[str, int] | None:
        """Wait until a node leads in a term after `after_term`, and return (leader, term); None after the timeout.

        Unless `within_s` is 0, the timeout is at least as long as a failover takes.
        """
        timeout_s = max(within_s, self.leader_deadline_s) if within_s else 0.0
        return await elections.elected(self.statuses, after_term, timeout_s)

    async def worker_states(self) -> None:
        return None

    async def _ready(self, node: Node) -> bool:
        # `ready` may be a text only for local nodes (see roles.py).
        ready: Any = self._descriptions[node.name].ready
        return bool(await self._calls.call(ready or accepts, node))

    async def _prepare(self) -> bool:
        if self.description.prepare:
            self.expect_no_exit("`prepare` succeeded")
            await self._calls.call(self.description.prepare, self._as_peers())
        return True

    async def _wait_until(
        self, condition: Callable[[], Awaitable[Any]], describe_failure: Callable[[], str], *, what: str
    ) -> None:
        """Call `condition` until it returns a true value, as `_retry` does. `what` names the wait in the log."""
        with waiting_for(what):
            await self._retry(condition, describe_failure)

    async def _retry(
        self, condition: Callable[[], Awaitable[Any]], describe_failure: Callable[[], str]
    ) -> None:
        """Call `condition` until it returns a true value.

        Most exceptions are retried, since a starting system may fail in any way. After `start_s` seconds, this
        method raises ClusterError. The message contains the text from `describe_failure()`, and the last exception.
        """
        started_s = time.monotonic()
        deadline_s = started_s + (self.options.start_s or START_TIMEOUT_S)
        last_error = ""
        same_error_since_s = started_s
        while time.monotonic() < deadline_s:
            try:
                async with asyncio.timeout(deadline_s - time.monotonic()):
                    if await condition():
                        return
                last_error = ""
            except (ClusterError, *MISTAKES):
                raise
            except Exception as error:
                error_text = f"; last: {describe(error)}"
                # Remember the error, and since when it has stayed the same. An error at the deadline is our own
                # timeout. It must not replace an earlier error, which tells the user more.
                hides_earlier_error = time.monotonic() >= deadline_s and bool(last_error)
                if error_text != last_error and not hides_earlier_error:
                    last_error = error_text
                    same_error_since_s = time.monotonic()
                # Waiting does not fix wrong SQL, so give up early. Every SQL driver reports wrong SQL with a class
                # named ProgrammingError (PEP 249).
                is_wrong_sql = any(kind.__name__ == "ProgrammingError" for kind in type(error).__mro__)
                if is_wrong_sql and time.monotonic() - same_error_since_s > WRONG_SQL_S:
                    raise ClusterError(f"{describe_failure()}{last_error}") from None
            await asyncio.sleep(POLL_S)
        raise ClusterError(f"after {deadline_s - started_s:g} s (start_s) {describe_failure()}{last_error}")


async def accepts(node: Node) -> bool:
    """Return True if all ports accept connections; raises OSError otherwise."""
    for address in node.listen.values():
        if not accepts_at_once((address.host, address.port)):
            _, writer = await asyncio.open_connection(address.host, address.port)
            writer.close()
    return True
