"""All stores of a running application: their state, their snapshots and their reset."""

from __future__ import annotations

import hashlib
import re
import signal
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Self
from urllib.parse import unquote

from crosswind._log import log, waiting_for
from crosswind.clusters.container import holders
from crosswind.clusters.container.compose_services import Stack
from crosswind.clusters.user.backends.stack import StackCluster
from crosswind.harness.errors import PlanError
from crosswind.harness.explore.state import mongodb, mysql, postgres, rabbitmq, redis, s3
from crosswind.harness.explore.state.exchanges import Exchanges
from crosswind.harness.explore.state.file_store import Files
from crosswind.harness.explore.state.files import Calls, Folder
from crosswind.harness.explore.state.tracker import (
    Delta,
    Incremental,
    Ordered,
    Remarks,
    State,
    Store,
    StoreError,
    Tracker,
    minus,
)
from crosswind.harness.scripted import App
from crosswind.system.description import Description, lacks
from crosswind.system.interface import Address
from crosswind.system.servers import (
    External,
    Kafka,
    Minio,
    MongoDB,
    MySQL,
    Postgres,
    RabbitMQ,
    Redis,
    Smtp,
    Stub,
    rabbitmq_census,
)

_SESSION_ID = re.compile(r"[\w-]{16,}")
# {a kind of store: its role, its driver, and how to get that}
_DRIVERS = {
    "mysql": (MySQL, "pymysql", mysql.NO_DRIVER),
    "mongodb": (MongoDB, "pymongo", "MongoDB needs the driver of the extra `mongodb`: pip install pymongo"),
}
# Without its driver, such a store is a gap.
_OPTIONAL = {"s3": "boto3", "rabbitmq": "pika"}


@dataclass(frozen=True)
class Snapshot:
    """The contents of the stores at one moment, stored as differences from their initial contents.

    state: the same differences, converted to row changes
    """

    deltas: tuple[Delta, ...] = field(repr=False)
    state: State = ()

    def without(self, before: Snapshot, after: Snapshot) -> Snapshot:
        """Return these contents without the changes between two snapshots, whose rows have not changed since."""
        parts = zip(self.deltas, before.deltas, after.deltas, strict=True)
        return Snapshot(tuple(minus(now, minus(new, old)) for now, old, new in parts))


def expect_drivers(system: object) -> None:
    """Raise PlanError if a store of this system needs a driver that is not installed."""
    described = Description.of(system).instantiated()
    for kind, (role, driver, remedy) in _DRIVERS.items():
        if lacks(driver):
            services = holders.stack_of(described).services.values() if described.way == "compose" else ()
            names = [
                service.name
                for service in services
                if service.count and service.login and service.login.protocol == kind
            ]
            for name in names or [
                name for name, it in described.parts.items() if isinstance(it.source, role)
            ]:
                raise PlanError(f"{name}: {remedy}")


def stores_of(app: App, skip: Collection[str] = ()) -> list[Store]:
    """Return the data stores among the roles of a running system.

    Raises StoreError if a role is an external server, since a reset would delete its data.
    """
    stores, unread = _of_compose(app, skip)
    for name, role in _roles(app, skip):
        if isinstance(role, External):
            raise StoreError(
                f"{name} is an external server, and a reset would delete its data;"
                ' let Crosswind start a "postgres", "mysql" or "redis" role instead,'
                " and load a dump into that role"
            )
        if isinstance(role, Stub):
            stores.append(Store(name, "stub", file=app.node(name).directory / Stub.CALLS))
        elif isinstance(role, Smtp):
            stores.append(Store(name, "smtp"))
        elif isinstance(role, RabbitMQ):
            address = app.address(name, direct=True)
            stores.append(_broker(app, name, address, app.address(name, "census", direct=True)))
        elif isinstance(role, Kafka):
            unread[name] = f"{name}: its data is neither read nor reset"
        elif isinstance(role, (Postgres, MySQL, Redis, MongoDB, Minio)):
            stores.append(_server(name, role, app.address(name, direct=True)))
    for store in [it for it in stores if it.kind in _OPTIONAL and lacks(_OPTIONAL[it.kind])]:
        stores.remove(store)
        unread[holders.role_of(store.name)] = (
            f"{store.name}: to read and reset its data, pip install {_OPTIONAL[store.kind]}"
        )
    # Any server beside the application's own may accept mail.
    known = {it.name for it in stores if it.kind != "smtp"}
    servers = [
        it for it, role in app.roles.items() if role not in {*known, *app.external} and app.node(it).address
    ]
    unknown = _unknown_images(app, skip)
    if unread or unknown or len(servers) > 1 or any(it.kind == "smtp" for it in stores):
        tracker = partial(Exchanges, app, unread, unknown=unknown)
        stores.append(Store("the exchanges", "exchanges", tracker=tracker))
    return stores


