"""Checks that the final state and the replies of a race match those of running the actions one after another."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from crosswind.harness.explore.judgement import words
from crosswind.harness.explore.judgement.actions import Answer, Reply
from crosswind.harness.explore.judgement.bench import Bench
from crosswind.harness.explore.judgement.comparison import Match
from crosswind.harness.explore.judgement.findings import aliases, clause, finding_of, leading
from crosswind.harness.explore.judgement.learning import Expected
from crosswind.harness.explore.judgement.replies import answered, as_state
from crosswind.harness.explore.state import State, show
from crosswind.harness.explore.state.differences import column_names
from crosswind.harness.explore.state.masks import id_in, written
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.exploration.finding import Finding, Guess, Part, Row, Rule

_PLACES = (0, 1)


@dataclass(frozen=True, slots=True)
class _End:
    """One allowed outcome of a race. A reply of None means that the action failed and changed nothing."""

    replies: tuple[Reply | None, Reply | None]
    state: State


class Race:
    """Judges one order of a race. deadlock: its description, if any. excused: remarks on what the rules allow"""

    def __init__(
        self, bench: Bench, expected: Expected, replies: Sequence[Reply], deadlock: str = ""
    ) -> None:
        self._bench, self._expected, self._deadlock = bench, expected, deadlock
        self._replies = replies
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
        if any(it.answer is Answer.NONE for it in self._replies):
            finding = Finding(Rule.ALIVE, self._expected.case.name, f"{self._both()} within timeout_s")
            finding.aliases = aliases(finding, self._expected.case)
            return finding
        allowed = [it for it in (*self._serial, *self._aborted) if not self._misfits(it)]

        def patience(state: State) -> float | None:
            matches = [self._match(state, it) for it in allowed or self._serial]
            if any(it.is_exact for it in matches):
                return self._bench.pause_s
            return self._expected.patience_s(matches)

        state = self._bench.settle(patience, self._bench.within_s)
        ends = [
            (self._match(state, it), it) for it in (*self._serial, *self._aborted) if self._is_possible(it)
        ]
        match, end = min(
            ends, key=lambda it: (len(it[0].unexplained), len(self._misfits(it[1])), it[0].distance)
        )
        if match.differences:
            self._expected.suspected = [*match.differences]
        found = [
            self._of_state(state, match) if match.differences else None,
            self._of_replies(state, end) if self._misfits(end) else None,
            self._of_errors(end),
        ]
        if not (findings := sorted(filter(None, found), key=lambda it: bool(it.guess))):
            self.excused += self._notes(end)
            return self._expected.refusal_with_work()
        first, *others = findings
        for it in others:
            first.sentence += "" if it.rows else f"; {it.sentence}"
            first.parts, first.rows, first.hint = (
                first.parts + it.parts,
                first.rows + it.rows,
                first.hint or it.hint,
            )
        return first

    def _match(self, state: State, end: _End) -> Match:
        return self._expected.comparison.match(state, end.state, in_race=True)

    def _is_possible(self, end: _End) -> bool:
        """Tell whether an outcome has the work of each action that has succeeded."""
        return all(end.replies[at] or self._fits(None, at) for at in _PLACES)

    def _of_state(self, state: State, match: Match) -> Finding:
        for end in (*self._serial, *self._aborted) if match.suspects else ():
            misfits = self._misfits(end)
            admits = all(not end.replies[at] and self._admits_failure(at) for at in misfits)
            if admits and not (other := self._match(state, end)).suspects:
                text = f"the state also reads as sound, except that {clause(other.differences)}"
                match = match.guessing(
                    "a reply seems to report the failure" if misfits else text, is_by_name=True
                )
        writes = (it for run in self._expected.alone for it in run.messages if it.source != CLIENT)
        first = leading(match, (it.label for it in writes if it.side == "reply" and not it.harmless))
        sentence = f"{self._both()}, but {clause(first)}, unlike in any serial order"
        finding = finding_of(Rule.SERIAL, self._expected.case, sentence, match, first, replies=self._replies)
        former = min((self._match(state, it).suspects for it in self._serial), key=len)
        finding.aliases += aliases(
            replace(finding, tables=[*{it.table for it in former}]), self._expected.case
        )
        return finding

    def _admits_failure(self, place: int) -> bool:
        return words.admits_failure(self._replies[place], self._usual[place])

    def _of_replies(self, state: State, end: _End) -> Finding:
        """Judge replies that do not fit the outcome which is nearest to the state."""
        expected, rows, paths, kind = self._expected, [], set[str](), "different"
        guess = "only the replies differ, and they may show the state of a moment later"
        for at in self._misfits(end):
            name, got, wanted = self._names[at], self._replies[at], end.replies[at]
            assert wanted
            differing = {path for it in expected.reply_differences(name, got, wanted) for path in it.paths}
            paths |= differing if got.status == wanted.status else {"status"}
            rows.append(Row(f"the reply of {'AB'[at]}, {name}", *self._shown(at, got, wanted, differing)))
            rest = expected.comparison.match(end.state, expected.alone[1 - at].state)
            writes = bool(expected.comparison.view(expected.alone[at].state))
            is_refused = wanted.answer is not Answer.SUCCESS
            # In the serial order this action comes too late and does nothing, but here it claims to have won.
            claims = writes and self._is_like(at, got, self._usual[at])
            if got.answer is Answer.REFUSAL:
                kind, guess = "refused", ""
            elif is_refused or (claims and not rest.unexplained and not got.is_prose):
                kind, guess = "both-won", ""
            elif claims and (words.admits_failure(wanted, got) if got.is_prose else not rest.suspects):
                guess = ""
        requests = [
            " ".join([name, *it.calls[-1:]]) for name, it in zip(self._names, expected.alone, strict=True)
        ]
        if kind == "both-won" and self._name_one_row(state):
            guess = "both replies name the one new row"
        elif kind == "both-won" and words.only_delete(requests, [*expected.comparison.view(state)]):
            guess = "both seem to delete, and the row is gone either way"
        tables = ", ".join(f"`{it}`" for it in expected.changes[:3])
        sentence = f"{self._both()}, but no serial order gives these replies with this state of {tables}"
        finding = self._finding(sentence, "replies", rows)
        columns = tuple(column_names(paths)) if kind == "different" else ()
        why = Guess(guess, is_by_name=True, is_general=False) if guess else None
        finding.parts = [
            Part(finding.name, f"replies:{kind}", "no serial order gives the replies", columns, why)
        ]
        return finding

    def _name_one_row(self, state: State) -> bool:
        """Tell whether both replies hold the generated id of the same new row."""
        masks, (first, second) = self._expected.comparison.masks, self._replies
        [fact] = masks.view(as_state(self._names[0], first))
        ids = {
            id_in(leaf) for path, leaf in written(fact.change)[1].items() if leaf and masks.varies(fact, path)
        }
        others = {id_in(it) for it in written(as_state("", second)[0])[1].values() if it}
        return any(id_in(it.key) in ids & others for it in state if not it.old)

    def _of_errors(self, end: _End) -> Finding | None:
        """Judge a 5xx or a deadlock. A request may give way if it says so, and leaves nothing."""
        messages = [it for it in self._bench.traffic.messages if it.side == "reply"]
        may_retry = any(it.source == CLIENT and it.note == "Retry-After" for it in messages)
        is_handled = is_broken = False
        for at, reply in enumerate(self._replies):
            if reply.answer is Answer.REFUSAL or (
                reply.status == "503" and may_retry and self._left_nothing(end, at)
            ):
                is_handled = True
            elif reply.answer is Answer.ERROR and reply.status.startswith(("5", "with a broken")):
                usual = (it.replies[at] for it in self._serial)
                is_broken |= not any(it and it.status == reply.status for it in usual)
        if not (is_broken or (self._deadlock and not is_handled)):
            return None
        errors = [
            f"{it.server_error} at {it.label.partition(' -> ')[0]}" for it in messages if it.server_error
        ]
        cause = self._deadlock or "".join(errors[:1])
        sentence = f"{self._both()}, unlike in any serial order" + (f": {cause}" if cause else "")
        finding = self._finding(sentence, "deadlock" if self._deadlock else "error", [])
        finding.hint = "Retry the work, or answer 409, or 503 with Retry-After."
        return finding

    def _left_nothing(self, end: _End, place: int) -> bool:
        return (
            not end.replies[place] or not self._match(self._expected.alone[1 - place].state, end).unexplained
        )

    def _finding(self, sentence: str, what: str, rows: list[Row]) -> Finding:
        finding = Finding(Rule.SERIAL, self._expected.case.name, sentence, [what], rows=rows)
        finding.aliases = aliases(finding, self._expected.case)
        return finding

    def _misfits(self, end: _End) -> list[int]:
        return [at for at in _PLACES if not self._fits(end.replies[at], at)]

    def _fits(self, wanted: Reply | None, place: int) -> bool:
        """Tell whether an action's reply is consistent with an expected one. An error is consistent with all."""
        reply = self._replies[place]
        if wanted is None:
            # A refusal may have work of its own, as when it counts a failed login.
            usual = self._usual[place]
            return reply.answer is not Answer.SUCCESS and (reply.answer, reply.status) != (
                usual.answer,
                usual.status,
            )
        if reply.answer is Answer.ERROR or reply.answer is wanted.answer is Answer.REFUSAL:
            return True
        # A page shows much that varies. It is wrong only if it is the page of a first request, and should not be.
        is_other_page = reply.is_prose and not self._is_like(place, reply, self._usual[place])
        return self._is_like(place, reply, wanted) or (is_other_page and reply.status == wanted.status)

    def _is_like(self, place: int, reply: Reply, other: Reply) -> bool:
        is_same = (reply.answer, reply.status) == (other.answer, other.status)
        return is_same and not self._expected.reply_differences(self._names[place], reply, other)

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

    def _both(self) -> str:
        (a, b), (first, second) = self._names, map(answered, self._replies)
        who = f"two concurrent runs of {a}" if a == b else f"{a} and a concurrent {b}"
        return f"{who} both {first}" if first == second else f"of {who}, one {first} and one {second}"

    def _shown(self, place: int, got: Reply, wanted: Reply, first: Collection[str]) -> list[str]:
        """Return a line for each of two replies. A page may hold anything, so its text is left out."""
        a, b = (
            self._expected.comparison.masks.fact(*as_state(self._names[place], it)) for it in (got, wanted)
        )
        assert a
        assert b
        pages = "a page", "another page"
        return [
            f"{answered(reply)}, {page if reply.is_prose else show(own, first, other).removeprefix('insert ')}"
            for reply, own, other, page in zip((got, wanted), (a, b), (b, a), pages, strict=True)
        ]
