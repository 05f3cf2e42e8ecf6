"""Chooses which recorded requests to explore, and lists the other requests as skipped in the coverage account."""

from __future__ import annotations

import itertools
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial

from crosswind.harness.explore.appfile.recorder import Recording, Write, settled, work
from crosswind.harness.explore.appfile.replay import READS, replay
from crosswind.harness.explore.judgement.actions import Action, Answer, Case, Rules
from crosswind.harness.explore.judgement.comparison import Comparison
from crosswind.harness.explore.judgement.replies import answered
from crosswind.harness.explore.state import Masks, Snapshot, Stores
from crosswind.harness.scripted import App
from crosswind.reports.account import Account, Effect
from crosswind.reports.exploration.result import BLIND_SPOTS

REQUESTS, PAIRS = "requests", "pairs of requests"
# How many recorded examples of a pair are tried, in search of a state in which both requests work.
_EXAMPLES = 3


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class _Example:
    """A recorded request, with the tables and rows that it changed.

    Renewed timestamps and expiring keys do not count as changes.
    """

    write: Write
    action: Action
    tables: frozenset[str]
    rows: frozenset[tuple[str, object]]


class Chooser:
    """Builds test cases from a recording. It replays requests, so it needs the cluster on which they were recorded."""

    def __init__(
        self, recording: Recording, app: App, stores: Stores, rules: Rules, quiet_s: float, account: Account
    ) -> None:
        self._recording, self._app, self._stores = recording, app, stores
        self._rules, self._quiet_s, self._account = rules, quiet_s, account
        self._sessions = frozenset(recording.sessions)
        self.names: list[str] = []

    def cases(self, wanted: Sequence[str] = ()) -> list[Case]:
        """Return the cases: each request alone, each in a race with itself, and then races of two requests.

        wanted: the names of the cases to return; if it is empty, all
        """
        self._enter_unrecorded()
        kinds = self._kinds()
        self.names = [*kinds]
        for name in [it for it in kinds if wanted and not any(it in case.split("+") for case in wanted)]:
            del kinds[name]
        for name, (first, *others) in [*kinds.items()]:
            if problem := self._problem(first, first.write.before):
                self._account.leave_out(REQUESTS, name, f"it cannot be replayed: {problem}")
                del kinds[name]
                continue
            if others:
                reason = "it repeats an earlier request of this name, with the same kinds of changes"
                self._account.leave_out(REQUESTS, f"{name}, its repeats", reason, Effect.NONE, len(others))
        cases = [
            Case((first.action,) * count, first.write.before, self._sessions)
            for first, *_ in kinds.values()
            for count in (1, 2)
        ]
        for a, b in itertools.combinations(kinds, 2):
            if not wanted or f"{a}+{b}" in wanted or f"{b}+{a}" in wanted:
                cases += self._pair(kinds[a], kinds[b], is_asked=bool(wanted))
        return [it for it in cases if not wanted or _is_among(it, wanted)]

    def _enter_unrecorded(self) -> None:
        for name, reason in self._recording.passed.items():
            self._account.leave_out(REQUESTS, f"{name}, not recorded", reason)
        for (name, status), count in self._recording.unchanged.items():
            self._account.leave_out(REQUESTS, f"{name} -> {status}", "it changed nothing", Effect.NONE, count)
        if tables := ", ".join(sorted(filter(self._is_judged, self._recording.unclaimed))):
            reason = (
                "it changed while no request was in flight, so that work is not explored. If a worker is late, raise"
                " quiet_s; if requests go past $URL, give the application $URL as its own address"
            )
            self._account.leave_out(BLIND_SPOTS, tables, reason)

    def _kinds(self) -> dict[str, list[_Example]]:
        """Group the recorded requests by route and by the kind of changes they made. Return {group name: requests}."""
        names: dict[str, dict[object, str]] = defaultdict(dict)
        kinds: dict[str, list[_Example]] = defaultdict(list)
        skipped, ids = Counter[tuple[str, str]](), set[str]()
        for write in self._recording.writes:
            request = write.request
            # An id may look like a word, as in /users/alice. Rows then hold it before the request is sent.
            ids |= {str(value) for it in write.changes for value in (it.old or {}).values()}
            name = request.name(ids)
            ids |= {str(value) for it in write.changes for value in (it.new or {}).values()} - {
                *request.parts
            }
            # A POST may do nothing but renew a time, as a ping does, or set a key that expires.
            changed = work(write.changes) if request.method in READS else Masks().view(write.changes)
            facts = [it for it in changed if self._is_judged(it.table)]
            if write.status >= "400":
                skipped[
                    f"{name} -> {write.status}", "it failed during the recording, so its success is not known"
                ] += 1
            elif not facts or self._only_logs_in(write):
                skipped[name, "it changed only sessions, caches, times of last use or ignored tables"] += 1
            else:
                # One route may serve several forms, which differ in the columns that they update.
                shape = frozenset(
                    (
                        it.table,
                        it.kind,
                        it.kind == "update" and frozenset(path.split(".")[0] for path, _ in it.values),
                    )
                    for it in facts
                )
                name = names[name].setdefault(
                    shape, f"{name} #{len(names[name]) + 1}" if names[name] else name
                )
                action = Action(name, partial(replay, request, write.status, self._rules.timeout_s))
                rows = frozenset((it.table, it.key) for it in facts if it.kind != "insert")
                kinds[name].append(_Example(write, action, frozenset(it.table for it in facts), rows))
        for (name, reason), count in skipped.items():
            self._account.leave_out(REQUESTS, f"{name}, skipped", reason, Effect.NONE, count)
        return kinds

    def _only_logs_in(self, write: Write) -> bool:
        """Tell whether a request has only saved a session, and perhaps updated times such as that of the last login."""
        comparison = Comparison(self._rules, self._sessions)
        is_idle = not comparison.view(write.changes)
        return is_idle and any(it.table in comparison.sessions for it in write.changes)

    def _is_judged(self, table: str) -> bool:
        patterns = (*self._rules.ignore, *self._rules.cache)
        return table not in self._sessions and not any(re.search(it, table) for it in patterns)

    def _pair(self, some: list[_Example], others: list[_Example], *, is_asked: bool) -> Iterator[Case]:
        """Yield a race between two kinds of request, if there is a useful one.

        The requests must change a common table, and both must replay correctly from the same recorded state.
        """
        name = f"{some[0].action.name}+{others[0].action.name}"
        if not (is_asked or some[0].tables & others[0].tables):
            self._account.leave_out(PAIRS, name, "they change no common table", Effect.NONE)
            return
        examples = sorted(
            itertools.product(some[:30], others[:30]), key=lambda it: not it[0].rows & it[1].rows
        )
        for a, b in examples[:_EXAMPLES]:
            for start, guest in ((b.write.before, a), (a.write.before, b)):
                if not self._problem(guest, start):
                    yield Case((a.action, b.action), start, self._sessions)
                    return
        self._account.leave_out(PAIRS, name, "the recording has no state in which both work", Effect.NONE)

    def _problem(self, example: _Example, start: Snapshot) -> str:
        """Replay a request from the snapshot `start`. Return how the result differs from the recorded one, or ""."""
        self._stores.reset(start)
        for role in self._rules.restart:
            with self._app.killed(role):
                pass
        reply = example.action.perform(self._app)
        tables = {it.table for it in settled(self._stores, start, self._quiet_s)}
        if reply.answer is not Answer.SUCCESS:
            return (
                f"it {answered(reply)} in place of {example.write.status}. A token may have expired;"
                f' if the state is in the memory of a role, set restart = ["{example.write.request.role}"]'
            )
        return "" if tables & example.tables else "it no longer changes the stores"


def _is_among(case: Case, wanted: Sequence[str]) -> bool:
    return sorted(case.name.split("+")) in [sorted(it.split("+")) for it in wanted]
