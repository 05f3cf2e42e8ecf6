"""`crosswind.start`, and the running system that it hands to a test."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Literal, Self

from crosswind.clusters.proxies.traps import LATE_S
from crosswind.clusters.user.backends.local import SystemCluster
from crosswind.clusters.user.base import Described
from crosswind.harness.arguments import FaultLike, RoleLike, Roles, SystemLike, checks_keywords
from crosswind.harness.defaults import NODES, seed_of_test
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted.at_exchange import AT_EXCHANGE, Aim, AtExchange, Seen, seen, traps_of
from crosswind.harness.scripted.blocks import Block, OfSteps
from crosswind.harness.scripted.clusters import Maker, links_to_decrypt, maker, system_of
from crosswind.harness.scripted.errors import NotInTime, seconds
from crosswind.harness.scripted.session import Session
from crosswind.harness.scripted.steps import Names, Steps
from crosswind.harness.scripted.together import InOrder, Together
from crosswind.harness.scripted.waiting import Check, Waiting
from crosswind.nemesis import NEMESES
from crosswind.nemesis.nemesis import Facts, Nemesis
from crosswind.nemesis.own import OwnFault
from crosswind.nemesis.targets import find_leader
from crosswind.system.interface import Address, Node
from crosswind.system.loading import instance


@checks_keywords
def start(
    system: SystemLike | Roles | None = None,
    *,
    nodes: int = NODES,
    seed: int | None = None,
    disks: bool = False,
    network: str | None = None,
    cluster: str = "local",
    object_store: bool = False,
    decrypt: str | Sequence[str] = (),
    **roles: RoleLike,
) -> App:
    """Return an `App`: a system that runs for the time of a `with` or `async with` block.

    Use it for a scripted test, which chooses each fault itself.

        with crosswind.start(db=crosswind.Redis()) as app:
            client = redis.Redis(app.address("db").host)
            client.set("seat", "ann")
            with app.killed("db"):
                pass
            assert client.get("seat") == b"ann"

    system:  a subclass of `System`, an object of such a class, or a value of `--system`. It needs no `Client`
    roles:   in place of a system, as in `start(db=crosswind.Redis())`
    nodes:   how many, unless the system decides
    seed:    the seed for the faults' random choices; None: that of `--seed`, or a drawn one
    disks:   put the nodes' files on disks that can fail and lose power
    network: "proxies" or "hosts"; None: as the class or `--network` says, and else the proxies.
             "side-container" gives a class with `compose` and `nodes` the faults at exchanges
    decrypt: links, such as "api -> db", on which the proxy ends TLS, so that their exchanges have names
    cluster, object_store: where the orchestrator runs, and whether it has MinIO
    """
    __tracebackhide__ = True
    description = system_of(system, roles)
    seed = seed_of_test() if seed is None else seed
    links = links_to_decrypt(decrypt, description)
    make_cluster = maker(
        description, seed, nodes, cluster, network=network, disks=disks, store=object_store, decrypt=links
    )
    return App(description, seed, make_cluster, disks=disks, given=system)


class App:
    """A running system, as `start` returns it and as a scenario of `explore` gets it.

    Its methods give the addresses of the nodes, inject faults and repeat checks. They take the name of a role or of
    a node. As the end of a link, "client" is the test itself.

        with crosswind.start(db=crosswind.Redis()) as app:
            client = redis.Redis(app.address("db").host)
            with app.fault("lose-reply", "client", "db", at="INCR"):
                client.incr("visits")
    """

    def __init__(self, system: Any, seed: int, make: Maker, *, disks: bool, given: object = None) -> None:
        self.system = system
        self.seed = seed
        self._make_cluster = make
        self._disks = disks
        self._system_argument = given
        self._early: Session | None = None
        self._started: tuple[Session, Steps] | None = None
        self._together: Together

    def __enter__(self) -> Self:
        __tracebackhide__ = True
        session = self._new_session()
        try:
            session.loop.do(self._start(session))
        except BaseException:
            session.loop.close()
            raise
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        """Stop the system. If the block succeeded, run the final checks first; if it failed, explain its error."""
        __tracebackhide__ = True
        try:
            if self._session.decryption and not isinstance(error, KeyboardInterrupt):
                for warning in self._session.loop.do(self._session.decryption.check()):
                    self._session.tell(warning)
            if error is None:
                self._session.loop.do(self._session.finish())
            elif not isinstance(error, KeyboardInterrupt):
                self._session.explain(error)
        finally:
            try:
                self._session.loop.close()
            finally:
                self._together.close()

    async def __aenter__(self) -> Self:
        session = self._new_session()
        try:
            await asyncio.to_thread(session.loop.do, self._start(session))
        except BaseException:
            await asyncio.to_thread(session.loop.close)
            raise
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        await asyncio.to_thread(self.__exit__, kind, error, trace)

    def _new_session(self) -> Session:
        if self._started and self._session.loop.is_open:
            raise PlanError(
                "this system is already running; to start another instance, call crosswind.start again"
            )
        early_session = self._early
        try:
            if early_session and early_session.loop.do(early_session.has_started_early()):
                self._early = None
                return early_session
        finally:
            cancel_early_start(self)
        return Session(self.system, self.seed)

    async def _start(self, session: Session) -> None:
        await session.start(self._make_cluster)
        self._together = Together(session)
        self._started = session, Steps(session.cluster, self.seed, disks=self._disks)

    def _parts(self) -> tuple[Session, Steps]:
        if self._started is None:
            raise PlanError("the system has not started; write `with crosswind.start(…) as app:`")
        return self._started

    @property
    def _session(self) -> Session:
        return self._parts()[0]

    @property
    def _steps(self) -> Steps:
        return self._parts()[1]

    # The system.

    @property
    def directory(self) -> Path:
        """Return a temporary directory for the test. Each local node runs in a subfolder named after the node."""
        return self._session.directory

    @property
    def ca_file(self) -> str:
        """Return the file of root certificates that the test's client must trust on a link listed in `decrypt`."""
        if not self._session.decryption:
            raise PlanError(
                'ca_file is available only with a decrypted link, such as decrypt="client -> api"'
            )
        return self._session.decryption.file_for_client

    @property
    def roles(self) -> dict[str, str]:
        """Return {node: its role}."""
        return dict(self._steps.roles)

    @property
    def names(self) -> list[str]:
        return list(self.roles)

    @property
    def external(self) -> list[str]:
        """Return the names of the external servers, which Crosswind did not start."""
        return list(getattr(self._session.cluster, "external", ()))

    @property
    def restarts(self) -> list[Facts]:
        """Return a dict with "node", "time_ns" and "code" for each spontaneous exit of a role with restart=True."""
        return list(getattr(self._session.cluster, "restarts", ()))

    @property
    def story(self) -> list[str]:
        """Return a line for each fault and each exit so far."""
        return self._session.story()

    def node(self, name: str, *, direct: bool = False) -> Node:
        """Return the node with this name, or a role's first node. direct: use addresses that bypass network faults"""
        cluster = self._session.cluster
        name = self._steps.nodes(name)[0]
        if isinstance(cluster, Described):
            return cluster.node(name) if direct else cluster.for_clients(name)
        site = cluster.client_sites[0]
        addresses = cluster.addresses(site) | cluster.worker_addresses(site)
        ports = {"grpc": Address(addresses[name])} if name in addresses else {}
        return Node(name, self.directory / name, ports, ports, role=self.roles[name])

    def address(self, name: str, port: str | None = None, *, direct: bool = False) -> Address:
        """Return the address at which the test reaches a node. port: the port's name; by default the first port"""
        ports = self.node(name, direct=direct).address
        port = port or next(iter(ports), "")
        if port not in ports:
            raise PlanError(
                f"{name} has no port {port}".strip()
                + f"; its role has these ports: {', '.join(ports) or 'none'}"
            )
        return ports[port]

    def leader(self, within_s: float = 15.0) -> str:
        """Wait for a leader that no fault has paused or ended, and return its name."""
        __tracebackhide__ = True
        session = self._session
        if not getattr(session.cluster, "has_leader", True):
            raise PlanError("this system has no leaders; give its class a method `leads`")
        try:
            return str(self.eventually(lambda: session.loop.do(find_leader(session.cluster)), within_s))
        except NotInTime as error:
            raise NotInTime(f"no node became leader within {within_s:g} s") from error.__cause__

    def output(self, name: str) -> str:
        """Return the output of a node, or of all nodes of a role, including the output from before any restarts."""
        return "".join(self._session.loop.do(self._session.output(node)) for node in self._steps.nodes(name))

    def exchanges(self, since: int = 0) -> list[Seen]:
        """Return the last 10,000 requests and replies, from this index on."""
        return self._session.loop.do(seen(self._session, since))

    def bypasses(self) -> list[str]:
        """Return a sentence for each case in which a node's traffic was seen to bypass the proxied links."""
        cluster = self._session.cluster
        sentences: list[str] = []
        if hasattr(cluster, "bypasses"):
            sentences += self._session.loop.do(cluster.bypasses())
        if hasattr(cluster, "unwatched"):
            sentences += self._session.loop.do(cluster.unwatched())
        return sentences

    def strangers(self, *, closely: bool = False) -> list[tuple[str, str]]:
        """Return (node, address) for each connection that a node made to a server outside the system's roles.

        Monitoring of connections starts when this method is first called.

        closely: if true, poll often enough to detect short connections too, until this method is called again
        """
        return self._session.loop.do(traps_of(self._session).strangers(closely=closely))

    # Checks.

    def eventually(self, check: Check, within_s: float = 10.0) -> Any:
        """Repeat a check until it returns something true, and return that. Await it if the check is async."""
        __tracebackhide__ = True
        return Waiting(check, seconds("within_s", within_s), self._session, stays=False).run()

    def stays(self, check: Check, for_s: float = 1.0) -> Any:
        """Repeat a check for a time, and fail as soon as it is not true. Await it if the check is async."""
        __tracebackhide__ = True
        return Waiting(check, seconds("for_s", for_s), self._session, stays=True).run()

    def settle(self) -> None:
        """Wait until every node that is being started again is ready."""
        __tracebackhide__ = True
        self._session.loop.do(self._session.settle())

    # Concurrency.

    def together(self, *functions: Callable[[], object]) -> Any:
        """Run functions at the same time, and return their results in order, or raise the first one's error.

        They take no arguments, and may be async. In an async function, await the result.
        They are the actors A, B, … whose requests `explore(…, "race")` and `in_order` put in order.
        """
        __tracebackhide__ = True
        self._parts()  # This raises if the system has not started.
        return self._together.call(functions)

    def in_order(self, order: str = "", *, steps: Sequence[str] | None = None) -> InOrder:
        """Return a block in which the actors of `together` take one step at a time.

        order: such as "A:2 B:5 A:3", which is two requests of A, five of B and three of A. The turn of an actor that
               cannot go on is skipped. After the order, each actor goes on for as long as it can
        steps: the steps with which the run must begin, such as ["A -> db: GET", "B -> db: GET"]. A failed search prints
               them. If the run takes others, the block raises NoEffect, unless a database's lock forbids the order
        """
        __tracebackhide__ = True
        self._parts()  # This raises if the system has not started.
        return InOrder(self._together, order, steps)

    # Faults.

    def fault(
        self,
        kind: FaultLike,
        source: Names = "",
        target: Names = "",
        *,
        at: str = "",
        exact: bool = False,
        nth: int = 1,
        distinct: bool | Literal["changed"] = False,
        wait_s: float = 5.0,
        before: bool = False,
        after: Block | None = None,
        late_s: float = LATE_S,
        **options: Any,
    ) -> Block:
        """Return a fault as a block, whose end raises NoEffect unless the fault is proven.

        kind: lose-request, lose-reply, close, close-idle, reset-idle, hang, crash, restart, late-reply or error-reply,
              which hit one exchange of a caller (source) with a server (target); a value of --nemesis, at some nodes
              or between two ends; or a fault of your own
        at:   a text in the exchange or in its name. exact: its whole name. nth: which of those that match
        distinct: whether `nth` skips the repeats of a poll that changed nothing. With "changed", it counts only a
                  poll's new answers, and the two polls after each
        wait_s:  how long the end of the block waits for that exchange
        before:  whether close, crash, restart or error-reply strikes at the request, so that the server does not act
        after:   another fault on one exchange. Exchanges count only once that has hit
        late_s:  how long late-reply waits for the caller to give up
        options: those of the nemesis' steps, `mode` for their target, and `one_way` for links
        """
        __tracebackhide__ = True
        # "kill:api" is short for kind="kill", source="api".
        if isinstance(kind, str) and ":" in kind and source == "":
            kind, _, source = kind.partition(":")
        ends = " -> ".join(str(end) for end in (source, target) if end)
        # The fault is aimed at one exchange if any of these arguments differs from its default.
        is_aimed = (at, exact, nth, before, after) != ("", False, 1, False, None)

        # A fault that does not hit a single exchange consists of the steps of a nemesis, as in a run.
        if not self._hits_one_exchange(kind, target, options, is_aimed=is_aimed):
            nemesis = self._nemesis(kind)
            steps = self._steps.of(nemesis, source or getattr(kind, "aim", source), target, options)
            return OfSteps(self._session, f"{nemesis.name} {ends}".strip(), steps)

        if kind not in (*AT_EXCHANGE, "reset"):
            raise PlanError(
                f"{kind} is not a fault on one exchange; choose from: {', '.join(AT_EXCHANGE)}, reset"
            )
        if options or not target:
            raise PlanError(f"{kind} takes a caller and a server, and the options at, exact, nth and wait_s")
        links = self._steps.links(source, target)
        wait_s = seconds("wait_s", wait_s)
        late_s = seconds("late_s", late_s)
        aim = Aim(kind, links, at, exact, nth, wait_s, distinct, before, after, late_s)
        external_servers = {server for _, server in links} & set(self.external)
        if kind == "restart" and external_servers:
            raise PlanError(
                f"{next(iter(external_servers))} is an external server, so Crosswind cannot restart it;"
                " make it a role that Crosswind starts"
            )
        return AtExchange(self._session, f"{kind} {ends}", aim, self._steps)

    def _hits_one_exchange(self, kind: Any, target: Names, options: Facts, *, is_aimed: bool) -> bool:
        """Tell whether a fault hits one exchange, as opposed to being the steps of a nemesis."""
        # "lose-reply" and "close" are also names of nemeses. Without an aim, they hit one exchange only if the call
        # names a server, gives no options of the nemesis, and the cluster's proxies can hit single exchanges.
        if kind in ("lose-reply", "close") and not is_aimed:
            return bool(target and not options and getattr(self._session.cluster, "traps", None))
        return is_aimed or kind in tuple(AT_EXCHANGE)

    def _nemesis(self, kind: Any) -> Nemesis:
        """Return the nemesis for a fault's name, or register a user-defined fault. Raises PlanError."""
        if hasattr(kind, "inject") and isinstance(self._session.cluster, Described):
            user_fault = instance(kind)
            user_faults = self._session.own_faults
            name = f"{getattr(user_fault, 'name', type(user_fault).__name__)} #{len(user_faults) + 1}"
            user_faults[name] = OwnFault(name, user_fault)
            return user_faults[name]

        supported_faults = self._steps.supported()
        if kind not in supported_faults:
            # Only a cluster with traps in its proxies can hit a single exchange.
            if getattr(self._session.cluster, "traps", None):
                supported_faults += AT_EXCHANGE
            raise PlanError(
                f"this system has no fault {kind!r}; it supports: {', '.join(dict.fromkeys(supported_faults))}"
            )
        return NEMESES[kind]

    def killed(self, name: str, *more: str) -> Block:
        """Kill nodes with SIGKILL. The end of the block starts them, and waits until they are ready."""
        return self.fault("kill", [name, *more] if more else name)

    def stopped(self, name: str, *more: str) -> Block:
        """Stop nodes with SIGTERM. The end of the block starts them again, and waits until they are ready."""
        return self.fault("stop", [name, *more] if more else name)

    def paused(self, name: str, *more: str) -> Block:
        return self.fault("pause", [name, *more] if more else name)

    def partition(self, a: Names, b: Names = "", **options: Any) -> Block:
        """Cut the links between `a` and `b`. Without `b`, cut the links between `a` and all other nodes."""
        return self.fault("partition", a, b, **options)

    def reset(self, a: Names, b: Names) -> int:
        """Reset the connections between `a` and `b` now, and return their number. Raises NoEffect if none opens."""
        __tracebackhide__ = True
        steps = self._steps.of(self._nemesis("reset"), a, b, {})
        with OfSteps(self._session, f"reset {a} -> {b}", steps) as block:
            pass
        return sum(evidence.facts["reset_connections"] for evidence in block.evidence)


