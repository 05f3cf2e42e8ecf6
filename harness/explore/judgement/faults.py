"""Judges one action under a fault by four rules, named "acknowledged", "refused", "atomic" and "alive"."""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import replace

from crosswind.harness.explore.judgement import words
from crosswind.harness.explore.judgement.actions import Answer, Reply
from crosswind.harness.explore.judgement.bench import Bench, Run
from crosswind.harness.explore.judgement.comparison import Match, call_of
from crosswind.harness.explore.judgement.findings import aliases, clause, finding_of, leading, rows_of
from crosswind.harness.explore.judgement.late_work import Routine, watch
from crosswind.harness.explore.judgement.learning import Expected
from crosswind.harness.explore.judgement.rate_limits import is_raised_counter
from crosswind.harness.explore.judgement.recovery import TIMERS_PENDING, Spoiled, Step
from crosswind.harness.explore.judgement.repairs import Repairs
from crosswind.harness.explore.judgement.replies import answered
from crosswind.harness.explore.state import Change, Difference, State, differences
from crosswind.harness.explore.state.differences import column_names
from crosswind.harness.explore.state.masks import seconds_of, written
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.exploration.finding import Finding, Guess, Rule
from crosswind.reports.exploration.result import Point

# How long a program may wait before it repeats a write whose reply it has lost.
_BACKOFF_S = 1.2
# A fault ends one connection, and a restart all of a pool. An application is broken if more runs fail.
_FEW_FAILURES, _MOST_FAILURES = 3, 20
# A time that lies further ahead is rather an expiry, or the present in another time zone, than that of a retry.
_LATEST_RETRY_S = 3000
_AS_TWO_RUNS = "the retry repeats work that the failed request has left, but two whole runs end the same way"
_REPEAT_NOT_JUDGED = (
    "a request can fail with all its work done; whether a retry repeats that work"
    " is judged only if the fault hit a stub or a mail server"
)