def _unknown_images(app: App, skip: Collection[str]) -> dict[str, str]:
    """Return {role: its gap} for the services of a Compose file that may be stores, and that another may call."""
    stack = _stack(app)
    services = stack.unknown_images if stack else ()
    return {
        holders.role_of(service.name): service.unknown_image
        for service in services
        if service.name not in skip
    }


def _of_compose(app: App, skip: Collection[str]) -> tuple[list[Store], dict[str, str]]:
    """Return the stores of a Compose file, and {role: why it is not read} for the others."""
    stores = []
    unread = {}
    stack = _stack(app)
    for name, service in stack.services.items() if stack else ():
        if service.gap and name not in skip:
            unread[holders.role_of(name)] = service.gap
        if service.kind == "stub":
            stores.append(Store(name, "stub", file=app.node(name).directory / Stub.CALLS))
        elif (login := service.login) and service.count and name not in skip:
            address = app.address(name, str(login.port), direct=True)
            at = address.host, address.port
            if login.protocol != "rabbitmq":
                stores.append(Store(name, login.protocol, at, login.user, login.password, login.database))
            elif (port := str(rabbitmq_census.PORT)) in app.node(name).address:
                stores.append(_broker(app, name, address, app.address(name, port, direct=True)))
            else:
                unread[holders.role_of(name)] = (
                    f"{name} is not read, since it ignores ${rabbitmq_census.ARGUMENTS}"
                )
    return stores, unread


def _broker(app: App, name: str, amqp: Address, census: Address) -> Store:
    return Store(
        name, "rabbitmq", tracker=partial(rabbitmq.Queues, app, name, amqp, (census.host, census.port))
    )


def _server(name: str, role: Postgres | MySQL | Redis | MongoDB | Minio, address: Address) -> Store:
    at = address.host, address.port
    if isinstance(role, Postgres):
        return Store(name, "postgres", at, role.user)
    if isinstance(role, MySQL):
        return Store(name, "mysql", at, "root")
    if isinstance(role, MongoDB):
        return Store(name, "mongodb", at)
    if isinstance(role, Minio):
        return Store(name, "s3", at, role.user, role.password)
    words = [*map(str, role.arguments), "--requirepass", ""]
    return Store(name, "redis", at, password=words[words.index("--requirepass") + 1])


def gaps_of(app: App, skip: Collection[str] = ()) -> list[str]:
    """Return the gaps of a Compose file, except for stores that cannot be read. These are gaps once they are called."""
    stack = _stack(app)
    return (
        [gap for gap in stack.gaps if all(gap != service.gap for service in stack.services.values())]
        if stack
        else []
    )


def _stack(app: App) -> Stack | None:
    cluster = app._session.cluster
    return cluster.stack if isinstance(cluster, StackCluster) else None


def _roles(app: App, skip: Collection[str]) -> list[tuple[str, object]]:
    parts = Description.of(app.system).instantiated().parts
    return [(name, part.source) for name, part in parts.items() if name not in skip]


