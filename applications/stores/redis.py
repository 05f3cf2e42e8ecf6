"""Tracks changes to the data in a Redis server.

All keys are read once. After that, the server reports changed keys through CLIENT TRACKING, which needs no server
configuration. After a flush, a swap of databases or a restart, all keys are read again.
A server that refuses this command, as Dragonfly does, is read whole each time.
A reset restores the DUMP of each key that was touched, and so also undoes what no state shows, such as idle times.
"""

from __future__ import annotations

import hashlib
import json
import math
import re
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeVar

from crosswind.applications.stores.masks import without_tokens
from crosswind.applications.stores.schema import Definition, Schema
from crosswind.applications.stores.tracker import (
    REPLY_TIMEOUT_S,
    Change,
    Delta,
    Remarks,
    Store,
    StoreError,
    add,
    minus,
)
from crosswind.system.libraries import library

_READ = """
local commands = {string = {'GET'}, list = {'LRANGE', 0, -1}, set = {'SMEMBERS'}, hash = {'HGETALL'},
    zset = {'ZRANGE', 0, -1, 'WITHSCORES'}}
local found = {}
for _, key in ipairs(KEYS) do
    local kind = redis.call('TYPE', key).ok
    if kind ~= 'none' then
        local command = commands[kind] or {'DUMP'}
        local value = {}
        if kind ~= 'stream' then
            value = redis.call(command[1], key, unpack(command, 2))
        elseif ARGV[2] == '1' then
            value = redis.call('XINFO', 'STREAM', key, 'FULL', 'COUNT', 0)
        end
        local fields = {}
        for at = 1, kind == 'hash' and ARGV[1] == '1' and #value or 0, 2 do
            fields[#fields + 1] = {value[at], value[at + 1], redis.call('HPTTL', key, 'FIELDS', 1, value[at])[1]}
        end
        found[#found + 1] = {key, kind, value, redis.call('DUMP', key), redis.call('PTTL', key), fields}
    end
end
return found"""
_CHECKSUM = """
local sum = ''
for _, key in ipairs(KEYS) do sum = redis.sha1hex(sum .. (redis.call('DUMP', key) or '')) end
return sum"""
_BATCH = 1000
_COUNT = re.compile(r"[1-9][0-9]{0,14}")
# So that no key expires within a trial, a reset renews one with less than this left, once a tenth of its time is over.
_RENEW_S = 600
_DAY_MS = 86_400_000

_T = TypeVar("_T")
_Location = tuple[int, bytes]  # the database and the key


@dataclass(frozen=True)
class _Key:
    location: _Location
    kind: str
    value: str  # the columns of its row, as JSON
    counters: str  # of a stream. Like sequences they are not judged, but snapshots may differ in them
    expires: bool
    dump: bytes = field(compare=False)
    ttl_ms: int = field(compare=False)
    # For a hash in which some fields expire: the name, the value and the time to live of each field.
    fields: list[Any] = field(compare=False)

    @classmethod
    def of(cls, database: int, reply: list[Any]) -> _Key:
        """Make a key from one entry of the reply to the script `_READ`."""
        name, kind, value, dump, ttl_ms, fields = reply
        kind = kind.decode()
        if kind == "stream":
            plain_value, counters = _stream(value)
        else:
            plain_value = _plain(kind, value)
            counters = ""
        row: dict[str, Any] = {kind: plain_value}
        # The time to live is compared in whole days. Adding 0.3 puts the boundary between two days 17 hours from now,
        # since few things last that long. A negative time to live means that there is none.
        days = int(ttl_ms / _DAY_MS + 0.3)
        if days:
            row["days_to_live"] = days
        expiring = [field_name for field_name, _, field_ttl_ms in fields if field_ttl_ms >= 0]
        if expiring:
            row["expiring"] = _plain("set", expiring)
        return cls(
            (database, name),
            kind,
            json.dumps(row),
            counters,
            ttl_ms >= 0,
            dump,
            ttl_ms,
            fields if expiring else [],
        )

    @property
    def life_s(self) -> float:
        """Return the time until the key or one of its fields expires."""
        ttls_ms = [self.ttl_ms, *(ttl_ms for _, _, ttl_ms in self.fields)]
        return min((ttl_ms / 1000 for ttl_ms in ttls_ms if ttl_ms >= 0), default=math.inf)

    def commands(self) -> Iterator[tuple[object, ...]]:
        """Yield the commands that create this key. A dump has the deadlines of fields, not their times to live."""
        _, name = self.location
        if not self.fields:
            yield "RESTORE", name, 0, self.dump
        for field_name, value, ttl_ms in self.fields:
            yield "HSET", name, field_name, value
            if ttl_ms >= 0:
                yield "HPEXPIRE", name, max(ttl_ms, 1), "FIELDS", 1, field_name
        if self.expires:
            yield "PEXPIRE", name, max(self.ttl_ms, 1)


