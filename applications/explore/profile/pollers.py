"""Tells whether a role that polls for jobs has polled since a request created a job."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass

from crosswind.applications.results.result import split_label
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
    """A statement that came without a request.

    words:        the words of its SQL, or None for another protocol
    is_pending:   whether it was sent and has no reply yet
    has_recurred: whether it has come again, over a second later and again without a request
    is_overdue:   whether it has stayed away for so long that it is not awaited any more
    """

    label: str
    words: frozenset[str] | None
    first_s: float
    last_s: float
    is_pending: bool = False
    has_recurred: bool = False
    is_overdue: bool = False

    def names(self, tables: Iterable[str]) -> bool:
        return any(table.rpartition(".")[2].lower() in (self.words or ()) for table in tables)


class Pollers:
    """Watches the statements that come while no request is in flight, and that change nothing."""

    def __init__(self, workers: Collection[str] = ()) -> None:
        self._workers = workers
        self._polls: dict[str, dict[str, _Poll]] = defaultdict(dict)  # by role and statement
        self._last_heard_s: dict[str, float] = {}
        self._last_request_s = 0.0  # the client's last request or reply
        self._quiet_from_s = 0.0  # from then on, a statement is not the late work of a request or a restart
        self._busy_until_s = 0.0  # until then, a role may still find or begin a job
        self._was_left_alone = False
        # The roles that were awaited in vain. Their statements count as polls only when they repeat between requests.
        self._unreliable_roles: set[str] = set()

    def see(self, record: Seen, role: str, at_s: float, *, is_idle: bool) -> None:
        """Learn from one message of a role, which was sent at the time `at_s`.

        A statement becomes a known poll when it comes unprompted and changes nothing. Its later messages update it.

        is_idle: whether no request of the client is in flight
        """
        if record.fault in ("crash", "restart"):
            self._quiet_from_s = at_s + _AFTER_RESTART_S
        if role == CLIENT:
            self._last_request_s = at_s
            self._quiet_from_s = max(self._quiet_from_s, at_s + _AFTER_REPLY_S)
            return

        self._last_heard_s[role] = at_s
        label, _ = split_label(record.label)
        key = record.statement or label
        is_request = record.side == "request"
        # A message is unprompted if it cannot be the work of a request or of a restart.
        is_unprompted = is_idle and at_s > self._quiet_from_s and not record.routine
        if poll := self._polls[role].get(key):
            if is_unprompted and is_request and at_s > poll.first_s + 1:
                poll.has_recurred = True
            # An overdue poll is awaited again if it repeats without a request in between: its previous occurrence came
            # after the late work of the client's last request, and more than _JOB_S before this one.
            if is_request and self._quiet_from_s < poll.last_s < at_s - _JOB_S:
                poll.is_overdue = False
            # A role may send a statement once at its start, and then only for requests. That is no poll, so a prompted
            # message counts only if the statement is known to recur by itself.
            if is_unprompted or poll.has_recurred:
                poll.last_s = at_s
            poll.is_pending = is_request
        elif is_unprompted and record.harmless:
            is_sql = record.protocol in ("postgres", "mysql")
            words = frozenset(re.findall(r"\w+", f"{label} {record.statement}".lower())) if is_sql else None
            self._polls[role][key] = _Poll(
                label, words, at_s, at_s, is_overdue=role in self._unreliable_roles
            )

    def note_restart(self, now_s: float) -> None:
        self._quiet_from_s = now_s + _AFTER_RESTART_S

    def are_due(self, tables: Collection[str], since_s: float, now_s: float) -> bool:
        """Tell whether a role may yet find a job in these tables, which have last changed at `since_s`."""
        self._was_left_alone |= now_s > self._last_request_s + _FIRST_LOOK_S
        if not tables:
            return False
        # Until the application has once been idle for _FIRST_LOOK_S, it may have a poll that is not known yet.
        if not self._was_left_alone:
            return True

        for role, polls in self._relevant_polls(tables):
            has_polled_since = any(poll.is_pending or poll.last_s > since_s for poll in polls)
            if not polls or has_polled_since:
                continue
            may_still_poll = any(now_s < poll.last_s + SLOWEST_S for poll in polls)
            # While a role may still poll, return True. After its poll, it gets _JOB_S more to begin the job.
            if may_still_poll:
                self._busy_until_s = now_s + _JOB_S
                continue
            # The role has not polled for SLOWEST_S, so it was awaited in vain. Stop waiting for its silent polls.
            if role not in self._workers:
                self._unreliable_roles.add(role)
            for poll in self._polls[role].values():
                poll.is_overdue |= now_s > poll.last_s + SLOWEST_S
        return now_s < self._busy_until_s

    def have_looked(self, tables: Collection[str], since_s: float) -> bool:
        return any(poll.last_s > since_s for _, polls in self._relevant_polls(tables) for poll in polls)

    def _relevant_polls(self, tables: Collection[str]) -> Iterator[tuple[str, list[_Poll]]]:
        """Yield the polls of each role that may read these tables. A script or a function hides what it reads."""
        for role, polls in self._polls.items():
            live_polls = [poll for poll in polls.values() if not poll.is_overdue]
            naming_polls = [poll for poll in live_polls if poll.names(tables)]
            opaque_polls = [poll for poll in live_polls if poll.words is None or role in self._workers]
            yield role, naming_polls or opaque_polls

    def of(self, tables: Collection[str], since_s: float | None = None) -> set[str]:
        """Return the polls that name one of these tables: those that recur, or those that came after `since_s`."""
        return {
            f"{poll.label} of {role}"
            for role, polls in self._polls.items()
            for poll in polls.values()
            if poll.names(tables) and (poll.has_recurred if since_s is None else poll.last_s > since_s)
        }

    def are_asleep(self, now_s: float) -> bool:
        """Tell whether all roles without a port have been heard, but too long ago to act within any wait."""
        return all(now_s > self._last_heard_s.get(worker, now_s) + 2 * SLOWEST_S for worker in self._workers)