def start_early(
    app: App, make_next: Callable[[], App], choose: Callable[[object, Any], list[str]]
) -> App | None:
    """Create the `App` that will replace a running one, and start some of its roles in the background.

    Return None if no role can start early. Entering the new `App` with `with` starts the other roles, or all roles if
    the early start has failed.

    choose: a function that returns the roles to start early. It takes the argument that was passed to `start`,
        and the system object that was built from that argument
    """
    # Only plain local processes start early: no other backend, no decrypted links, and no disks that can fail.
    if type(app._session.cluster) is not SystemCluster or app._session.decryption or app._disks:
        return None
    roles = choose(app._system_argument, app.system)
    if not roles:
        return None
    successor = make_next()
    session = Session(successor.system, successor.seed)
    successor._early = session
    session.loop.do(session.start_early(successor._make_cluster, roles))
    return successor


def without_delay(make_app: Callable[[], App]) -> App:
    """Return an `App` whose links add no delay.

    Even a small delay adds up, because a request may have hundreds of statements, and a migration far more.
    """
    app = make_app()
    make_cluster = app._make_cluster

    def make_cluster_without_delay(directory: Path) -> Any:
        cluster = make_cluster(directory)
        if isinstance(cluster, SystemCluster):
            cluster.delay_s = 0.0
        return cluster

    app._make_cluster = make_cluster_without_delay
    return app


def cancel_early_start(app: App) -> None:
    """Stop the roles that `start_early` has started, unless the app has since been entered with `with`."""
    early = app._early
    app._early = None
    if early:
        early.loop.close()
