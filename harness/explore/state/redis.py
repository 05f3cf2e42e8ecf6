"""Tracks changes to the data in a Redis server.

All keys are read once. After that, the server reports changed keys through CLIENT TRACKING, which needs no server
configuration. After a flush, a swap of databases or a restart, all keys are read again.
"""

from __future__ import annotations

import json
import re
import time
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field
from typing import Any

from crosswind.harness.explore.state.masks import without_tokens
from crosswind.harness.explore.state.tracker import ANSWER_S, Change, Delta, Store, StoreError, add, minus
from crosswind.system.libraries import library

_READ = """
local commands = {string = {'GET'}, list = {'LRANGE', 0, -1}, set = {'SMEMBERS'}, hash = {'HGETALL'},
    zset = {'ZRANGE', 0, -1, 'WITHSCORES'}, stream = {'XRANGE', '-', '+'}}
local found = {}
for _, key in ipairs(KEYS) do
    local kind = redis.call('TYPE', key).ok
    if kind ~= 'none' then
        local command = commands[kind] or {'DUMP'}
        local value = redis.call(command[1], key, unpack(command, 2))
        if kind == 'stream' then value = {value, redis.call('XINFO', 'GROUPS', key)} end
        found[#found + 1] = {key, kind, value, redis.call('DUMP', key), redis.call('PTTL', key)}
    end
end
return found"""
_BATCH = 1000
# So that no key expires within a trial, a reset renews one with less than this left, once a tenth of its time is over.
_RENEW_S = 600

_Place = tuple[int, bytes]  # the database and the key


@dataclass(frozen=True)
class _Key:
    place: _Place
    kind: str
    value: str  # as JSON
    expires: bool
    dump: bytes = field(compare=False)
    ttl_ms: int = field(compare=False)


