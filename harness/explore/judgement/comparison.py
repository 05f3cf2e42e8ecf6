"""Compares states of the stores, ignoring values that vary between runs and rows that are only bookkeeping."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace

from crosswind.harness.explore.judgement.actions import Rules
from crosswind.harness.explore.state import Change, Difference, Fact, Masks, State, View, differences
from crosswind.harness.explore.state.masks import TIME, leaves


def _words(pattern: str) -> re.Pattern[str]:
    """Return a pattern that finds these words within a name, in snake case or in camel case."""
    return re.compile(rf"(?:(?<![A-Za-z])|(?<=[a-z])(?=[A-Z]))(?i:{pattern})(?![a-z])")


_SESSIONS = _words(r"sess|sessions?")
_OF_A_SESSION = _words(r"expir\w*|token|key|sid|data|secret|payload|user_?agent")
_LIMITS = _words(r"rate_?limit\w*|rate|rl|limiter|throttl\w*|token_?bucket")
_LOGS = _words(r"(?:audit|event|access|change)?logs?|log_?entry|audits?|history|attempts")
_ATTEMPTS = _words(r"attempts?|tries|retry|retries|last_?error|locked_?by|claimed_?by|worker|deliveries")
_LAST_USE = _words(r"last|updated|modified|accessed|seen|touched|heartbeat")
_ONE_TIME = _words(r"tokens?|nonces?|otp|magic_?links?")
_GIVEN_UP = re.compile(
    r"(\w+_)?failed(_\w+)?|fail(ure)?|error(ed)?|cancell?ed|aborted|abandoned|rolled.back|timed.out",
    re.IGNORECASE,
)
_AMOUNT = _words(r"amount|price|cents|cost|fee|quantity|qty|points|credits|hours")
_OF_ATTEMPTS = _words(r"audit\w*|attempts")
# A key that a user was promised cannot be computed again, as an entry of a cache can.
_PROMISED = _words(r"verif\w*|confirm\w*|reset|otp|invit\w*|reservations?")
_DERIVED = _words(r"cached?|lock|cooldown|attempts|count")
_REPORTS = _words(
    r"alerts?|errors?|logs?|events?|envelope|metrics|traces|notif\w*|messages?|e?mails?|send|slack"
)
_UNDOES = _words(r"refunds?|void|cancel\w*|revers\w*|rollback|release")
_NEW_STATUS = _words(r"(?:new|to)_?stat(?:us|e)")
_CAPTION = _words(r"title|summary|message")
_STUB = "stub"


@dataclass(slots=True)
class Match:
    """The differences between a state and the expected state.

    excused: a sentence for each difference that is ignored. is_exact: whether the application has certainly finished
    """

    differences: list[Difference] = field(default_factory=list)
    excused: list[str] = field(default_factory=list)
    is_exact: bool = True


class Comparison:
    """Compares store states for one test case. It uses what fault-free runs have shown about the tables.

    unjudged:   messages that say which data was excluded from the comparison
    first_only: the tables that are written only in the first run
    """

    def __init__(self, rules: Rules, sessions: Collection[str]) -> None:
        self._rules, self.sessions = rules, {*sessions}
        self.masks, self.unjudged, self.first_only = Masks(), dict[str, None](), set[str]()
        self._usual: set[str] = set()
        self._fleeting: set[str] = set()
        self._usual_calls: set[tuple[str, ...]] = set()
        # Counters, logs and keys that expire are bookkeeping only beside other work.
        self._has_other_work = False

    def learn(self, states: Sequence[State], *, only_reads: bool = False) -> None:
        """Learn which values vary, and which tables and calls are normal, from the states of repeated runs."""
        self.masks.learn(states)
        facts = [it for state in states for it in self.masks.view(state)]
        self._usual |= {it.table for it in facts}
        # A lock or a heartbeat of a worker comes and goes, whatever the action does.
        counts = [Counter(it.table for it in state if it.expires) for state in states]
        self._fleeting |= {
            table for it in counts for table in it if len({some[table] for some in counts}) > 1
        }
        self._usual_calls |= {_call(it) for it in facts if it.change.store == _STUB}
        self._has_other_work |= only_reads or any(
            not (it.change.expires or _LIMITS.search(it.table) or _is_log(it))
            and (it.kind != "update" or not all(_ATTEMPTS.search(path) for path, _ in it.values))
            and not self._why_unjudged(it)
            for it in facts
        )

    def view(self, state: State) -> View:
        """Return the facts of a state that are judged."""
        view, distinct = View(), _without_repeated_calls(state)
        if len(distinct) < len(state):
            self.unjudged["equal calls to a stub count once if they are idempotent"] = None
        for fact, count in self.masks.view(distinct).items():
            if reason := self._why_unjudged(fact):
                self.unjudged[f"`{fact.table}` is not judged {reason}"] = None
                continue
            values = tuple(it for it in fact.values if self._is_judged(fact, *it))
            if values or fact.kind != "update":
                view[replace(fact, values=values)] += count
        return view

    def _why_unjudged(self, fact: Fact) -> str:
        table, row = fact.table, fact.change.new or fact.change.old or {}
        if any(re.search(it, table) for it in self._rules.ignore):
            return "since `ignore` names it"
        is_session = _SESSIONS.search(table) and any(map(_OF_A_SESSION.search, row)) and not _has_amount(fact)
        if table in self.sessions or is_session:
            self.sessions.add(table)
            return "since it holds sessions"
        if table in self.first_only | self._fleeting:
            return "since only some runs write it; if a role keeps that in its memory, name it in `restart`"
        if self._has_other_work and _LIMITS.search(table) and (fact.change.expires or "bucket" in table):
            return "since it counts requests"
        if fact.kind == "touch" or (fact.kind == "update" and all(_is_last_use(*it) for it in fact.values)):
            return "where a row only gets the time of its last use"
        return ""

    def _is_judged(self, fact: Fact, path: str, leaf: str | None) -> bool:
        name = f"{fact.table}.{path}"
        if any(re.fullmatch(it, name) or re.fullmatch(it, path) for it in self._rules.ignore):
            self.unjudged[f"`{name}` is not judged since `ignore` names it"] = None
            return False
        # A time that is set beside other values says no more than these do.
        if fact.kind == "update" and _is_last_use(path, leaf):
            self.unjudged[f"`{name}` is not judged since it looks like the time of a last use"] = None
            return False
        return True

    def match(self, state: State, wanted: State, *, in_race: bool = False) -> Match:
        """Compare `state` with `wanted`, the state after a run without faults."""
        found, match = differences(self.view(state), self.view(wanted)), Match()
        undoing = Counter[str]()
        for it in found:
            if it.got and self._is_unusual_call(it.got):
                path = _call(it.got)[1]
                undoing[it.table] += it.count if _UNDOES.search(path) or not _REPORTS.search(path) else 0
        for difference in found:
            if reason := self._excuse(difference, undoing, in_race=in_race):
                match.excused.append(f"Excused: {difference}, {reason}")
                # A job that waits to be delivered again looks like a row of an error log.
                got, is_usual = difference.got, difference.table in self._usual
                match.is_exact &= is_usual or not got or got.change.expires
            else:
                match.differences.append(difference)
                match.is_exact = False
        return match

    def undone(self, state: State, wanted: State) -> list[Difference]:
        """Return the compensating calls, such as refunds, that are in `state` but not in `wanted`.

        Return [] if `state` also has extra ordinary calls, since the compensation may apply to those extra calls.
        """
        got, usual = (
            sum(
                it.change.store == _STUB and not self._is_unusual_call(it)
                for it in self.masks.view(some).elements()
            )
            for some in (state, wanted)
        )
        return [
            it
            for it in differences(self.view(state), self.view(wanted))
            if got <= usual and it.got and it.kind == "extra" and self._undoes(it.got)
        ]

    def _undoes(self, fact: Fact) -> bool:
        if self._is_unusual_call(fact):
            return bool(_UNDOES.search(_call(fact)[1]))
        return fact.table not in self._usual and bool(_UNDOES.search(fact.table))

    def _excuse(self, difference: Difference, undoing: Counter[str], *, in_race: bool) -> str:
        got, wanted, table = difference.got, difference.wanted, difference.table
        fact = got or wanted
        assert fact
        is_surplus = difference.kind in ("extra", "doubled") and fact.kind == "insert"
        # An entry is absent if it was deleted or never made. One that has missed its update or deletion is stale.
        if self._is_cached(fact) and (got.kind == "delete" if got else fact.kind == "insert"):
            return "but an entry of a cache may be absent"
        is_of_token = difference.paths and all(map(_ONE_TIME.search, difference.paths))
        if in_race and is_of_token and is_used_token([fact]):
            return "but using up one token may also void the next, so that the user needs a new one"
        if is_surplus and (self._is_unusual_call(fact) or difference.count <= undoing[table]):
            return "but a call that only faults cause may report the failure, or undo the work"
        if is_surplus and table not in self._usual and fact.change.store != _STUB:
            return "but no run without faults writes there, so it may be a log of errors"
        return self._excuse_record(difference, fact, is_surplus, in_race) if self._has_other_work else ""

    def _excuse_record(self, difference: Difference, fact: Fact, is_surplus: bool, in_race: bool) -> str:
        """Return why a difference does not count if it only records how the work was done, as a log does; else ""."""
        wanted = difference.wanted
        if is_surplus and (_is_log(fact) or (in_race and _is_transition(fact))):
            return "but a log may have a row for each attempt"
        if in_race and difference.kind == "different" and fact.kind == "insert" and _is_log(fact):
            return "but a log tells what each request has seen"
        is_of_old = difference.paths and all(it.startswith("old") for it in difference.paths)
        is_same_change = (is_of_old and _is_transition(fact)) or _tells_a_change_again(difference)
        if in_race and fact.kind == "insert" and is_same_change:
            return "but both have only recorded the same change"
        if is_surplus and not wanted and any(_GIVEN_UP.fullmatch(leaf or "") for _, leaf in fact.values):
            return "but it is marked as failed"
        paths = difference.paths or [path for path, _ in fact.values if fact.kind == "update" and not wanted]
        if paths and all(map(_ATTEMPTS.search, paths)):
            return "but that only records the attempts"
        return ""

    def _is_cached(self, fact: Fact) -> bool:
        is_named = any(re.search(it, fact.table) for it in self._rules.cache)
        key = fact.table.partition(":")[2]
        is_promised = _PROMISED.search(key) and not _DERIVED.search(key)
        return is_named or (fact.change.expires and self._has_other_work and not is_promised)

    def _is_unusual_call(self, fact: Fact) -> bool:
        return fact.change.store == _STUB and _call(fact) not in self._usual_calls


def is_used_token(facts: Iterable[Fact]) -> bool:
    """Tell whether these changes only use up a token that works once, such as that of a login link."""

    def uses_up(fact: Fact) -> bool:
        if fact.kind == "delete":
            return bool(_ONE_TIME.search(fact.table))
        is_cleared = all(_ONE_TIME.search(path) and not leaf for path, leaf in fact.values)
        return fact.kind == "update" and is_cleared

    found = [*map(uses_up, facts)]
    return bool(found) and all(found)


def _without_repeated_calls(state: State) -> State:
    """Return the state without duplicates of idempotent stub calls: PUT, DELETE, or calls with an idempotency key."""
    kept: dict[object, Change] = {}
    for at, it in enumerate(state):
        is_idempotent = it.store == _STUB and (
            it.key.startswith(("PUT ", "DELETE "))
            or any(leaf and "idempot" in f"{it.key} {path}".lower() for path, leaf in leaves(it.new))
        )
        # A retry may tell the time at which it was sent.
        values = [
            (path, leaf if "idempot" in path.lower() or not TIME.fullmatch(leaf or "") else "")
            for path, leaf in (leaves(it.new) if is_idempotent else ())
        ]
        kept[(it.table, *values) if is_idempotent else at] = it
    return tuple(kept.values())


def _has_amount(fact: Fact) -> bool:
    """Tell whether a row has a column for money or goods. Such a row is judged even if its table looks like a log."""
    return any(value and _AMOUNT.search(name) for name, value in (fact.change.new or {}).items())


def _is_log(fact: Fact) -> bool:
    return bool(_LOGS.search(fact.table) and (_OF_ATTEMPTS.search(fact.table) or not _has_amount(fact)))


def _is_last_use(path: str, leaf: str | None) -> bool:
    return bool(_LAST_USE.search(path) and leaf and (leaf == "<time>" or TIME.fullmatch(leaf)))


def _is_transition(fact: Fact) -> bool:
    """Tell whether a row records a change, by a pair of columns such as old_status and new_status."""
    paths = {path for path, _ in fact.values}
    return any(f"new{it.removeprefix('old')}" in paths for it in paths if it.startswith("old"))


def _tells_a_change_again(difference: Difference) -> bool:
    """Return whether a row's only difference is a value in a "new status" column that was expected to be empty.

    Differences in caption columns are ignored.
    """
    wanted = dict(difference.wanted.values) if difference.wanted else {}
    paths = [it for it in difference.paths if not _CAPTION.fullmatch(it)]
    return bool(paths) and all(_NEW_STATUS.fullmatch(it) and wanted.get(it) is None for it in paths)


def _call(fact: Fact) -> tuple[str, ...]:
    """Return the stub, the method and the path of a call, without ids."""
    return fact.table, re.sub(r"(?<=/)[^/?]*\d[^/?]*|\?.*", "", fact.change.key)
