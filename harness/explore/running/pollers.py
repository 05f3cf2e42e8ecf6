"""Tells whether a role that polls for jobs has looked since a request has left one."""

from __future__ import annotations

import re
import time
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass

from crosswind.harness.scripted.at_exchange import Seen
from crosswind.nemesis.nemesis import CLIENT

# How long the application must have been left alone once, so that a poll of once a second is known.
_FIRST_LOOK_S = 1.3
# The slowest poll that is awaited, and how long a job may take from its poll to its first change.
SLOWEST_S = 5.5
_JOB_S = 0.5
# A statement that follows a reply or a restart within these times may be its work, and is not taken for a poll.
_AFTER_REPLY_S = 0.15
_AFTER_RESTART_S = 3.0


@dataclass(slots=True)
class _Poll:
    """A statement that came without a request. words: those of its SQL, or None for another protocol"""

    label: str
    words: frozenset[str] | None
    first_s: float
    last_s: float
    is_pending: bool = False
    has_recurred: bool = False
    is_overdue: bool = False

    def names(self, tables: Iterable[str]) -> bool:
        return any(it.rpartition(".")[2].lower() in (self.words or ()) for it in tables)


class Pollers:
    """Watches the statements that come while no request is in flight, and that change nothing."""

    def __init__(self, workers: Collection[str] = ()) -> None:
        self._workers = workers
        self._polls: dict[str, dict[str, _Poll]] = defaultdict(dict)
        self._heard_s: dict[str, float] = {}
        self._asked_s = self._calm_s = self._busy_s = 0.0
        self._has_looked = False
        # The roles that were awaited in vain. Their statements count as polls only when they repeat between requests.
        self._doubted: set[str] = set()

    def see(self, it: Seen, role: str, at_s: float, *, is_idle: bool) -> None:
        if it.fault in ("crash", "restart"):
            self._calm_s = at_s + _AFTER_RESTART_S
        if role == CLIENT:
            self._asked_s = at_s
            self._calm_s = max(self._calm_s, at_s + _AFTER_REPLY_S)
            return
        self._heard_s[role], label = at_s, it.label.partition(" -> ")[0]
        is_unprompted = is_idle and at_s > self._calm_s and not it.routine
        if poll := self._polls[role].get(it.statement or label):
            poll.has_recurred |= is_unprompted and it.side == "request" and at_s > poll.first_s + 1
            poll.is_overdue &= not (it.side == "request" and self._calm_s < poll.last_s < at_s - _JOB_S)
            # A request may send the same text as a role's start has.
            if is_unprompted or poll.has_recurred:
                poll.last_s = at_s
            poll.is_pending = it.side == "request"
        elif is_unprompted and it.harmless:
            words = frozenset(re.findall(r"\w+", f"{label} {it.statement}".lower()))
            is_sql = it.protocol in ("postgres", "mysql")
            poll = _Poll(label, words if is_sql else None, at_s, at_s, is_overdue=role in self._doubted)
            self._polls[role][it.statement or label] = poll

    def note_restart(self) -> None:
        self._calm_s = time.monotonic() + _AFTER_RESTART_S

    def are_due(self, tables: Collection[str], since_s: float) -> bool:
        """Tell whether a role may yet find a job in these tables, which have last changed at `since_s`."""
        now_s = time.monotonic()
        self._has_looked |= now_s > self._asked_s + _FIRST_LOOK_S
        if not (tables and self._has_looked):
            return bool(tables)
        for role, polls in self._fitting(tables):
            if not polls or any(poll.is_pending or poll.last_s > since_s for poll in polls):
                continue
            if any(now_s < poll.last_s + SLOWEST_S for poll in polls):
                self._busy_s = now_s + _JOB_S
                continue
            if role not in self._workers:
                self._doubted.add(role)
            for it in self._polls[role].values():
                it.is_overdue |= now_s > it.last_s + SLOWEST_S
        return now_s < self._busy_s

    def have_looked(self, tables: Collection[str], since_s: float) -> bool:
        return any(poll.last_s > since_s for _, polls in self._fitting(tables) for poll in polls)

    def _fitting(self, tables: Collection[str]) -> Iterator[tuple[str, list[_Poll]]]:
        """Yield the polls of each role that may read these tables. A script or a function hides what it reads."""
        for role, polls in self._polls.items():
            alive = [poll for poll in polls.values() if not poll.is_overdue]
            hidden = [it for it in alive if it.words is None or role in self._workers]
            yield role, [it for it in alive if it.names(tables)] or hidden

    def of(self, tables: Collection[str], since_s: float | None = None) -> set[str]:
        """Return the polls that name one of these tables: those that recur, or those that came after `since_s`."""
        return {
            f"{poll.label} of {role}"
            for role, polls in self._polls.items()
            for poll in polls.values()
            if poll.names(tables) and (poll.has_recurred if since_s is None else poll.last_s > since_s)
        }

    @property
    def are_asleep(self) -> bool:
        """Tell whether all roles without a port have been heard, but too long ago to act within any wait."""
        now_s = time.monotonic()
        return all(now_s > self._heard_s.get(it, now_s) + 2 * SLOWEST_S for it in self._workers)
