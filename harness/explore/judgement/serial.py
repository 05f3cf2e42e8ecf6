"""Checks that the final state and the replies of a race match those of running the actions one after another."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from crosswind.harness.explore.judgement.actions import Answer, Reply
from crosswind.harness.explore.judgement.bench import Bench
from crosswind.harness.explore.judgement.faults import clause, rows_of, tables_of
from crosswind.harness.explore.judgement.learning import Expected, said
from crosswind.harness.explore.judgement.replies import admits_failure, answered
from crosswind.harness.explore.state import State, show
from crosswind.reports.exploration.finding import Finding, Row, Rule

_DELETES = re.compile(r"(?<![a-z])(delete|remove|destroy|discard|log_?out|unsubscribe)", re.IGNORECASE)
_FLAG = re.compile(r"delet|remov|activ|enabled|subscribed|visible|hidden|stat(us|e)|^is_", re.IGNORECASE)
_DURATION = re.compile(r"(took|elapsed|duration|latency|_ms)$", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class _End:
    """One allowed outcome of a race. A reply of None means that the action failed and changed nothing."""

    replies: tuple[Reply | None, Reply | None]
    state: State


class Race:
    """Judges one order of a race. excused: a sentence for each difference that was ignored"""

    def __init__(self, bench: Bench, expected: Expected, replies: Sequence[Reply]) -> None:
        self._bench, self._expected, self._replies = bench, expected, replies
        self._names = [it.name for it in expected.case.actions]
        self._usual = [it.replies[0] for it in expected.alone]
        (a, b), (ab, ba) = expected.alone, expected.serial
        self._serial = [
            _End((ab.replies[0], ab.replies[1]), ab.state),
            _End((ba.replies[1], ba.replies[0]), ba.state),
        ]
        self._aborted = [
            _End((a.replies[0], None), a.state),
            _End((None, b.replies[0]), b.state),
            _End((None, None), ()),
        ]
        self.excused: list[str] = []

    def judge(self) -> Finding | None:
        case, comparison = self._expected.case.name, self._expected.comparison
        if any(it.answer is Answer.NONE for it in self._replies):
            return Finding(Rule.ALIVE, case, f"{self._both()} within timeout_s")
        allowed = [
            it for it in (*self._serial, *self._aborted) if all(self._fits(it, place) for place in (0, 1))
        ]

        def patience(state: State) -> float | None:
            matches = [comparison.match(state, it.state, in_race=True) for it in allowed or self._serial]
            if any(it.is_exact for it in matches):
                return self._bench.pause_s
            return self._bench.quiet_s if any(map(self._expected.is_confirmed, matches)) else None

        state = self._bench.settle(patience, self._bench.within_s)
        matches = [(comparison.match(state, it.state, in_race=True), it) for it in allowed]
        for match, end in sorted(matches, key=lambda it: len(it[0].excused)):
            if not match.differences:
                self.excused += [*match.excused, *self._notes(end)]
                return None
        found, nearest = min(
            ((comparison.match(state, it.state, in_race=True).differences, it) for it in self._serial),
            key=lambda it: (len(it[0]), sum(not self._fits(it[1], place) for place in (0, 1))),
        )
        if not found and self._both_delete():
            self.excused.append(f"{case}: both can succeed, and the row is deleted either way")
            return None
        if found:
            sentence = f"{self._both()}, but {clause(found)}, unlike in any serial order"
            return Finding(Rule.SERIAL, case, sentence, tables_of(found), rows=rows_of(found))
        tables = ", ".join(f"`{it}`" for it in self._expected.changes[:3])
        sentence = f"{self._both()}, but no serial order gives these replies with this state of {tables}"
        rows = [
            Row(
                f"the reply of {'AB'[place]}, {self._names[place]}",
                self._shown(place, got),
                self._shown(place, wanted),
            )
            for place, (got, wanted) in enumerate(zip(self._replies, nearest.replies, strict=True))
            if wanted
        ]
        return Finding(
            Rule.SERIAL, case, sentence, ["replies"], rows=[it for it in rows if it.found != it.expected]
        )

    def _fits(self, end: _End, place: int) -> bool:
        """Tell whether an action's reply is consistent with a possible outcome of the race.

        An error reply is consistent with every outcome.
        """
        reply, wanted = self._replies[place], end.replies[place]
        if wanted is None:
            return admits_failure(reply, self._usual[place])
        if reply.answer is Answer.ERROR or reply.answer is wanted.answer is Answer.REFUSAL:
            return True
        if (reply.answer, reply.status) != (wanted.answer, wanted.status):
            return False
        if reply.is_prose:
            return admits_failure(reply, self._usual[place]) == admits_failure(wanted, self._usual[place])
        found = self._expected.reply_differences(self._names[place], reply, wanted)
        return all(it.paths and all(map(_DURATION.search, it.paths)) for it in found)

    def _notes(self, end: _End) -> list[str]:
        notes, case = [], self._expected.case.name
        for name, reply, wanted in zip(self._names, self._replies, end.replies, strict=True):
            if wanted is None or reply.answer is not wanted.answer:
                notes.append(
                    f"{case}: {name} {answered(reply)} as in no serial order, but the state is sound"
                )
            elif reply.is_prose and self._expected.reply_differences(name, reply, wanted):
                notes.append(f"{case}: the page of {name} can differ from that of a serial order")
        return notes

    def _both_delete(self) -> bool:
        """Tell whether both actions asked to delete something. Using a voucher or reducing a stock does not count."""
        view = self._expected.comparison.view(self._expected.alone[0].state)
        changes = [it for it in view if it.kind != "insert"]
        only_counts = bool(changes) and all(
            it.values
            and all((leaf or "")[-1:].isdigit() and not _FLAG.search(path) for path, leaf in it.values)
            for it in changes
        )
        return not only_counts and all(
            reply.answer is Answer.SUCCESS and _DELETES.search(" ".join([name, *run.calls[-1:]]))
            for name, reply, run in zip(self._names, self._replies, self._expected.alone, strict=True)
        )

    def _both(self) -> str:
        (a, b), (first, second) = self._names, map(answered, self._replies)
        who = f"two concurrent runs of {a}" if a == b else f"{a} and a concurrent {b}"
        return f"{who} both {first}" if first == second else f"of {who}, one {first} and one {second}"

    def _shown(self, place: int, reply: Reply) -> str:
        texts = (
            [] if reply.is_prose else self._expected.comparison.masks.view(said(self._names[place], reply))
        )
        return ", ".join([answered(reply), *(show(it).removeprefix("insert ") for it in texts)])
