"""Judges one action under a fault by four rules, named "acknowledged", "refused", "atomic" and "alive"."""

from __future__ import annotations

import time
from collections.abc import Sequence

from crosswind.harness.explore.judgement.actions import Answer, Reply
from crosswind.harness.explore.judgement.bench import Bench
from crosswind.harness.explore.judgement.comparison import Match, is_used_token
from crosswind.harness.explore.judgement.learning import Expected
from crosswind.harness.explore.judgement.replies import admits_failure, answered
from crosswind.harness.explore.state import Difference, State, differences
from crosswind.reports.exploration.finding import Finding, Row, Rule
from crosswind.reports.exploration.result import Point

# How long a program may wait before it repeats a write whose reply it has lost.
_BACKOFF_S = 1.2
# A fault ends one connection, and a restart all of a pool. An application is broken if more runs fail, and for so long.
_FEW_FAILURES, _MOST_FAILURES, _RECOVER_S = 3, 20, 5.0
_MOST_ROWS = 20


def rows_of(found: Sequence[Difference]) -> list[Row]:
    return [Row(str(it), *it.rows()) for it in found[:_MOST_ROWS]]


def clause(found: Sequence[Difference]) -> str:
    """Describe the differences in a short phrase, such as "`charges` has the row twice"."""
    said = [*{it.table: str(it) for it in reversed(found)}.values()][::-1]
    more = len(said) - 2
    return f"{said[0]}, {said[1]}, and {more} more differ" if more > 0 else " and ".join(said)


def tables_of(found: Sequence[Difference]) -> list[str]:
    return sorted({it.table for it in found})


