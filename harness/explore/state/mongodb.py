"""Tracks changes to the documents in a MongoDB server.

All documents are read once. After that, a collection is read again when the command `top` has counted a write to it.
That also works on a server without an oplog, as most Compose files have it.
"""

from __future__ import annotations

import re
import time
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from datetime import datetime
from typing import Any

from crosswind.harness.explore.state.schema import Definition, Schema
from crosswind.harness.explore.state.tracker import (
    ANSWER_S,
    PATIENCE_S,
    SMALL_TABLE,
    Change,
    Delta,
    Remarks,
    Store,
    StoreError,
    by_table,
    minus,
    paired,
    readable,
)
from crosswind.system.libraries import library

# The server keeps its own collections in these databases, but an application may add some.
_SHARED_DATABASES = ("admin", "config", "local")
_SERVER_COLLECTION = re.compile(
    r"[^.]+\.system\.(?!js$).*"
    r"|local\.(startup_log|me|temp_oplog_buffer|(oplog|replset)\..*)"
    r"|config\.(transactions|transaction_coordinators|image_collection|external_validation_keys|clusterParameters"
    r"|user_writes_critical_sections|(cache\.|tenantMigration|shardSplit|shardMerge|sampledQueries|analyzeShardKey"
    r"|queryShape|fast_count_metadata).*)"
)
_OPEN = [{"$currentOp": {"allUsers": True}}, {"$match": {"transaction.parameters.autocommit": False}}]
_DUPLICATE_KEY = 11000


