"""Learns which files are no work of a request, as logs, pid files and compiled caches are not."""

from __future__ import annotations

import contextlib
import http.client
import re
import time
from collections.abc import Callable, Sequence

from crosswind.applications.stores import Change, State, Stores
from crosswind.harness.scripted import App

# A timer may fire once a second. A log line may follow its reply.
_IDLE_S, _LOGGED_S, _ANSWER_S = 1.1, 0.1, 2.0
_MOST_OF_A_PID = 64


def of_files(state: State) -> list[Change]:
    return [it for it in state if it.store == "file"]


class FileNoise:
    """Each experiment is made once on a cluster, and only when files matter. It returns whether it has muted any."""

    def __init__(self, app: App, stores: Stores, programs: Sequence[str]) -> None:
        self._app, self._stores, self._programs = app, stores, programs
        self._has_rested = self._has_restarted = False

    def at_rest(self) -> bool:
        """Mute what changes by itself, the lines that a refused request adds, and access logs as a whole."""
        if self._has_rested:
            return False
        self._has_rested = True
        timed = self._mute_parts(self._twice(lambda: time.sleep(_IDLE_S)), "they change without any request")
        statuses: list[int] = []
        logs = [it for it in self._twice(lambda: self._ask_for_nothing(statuses)) if "line" in (it.new or {})]
        # A service that accepts any path may have done its work.
        if any(it < 300 for it in statuses):
            return timed
        # An access log tells the method or the status. Any other file may be a journal that also holds work.
        access = re.compile(rf"(?<![\w.])(?<!\d,)(?:{'|'.join(['GET', *map(str, statuses)])})\b")
        reason = "they grow even with a request for nothing"
        self._mute([it for it in logs if it.new and access.search(it.new["line"])], reason)
        return self._mute_parts(logs, reason) or timed

    def at_start(self, restart: Callable[[], None]) -> bool:
        """Mute the lines and pid files that each start writes. A start that rewrites data may also lose some."""
        # A restart forgets what a recording has left in memory, so this waits until a fault has made one.
        if self._has_restarted or max(self._app._session.cluster.starts.values()) == 1:
            return False
        self._has_restarted = True
        changes = [
            it
            for it in self._twice(restart)
            if it.new and ("line" in it.new or 0 < len(it.new.get("text", "")) <= _MOST_OF_A_PID)
        ]
        return self._mute_parts(changes, "they change at each start")

    def in_runs(self, states: Sequence[State]) -> bool:
        """Mute the files that only some of these equal runs write, beside work that all of them do."""
        usual = set.intersection(*({it.table for it in state} for state in states))
        rare = [it for state in states for it in of_files(state) if usual and it.table not in usual]
        tables = {it.table for it in rare}
        if self._stores.files and all(any(it.table in tables for it in state) for state in states):
            reason = (
                "equal requests write now one and now another; configure one place, or name them in `ignore`"
            )
            self._stores.files.give_up(tables, reason)
            return True
        return self._mute(rare, "only some runs of a request change them")

    def _twice(self, step: Callable[[], None]) -> list[Change]:
        """Return what a step changes both times. Late work of an earlier request comes only once."""

        def once() -> list[Change]:
            before = self._stores.snapshot()
            step()
            return of_files(self._stores.read(before))

        first = {(it.table, it.key) for it in once()}
        return [it for it in once() if (it.table, it.key) in first] if first else []

    def _ask_for_nothing(self, statuses: list[int]) -> None:
        for name in (it for it in self._programs if self._app.node(it).address):
            link = http.client.HTTPConnection(self._app.address(name, direct=True), timeout=_ANSWER_S)
            with contextlib.closing(link), contextlib.suppress(OSError, http.client.HTTPException):
                link.request("GET", "/crosswind-asks-for-nothing")
                statuses.append(link.getresponse().status)
        time.sleep(_LOGGED_S)

    def _mute_parts(self, changes: list[Change], reason: str) -> bool:
        if self._stores.files:
            self._stores.files.mute_parts(changes, reason)
        return bool(changes)

    def _mute(self, changes: list[Change], reason: str) -> bool:
        if self._stores.files:
            self._stores.files.mute(changes, reason)
        return bool(changes)