class Stores:
    """A context manager that tracks changes to data stores. Only one instance may track a store at a time.

    folders: directories that are reset with the stores, but are not included in a state
    files:   opens the tracker of the application's files
    gaps:    data that cannot be read or reset. notes: other remarks for the user. Both grow while tracking
    """

    def __init__(
        self,
        stores: Sequence[Store],
        folders: Iterable[Path] = (),
        files: Callable[[Remarks], Files] | None = None,
    ) -> None:
        self._open_files = files
        self.files: Files | None = None
        self._stores = stores
        self._folders = list(folders)
        self._remarks = Remarks()
        self._trackers: list[tuple[str, Tracker]] = []
        self._ids: dict[str, set[str]] = defaultdict(set)
        self.gaps = self._remarks.gaps
        self.notes = self._remarks.notes
        self.start = self._origin = Snapshot(())
        self._last_read: tuple[object, State] = None, ()

    def __enter__(self) -> Self:
        try:
            for store in self._stores:
                with _named(store.name):
                    self._trackers += [(store.name, it) for it in self._open(store)]
            self._trackers += [(folder.name, Folder(folder)) for folder in self._folders]
            if self._open_files:
                self.files = self._open_files(self._remarks)
                self._trackers.append(("the files", self.files))
        except BaseException:
            self.__exit__()
            raise
        self.start = self._origin = Snapshot(tuple({} for _ in self._trackers))
        return self

    def __exit__(self, *error: object) -> None:
        while self._trackers:
            self._trackers.pop()[1].close()

    def _open(self, store: Store) -> Sequence[Tracker]:
        has_twin = sum(it.kind in ("postgres", "mysql") for it in self._stores) > 1
        prefix = f"{store.name}." if has_twin else ""
        if store.kind == "postgres":
            return postgres.databases(store, prefix, self._remarks)
        if store.kind == "mysql":
            return [mysql.Server(store, prefix, self._remarks)]
        if store.kind in ("redis", "s3"):
            tracker = redis.Keys if store.kind == "redis" else s3.Objects
            return [tracker(store, self._remarks)]
        if store.kind == "mongodb":
            is_alone = sum(it.kind in ("postgres", "mysql", "mongodb") for it in self._stores) == 1
            return [mongodb.Documents(store, "" if is_alone else f"{store.name}.", self._remarks)]
        if store.tracker:
            return [store.tracker(self._remarks)]
        return [Calls(store)] if store.kind == "stub" else []  # mails are among the exchanges

    def read(self, since: Snapshot | None = None) -> State:
        """Return the changes committed after the snapshot `since`, or by default after the last reset."""
        deltas = self._deltas()
        since = since or self._origin
        if self._last_read[0] != (deltas, since.deltas):
            self._last_read = (deltas, since.deltas), self._state(deltas, since)
        return self._last_read[1]

    def snapshot(self) -> Snapshot:
        deltas = self._deltas()
        return Snapshot(deltas, self._state(deltas, self.start))

    def reset(self, snapshot: Snapshot | None = None) -> None:
        """Restore a snapshot, by default the initial contents. Connections stay open, and sequences are not reset."""
        log.info("resetting the stores")
        self._origin = snapshot or self.start
        for (name, tracker), wanted in zip(self._trackers, self._origin.deltas, strict=True):
            with _named(name), waiting_for(f"the reset of {name}"):
                tracker.restore(wanted)

    def verify(self, *, will_repeat: bool = False) -> list[str]:
        """Check the reads and resets so far against the servers, and return the tables that have changed unseen.

        Later reads and resets of these tables are right.

        will_repeat: whether the caller discards all runs since the last check. Otherwise each table is a gap
        """
        tables = []
        for name, tracker in self._trackers:
            if isinstance(tracker, Incremental):
                with _named(name):
                    tables += tracker.verify()
        for table in tables:
            self._remarks.slower(table, "has changes that its server does not report")
            if not will_repeat:
                self._remarks.gap(f"`{table}` changed unseen, so some trials neither judged nor reset it")
        return tables

    def keep_order(self, tables: Collection[str]) -> bool:
        """Restore the order of these tables' rows in later resets, at any cost. Return whether it had been lost."""
        lost = [
            table for _, it in self._trackers if isinstance(it, Ordered) for table in it.keep_order(tables)
        ]
        for table in lost:
            self._remarks.slower(table, "must keep the order of its rows")
        return bool(lost)

    def expire(self, tables: Collection[str]) -> None:
        """Simulate expiry in `tables`: delete the keys that have a time to live and were added since the last reset."""
        for (name, tracker), now, then in zip(
            self._trackers, self._deltas(), self._origin.deltas, strict=True
        ):
            due = {
                row: count
                for row, count in minus(now, then).items()
                if count > 0
                and any(it.expires and it.table in tables for it in tracker.changes({row: count}))
            }
            if due:
                with _named(name):
                    tracker.restore(minus(now, due))

    def tables_named_by(self, cookies: Iterable[str]) -> set[str]:
        """Return the tables that hold the sessions of these cookies.

        A table counts if the key of one of its changed rows contains a part of a cookie, or the SHA-256 of that part.
        """
        parts = {part for it in cookies for part in _SESSION_ID.findall(unquote(it))}
        parts |= {hashlib.sha256(it.encode()).hexdigest() for it in parts}
        return {table for table, ids in self._ids.items() if any(part in it for it in ids for part in parts)}

    def _deltas(self) -> tuple[Delta, ...]:
        deltas = []
        for name, tracker in self._trackers:
            with _named(name):
                deltas.append(tracker.delta())
        return tuple(deltas)

    def _state(self, deltas: Sequence[Delta], since: Snapshot) -> State:
        parts = zip(self._trackers, deltas, since.deltas, strict=True)
        changes = [it for (_, tracker), now, then in parts for it in tracker.changes(minus(now, then))]
        for change in changes:
            # Elsewhere a cookie may equal a column of a row that matters, such as a user's token.
            row = str(change.new or change.old) if "session" in change.table.lower() else ""
            self._ids[change.table].update(_SESSION_ID.findall(f"{change.key} {row}"))
        return tuple(sorted(changes, key=lambda it: (it.table, it.key, str(it.old), str(it.new))))


@contextmanager
def _named(name: str) -> Iterator[None]:
    """Name the store in errors, and delay the signal of the time limit, which would cut a query in half."""
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1})
    try:
        yield
    except (OSError, StoreError) as error:
        raise StoreError(f"cannot read or reset {name}: {' '.join(str(error).split())}") from None
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