class Documents:
    """Tracks the collections of all databases. A table is "database.collection", and a row is a document as BSON."""

    def __init__(self, store: Store, prefix: str, remarks: Remarks) -> None:
        self._store = store
        self._prefix = prefix
        self._remarks = remarks
        self._driver = library("pymongo")
        self._bson = library("bson")
        self._options = self._bson.CodecOptions(
            datetime_conversion=self._bson.DatetimeConversion.DATETIME_AUTO,
            unicode_decode_error_handler="replace",
        )
        self._client = self._driver.MongoClient(
            *store.address,
            username=store.user or None,
            password=store.password or None,
            directConnection=True,
            socketTimeoutMS=1000 * ANSWER_S,
            w=1,
            retryWrites=False,  # the database `local` refuses such writes
        )
        self._now: dict[str, list[bytes]] = {}
        self._start: dict[str, list[bytes]] = {}
        self._deltas: dict[str, dict[bytes, int]] = {}
        self._writes: dict[str, object] = {}
        self._epoch = self._commits = object()
        self._written: set[str] = set()  # since the last reset, perhaps by a transaction that is still open
        self._uncounted: set[str] = set()  # collections that have changed without a counted write
        self._present: dict[str, Any] = {}  # what listCollections says
        self._definitions: dict[
            str, tuple[Any, list[Any]]
        ] = {}  # the same and the indexes, as of the last reset
        self._unsorted: set[str] = set()
        self._ordered: set[str] = set()
        self._first: set[str] = set()  # the databases that were the first to have collections
        self._views: dict[str, Any] = {}  # what listCollections says
        try:
            with self._translated():
                self._refresh()
                self._keep_definitions()
                self._schema = Schema(store.name, self._read_schema(()), remarks)
        except BaseException:
            self.close()
            raise
        self._start = dict(self._now)
        self._deltas = {}
        self._written = set()

    def delta(self) -> Delta:
        with self._translated():
            self._refresh()
        return {(name, row): count for name, rows in self._deltas.items() for row, count in rows.items()}

    def _refresh(self) -> set[str]:
        """Read the collections that may have changed, and return them."""
        status = self._command("serverStatus", wiredTiger=0, tcmalloc=0, locks=0, metrics={"commands": False})
        writes = {
            name: (it["writeLock"]["count"], it["writeLock"]["time"])
            for name, it in self._command("top")["totals"].items()
            if "." in name and not _SERVER_COLLECTION.fullmatch(name)
        }
        # A restart clears the counts, and neither an expiry nor a commit is counted as a write.
        epoch = status["pid"], status["metrics"]["ttl"]["deletedDocuments"]
        commits = status.get("transactions", {}).get("totalCommitted")
        stale = {name for name, _ in writes.items() ^ self._writes.items()} | self._uncounted
        self._written |= stale
        stale |= self._written if commits != self._commits else set()
        before = self._present
        self._present = self._catalog()
        for name in before | self._present:
            if epoch != self._epoch or before.get(name) != self._present.get(name):
                stale.add(name)
        for name in stale:
            self._load(name)
        self._writes = {**writes}
        self._epoch = epoch
        self._commits = commits
        return stale

    def _catalog(self) -> dict[str, Any]:
        found = {}
        self._views = {}
        for database in self._client.list_database_names():
            for it in self._client[database].list_collections():
                name = f"{database}.{it['name']}"
                if it["type"] == "timeseries":
                    self._remarks.gap(
                        f"{self._store.name}: the time series `{it['name']}` is neither read nor reset"
                    )
                elif it["type"] == "view":
                    self._views[name] = it
                elif not _SERVER_COLLECTION.fullmatch(name):
                    found[name] = it
        return found

    def _read_schema(self, changed: Collection[str]) -> Iterator[Definition]:
        """Yield the views, users, roles, indexes and options. changed: the collections to ask for their indexes"""
        for name, view in self._views.items():
            yield Definition(f"view {name}", str(view["options"]))
        for kind in ("user", "role"):
            for it in self._client.admin[f"system.{kind}s"].find({}, ["roles", "privileges"]):
                yield Definition(f"{kind} {it['_id']}", str(it))

        for name in sorted(self._present.keys() | self._definitions.keys()):
            listed, indexes = self._definitions.get(name, ({}, []))
            if name in self._present:
                now = self._present[name]
                # A reset gives a dropped collection its options and its indexes back, so their loss is no gap.
                is_replaced = listed.get("info") != now["info"]
                if is_replaced or name in changed:
                    kept = indexes if is_replaced else []
                    indexes = [*kept, *self._collection(name).list_indexes()]
                if now["options"] or not is_replaced:
                    listed = now
            if listed.get("options"):
                yield Definition(f"options of {name}", _as_text(listed["options"]))
            for index_name, index in {it["name"]: it for it in indexes}.items():
                if index_name != "_id_":
                    yield Definition(f"index {index_name} on {name}", _as_text(index))

    def _load(self, name: str) -> bool:
        """Read a collection, and return whether it has changed."""
        rows = []
        for batch in self._collection(name).find_raw_batches() if name in self._present else ():
            at = 0
            while at < len(batch):
                rows.append(batch[at : at + int.from_bytes(batch[at : at + 4], "little")])
                at += len(rows[-1])
        if rows == self._now.get(name, []):
            return False
        start = set(self._start.get(name, ()))
        self._deltas[name] = dict.fromkeys(start.difference(rows), -1) | {
            it: 1 for it in rows if it not in start
        }
        self._now[name] = rows
        return True

    def verify(self) -> list[str]:
        with self._translated():
            self._refresh()
            if wrong := {name for name in self._now | self._present if self._load(name)}:
                time.sleep(PATIENCE_S / 10)  # a write is counted only after it has become visible
                wrong -= self._refresh()
            self._schema.update(self._read_schema(self._present))
        self._uncounted |= wrong
        return sorted(map(self._label, wrong))

    def keep_order(self, tables: Collection[str]) -> list[str]:
        names = {it for it in self._unsorted - self._ordered if self._label(it) in tables}
        self._ordered |= names
        return sorted(map(self._label, names))

    def restore(self, wanted: Delta) -> None:
        with self._translated():
            self._end_transactions()
            needed = by_table(minus(wanted, self.delta()))
            deltas = by_table(wanted)
            self._schema.update(self._read_schema(self._written))
            for name, (was, indexes) in self._definitions.items():
                if (
                    self._present.get(name, {}).get("info") != was["info"]
                ):  # it was dropped, and its indexes with it
                    collection = self._collection(name)
                    collection.drop()
                    collection.database.command("create", collection.name, **was["options"])
                    collection.database.command("createIndexes", collection.name, indexes=indexes)
                    needed = by_table(minus(wanted, self.delta()))
            for name in {*needed, *(self._unsorted & self._ordered)}:
                self._write(name, needed[name], deltas[name])
            self._written |= self._refresh()
            self._keep_definitions()
            # A worker may have begun a transaction meanwhile.
            if not list(self._client.admin.aggregate(_OPEN)):
                self._written = set()

    def _write(self, name: str, needed: dict[bytes, int], delta: dict[bytes, int]) -> None:
        """Remove and add the needed documents. If that would lose their order, write the collection anew."""
        driver = self._driver
        raw = library("bson").raw_bson.RawBSONDocument
        lost, gained = ({self._id(row): row for row, n in needed.items() if n == sign} for sign in (-1, 1))
        if gained.keys() - lost.keys():
            self._unsorted.add(name)
        if name not in self._unsorted or (
            len(self._now.get(name, ())) > SMALL_TABLE and name not in self._ordered
        ):
            steps = [driver.DeleteOne(raw(it)) for it in lost.keys() - gained.keys()]
            if self._run(
                name, [*steps, *(driver.ReplaceOne(raw(it), raw(row), True) for it, row in gained.items())]
            ):
                return
        # An update keeps a document's position.
        rows = {
            self._id(row): row for row in (*self._start.get(name, ()), *(it for it in delta if delta[it] > 0))
        }
        steps = [
            driver.ReplaceOne(raw(it), raw(row), True) for it, row in rows.items() if delta.get(row) != -1
        ]
        if not self._run(name, [driver.DeleteMany({}), *steps]):
            raise StoreError(
                f"a unique index refuses the earlier documents of `{self._label(name)}`; run all migrations first"
            )
        self._unsorted.discard(name)

    def _run(self, name: str, steps: list[Any]) -> bool:
        """Write to a collection. Return False if a unique index refuses, as when two documents trade their values."""
        try:
            self._collection(name).bulk_write(steps, bypass_document_validation=True)
        except self._driver.errors.BulkWriteError as error:
            codes = [writeerror["code"] for writeerror in error.details["writeErrors"]]
            if codes != [_DUPLICATE_KEY]:
                # The error's text has the document.
                raise StoreError(
                    f"`{self._label(name)}` refuses its earlier documents, with the codes {codes}"
                ) from None
            return False
        return True

    def _keep_definitions(self) -> None:
        for name, now in self._present.items():
            if name in self._written or self._definitions.get(name, [None])[0] != now:
                self._definitions[name] = now, list(self._collection(name).list_indexes())

    def _end_transactions(self) -> None:
        """Wait for the open transactions, which would otherwise commit after the reset, and then abort them."""
        until_s = time.monotonic() + PATIENCE_S
        while found := list(self._client.admin.aggregate(_OPEN)):
            if time.monotonic() > until_s:
                self._client.admin.command("killAllSessionsByPattern", [{"lsid": it["lsid"]} for it in found])
                self._remarks.ended(self._store)
                return
            time.sleep(0.01)

    def changes(self, delta: Delta) -> Iterator[Change]:
        for name, rows in by_table(delta).items():
            counted = ((_plain(self._bson.decode(row, self._options)), count) for row, count in rows.items())
            yield from paired(self._label(name), ["_id"], counted, "mongodb")

    def _label(self, name: str) -> str:
        """Return a collection's name, with its database if there are several."""
        self._first = self._first or _databases_of(self._start) or _databases_of(self._present)
        database, _, collection = name.partition(".")
        return self._prefix + (collection if self._first == {database} else name)

    def _id(self, row: bytes) -> bytes:
        """Return the filter, as BSON, that selects a document."""
        return bytes(self._bson.encode({"_id": self._bson.decode(row, self._options)["_id"]}))

    def _collection(self, name: str) -> Any:
        database, _, collection = name.partition(".")
        return self._client[database][collection]

    def _command(self, name: str, **arguments: object) -> Any:
        try:
            return self._client.admin.command(name, **arguments)
        except (
            self._driver.errors.AutoReconnect
        ):  # the server was restarted, and in a container it has the same pid
            self._epoch = None
            return self._client.admin.command(name, **arguments)

    @contextmanager
    def _translated(self) -> Iterator[None]:
        try:
            yield
        except self._driver.errors.PyMongoError as error:
            raise StoreError(str(error).partition(", full error")[0][:300]) from None

    def close(self) -> None:
        self._client.close()


def _databases_of(collections: Collection[str]) -> set[str]:
    return {name.partition(".")[0] for name in collections}.difference(_SHARED_DATABASES)


def _as_text(settings: Mapping[str, Any]) -> str:
    """Return a text that does not depend on the order of the settings."""
    return str(sorted(settings.items()))


def _plain(value: Any) -> Any:
    """Convert a BSON value to a JSON value."""
    if isinstance(value, dict):
        return {name: _plain(it) for name, it in value.items()}
    if isinstance(value, list):
        return list(map(_plain, value))
    if isinstance(value, bytes):
        return readable(value)
    if isinstance(value, datetime):
        return value.isoformat(timespec="milliseconds")
    return value if value is None or isinstance(value, bool) else str(value)
