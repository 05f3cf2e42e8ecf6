"""All stores of a running application: their state, their snapshots and their reset."""

from __future__ import annotations

import base64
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
from crosswind.applications.stores import mongodb, mysql, postgres, rabbitmq, redis, s3
from crosswind.applications.stores.exchanges import Exchanges
from crosswind.applications.stores.file_store import Files
from crosswind.applications.stores.files import Folder, StubCalls
from crosswind.applications.stores.tracker import (
    Change,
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
from crosswind.clusters.container import holders
from crosswind.clusters.container.compose_services import Stack
from crosswind.clusters.user.backends.stack import StackCluster
from crosswind.harness.errors import PlanError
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
# A cookie may also wrap the id of its user or its tenant. Such an id is no longer than a UUID.
_WRAPPED_ID = re.compile(r"[^\W_]{40,}")
# {a kind of store: (its role, its driver, how to install the driver)}
_DRIVERS = {
    "mysql": (MySQL, "pymysql", mysql.NO_DRIVER),
    "mongodb": (MongoDB, "pymongo", "MongoDB needs the driver of the extra `mongodb`: pip install pymongo"),
}
# {a kind of store: its driver}. If the driver is missing, the store is reported as a gap.
_OPTIONAL_DRIVERS = {"rabbitmq": "pika"}


@dataclass(frozen=True, eq=False)
class Snapshot:
    """The contents of the stores at one moment, stored as differences from their initial contents.

    A snapshot equals only itself, so that it can be the key of a cache.

    state: the same differences, converted to row changes
    """

    deltas: tuple[Delta, ...] = field(repr=False)
    state: State = ()

    def without(self, before: Snapshot, after: Snapshot) -> Snapshot:
        """Return these contents without the changes made between two snapshots.

        The rows that changed between `before` and `after` must not have changed since.
        """
        deltas_by_store = zip(self.deltas, before.deltas, after.deltas, strict=True)
        return Snapshot(tuple(minus(now, minus(new, old)) for now, old, new in deltas_by_store))


def expect_drivers(system: object) -> None:
    """Raise PlanError if a store of this system needs a driver that is not installed."""
    description = Description.of(system).instantiated()
    for kind, (role, driver, remedy) in _DRIVERS.items():
        if not lacks(driver):
            continue
        # Look for a store of this kind among the services of a Compose file that run, or else among the roles.
        services = holders.stack_of(description).services.values() if description.way == "compose" else ()
        names = [
            service.name
            for service in services
            if service.count and service.login and service.login.protocol == kind
        ]
        if not names:
            names = [name for name, part in description.parts.items() if isinstance(part.source, role)]
        if names:
            raise PlanError(f"{names[0]}: {remedy}")


def stores_of(app: App, skip: Collection[str] = ()) -> list[Store]:
    """Return the data stores among the roles of a running system.

    Raises StoreError if a role is an external server, since a reset would delete its data.

    skip: the names of the roles to leave out
    """
    # `unread` is {a role whose data cannot be read: a sentence that says why}.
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

    for store in list(stores):
        driver = _OPTIONAL_DRIVERS.get(store.kind)
        if driver and lacks(driver):
            stores.remove(store)
            unread[holders.role_of(store.name)] = (
                f"{store.name}: to read and reset its data, pip install {driver}"
            )

    # One more tracker watches the exchanges. It is needed to find mails, and calls to stores that cannot be read.
    # Mail is possible as soon as two servers are not stores: one is the application, and the other may accept its mail.
    excluded = {store.name for store in stores if store.kind != "smtp"} | set(app.external)
    servers = [node for node, role in app.roles.items() if role not in excluded and app.node(node).address]
    may_receive_mail = len(servers) > 1 or any(store.kind == "smtp" for store in stores)
    unknown_images = _unknown_images(app, skip)
    if unread or unknown_images or may_receive_mail:
        tracker = partial(Exchanges, app, unread, unknown=unknown_images)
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
    stores: list[Store] = []
    unread: dict[str, str] = {}
    stack = _stack(app)
    if not stack:
        return stores, unread
    for name, service in stack.services.items():
        if service.gap and name not in skip:
            unread[holders.role_of(name)] = service.gap
        # Only a store whose protocol Crosswind knows has a login. `count` is the service's number of containers.
        login = service.login
        if service.kind == "stub":
            stores.append(Store(name, "stub", file=app.node(name).directory / Stub.CALLS))
        elif login and service.count and name not in skip:
            address = app.address(name, str(login.port), direct=True)
            endpoint = address.host, address.port
            # RabbitMQ's queues are listed by a helper within the broker, the census, which has a port of its own.
            census_port = str(rabbitmq_census.PORT)
            if login.protocol != "rabbitmq":
                stores.append(
                    Store(name, login.protocol, endpoint, login.user, login.password, login.database)
                )
            elif census_port in app.node(name).address:
                stores.append(_broker(app, name, address, app.address(name, census_port, direct=True)))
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
    endpoint = address.host, address.port
    if isinstance(role, Postgres):
        return Store(name, "postgres", endpoint, role.user)
    if isinstance(role, MySQL):
        return Store(name, "mysql", endpoint, "root")
    if isinstance(role, MongoDB):
        return Store(name, "mongodb", endpoint)
    if isinstance(role, Minio):
        return Store(name, "s3", endpoint, role.user, role.password)
    arguments = [str(argument) for argument in role.arguments]
    # The appended option gives an empty password if the role's own arguments have none.
    arguments += ["--requirepass", ""]
    return Store(name, "redis", endpoint, password=arguments[arguments.index("--requirepass") + 1])


def gaps_of(app: App, skip: Collection[str] = ()) -> list[str]:
    """Return the gaps of a Compose file, except for stores that cannot be read. These are gaps once they are called."""
    stack = _stack(app)
    if not stack:
        return []
    gaps_of_services = [service.gap for service in stack.services.values()]
    return [gap for gap in stack.gaps if gap not in gaps_of_services]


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
    gaps:    data that cannot be read or reset
    notes: other remarks for the user. Both grow while tracking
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
        # {table: the texts in its changed rows that could be session ids}
        self._session_ids: dict[str, set[str]] = defaultdict(set)
        self.gaps = self._remarks.gaps
        self.notes = self._remarks.notes
        self.start = Snapshot(())
        self._origin = self.start  # the snapshot that the last reset restored
        # The deltas from which the last state was computed, and that state.
        self._last_deltas: object = None
        self._last_state: State = ()

    def __enter__(self) -> Self:
        try:
            for store in self._stores:
                with _using_store(store.name):
                    self._trackers += [(store.name, tracker) for tracker in self._open(store)]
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
            _, tracker = self._trackers.pop()
            tracker.close()

    def _open(self, store: Store) -> Sequence[Tracker]:
        """Return the trackers of a store. Where tables of several stores could clash, they get the store's name."""
        sql_store_count = sum(other.kind in ("postgres", "mysql") for other in self._stores)
        prefix = f"{store.name}." if sql_store_count > 1 else ""
        if store.kind == "postgres":
            return postgres.databases(store, prefix, self._remarks)
        if store.kind == "mysql":
            return [mysql.MysqlServer(store, prefix, self._remarks)]
        if store.kind in ("redis", "s3"):
            tracker = redis.RedisKeys if store.kind == "redis" else s3.Objects
            return [tracker(store, self._remarks)]
        if store.kind == "mongodb":
            is_alone = sum(other.kind in ("postgres", "mysql", "mongodb") for other in self._stores) == 1
            return [mongodb.Documents(store, "" if is_alone else f"{store.name}.", self._remarks)]
        if store.tracker:
            return [store.tracker(self._remarks)]
        return [StubCalls(store)] if store.kind == "stub" else []  # mails are among the exchanges

    def read(self, since: Snapshot | None = None) -> State:
        """Return the changes committed after the snapshot `since`, or by default after the last reset."""
        deltas = self._deltas()
        since = since or self._origin
        if self._last_deltas != (deltas, since.deltas):
            self._last_state = self._state(deltas, since)
            self._last_deltas = deltas, since.deltas
        return self._last_state

    def snapshot(self) -> Snapshot:
        deltas = self._deltas()
        return Snapshot(deltas, self._state(deltas, self.start))

    def reset(self, snapshot: Snapshot | None = None) -> None:
        """Restore a snapshot, by default the initial contents. Connections stay open, and sequences are not reset."""
        log.info("resetting the stores")
        self._origin = snapshot or self.start
        for (name, tracker), target in zip(self._trackers, self._origin.deltas, strict=True):
            with _using_store(name), waiting_for(f"the reset of {name}"):
                tracker.restore(target)

    def restore(self, snapshot: Snapshot, only: Callable[[Change], bool] | None = None) -> None:
        """Restore a snapshot, or only some of its rows. Unlike after a reset, `read` counts from where it did."""
        for (name, tracker), delta, target in zip(
            self._trackers, self._deltas(), snapshot.deltas, strict=True
        ):
            with _using_store(name):
                undone = {
                    row: count
                    for row, count in minus(delta, target).items()
                    if only is None or any(map(only, tracker.changes({row: count})))
                }
                if undone:
                    tracker.restore(minus(delta, undone))

    def verify(self, *, will_repeat: bool = False) -> list[str]:
        """Check the reads and resets so far against the servers, and return the tables that have changed unseen.

        Later reads and resets of these tables are right.

        will_repeat: whether the caller discards all runs since the last check. Otherwise each table is a gap
        """
        tables = []
        for name, tracker in self._trackers:
            if isinstance(tracker, Incremental):
                with _using_store(name):
                    tables += tracker.verify()
        for table in tables:
            self._remarks.slower(table, "has changes that its server does not report")
            if not will_repeat:
                self._remarks.gap(f"`{table}` changed unseen, so some trials neither judged nor reset it")
        return tables

    def keep_order(self, tables: Collection[str]) -> bool:
        """Restore the order of these tables' rows in later resets, at any cost. Return whether it had been lost."""
        reordered_tables = []
        for _, tracker in self._trackers:
            if isinstance(tracker, Ordered):
                reordered_tables += tracker.keep_order(tables)
        for table in reordered_tables:
            self._remarks.slower(table, "must keep the order of its rows")
        return bool(reordered_tables)

    def raise_counters(self, table: str, amount: int) -> list[str]:
        """Add to the table's numbers that expire and have changed since the last reset. Return their keys."""
        keys = []
        for (name, tracker), delta_at_reset in zip(self._trackers, self._origin.deltas, strict=True):
            if isinstance(tracker, redis.RedisKeys):
                with _using_store(name):
                    keys += tracker.raise_counters(table, amount, delta_at_reset)
        return keys

    def expire(self, tables: Collection[str]) -> None:
        """Simulate expiry in `tables`: delete the keys that have a time to live and were added since the last reset."""
        for (name, tracker), delta, delta_at_reset in zip(
            self._trackers, self._deltas(), self._origin.deltas, strict=True
        ):
            expired_rows = {}
            for row, count in minus(delta, delta_at_reset).items():
                if count <= 0:
                    continue
                if any(change.expires and change.table in tables for change in tracker.changes({row: count})):
                    expired_rows[row] = count
            if expired_rows:
                with _using_store(name):
                    tracker.restore(minus(delta, expired_rows))

    def tables_named_by(self, cookies: Iterable[str]) -> set[str]:
        """Return the tables that hold the sessions of these cookies.

        A table counts if the key of one of its changed rows contains a part of a cookie, or the SHA-256 of that part.
        A cookie may also wrap the id of its session in JSON and Base64.
        """
        parts = {part for cookie in cookies for part in _SESSION_ID.findall(unquote(cookie))}
        parts |= {part for wrapper in parts for part in _WRAPPED_ID.findall(_json_in(wrapper))}
        parts |= {hashlib.sha256(part.encode()).hexdigest() for part in parts}
        return {
            table
            for table, session_ids in self._session_ids.items()
            if any(part in session_id for session_id in session_ids for part in parts)
        }

    def _deltas(self) -> tuple[Delta, ...]:
        deltas = []
        for name, tracker in self._trackers:
            with _using_store(name):
                deltas.append(tracker.delta())
        return tuple(deltas)

    def _state(self, deltas: Sequence[Delta], since: Snapshot) -> State:
        """Convert the deltas to the sorted changes since a snapshot, and remember the session ids in them."""
        changes: list[Change] = []
        for (_, tracker), delta, earlier_delta in zip(self._trackers, deltas, since.deltas, strict=True):
            changes += tracker.changes(minus(delta, earlier_delta))
        for change in changes:
            # Whole rows are searched only in a table that is named after sessions. In other tables only the key is,
            # since a cookie may also equal a column of an important row, such as a user's token.
            row = str(change.new or change.old) if "session" in change.table.lower() else ""
            self._session_ids[change.table].update(_SESSION_ID.findall(f"{change.key} {row}"))
        return tuple(
            sorted(changes, key=lambda change: (change.table, change.key, str(change.old), str(change.new)))
        )


def _json_in(text: str) -> str:
    """Return the JSON object that a text spells in Base64, or "" if it is something else."""
    try:
        decoded = base64.urlsafe_b64decode(f"{text}==").decode()
    except ValueError:
        return ""
    return decoded if decoded.startswith("{") else ""


@contextmanager
def _using_store(name: str) -> Iterator[None]:
    """Name the store in errors, and delay the signal of the time limit, which would cut a query in half."""
    previous_mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1})
    try:
        yield
    except (OSError, StoreError) as error:
        raise StoreError(f"cannot read or reset {name}: {' '.join(str(error).split())}") from None
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, previous_mask)