class Keys:
    def __init__(self, store: Store) -> None:
        self._store = store
        self._connections: tuple[Any, Any] | None = None  # one for commands, and one that hears of changes
        self._now: dict[_Place, _Key] = {}
        self._delta: Delta = {}
        self._databases, self._swaps = {0}, b""
        self._streams: set[_Place] = set()  # the server does not tell when a group of consumers changes
        self._deadlines: dict[_Place, float] = {}  # when each key that expires is to be renewed
        self._touched: set[_Place] = set()  # since the last reset
        self._first: dict[_Key, _Key] = {}  # with the time to live that a value had when it was first seen
        self.delta()
        self._delta, self._touched = {}, set()

    def delta(self) -> Delta:
        self._retrying(self._refresh)
        return dict(self._delta)

    def _refresh(self) -> None:
        names = self._changed_names()
        keyspace, statistics = self._ask(("INFO", "keyspace"), ("INFO", "commandstats"))
        self._databases |= {int(it) for it in re.findall(rb"db(\d+):", keyspace)}
        swaps, self._swaps = self._swaps, b"".join(re.findall(rb"cmdstat_swapdb:calls=\d+", statistics))
        for database in self._databases:
            if names is None or swaps != self._swaps:
                keys = {*self._ask(("SELECT", database), ("KEYS", "*"))[1]}
                self._load(database, keys | {key for at, key in self._now if at == database})
            else:
                self._load(database, names | {key for at, key in self._streams if at == database})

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
            listener.send_command("CLIENT", "ID")
            listener.send_command("CLIENT", "TRACKING", "ON", "REDIRECT", listener.read_response(), "BCAST")
            listener.read_response()
            listener.send_command("SUBSCRIBE", "__redis__:invalidate")
            listener.read_response()
            return None
        listener, batches = self._connections[1], []
        for _ in range(2):  # the server sends names at the end of a turn of its loop, so after the first pong
            listener.send_command("PING")
            while (message := listener.read_response())[0] == b"message":
                batches.append(message[2])
        return None if None in batches else {name for batch in batches for name in batch}

    def _load(self, database: int, names: Collection[bytes]) -> None:
        keys = [*names]
        for batch in (keys[at : at + _BATCH] for at in range(0, len(keys), _BATCH)):
            found = {
                it[0]: it for it in self._ask(("SELECT", database), ("EVAL", _READ, len(batch), *batch))[1]
            }
            for place in ((database, key) for key in batch):
                old = self._now.pop(place, None)
                self._touched.add(place)
                self._deadlines.pop(place, None)
                self._streams.discard(place)
                add(self._delta, [(("", old), -1)] if old else [])
                if place[1] in found:
                    _, kind, value, dump, ttl_ms = found[place[1]]
                    kind = kind.decode()
                    new = _Key(place, kind, json.dumps(_plain(kind, value)), ttl_ms >= 0, dump, ttl_ms)
                    new = self._now[place] = self._first.setdefault(new, new) if new.expires else new
                    add(self._delta, [(("", new), 1)])
                    if new.expires:
                        self._deadlines[place] = (
                            time.monotonic() + ttl_ms / 1000 - min(_RENEW_S, 0.9 * new.ttl_ms / 1000)
                        )
                    if kind == "stream":
                        self._streams.add(place)

    def restore(self, wanted: Delta) -> None:
        self._retrying(lambda: self._restore(wanted))

    def _restore(self, wanted: Delta) -> None:
        self._refresh()
        now, needed = time.monotonic(), minus(wanted, self._delta)
        # A key whose value is right may still have got another time to live.
        renewed = {
            place for place, deadline in self._deadlines.items() if deadline < now or place in self._touched
        }
        keys: dict[_Place, _Key | None] = {it: self._now[it] for it in renewed}
        for (_, key), count in sorted(needed.items(), key=lambda it: it[1]):
            keys[key.place] = key if count > 0 else None
        commands: list[tuple[object, ...]] = []
        for (database, name), key in keys.items():
            commands.append(("SELECT", database))
            if key:
                commands.append(
                    ("RESTORE", name, max(key.ttl_ms, 1) if key.expires else 0, key.dump, "REPLACE")
                )
            else:
                commands.append(("DEL", name))
        if commands:
            for reply in self._ask(("MULTI",), *commands, ("EXEC",))[-1]:
                if isinstance(reply, Exception):
                    raise reply
            self._refresh()
        self._touched = set()

    def changes(self, delta: Delta) -> Iterator[Change]:
        sides: dict[_Place, list[_Key | None]] = defaultdict(lambda: [None, None])
        for (_, key), count in delta.items():
            sides[key.place][count > 0] = key
        for (database, raw), pair in sides.items():
            name = _plain("", raw)
            shape = re.sub(r"[^\W_]*\d[^\W_]*", "#", without_tokens(re.sub(r"[\w.+-]+@[\w.-]+", "*", name)))
            table = f"{self._store.name}{f'/{database}' if database else ''}:{shape}"
            old, new = (
                it and {"key": name, it.kind: json.loads(it.value), "expires": it.expires} for it in pair
            )
            yield Change(table, name, old or None, new or None, "redis", all(it.expires for it in pair if it))

    def _ask(self, *commands: tuple[object, ...]) -> list[Any]:
        assert self._connections
        connection = self._connections[0]
        connection.send_packed_command(connection.pack_commands(commands))
        return [connection.read_response() for _ in commands]

    def _retrying(self, work: Callable[[], None]) -> None:
        for is_last in (False, True):
            try:
                return work()
            except library("redis").RedisError as error:
                self.close()
                if is_last:
                    raise StoreError(str(error)) from None
        return None

    def close(self) -> None:
        for connection in self._connections or ():
            connection.disconnect()
        self._connections = None


def _plain(kind: str, value: Any) -> Any:
    """Convert a Redis reply to a JSON value.

    A set becomes an object with its members as keys, so that adding a member changes only one JSON path.
    """
    if isinstance(value, bytes):
        return value.decode(errors="backslashreplace")
    if kind == "stream":
        groups = [_plain("hash", it) for it in value[1]]
        return {
            "entries": [{"id": _plain("", at), "fields": _plain("hash", fields)} for at, fields in value[0]],
            "groups": {
                it["name"]: {"pending": it["pending"], "at": it["last-delivered-id"]} for it in groups
            },
        }
    if not isinstance(value, list):
        return value
    items = [_plain("", it) for it in value]
    if kind == "set":
        return dict.fromkeys(sorted(items), True)
    return dict(sorted(zip(items[::2], items[1::2], strict=True))) if kind in ("hash", "zset") else items
