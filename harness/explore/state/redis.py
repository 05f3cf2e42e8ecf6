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
from typing import Any, TypeVar

from crosswind.harness.explore.state.masks import without_tokens
from crosswind.harness.explore.state.schema import Definition, Schema
from crosswind.harness.explore.state.tracker import (
    ANSWER_S,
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
# So that no key expires within a trial, a reset renews one with less than this left, once a tenth of its time is over.
_RENEW_S = 600

_T = TypeVar("_T")
_Place = tuple[int, bytes]  # the database and the key


@dataclass(frozen=True)
class _Key:
    place: _Place
    kind: str
    value: str  # the columns of its row, as JSON
    counters: str  # of a stream. Like sequences they are not judged, but snapshots may differ in them
    expires: bool
    dump: bytes = field(compare=False)
    ttl_ms: int = field(compare=False)
    fields: list[Any] = field(
        compare=False
    )  # of a hash in which some expire: the name, the value, the time to live

    @classmethod
    def of(cls, database: int, reply: list[Any]) -> _Key:
        name, kind, value, dump, ttl_ms, fields = reply
        kind = kind.decode()
        plain, counters = _stream(value) if kind == "stream" else (_plain(kind, value), "")
        row = {kind: plain}
        # As with other times, the days part at 17 hours from now, since few things last that long.
        if days := int(ttl_ms / 86_400_000 + 0.3):
            row["days_to_live"] = days
        if expiring := [it for it, _, left_ms in fields if left_ms >= 0]:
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
        return min(
            (it / 1000 for it in (self.ttl_ms, *(it[2] for it in self.fields)) if it >= 0), default=math.inf
        )

    def commands(self) -> Iterator[tuple[object, ...]]:
        """Yield the commands that create this key. A dump has the deadlines of fields, not their times to live."""
        name = self.place[1]
        if not self.fields:
            yield "RESTORE", name, 0, self.dump
        for key, value, ttl_ms in self.fields:
            yield "HSET", name, key, value
            if ttl_ms >= 0:
                yield "HPEXPIRE", name, max(ttl_ms, 1), "FIELDS", 1, key
        if self.expires:
            yield "PEXPIRE", name, max(self.ttl_ms, 1)


class Keys:
    def __init__(self, store: Store, remarks: Remarks) -> None:
        self._store = store
        self._remarks = remarks
        self._reports_changes = True
        self._connections: tuple[Any, Any] | None = None  # one for commands, and one that hears of changes
        self._now: dict[_Place, _Key] = {}
        self._delta: Delta = {}
        self._databases = {0}
        self._swaps = b""
        self._streams: set[_Place] = set()  # the server does not tell when a group of consumers changes
        self._unreported: set[_Place] = set()  # other keys that have changed without notice
        self._has_field_expiry = False
        self._deadlines: dict[_Place, float] = {}  # when each key that expires is to be renewed
        self._touched: set[_Place] = set()  # since the last reset
        self._first: dict[_Key, _Key] = {}  # with the time to live that a value had when it was first seen
        self.delta()
        self._delta = {}
        self._touched = set()
        self._start = dict(self._now)
        self._schema = Schema(store.name, self._retrying(self._read_schema), remarks)

    def delta(self) -> Delta:
        self._retrying(self._refresh)
        return dict(self._delta)

    def verify(self) -> list[str]:
        wrong: set[_Place] = set()

        def compare() -> None:
            self._refresh()
            before = dict(self._now)
            for database in self._databases:
                for batch in _batches(self._names(database)):
                    ours = b""
                    for key in (before.get((database, it)) for it in batch):
                        ours = hashlib.sha1(ours + (key.dump if key else b"")).hexdigest().encode()
                    if self._ask(("EVAL", _CHECKSUM, len(batch), *batch)) != [ours]:
                        self._load(database, batch)
            changed = (
                {place for place, _ in before.items() ^ self._now.items()} - self._streams - self._unreported
            )
            reported = self._refresh()
            if reported is not None:
                wrong.update(it for it in changed if it[1] not in reported)

        self._retrying(compare)
        self._schema.update(self._retrying(self._read_schema))
        self._unreported |= wrong
        return sorted(set(map(self._table, wrong)))

    def _read_schema(self) -> list[Definition]:
        """Return the libraries of functions and the search indexes. Not each server has these commands."""
        if not self._connections:
            self._refresh()
        found = []
        with suppress(library("redis").ResponseError):
            for reply in self._ask(("FUNCTION", "LIST", "WITHCODE"))[0]:
                functions = _plain("hash", reply)
                found.append(Definition(f"library {functions['library_name']}", functions["library_code"]))
        with suppress(library("redis").ResponseError):
            found += [Definition(f"index {name}") for name in _plain("", self._ask(("FT._LIST",))[0])]
        return found

    def _refresh(self) -> set[bytes] | None:
        """Read the keys that have changed. Return those that the server has reported, or None if all were read."""
        names = self._changed_names()
        keyspace, statistics = self._ask(("INFO", "keyspace"), ("INFO", "commandstats"))
        self._databases |= {int(it) for it in re.findall(rb"db(\d+):", keyspace)}
        swaps = self._swaps
        self._swaps = b"".join(re.findall(rb"cmdstat_swapdb:calls=\d+", statistics))
        names = names if swaps == self._swaps else None
        for database in self._databases:
            if names is None:
                self._load(database, self._names(database))
            else:
                self._load(
                    database, names | {key for at, key in self._streams | self._unreported if at == database}
                )
        return names

    def _names(self, database: int) -> set[bytes]:
        """Select a database, and return the keys that it has or had."""
        keys = {key for at, key in self._now if at == database}
        cursor = b"0"
        while True:  # Dragonfly cuts the reply to KEYS short
            cursor, batch = self._ask(("SELECT", database), ("SCAN", cursor, "COUNT", _BATCH))[1]
            keys.update(batch)
            if cursor == b"0":
                return keys

    def _changed_names(self) -> set[bytes] | None:
        """Return the keys that have changed in any database, or None if all may have."""
        if not self._connections:
            store = self._store
            login = {"username": store.user or None, "password": store.password or None, "protocol": 2}
            connect = library("redis").Connection
            self._connections = _, listener = tuple(
                connect(host=store.address[0], port=store.address[1], socket_timeout=ANSWER_S, **login)
                for _ in range(2)
            )
            self._subscribe(listener)
            with suppress(library("redis").ResponseError):
                self._has_field_expiry = any(self._ask(("COMMAND", "INFO", "HPTTL"))[0] or ())
            return None
        if not self._reports_changes:
            return None
        listener = self._connections[1]
        batches = []
        for _ in range(2):  # the server sends names at the end of a turn of its loop, so after the first pong
            listener.send_command("PING")
            while (message := listener.read_response())[0] == b"message":
                batches.append(message[2])
        return None if None in batches else {name for batch in batches for name in batch}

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
        replies = self._ask(("SELECT", database), script)[1]
        for reply in replies:
            if reply[1] == b"stream" and not self._reports_changes:  # Dragonfly refuses XINFO in a script
                reply[2] = self._ask(("XINFO", "STREAM", reply[0], "FULL", "COUNT", 0))[0]
        return {reply[0]: _Key.of(database, reply) for reply in replies}

    def _load(self, database: int, names: Collection[bytes]) -> None:
        for batch in _batches(names):
            found = self._read(database, batch)
            for place in ((database, key) for key in batch):
                old = self._now.pop(place, None)
                new = found.get(place[1])
                if not (old and new and old.dump == new.dump and new.life_s == math.inf):
                    self._touched.add(place)
                self._deadlines.pop(place, None)
                self._streams.discard(place)
                add(self._delta, [(("", old), -1)] if old else [])
                if new:
                    left_s = new.life_s
                    if left_s < math.inf:
                        new = self._first.setdefault(new, new)
                        self._deadlines[place] = time.monotonic() + left_s - min(_RENEW_S, 0.9 * new.life_s)
                    self._now[place] = new
                    add(self._delta, [(("", new), 1)])
                    if new.kind == "stream":
                        self._streams.add(place)

    def restore(self, wanted: Delta) -> None:
        self._retrying(lambda: self._restore(wanted))

    def _restore(self, wanted: Delta) -> None:
        self._refresh()
        now = time.monotonic()
        needed = minus(wanted, self._delta)
        places = {place for place, deadline in self._deadlines.items() if deadline < now}
        places |= (self._touched & self._now.keys()) | {key.place for _, key in needed}
        keys = {
            key.place: key if count > 0 else None
            for (_, key), count in sorted(wanted.items(), key=lambda it: it[1])
        }
        commands: dict[int, list[tuple[object, ...]]] = defaultdict(list)
        for place in places:
            key = keys.get(place, self._start.get(place))
            commands[place[0]] += [("DEL", place[1]), *(key.commands() if key else ())]
        for database, writes in commands.items():  # Dragonfly refuses SELECT within MULTI
            for reply in self._ask(("SELECT", database), ("MULTI",), *writes, ("EXEC",))[-1]:
                if isinstance(reply, Exception):
                    raise reply
        if commands:
            self._refresh()
        self._touched = set()

    def changes(self, delta: Delta) -> Iterator[Change]:
        sides: dict[_Place, list[_Key | None]] = defaultdict(lambda: [None, None])
        for (_, key), count in delta.items():
            sides[key.place][count > 0] = key
        for place, pair in sides.items():
            name = _plain("", place[1])
            old, new = (
                {"key": name, **json.loads(it.value), "expires": it.expires} if it else None for it in pair
            )
            if old != new:
                yield Change(
                    self._table(place), name, old, new, "redis", all(it.expires for it in pair if it)
                )

    def _table(self, place: _Place) -> str:
        database = place[0]
        name = _plain("", place[1])
        shape = re.sub(r"[^\W_]*\d[^\W_]*", "#", without_tokens(re.sub(r"[\w.+-]+@[\w.-]+", "*", name)))
        return f"{self._store.name}{f'/{database}' if database else ''}:{shape}"

    def _ask(self, *commands: tuple[object, ...]) -> list[Any]:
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
    return (keys[at : at + _BATCH] for at in range(0, len(keys), _BATCH))


def _stream(reply: list[Any]) -> tuple[dict[str, Any], str]:
    """Convert the reply to XINFO STREAM FULL to a JSON value, and to the last id and the counts of deliveries."""
    stream = _plain("hash", reply)
    groups = [_plain("hash", it) for it in stream["groups"]]
    return {
        "entries": [{"id": at, "fields": _plain("hash", fields)} for at, fields in stream["entries"]],
        "groups": {
            group["name"]: {
                "pending": group["pel-count"],
                "at": group["last-delivered-id"],
                "owners": [owner for _, owner, *_ in group["pending"]],
            }
            for group in groups
        },
    }, str((stream["last-generated-id"], [entry[3] for group in groups for entry in group["pending"]]))


def _plain(kind: str, value: Any) -> Any:
    """Convert a Redis reply to a JSON value.

    A set becomes an object with its members as keys, so that adding a member changes only one JSON path.
    """
    if isinstance(value, bytes):
        return value.decode(errors="backslashreplace")
    if not isinstance(value, list):
        return value
    items = [_plain("", it) for it in value]
    if kind == "set":
        return dict.fromkeys(sorted(items), True)
    return dict(sorted(zip(items[::2], items[1::2], strict=True))) if kind in ("hash", "zset") else items
