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

from crosswind.applications.stores.schema import Definition, Schema
from crosswind.applications.stores.tracker import (
    LOCK_TIMEOUT_S,
    REPLY_TIMEOUT_S,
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
_OPEN_TRANSACTIONS = [
    {"$currentOp": {"allUsers": True}},
    {"$match": {"transaction.parameters.autocommit": False}},
]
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
            socketTimeoutMS=1000 * REPLY_TIMEOUT_S,
            w=1,
            retryWrites=False,  # the database `local` refuses such writes
        )
        self._documents: dict[str, list[bytes]] = {}
        self._initial_documents: dict[str, list[bytes]] = {}
        self._deltas: dict[str, dict[bytes, int]] = {}
        self._write_counts: dict[str, object] = {}  # what `top` reported at the last read
        # The epoch changes when the server restarts or a document expires. All collections are then read again. When
        # the count of commits changes, only the collections in `_written` are. Both values begin as objects that equal
        # nothing, so that the first read takes all collections.
        self._epoch = object()
        self._commits = object()
        self._written: set[str] = set()  # since the last reset, perhaps by a transaction that is still open
        self._uncounted: set[str] = set()  # collections that have changed without a counted write
        self._present: dict[str, Any] = {}  # what listCollections says
        # {collection: (what listCollections says, its indexes)}, as of the last reset
        self._definitions: dict[str, tuple[Any, list[Any]]] = {}
        self._unsorted: set[str] = set()  # collections whose documents may be out of their original order
        self._must_keep_order: set[str] = set()  # those whose order is restored at any cost
        self._first_databases: set[str] = set()  # the databases that were the first to have collections
        self._views: dict[str, Any] = {}  # what listCollections says
        try:
            with self._as_store_errors():
                self._refresh()
                self._remember_definitions()
                self._schema = Schema(store.name, self._read_schema(()), remarks)
        except BaseException:
            self.close()
            raise
        # The first read has counted all documents as new. They are the start, so the delta begins empty.
        self._initial_documents = dict(self._documents)
        self._deltas = {}
        self._written = set()

    def delta(self) -> Delta:
        with self._as_store_errors():
            self._refresh()
        return {(name, row): count for name, rows in self._deltas.items() for row, count in rows.items()}

    def _refresh(self) -> set[str]:
        """Read the collections that may have changed, and return them."""
        status = self._command("serverStatus", wiredTiger=0, tcmalloc=0, locks=0, metrics={"commands": False})
        writes = {
            name: (usage["writeLock"]["count"], usage["writeLock"]["time"])
            for name, usage in self._command("top")["totals"].items()
            if "." in name and not _SERVER_COLLECTION.fullmatch(name)
        }
        # The write counts of `top` miss three things. A restart clears the counts, and the expiry of a document is not
        # counted. Both change `epoch`, and then all collections are read. The commit of a transaction is not counted
        # either. After a commit, all collections that were written since the last reset are read again.
        epoch = status["pid"], status["metrics"]["ttl"]["deletedDocuments"]
        commits = status.get("transactions", {}).get("totalCommitted")

        # A collection is stale if its count of writes differs from the last one, or if that count cannot be trusted.
        differing_counts = writes.items() ^ self._write_counts.items()
        stale = {name for name, _ in differing_counts} | self._uncounted
        self._written |= stale
        if commits != self._commits:
            stale |= self._written
        previous_catalog = self._present
        self._present = self._catalog()
        for name in previous_catalog | self._present:
            if epoch != self._epoch or previous_catalog.get(name) != self._present.get(name):
                stale.add(name)
        for name in stale:
            self._load(name)
        self._write_counts = dict(writes)
        self._epoch = epoch
        self._commits = commits
        return stale

    def _catalog(self) -> dict[str, Any]:
        """Return {"database.collection": its listing} for the application's collections, and remember the views."""
        collections = {}
        self._views = {}
        for database in self._client.list_database_names():
            for listing in self._client[database].list_collections():
                name = f"{database}.{listing['name']}"
                if listing["type"] == "timeseries":
                    self._remarks.gap(
                        f"{self._store.name}: the time series `{listing['name']}` is neither read nor reset"
                    )
                elif listing["type"] == "view":
                    self._views[name] = listing
                elif not _SERVER_COLLECTION.fullmatch(name):
                    collections[name] = listing
        return collections

    def _read_schema(self, changed: Collection[str]) -> Iterator[Definition]:
        """Yield the views, users, roles, indexes and options.

        changed: the collections whose indexes are read again
        """
        for name, view in self._views.items():
            yield Definition(f"view {name}", str(view["options"]))
        for kind in ("user", "role"):
            for account in self._client.admin[f"system.{kind}s"].find({}, ["roles", "privileges"]):
                yield Definition(f"{kind} {account['_id']}", str(account))

        for name in sorted(self._present.keys() | self._definitions.keys()):
            listing, indexes = self._definitions.get(name, ({}, []))
            if name in self._present:
                current_listing = self._present[name]
                # "info" holds the collection's UUID, so it differs if the collection was dropped and created again.
                # A reset will restore the earlier indexes of such a collection, so they still count here. Its earlier
                # options count too, unless the new collection has options of its own.
                is_replaced = listing.get("info") != current_listing["info"]
                if is_replaced or name in changed:
                    lost_indexes = indexes if is_replaced else []
                    indexes = [*lost_indexes, *self._collection(name).list_indexes()]
                if current_listing["options"] or not is_replaced:
                    listing = current_listing
            if listing.get("options"):
                yield Definition(f"options of {name}", _as_text(listing["options"]))
            for index_name, index in {index["name"]: index for index in indexes}.items():
                if index_name != "_id_":
                    yield Definition(f"index {index_name} on {name}", _as_text(index))

    def _load(self, name: str) -> bool:
        """Read a collection, and return whether it has changed."""
        rows: list[bytes] = []
        if name in self._present:
            for batch in self._collection(name).find_raw_batches():
                rows += _split_documents(batch)
        if rows == self._documents.get(name, []):
            return False
        initial_rows = set(self._initial_documents.get(name, ()))
        lost = dict.fromkeys(initial_rows.difference(rows), -1)
        gained = {row: 1 for row in rows if row not in initial_rows}
        self._deltas[name] = lost | gained
        self._documents[name] = rows
        return True

    def verify(self) -> list[str]:
        with self._as_store_errors():
            self._refresh()
            if missed := {name for name in self._documents | self._present if self._load(name)}:
                time.sleep(LOCK_TIMEOUT_S / 10)  # a write is counted only after it has become visible
                missed -= self._refresh()
            self._schema.update(self._read_schema(self._present))
        self._uncounted |= missed
        return sorted(map(self._label, missed))

    def keep_order(self, tables: Collection[str]) -> list[str]:
        names = {name for name in self._unsorted - self._must_keep_order if self._label(name) in tables}
        self._must_keep_order |= names
        return sorted(map(self._label, names))

    def restore(self, target: Delta) -> None:
        """Reset the documents to `target`, after making again each collection that was dropped."""
        with self._as_store_errors():
            self._end_transactions()
            needed = by_table(minus(target, self.delta()))
            deltas = by_table(target)
            self._schema.update(self._read_schema(self._written))
            for name, (listing, indexes) in self._definitions.items():
                # A collection that was dropped has lost its options and its indexes too. "info" holds its UUID.
                was_dropped = self._present.get(name, {}).get("info") != listing["info"]
                if was_dropped:
                    collection = self._collection(name)
                    collection.drop()
                    collection.database.command("create", collection.name, **listing["options"])
                    collection.database.command("createIndexes", collection.name, indexes=indexes)
                    # The collection is empty now, so it needs other documents than before.
                    needed = by_table(minus(target, self.delta()))
            needs_sorting = self._unsorted & self._must_keep_order
            for name in {*needed, *needs_sorting}:
                self._write(name, needed[name], deltas[name])
            self._written |= self._refresh()
            self._remember_definitions()
            # A worker may have begun a transaction meanwhile. Its commit would not show which collections it wrote.
            # So the set of written collections is cleared only if no transaction is open.
            if not list(self._client.admin.aggregate(_OPEN_TRANSACTIONS)):
                self._written = set()

    def _write(self, name: str, needed: dict[bytes, int], delta: dict[bytes, int]) -> None:
        """Remove and add the needed documents. If that would lose their order, write the collection anew.

        needed: {a document: 1 to add it, or -1 to remove it}
        delta:  the same for the difference between the collection's initial documents and the target
        """
        driver = self._driver
        raw = library("bson").raw_bson.RawBSONDocument
        lost = {self._id_filter(row): row for row, count in needed.items() if count == -1}
        gained = {self._id_filter(row): row for row, count in needed.items() if count == 1}
        # A document that comes back is stored at the end, while a replaced one keeps its position.
        if gained.keys() - lost.keys():
            self._unsorted.add(name)

        is_worth_sorting = len(self._documents.get(name, ())) <= SMALL_TABLE or name in self._must_keep_order
        must_sort = name in self._unsorted and is_worth_sorting
        if not must_sort:
            steps = [driver.DeleteOne(raw(id_filter)) for id_filter in lost.keys() - gained.keys()]
            steps += [
                driver.ReplaceOne(raw(id_filter), raw(row), upsert=True) for id_filter, row in gained.items()
            ]
            if self._bulk_write(name, steps):
                return

        # Write the whole collection, since its order must be restored, or since a unique index refused the steps above.
        # An updated document replaces its initial version in this dict, and so keeps its position.
        rows = {self._id_filter(row): row for row in self._initial_documents.get(name, ())}
        rows |= {self._id_filter(row): row for row, count in delta.items() if count > 0}
        steps = [
            driver.ReplaceOne(raw(id_filter), raw(row), upsert=True)
            for id_filter, row in rows.items()
            if delta.get(row) != -1
        ]
        if not self._bulk_write(name, [driver.DeleteMany({}), *steps]):
            raise StoreError(
                f"a unique index refuses the earlier documents of `{self._label(name)}`; run all migrations first"
            )
        self._unsorted.discard(name)

    def _bulk_write(self, name: str, steps: list[Any]) -> bool:
        """Write to a collection. Return False if a unique index refuses, as when two documents trade their values."""
        try:
            self._collection(name).bulk_write(steps, bypass_document_validation=True)
        except self._driver.errors.BulkWriteError as error:
            codes = [write_error["code"] for write_error in error.details["writeErrors"]]
            if codes != [_DUPLICATE_KEY]:
                # The error's own text is left out, because it contains the document.
                raise StoreError(
                    f"`{self._label(name)}` refuses its earlier documents, with the codes {codes}"
                ) from None
            return False
        return True

    def _remember_definitions(self) -> None:
        for name, listing in self._present.items():
            if name in self._written or self._definitions.get(name, [None])[0] != listing:
                self._definitions[name] = listing, list(self._collection(name).list_indexes())

    def _end_transactions(self) -> None:
        """Wait for the open transactions, which would otherwise commit after the reset, and then abort them."""
        until_s = time.monotonic() + LOCK_TIMEOUT_S
        while transactions := list(self._client.admin.aggregate(_OPEN_TRANSACTIONS)):
            if time.monotonic() > until_s:
                self._client.admin.command(
                    "killAllSessionsByPattern",
                    [{"lsid": transaction["lsid"]} for transaction in transactions],
                )
                self._remarks.ended(self._store)
                return
            time.sleep(0.01)

    def changes(self, delta: Delta) -> Iterator[Change]:
        for name, rows in by_table(delta).items():
            counted = ((_plain(self._bson.decode(row, self._options)), count) for row, count in rows.items())
            yield from paired(self._label(name), ["_id"], counted, "mongodb")

    def _label(self, name: str) -> str:
        """Return a collection's name, with its database if there are several."""
        self._first_databases = (
            self._first_databases or _databases_of(self._initial_documents) or _databases_of(self._present)
        )
        database, _, collection = name.partition(".")
        return self._prefix + (collection if self._first_databases == {database} else name)

    def _id_filter(self, row: bytes) -> bytes:
        """Return the filter, as BSON, that selects a document."""
        return bytes(self._bson.encode({"_id": self._bson.decode(row, self._options)["_id"]}))

    def _collection(self, name: str) -> Any:
        database, _, collection = name.partition(".")
        return self._client[database][collection]

    def _command(self, name: str, **arguments: object) -> Any:
        try:
            return self._client.admin.command(name, **arguments)
        except self._driver.errors.AutoReconnect:
            # The server was restarted. In a container it has the same pid, so the epoch would not change.
            self._epoch = None
            return self._client.admin.command(name, **arguments)

    @contextmanager
    def _as_store_errors(self) -> Iterator[None]:
        try:
            yield
        except self._driver.errors.PyMongoError as error:
            raise StoreError(str(error).partition(", full error")[0][:300]) from None

    def close(self) -> None:
        self._client.close()


def _split_documents(batch: bytes) -> Iterator[bytes]:
    """Yield the BSON documents of a batch. Each begins with its own length, in four bytes."""
    offset = 0
    while offset < len(batch):
        length = int.from_bytes(batch[offset : offset + 4], "little")
        yield batch[offset : offset + length]
        offset += length


def _databases_of(collections: Collection[str]) -> set[str]:
    return {name.partition(".")[0] for name in collections}.difference(_SHARED_DATABASES)


def _as_text(settings: Mapping[str, Any]) -> str:
    """Return a text that does not depend on the order of the settings."""
    return str(sorted(settings.items()))


def _plain(value: Any) -> Any:
    """Convert a BSON value to a JSON value."""
    if isinstance(value, dict):
        return {name: _plain(item) for name, item in value.items()}
    if isinstance(value, list):
        return list(map(_plain, value))
    if isinstance(value, bytes):
        return readable(value)
    if isinstance(value, datetime):
        return value.isoformat(timespec="milliseconds")
    return value if value is None or isinstance(value, bool) else str(value)