class UnderFault:
    """Judges one trial with a fault.

    excused: remarks on what the rules allow
    is_replay: whether the trial belongs to a shared watch, so that the timers of earlier trials must stay
    """

    def __init__(
        self,
        bench: Bench,
        expected: Expected,
        point: Point,
        repairs: Repairs | None = None,
        *,
        is_replay: bool = False,
    ) -> None:
        self._repairs = repairs or Repairs(watch_s=0.0)
        self._is_replay = is_replay
        self._bench, self._expected, self._point = bench, expected, point
        self._comparison, self._action = expected.comparison, expected.case.actions[0]
        self._once = expected.alone[0]
        self._name, self._after = self._action.name, f"after {point}"
        self.excused: list[str] = []
        # When a wait saw each number of repeats of a background write.
        self._repeats: dict[int, float] = {}
        # After a watch: the changes that it has seen, and the late work that needs no fault.
        self.late_changes: list[Difference] = []
        self._routine = Routine()

    @property
    def hits_provider(self) -> bool:
        """Tell whether a fault is aimed at a call to a stub or a mail server."""
        return any(it.target in self._bench.providers for it in self._point.faults)

    def judge(self, reply: Reply, *, may_repeat: bool) -> Finding | None:
        """Judge the reply and the stores' state. may_repeat: whether the fault hit a background write"""
        if reply.answer is Answer.NONE:
            return self.not_alive("no-answer", f"{self._name} never answers {self._after}")
        is_success = reply.answer is Answer.SUCCESS
        linger_s = (self._bench.rules.within_s or _BACKOFF_S) if may_repeat else 0.0
        state = self._settle([self._once.state], linger_s, may_be_undone=not is_success)
        if not is_success:
            return self._without_success(reply, state)
        state = self._after_repair(state, self._once.state)
        done = self._match(state, self._once.state)
        return self._acknowledged(reply, state, done) if done.differences else None

    def _without_success(self, reply: Reply, state: State) -> Finding | None:
        """Judge the state after an error or a refusal."""
        if not self._comparison.view(state):
            return None
        done = self._match(state, self._once.state)
        is_done = all(it.kind == "doubled" for it in done.unexplained)
        is_taken_back = any(map(self._comparison.is_unusual, done.differences)) and all(
            it.store == "stub" for it in self._once.state
        )
        is_refused = reply.answer is Answer.REFUSAL and is_done and not is_taken_back
        if is_refused and self._refused(reply, state, done):
            state = self._after_repair(state, ())
            if not self._comparison.view(state):
                return None
            done = self._match(state, self._once.state)
            if finding := self._refused(reply, state, done):
                return finding
        if done.differences:
            return self._atomic(reply, state, done)
        return self._failed_with_all_work(reply, state, done)

    def _after_repair(self, state: State, wanted: State) -> State:
        """Return the state to judge, after a wait if the application may still repair it. Raises Spoiled."""
        if not self._repairs.awaited(self._match(state, wanted)):
            return state
        # A timer of an earlier trial could make the repair, and so hide a bug of this one.
        if self._bench.recovery.successes.current() and not self._is_replay:
            raise Spoiled(TIMERS_PENDING)
        state, repaired = self._repairs.wait(self._bench, state, lambda later: self._match(later, wanted))
        for table in sorted(repaired):
            self.excused.append(
                f"{self._name} can leave `{table}` wrong after a fault;"
                " the application repairs that by itself within late_watch_s"
            )
        return state

    def _failed_with_all_work(self, reply: Reply, state: State, done: Match) -> Finding | None:
        """Judge a request that has not succeeded, although the state is that of a whole run."""
        if self._once.replies[0].answer is not Answer.SUCCESS:
            return self._expected.refusal_with_work()
        if self.hits_provider:
            return self._atomic(reply, state, done)
        # Any request without a key repeats its work after the lost reply of a COMMIT, so nearly all would show.
        self.excused.append(_REPEAT_NOT_JUDGED)
        return None

    def judge_after_watch(self, reply: Reply, seconds: float, routine: Routine) -> Finding | None:
        """Leave the application alone after its reply, and judge the state that its late work has left.

        A failed request is retried only after the watch, because a retry may cancel its timer.
        """
        self.late_changes = watch(self._bench, seconds).changes
        self._routine = routine
        if reply.answer is Answer.SUCCESS:
            state = self._bench.read()
            done = self._match(state, self._once.state)
            finding = self._acknowledged(reply, state, done) if done.differences else None
        else:
            finding = self.judge(reply, may_repeat=False)
        if finding and any(it.table in finding.tables for it in self.late_changes):
            finding.hint = f"This came late, within {seconds:g} s after the reply. Look for a timer."
        return finding

    def unusual_reply(self, reply: Reply) -> str | None:
        """Describe a reply that runs without faults do not give. Its text counts only if theirs never varies."""
        usual_texts = {run.replies[0].text for run in self._expected.runs_of([self._action])}
        has_other_text = len(usual_texts) == 1 and reply.text not in usual_texts
        if has_other_text or answered(reply) != answered(self._once.replies[0]):
            return answered(reply)
        return None

    def is_still_owed(self, reply: Reply, finding: Finding | None) -> bool:
        """Tell whether a reply has only promised the work, which is not done yet, and no time was set for that."""
        if reply.status != "202" or self._bench.rules.within_s or not finding or finding.kind == "doubled":
            return False
        return not self._expected.was_hurried

    def leftovers(self, state: State) -> frozenset[str]:
        """Return the kinds of changes that a run without faults lacks, also in ignored tables. Any may be a job."""
        view = self._comparison.masks.view
        return frozenset(
            f"{it.table}:{it.effect}"
            for it in differences(view(state), view(self._once.state))
            if it.got and it.fact.change.store not in ("stub", "smtp")
            if not (it.is_renewal or self._bench.timed.hides(it))
        )

    def _acknowledged(self, reply: Reply, state: State, done: Match) -> Finding:
        kinds = {it.kind for it in done.unexplained or done.differences}
        is_twice = (
            kinds == {"different"}
            and bool(done.unexplained)
            and any(not self._match(state, it.state).unexplained for it in self._expected.serial[:1])
        )

        def kind_of(kinds: set[str]) -> str:
            is_doubled = is_twice or kinds & {"doubled", "extra"}
            return "missing" if "missing" in kinds else "doubled" if is_doubled else "different"

        admits = words.admits_failure(reply, self._once.replies[0])
        is_half = admits and self._match(state, ()).suspects
        retried = self._atomic(reply, state, done) if is_half else None
        if admits and (not retried or retried.guess):
            done = done.guessing("the text of the reply seems to report the failure", is_by_name=True)
        end = f"{' as if it had run twice' if is_twice else ''}, {self._after}"
        finding = self._finding(Rule.ACKNOWLEDGED, f"{answered(reply)}, but", done, end, kind_of({*kinds}))
        former = replace(finding, kind=kind_of({it.kind for it in done.suspects}))
        if done.doubted:
            former = replace(finding, rule=Rule.ATOMIC, kind="")
        finding.aliases += aliases(former, self._expected.case) + (retried.aliases if retried else [])
        return finding

    def _refused(self, reply: Reply, state: State, done: Match) -> Finding | None:
        if self._once.replies[0].answer is Answer.REFUSAL:
            return None
        work = self._match(state, ())
        if not work.unexplained:
            return None
        # What is missing from the work looks harmless. If the fault hit just that, it may explain the refusal.
        if any(it.table in self._point.label and it.kind == "missing" for it in done.differences):
            work = work.guessing("the request may only have been unable to save its session")
        first = leading(work, [self._point.label])
        tables = ", ".join(dict.fromkeys(f"`{it.table}`" for it in first))
        sentence = f"{self._name} {answered(reply)}, but its work in {tables} is done, {self._after}"
        return finding_of(Rule.REFUSED, self._expected.case, sentence, work, first)

    def _atomic(self, reply: Reply, state: State, done: Match) -> Finding | None:
        """Retry the action as a user would, and judge the state that remains."""
        name, failed = self._name, f"{answered(reply)} {self._after}"
        ends = [it.state for it in (self._once, *self._expected.serial[:1])]
        if len(self._bench.calls()) > len(self._once.calls) and not self._match(state, ends[-1]).unexplained:
            return self._own_retry(failed, done)
        stops = [self._match(state, it) for it in self._expected.between_calls]
        if any(not it.differences for it in stops):
            self.excused.append(
                f"{name} can end between two of its requests, and leave the work of the first"
            )
            return None
        left, lasting = self._comparison.view(state), self._comparison.view(self._once.state)
        again = self._retry()
        locks = {it.table for it in left if it.change.expires and it not in lasting and it.kind == "insert"}
        if locks and again.answer is not Answer.SUCCESS:
            self.excused.append(f"{name} can leave `{min(locks)}` behind, and is refused until that expires")
            self._bench.stores.expire(locks)
            again = self._retry()
        retried = self._settle(ends, 0.0, may_be_undone=False)
        nearest_end = min(ends, key=lambda end: self._match(retried, end).distance)
        retried = self._after_repair(retried, nearest_end)
        # Two runs may double the work, so the nearer of the two ends shows what has gone wrong.
        matches = sorted((self._match_retried(retried, it) for it in ends), key=lambda it: it.distance)
        found = matches[0]
        was_complete = all(it.is_renewal for it in done.differences)
        judges_repeats = self.hits_provider or not was_complete
        if judges_repeats and not found.suspects:
            found = self._with_repeated_work(found, state, retried)
        if was_complete and not found.differences:
            harmless = f"{name} can fail with all its work done; a retry does not repeat it"
            self.excused.append(harmless if judges_repeats else _REPEAT_NOT_JUDGED)
            return None
        if not found.differences:
            tables = ", ".join(sorted({f"`{it.table}`" for it in left}))
            self.excused.append(f"{name} can fail with only {tables} changed; a retry completes the work")
            return None
        undone = Counter(it.table for it in done.differences if self._undoes(it) for _ in range(it.count))
        for it in found.suspects:
            # The failed request has made this call once, and our own retry has made it again.
            if it.is_surplus and it.wanted and it not in done.differences and it.count <= undone[it.table]:
                found.differences[it] = Guess(
                    "the failed request seems to have taken its call back", True, False
                )
        other = next((it for it in (*matches, *stops) if found.suspects and not it.suspects), None)
        if other:
            text = f"the state also reads as sound, except that {clause(other.differences)}"
            found = found.guessing(text, is_by_name=True)
        elif locks and again.answer is Answer.SUCCESS and words.admits_failure(again, self._once.replies[0]):
            found = found.guessing("the retry seems to be refused until a lock expires", is_by_name=True)
        elif all(it.kind == "touch" or words.uses_up_token(it) for it in left) and any(
            map(words.uses_up_token, left)
        ):
            found = found.guessing("the user may only need a new token", is_by_name=True)
        finding = self._finding(Rule.ATOMIC, f"{failed}; its retry {answered(again)}, and", found)
        finding.rows += rows_of(other.differences) if other else []
        former = min((it.suspects for it in matches), key=len)
        finding.aliases += aliases(
            replace(finding, tables=[*{it.table for it in former}]), self._expected.case
        )
        return finding

    def _match_retried(self, retried: State, wanted: State) -> Match:
        """Compare the state after a retry with another one. A rate limit may have counted both attempts."""
        match = self._match(retried, wanted)
        for difference in list(match.differences):
            if is_raised_counter(difference) and self._expected.holds_rate_limit(difference.table):
                del match.differences[difference]
                self.excused.append(
                    f"`{difference.table}` may count a retry, since it is a rate limit:"
                    " with a high count the request answers 429, and is counted too"
                )
        return match

    def _with_repeated_work(self, nearest: Match, failed: State, retried: State) -> Match:
        """Add the work that a failed request has left, and that its retry has done again.

        The result can equal that of two runs, but the user has seen only one success.
        """
        beyond_one_run = self._match_retried(retried, self._once.state).guessing(_AS_TWO_RUNS)
        skipped_tables = {it.table for it in nearest.differences if not it.is_renewal}
        skipped_tables |= self._tables_of_finished_requests(failed)
        repeated = {
            difference: guess
            for difference, guess in beyond_one_run.differences.items()
            if not difference.is_renewal and difference.table not in skipped_tables
        }
        return Match(repeated | nearest.differences)

    def _tables_of_finished_requests(self, failed: State) -> set[str]:
        """Return the tables that only the action's earlier requests have changed.

        Our retry sends these requests again, while a user would repeat only the one that has failed.
        """
        tables: set[str] = set()
        for stop in self._expected.between_calls:
            since_stop = self._match(failed, stop).differences
            if all(it.kind in ("extra", "doubled") or it.is_renewal for it in since_stop):
                tables |= {it.table for it in self._comparison.view(stop)} - {it.table for it in since_stop}
        return tables

    def _own_retry(self, failed: str, done: Match) -> Finding:
        """Judge an action that has retried by itself, and has left the work of two runs."""
        requests = (it for it in self._bench.traffic.messages if (it.source, it.side) == (CLIENT, "request"))
        keys = Counter((it.label, it.note) for it in requests if it.note.startswith("idempotency key"))
        if max(keys.values(), default=0) > 1:
            return self._finding(
                Rule.ATOMIC, f"{failed}; it retried with the same idempotency key, and", done
            )
        done = done.guessing("without an idempotency key, the application may be unable to recognise a retry")
        return self._finding(Rule.ATOMIC, f"{failed}; it retried by itself, and", done, kind="retried")

    def _retry(self) -> Reply:
        left = self._comparison.view(self._bench.read())
        # After a restart, each connection of a pool may fail once.
        for _ in range(_MOST_FAILURES if self._point.fault == "restart" else 2):
            again = self._bench.perform(self._action)
            if again.answer is not Answer.ERROR or self._comparison.view(self._bench.read()) != left:
                break
        return again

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
            is_lasting = time.monotonic() - first_s >= self._bench.recover_s and failures > 1
            if is_known_to_break or (is_lasting and (failures > most or not problem[2])):
                finding = self.not_alive(
                    "", f"{self._after}, {self._name} keeps failing without a fault: {problem[0]}"
                )
                finding.rows = rows_of(problem[1])
                return finding
            time.sleep(self._bench.recover_s / _MOST_FAILURES * problem[2])
        if failures:
            self.excused.append(
                f"after a fault on {self._point.link}, later requests can fail before they work again"
            )
        return None

    def _problem(self) -> tuple[str, list[Difference], bool] | None:
        """Reset the stores, run the action without a fault, and return None if it works.

        Otherwise return a description, the rows that differ, and whether the failure showed without any waiting.
        """
        bench = self._bench
        bench.reset(self._expected.case.start, restarts=False)
        reply = bench.perform(self._action)
        if bench.restarted:  # the roles remember the run before, so only an error tells something
            bench.settle(lambda _: bench.pause_s, bench.within_s)
            if reply.answer in (Answer.SUCCESS, Answer.REFUSAL) or any(
                it.replies[1].answer is reply.answer for it in self._expected.serial
            ):
                return None
        if reply.answer is not self._once.replies[0].answer:
            self._expect_no_wear(Run((reply,), ()))
            return f"it {answered(reply)}", [], reply.answer is not Answer.NONE
        state = self._settle([self._once.state], 0.0, may_be_undone=False)
        match = self._comparison.match(state, self._once.state)
        # Chance or a timer may add work. What a broken application adds comes with work that it lacks.
        if found := [it for it in match.unexplained if it.kind != "extra"]:
            self._expect_no_wear(Run((reply,), state))
            return f"it {answered(reply)}, but {clause(found)}", found, not (state or bench.is_late)
        if match.differences:
            self.excused.append(f"in a run after a fault on {self._point.link}, {clause(match.differences)}")
        return None

    def _expect_no_wear(self, run: Run) -> None:
        """Raise Spoiled if a run has failed in a way that needs no fault, as when its token has expired."""
        recovery, controls = self._bench.recovery, self._expected.controls
        symptom = controls.symptom([self._action], run)
        is_refused = run.replies[0].status.startswith(("3", "4"))
        is_renewed = (
            is_refused and symptom not in recovery.cures and recovery.take(self._expected.case, Step.LOGIN)
        )
        if is_renewed and not controls.symptom([self._action], controls.run([self._action])):
            recovery.cured(symptom, Step.LOGIN)
        # A restart also cures what a fault has broken, which mostly shows as an error.
        is_curable = recovery.cures.get(symptom, Step.RESET) is not Step.RESET
        if symptom in recovery.worn or (
            is_curable and (is_refused or run.replies[0].answer is Answer.SUCCESS)
        ):
            raise Spoiled(symptom)

    def fails_early(self, symptom: str) -> Finding | None:
        """Return a finding if a symptom of wear lasts, and has come sooner after a restart than without the fault."""
        bench, expected, actions = self._bench, self._expected, [self._action]
        resets, until_s = bench.recovery.resets, time.monotonic() + bench.recover_s
        is_usual = resets >= expected.endurance.get(symptom, math.inf)
        if is_usual or bench.restarted or bench.recovery.cures.get(symptom) is not Step.RESTART:
            return None
        while time.monotonic() < until_s:
            if not expected.controls.symptom(actions, expected.controls.run(actions)):
                return None
            time.sleep(bench.recover_s / _MOST_FAILURES)
        bench.recovery.take(expected.case, Step.RESTART)
        is_wear = expected.wears_out(resets)
        bench.recovery.take(expected.case, Step.RESTART)
        sentence = f"{self._after}, {self._name} keeps failing without a fault: it {symptom}"
        return None if is_wear else self.not_alive("", sentence)

    def not_alive(self, kind: str, sentence: str) -> Finding:
        return Finding(Rule.ALIVE, self._point.faults[-1].link.replace(" ", ""), sentence, kind=kind)

    def _settle(self, ends: Sequence[State], linger_s: float, *, may_be_undone: bool) -> State:
        bench = self._bench

        def patience(state: State) -> float | None:
            if may_be_undone and not self._comparison.view(state):
                return max(linger_s, bench.pause_s)
            matches = [self._comparison.match(state, it) for it in ends]
            if any(it.is_exact for it in matches):
                return linger_s
            if bench.is_late:
                polls = {it.label for it in bench.idle}
                writes = Counter(it.label for it in bench.late_work() if it.label not in polls)
                writes -= Counter(it.label for it in self._once.messages)
                self._repeats.setdefault(max(writes.values(), default=0), time.monotonic())
            return self._expected.patience_s(matches) if len(self._repeats) < 3 else None

        self._repeats = {}
        return bench.settle(patience, bench.within_s)

    def _match(self, state: State, wanted: State) -> Match:
        """Compare two states. A refund or the like does not look harmless if the work stays, and was done only once."""
        match = self._comparison.match(state, wanted)
        match.differences = {
            it: guess for it, guess in match.differences.items() if not self._routine.changes.hides(it)
        }
        if wanted and not any(it.kind in ("doubled", "offset") for it in match.differences):
            # A call that was lost on its way to a stub may be cancelled to be safe, and then be made again.
            hit = f"{self._point.target}:"
            match.doubted = [
                it for it in match.differences if self._undoes(it) and not it.table.startswith(hit)
            ]
        return match

    def _undoes(self, difference: Difference) -> bool:
        name = call_of(difference.fact) or difference.table
        return self._comparison.is_unusual(difference) and bool(words.UNDOES.search(name))

    def _is_retrying(self, found: Sequence[Difference]) -> bool:
        """Tell whether a worker keeps repeating a write, or has stored a time for its next try."""
        times = [*self._repeats.values()]
        # A backoff doubles its pauses, give or take.
        if len(times) > 2 and time.monotonic() - times[-1] < max(1.0, 3 * (times[-1] - times[-2])):
            return True
        return bool(_due(it.got.change for it in found if it.got) - _due(self._once.state))

    def _finding(self, rule: Rule, start: str, match: Match, end: str = "", kind: str = "") -> Finding:
        first = leading(match, [self._point.label, *(it.label for it in self._once.messages)])
        self._expected.suspected = [*match.differences]
        sentence = f"{self._name} {start} {clause(first)}{end}"
        finding = finding_of(rule, self._expected.case, sentence, match, first, kind)
        kinds, wait = {it.kind for it in match.unexplained}, f"{self._bench.within_s:g} s"
        if match.doubted:
            finding.hint = "The work stays, although the application seems to have taken it back."
        if self._bench.is_late and kinds & {"missing", "different"}:
            finding.hint = f"If a worker mends this later than after {wait}, raise within_s."
            is_lacking = "missing" in kinds and "doubled" not in kinds
            if is_lacking and self._is_retrying([*match.differences]):
                finding.gap = (
                    f"a worker was still retrying after {wait}; raise within_s, or shorten its backoff"
                )
        return finding


def _due(changes: Iterable[Change]) -> set[tuple[str, str]]:
    """Return the tables and paths that have got a time in the near future."""
    return {
        (it.table, column_names([path])[0])
        for it in changes
        for path, leaf in written(it)[1].items()
        if 0 < (seconds_of(leaf) or 0) - time.time() < _LATEST_RETRY_S
    }