class UnderFault:
    """Judges one trial with a fault. excused: a sentence for each difference that was ignored"""

    def __init__(self, bench: Bench, expected: Expected, point: Point) -> None:
        self._bench, self._expected, self._point = bench, expected, point
        self._comparison, self._action = expected.comparison, expected.case.actions[0]
        self._once, self._twice = expected.alone[0], expected.serial[0]
        self._name, self._after = self._action.name, f"after {point}"
        self.excused: list[str] = []

    def judge(self, reply: Reply, *, may_repeat: bool) -> Finding | None:
        """Judge the reply and the stores' state. may_repeat: whether the fault hit a background write"""
        if reply.answer is Answer.NONE:
            return self.not_alive("no-answer", f"{self._name} never answers {self._after}")
        is_success = not admits_failure(reply, self._once.replies[0]) and not self._is_second_reply(reply)
        linger_s = (self._bench.rules.within_s or _BACKOFF_S) if may_repeat else 0.0
        state = self._settle([self._once.state], linger_s, may_be_undone=not is_success)
        done = self._match(state, self._once.state)
        if not done.differences:
            # A call that was lost on its way to a stub may be cancelled to be safe, and then be made again.
            undoing = self._comparison.undone(state, self._once.state)
            if undone := [it for it in undoing if not it.table.startswith(f"{self._point.target}:")]:
                said = f"its work stays although it has taken it back: {clause(undone)}"
                return self._finding(
                    Rule.ATOMIC, f"{self._name} {answered(reply)} {self._after}; {said}", undone
                )
            if undoing:
                self.excused.append(
                    f"{self._name} can keep its work and call {self._point.target} to take it back;"
                    " that is right only if the call that the fault hit had no effect"
                )
            return None if is_success else self._refused(reply, state)
        if is_success:
            is_doubled = any(it.kind in ("doubled", "extra") for it in done.differences)
            is_twice = not is_doubled and not self._comparison.match(state, self._twice.state).differences
            is_missing = any(it.kind == "missing" for it in done.differences)
            kind = "missing" if is_missing else "doubled" if is_doubled or is_twice else "different"
            said = clause(done.differences) + (" as if it had run twice" if is_twice else "")
            sentence = f"{self._name} {answered(reply)}, but {said}, {self._after}"
            return self._finding(Rule.ACKNOWLEDGED, sentence, done.differences, kind)
        return self._atomic(reply, state) if self._comparison.view(state) else None

    def _is_second_reply(self, reply: Reply) -> bool:
        """Return whether `reply` rejects a duplicate request, for example with "taken".

        It is compared with the reply that the action got when it was run a second time without faults.
        """
        first, second = self._twice.replies
        is_like = [not self._expected.reply_differences(self._name, reply, it) for it in (first, second)]
        return (
            is_like == [False, True]
            and not self._comparison.match(self._twice.state, self._once.state).differences
        )

    def _refused(self, reply: Reply, state: State) -> Finding | None:
        if reply.answer is Answer.SUCCESS:
            self.excused.append(
                f"{self._name} can do its work and answer with the text of a failure or a repetition"
            )
        if reply.answer is not Answer.REFUSAL or not (done := self._match(state, ()).differences):
            return None
        if any(it in self._point.label for it in self._comparison.sessions):
            self.excused.append(
                f"{self._name} {answered(reply)} when its work was done, and its session not saved"
            )
            return None
        tables = ", ".join(f"`{it}`" for it in tables_of(done))
        sentence = f"{self._name} {answered(reply)}, but its work in {tables} is done, {self._after}"
        return self._finding(Rule.REFUSED, sentence, done)

    def _atomic(self, reply: Reply, state: State) -> Finding | None:
        """Retry the action as a user would, and judge the state that remains."""
        ends, name = [self._once.state, self._twice.state], self._name
        if self._is_scripts_own(state):
            return None
        left = self._comparison.view(state)
        lasting = self._comparison.view(self._once.state)
        again = self._retry()
        is_refused = admits_failure(again, self._once.replies[0]) or self._is_second_reply(again)
        locks = [it for it in left if it.change.expires and it not in lasting and it.kind == "insert"]
        if is_refused and locks:
            self.excused.append(
                f"{name} can leave `{locks[0].table}` behind, and is refused until that expires"
            )
            self._bench.stores.expire({it.table for it in locks})
            again = self._retry()
        retried = self._settle(ends, 0.0, may_be_undone=False)
        matches = [self._comparison.match(retried, it) for it in ends]
        if healed := next((it for it in matches if not it.differences), None):
            self.excused += healed.excused
            if half := self._comparison.match(state, ()).differences:
                tables = ", ".join(f"`{it}`" for it in tables_of(half))
                self.excused.append(f"{name} can fail with only {tables} changed; a retry completes the work")
            return None
        if is_used_token(left):
            self.excused.append(
                f"{name} can use up its token and then fail, so that the user needs a new one"
            )
            return None
        # Two runs may double the work, so the nearer of the two ends shows what has gone wrong.
        found = min((it.differences for it in matches), key=len)
        if not self._comparison.match(state, ()).differences:  # only an excused row can be in the way
            found = differences(self._comparison.view(retried), lasting)
        sentence = f"{name} {answered(reply)} {self._after}; its retry {answered(again)}, and {clause(found)}"
        return self._finding(Rule.ATOMIC, sentence, found)

    def _retry(self) -> Reply:
        left = self._comparison.view(self._bench.read())
        # After a restart, each connection of a pool may fail once.
        for _ in range(_MOST_FAILURES if self._point.fault == "restart" else 2):
            again = self._bench.perform(self._action)
            if again.answer is not Answer.ERROR or self._comparison.view(self._bench.read()) != left:
                break
        return again

    def _is_scripts_own(self, state: State) -> bool:
        """Tell whether the action's own requests explain a state, so that the application is not to blame.

        An action may retry by itself, and an action with several requests may stop before its last one.
        """
        calls, usual = self._bench.calls(), self._once.calls
        if len(calls) > len(usual) and not self._comparison.match(state, self._twice.state).differences:
            self.excused.append(f"{self._name} retries by itself, and its work is then done twice")
            return True
        if any(not self._comparison.match(state, it).differences for it in self._expected.between_calls):
            self.excused.append(
                f"{self._name} can end between two of its requests, and leave the work of the first"
            )
            return True
        return False

    def stays_alive(self, runs: int, *, is_known_to_break: bool) -> Finding | None:
        """Check that the application still works after a fault. Return a finding if it does not.

        The action is repeated without faults until it succeeds `runs` times in a row, or fails too often.
        """
        failures, streak, first_s = 0, 0, 0.0
        most = _MOST_FAILURES if any(it.fault == "restart" for it in self._point.faults) else _FEW_FAILURES
        while streak < runs:
            if not (problem := self._problem()):
                streak += 1
                continue
            failures, streak, runs = failures + 1, 0, max(runs, 10)
            first_s = first_s or time.monotonic()
            is_lasting = time.monotonic() - first_s >= _RECOVER_S and failures > 1
            if is_known_to_break or (is_lasting and (failures > most or not problem[2])):
                finding = self.not_alive(
                    "", f"{self._after}, {self._name} keeps failing without a fault: {problem[0]}"
                )
                finding.rows = rows_of(problem[1])
                return finding
            time.sleep(_RECOVER_S / _MOST_FAILURES * problem[2])
        if failures:
            self.excused.append(
                f"after a fault on {self._point.link}, later requests can fail before they work again"
            )
        return None

    def _problem(self) -> tuple[str, list[Difference], bool] | None:
        """Reset the stores, run the action without a fault, and return None if it works.

        Otherwise return a description, the rows that differ, and whether the failure showed without any waiting.
        """
        bench, usual = self._bench, self._once.replies[0]
        bench.reset(self._expected.case.start, restarts=False)
        reply = bench.perform(self._action)
        if bench.rules.restart:  # the roles remember the run before, so only an error tells something
            bench.settle(lambda _: bench.pause_s, bench.within_s)
            if reply.answer in (Answer.SUCCESS, Answer.REFUSAL, self._twice.replies[1].answer):
                return None
        if admits_failure(reply, usual):
            return f"it {answered(reply)}", [], reply.answer is not Answer.NONE
        state = self._settle([self._once.state], 0.0, may_be_undone=False)
        found = self._comparison.match(state, self._once.state).differences
        return (f"it {answered(reply)}, but {clause(found)}", found, False) if found else None

    def not_alive(self, kind: str, sentence: str) -> Finding:
        return Finding(Rule.ALIVE, self._point.faults[-1].link.replace(" ", ""), sentence, kind=kind)

    def _settle(self, ends: Sequence[State], linger_s: float, *, may_be_undone: bool) -> State:
        bench = self._bench

        def patience(state: State) -> float | None:
            matches = [self._comparison.match(state, it) for it in ends]
            if any(it.is_exact for it in matches):
                return linger_s
            if may_be_undone and not self._comparison.view(state):
                return max(linger_s, bench.pause_s)
            return bench.quiet_s if self._expected.is_confirmed(matches[0]) else None

        return bench.settle(patience, bench.within_s)

    def _match(self, state: State, wanted: State) -> Match:
        match = self._comparison.match(state, wanted)
        self.excused += [] if match.differences else match.excused
        return match

    def _finding(self, rule: Rule, sentence: str, found: Sequence[Difference], kind: str = "") -> Finding:
        finding = Finding(rule, self._name, sentence, tables_of(found), kind, rows_of(found))
        if self._bench.is_late and any(it.kind in ("missing", "different") for it in found):
            finding.hint = (
                f"If a worker mends this later than after {self._bench.within_s:g} s, raise within_s."
            )
        return finding