class RedisKeys:
    """The tracker of all databases of one server. Keys whose names differ only in their ids share a table."""

    def __init__(self, store: Store, remarks: Remarks) -> None:
        self._store = store
        self._remarks = remarks
        self._reports_changes = True
        self._connections: tuple[Any, Any] | None = None  # one for commands, and one that hears of changes
        self._keys: dict[_Location, _Key] = {}
        self._delta: Delta = {}
        self._databases = {0}
        self._swaps = b""  # the server's count of SWAPDB commands
        self._streams: set[_Location] = set()  # the server does not tell when a group of consumers changes
        self._unreported: set[_Location] = set()  # other keys that have changed without notice
        self._has_field_expiry = False
        self._deadlines: dict[_Location, float] = {}  # when each key that expires is to be renewed
        self._touched: set[_Location] = set()  # since the last reset
        # {a key: the equal key that was seen first, which has the original time to live}
        self._first_seen: dict[_Key, _Key] = {}
        # The first read counts all keys as new. They are the start, so the delta is emptied after it.
        self.delta()
        self._delta = {}
        self._touched = set()
        self._initial_keys = dict(self._keys)
        self._schema = Schema(store.name, self._retrying(self._read_schema), remarks)

    def delta(self) -> Delta:
        self._retrying(self._refresh)
        return dict(self._delta)

    def verify(self) -> list[str]:
        """Compare checksums of all keys with the server's, and return the tables that have changed without notice."""
        missed_keys: set[_Location] = set()

        def compare() -> None:
            """Read each batch of keys whose checksum differs from ours, and add what changed to `missed_keys`."""
            self._refresh()
            before = dict(self._keys)
            for database in self._databases:
                for batch in _batches(self._names(database)):
                    checksum = b""  # computed in the same way as by the script `_CHECKSUM`
                    for name in batch:
                        key = before.get((database, name))
                        checksum = hashlib.sha1(checksum + (key.dump if key else b"")).hexdigest().encode()
                    if self._execute(("EVAL", _CHECKSUM, len(batch), *batch)) != [checksum]:
                        self._load(database, batch)
            changed_keys = {location for location, _ in before.items() ^ self._keys.items()}
            # These keys are read each time anyway, so their changes are not missed.
            changed_keys -= self._streams | self._unreported

            # A key that has changed during the comparison is reported now, and was not missed.
            reported_names = self._refresh()
            if reported_names is not None:
                missed_keys.update(
                    (database, name) for database, name in changed_keys if name not in reported_names
                )

        self._retrying(compare)
        self._schema.update(self._retrying(self._read_schema))
        self._unreported |= missed_keys
        return sorted(set(map(self._table, missed_keys)))

    def _read_schema(self) -> list[Definition]:
        """Return the libraries of functions and the search indexes. Not each server has these commands."""
        if not self._connections:
            self._refresh()
        definitions = []
        with suppress(library("redis").ResponseError):
            [libraries] = self._execute(("FUNCTION", "LIST", "WITHCODE"))
            for reply in libraries:
                functions = _plain("hash", reply)
                definitions.append(
                    Definition(f"library {functions['library_name']}", functions["library_code"])
                )
        with suppress(library("redis").ResponseError):
            [index_names] = self._execute(("FT._LIST",))
            definitions += [Definition(f"index {name}") for name in _plain("", index_names)]
        return definitions

    def _refresh(self) -> set[bytes] | None:
        """Read the keys that have changed. Return those that the server has reported, or None if all were read."""
        names = self._changed_names()
        keyspace, statistics = self._execute(("INFO", "keyspace"), ("INFO", "commandstats"))
        self._databases |= {int(number) for number in re.findall(rb"db(\d+):", keyspace)}
        # SWAPDB exchanges two databases without reporting any key. So after one, all keys are read.
        previous_swaps = self._swaps
        self._swaps = b"".join(re.findall(rb"cmdstat_swapdb:calls=\d+", statistics))
        if self._swaps != previous_swaps:
            names = None

        # A reported name does not say in which database it changed, so it is read in each.
        always_read = self._streams | self._unreported
        for database in self._databases:
            if names is None:
                self._load(database, self._names(database))
            else:
                self._load(database, names | {name for number, name in always_read if number == database})
        return names

    def _names(self, database: int) -> set[bytes]:
        """Select a database, and return the keys that it has or had."""
        keys = {key for number, key in self._keys if number == database}
        cursor = b"0"
        while True:  # Dragonfly cuts the reply to KEYS short
            cursor, batch = self._execute(("SELECT", database), ("SCAN", cursor, "COUNT", _BATCH))[1]
            keys.update(batch)
            if cursor == b"0":
                return keys

    def _changed_names(self) -> set[bytes] | None:
        """Return the keys that have changed in any database, or None if all may have."""
        if not self._connections:
            self._connect()
            return None
        if not self._reports_changes:
            return None
        _, listener = self._connections
        batches = []
        # The server sends its reports at the end of a turn of its event loop, so they may follow the reply to the first
        # PING. They have all arrived before the reply to a second PING.
        for _ in range(2):
            listener.send_command("PING")
            # Each report is ("message", channel, names). Any other reply is the pong.
            while (message := listener.read_response())[0] == b"message":
                _, _, names = message
                batches.append(names)
        if None in batches:  # a database was flushed
            return None
        return {name for batch in batches for name in batch}

    def _connect(self) -> None:
        store = self._store
        host, port = store.address
        login = {"username": store.user or None, "password": store.password or None, "protocol": 2}
        connect = library("redis").Connection
        connection = connect(host=host, port=port, socket_timeout=REPLY_TIMEOUT_S, **login)
        listener = connect(host=host, port=port, socket_timeout=REPLY_TIMEOUT_S, **login)
        self._connections = connection, listener
        self._subscribe(listener)
        with suppress(library("redis").ResponseError):
            self._has_field_expiry = any(self._execute(("COMMAND", "INFO", "HPTTL"))[0] or ())

    def _subscribe(self, listener: Any) -> None:
        """Ask the server to report changed keys on this connection."""
        listener.connect()  # a refused login is an error, unlike a refused command
        try:
            listener.send_command("CLIENT", "ID")
            listener.send_command("CLIENT", "TRACKING", "ON", "REDIRECT", listener.read_response(), "BCAST")
            listener.read_response()
            listener.send_command("SUBSCRIBE", "__redis__:invalidate")
            listener.read_response()
        except library("redis").ResponseError:
            self._reports_changes = False
            self._remarks.note(
                f"{self._store.name} refuses CLIENT TRACKING, so each read takes all keys, which is slower"
            )

    def _read(self, database: int, names: list[bytes]) -> dict[bytes, _Key]:
        """Return those of the keys that exist."""
        script = "EVAL", _READ, len(names), *names, int(self._has_field_expiry), int(self._reports_changes)
        _, replies = self._execute(("SELECT", database), script)
        keys = {}
        for name, kind, value, *rest in replies:
            if kind == b"stream" and not self._reports_changes:  # Dragonfly refuses XINFO in a script
                [stream] = self._execute(("XINFO", "STREAM", name, "FULL", "COUNT", 0))
                keys[name] = _Key.of(database, [name, kind, stream, *rest])
            else:
                keys[name] = _Key.of(database, [name, kind, value, *rest])
        return keys

    def _load(self, database: int, names: Collection[bytes]) -> None:
        """Read these keys from the server, and update the delta."""
        for batch in _batches(names):
            keys = self._read(database, batch)
            for name in batch:
                self._replace((database, name), keys.get(name))

    def _replace(self, location: _Location, new: _Key | None) -> None:
        """Record the current version of a key, which is None if the key does not exist."""
        old = self._keys.pop(location, None)
        # A reset writes each touched key again. A key that expires counts as touched even if its value is the same,
        # since its time to live may have changed.
        is_unchanged = old and new and old.dump == new.dump and new.life_s == math.inf
        if not is_unchanged:
            self._touched.add(location)
        self._deadlines.pop(location, None)
        self._streams.discard(location)
        if old:
            # In Redis's delta, the table is always "". `changes` works out the tables from the keys.
            add(self._delta, [(("", old), -1)])
        if not new:
            return

        remaining_s = new.life_s
        if remaining_s < math.inf:
            # Keys compare equal whatever their time to live. So go on with the first equal key that was seen: its
            # `life_s` is the original time to live, which a reset should restore.
            new = self._first_seen.setdefault(new, new)
            # A reset renews the key once less than _RENEW_S is left, but not before a tenth of its life is over.
            margin_s = min(_RENEW_S, 0.9 * new.life_s)
            self._deadlines[location] = time.monotonic() + remaining_s - margin_s
        self._keys[location] = new
        add(self._delta, [(("", new), 1)])
        if new.kind == "stream":
            self._streams.add(location)

    def restore(self, target: Delta) -> None:
        self._retrying(lambda: self._restore(target))

    def _restore(self, target: Delta) -> None:
        """Write each key that differs from the target, that was touched since the last reset, or that expires soon."""
        self._refresh()
        now = time.monotonic()
        needed = minus(target, self._delta)
        locations = {location for location, deadline in self._deadlines.items() if deadline < now}
        locations |= (self._touched & self._keys.keys()) | {key.location for _, key in needed}

        # The target's key at each location where it differs from the start, or None if it has no key there.
        target_keys: dict[_Location, _Key | None] = {key.location: None for _, key in target}
        target_keys |= {key.location: key for (_, key), count in target.items() if count > 0}
        commands: dict[int, list[tuple[object, ...]]] = defaultdict(list)
        for location in locations:
            database, name = location
            commands[database].append(("DEL", name))
            key = target_keys.get(location, self._initial_keys.get(location))
            if key:
                commands[database] += key.commands()

        # Each database gets its own transaction, since Dragonfly refuses SELECT within MULTI.
        for database, writes in commands.items():
            *_, exec_replies = self._execute(("SELECT", database), ("MULTI",), *writes, ("EXEC",))
            for reply in exec_replies:
                if isinstance(reply, Exception):
                    raise reply
        if commands:
            self._refresh()
        self._touched = set()

    def raise_counters(self, table: str, amount: int, since: Delta) -> list[str]:
        """Add to each number in `table` that expires and has changed after `since`. Return the names of these keys."""
        names = []
        for (_, key), count in minus(self.delta(), since).items():
            is_counter = key.kind == "string" and _COUNT.fullmatch(json.loads(key.value)["string"])
            if count > 0 and is_counter and key.expires and self._table(key.location) == table:
                database, name = key.location
                self._retrying(partial(self._execute, ("SELECT", database), ("INCRBY", name, amount)))
                names.append(_plain("", name))
        return names

    def changes(self, delta: Delta) -> Iterator[Change]:
        old_keys: dict[_Location, _Key] = {}
        new_keys: dict[_Location, _Key] = {}
        for (_, key), count in delta.items():
            keys = new_keys if count > 0 else old_keys
            keys[key.location] = key

        for location in dict.fromkeys(key.location for _, key in delta):
            _, raw_name = location
            name = _plain("", raw_name)
            versions = old_keys.get(location), new_keys.get(location)
            old, new = (
                {"key": name, **json.loads(key.value), "expires": key.expires} if key else None
                for key in versions
            )
            if old != new:
                expires = all(key.expires for key in versions if key)
                yield Change(self._table(location), name, old, new, "redis", expires)

    def _table(self, location: _Location) -> str:
        """Return the table of a key, which is its name without mail addresses, tokens and words with digits."""
        database, name = location
        shape = re.sub(r"[\w.+-]+@[\w.-]+", "*", _plain("", name))
        shape = re.sub(r"[^\W_]*\d[^\W_]*", "#", without_tokens(shape))
        suffix = f"/{database}" if database else ""
        return f"{self._store.name}{suffix}:{shape}"

    def _execute(self, *commands: tuple[object, ...]) -> list[Any]:
        assert self._connections
        connection = self._connections[0]
        connection.send_packed_command(connection.pack_commands(commands))
        return [connection.read_response() for _ in commands]

    def _retrying(self, work: Callable[[], _T]) -> _T:
        """Call `work`, and once more on a new connection if it fails."""
        try:
            return work()
        except library("redis").RedisError:
            self.close()
        try:
            return work()
        except library("redis").RedisError as error:
            self.close()
            raise StoreError(str(error)) from None

    def close(self) -> None:
        for connection in self._connections or ():
            connection.disconnect()
        self._connections = None


def _batches(names: Collection[bytes]) -> Iterator[list[bytes]]:
    keys = list(names)
    return (keys[start : start + _BATCH] for start in range(0, len(keys), _BATCH))


def _stream(reply: list[Any]) -> tuple[dict[str, Any], str]:
    """Convert the reply to XINFO STREAM FULL to a JSON value, and to the last id and the counts of deliveries."""
    stream = _plain("hash", reply)
    groups = [_plain("hash", group) for group in stream["groups"]]
    value = {
        "entries": [
            {"id": entry_id, "fields": _plain("hash", fields)} for entry_id, fields in stream["entries"]
        ],
        "groups": {
            group["name"]: {
                "pending": group["pel-count"],
                "at": group["last-delivered-id"],
                "owners": [owner for _, owner, *_ in group["pending"]],
            }
            for group in groups
        },
    }
    # A pending entry has its id, its owner, the time of its last delivery, and its number of deliveries.
    delivery_counts = [entry[3] for group in groups for entry in group["pending"]]
    return value, str((stream["last-generated-id"], delivery_counts))


def _plain(kind: str, value: Any) -> Any:
    """Convert a Redis reply to a JSON value.

    A set becomes an object with its members as keys, so that adding a member changes only one JSON path.
    """
    if isinstance(value, bytes):
        return value.decode(errors="backslashreplace")
    if not isinstance(value, list):
        return value
    items = [_plain("", item) for item in value]
    if kind == "set":
        return dict.fromkeys(sorted(items), True)
    return dict(sorted(zip(items[::2], items[1::2], strict=True))) if kind in ("hash", "zset") else items
