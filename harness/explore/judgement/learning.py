"""Learns the expected results of a case by running it without faults."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import pairwise

from crosswind.checkers.verdict import Validity
from crosswind.harness.explore.judgement import words
from crosswind.harness.explore.judgement.actions import Action, Answer, Case, Reply
from crosswind.harness.explore.judgement.bench import Bench, Run
from crosswind.harness.explore.judgement.comparison import Comparison, Match
from crosswind.harness.explore.judgement.findings import clause, finding_of, leading
from crosswind.harness.explore.judgement.noise import of_files
from crosswind.harness.explore.judgement.replies import answered, http_calls, only_reads
from crosswind.harness.explore.state import Change, Difference, State, differences
from crosswind.harness.explore.state.differences import column_names
from crosswind.harness.explore.state.masks import written
from crosswind.harness.scripted import NoEffect
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.exploration.finding import Finding, Rule
from crosswind.reports.words import shorten

# The runs of each sequence of actions, by the actions and the identity of the snapshot that they start from.
Runs = dict[tuple[tuple[Action, ...], int], list[Run]]


class NotJudged(Exception):
    """A case cannot be judged. The message says why."""

    def __init__(self, message: str, validity: Validity = Validity.UNKNOWN) -> None:
        super().__init__(message)
        self.validity = validity


class Expected:
    """The expected results of a case, learned from runs without faults. Raises NotJudged.

    runs:   the runs made on this cluster, shared by all cases
    broken: the tables that are affected by this case's confirmed findings
    controlled: the names of the findings that have had a run without faults beside them
    """

    def __init__(self, bench: Bench, case: Case, runs: Runs) -> None:
        self._bench, self.case, self._runs = bench, case, runs
        self.comparison = Comparison(bench.rules, case.sessions)
        self.broken: set[str] = set()
        self.controlled: set[str] = set()
        first, last = case.actions[0], case.actions[-1]
        self._sequences = [[first, last], [last, first]]
        self._learned: dict[tuple[Action, ...], Sequence[Action]] = {}
        self._between: list[State] | None = None
        self._was_lacking = False
        for action in dict.fromkeys(case.actions):
            self._learn([action], 3)
        reply = self.alone[0].replies[0]
        # The name of a request that was refused in its recording ends with that status.
        is_recorded_so = reply.answer is Answer.REFUSAL and f" -> {reply.status}" in first.name
        if not (is_recorded_so or any(it.replies[0].answer is Answer.SUCCESS for it in self.alone)):
            said = (
                f": {shorten(reply.text.strip(), 200)}" if reply.text.strip() and not reply.is_prose else ""
            )
            raise NotJudged(f"{first.name} {answered(reply)} without any fault{said}")
        # Most trials with a fault end as one run does, or leave nothing, and never need the result of two runs.
        if len(case.actions) > 1 or bench.rules.restart or not self.comparison.view(self.alone[0].state):
            self._learn_serial()
        views = [self.comparison.view(self.runs_of(it)[-1].state) for it in self._learned.values()]
        self.changes = sorted({it.table for view in views for it in view})
        if not self.changes:
            unjudged = (
                f" that is judged ({'; '.join(self.comparison.unjudged)})" if self.comparison.unjudged else ""
            )
            raise NotJudged(
                f"{first.name} {answered(reply)}, but changes nothing{unjudged}", Validity.VACUOUS
            )

    @property
    def alone(self) -> list[Run]:
        """Return the result of each action by itself."""
        return [self.runs_of([it])[-1] for it in self.case.actions]

    @property
    def serial(self) -> list[Run]:
        """Return the result of each serial order. That of one action, run twice, may lack until `learn_again`."""
        if all(len(self.runs_of(it)) > 1 for it in self._sequences):
            self._learn_serial()
            return [self.runs_of(it)[-1] for it in self._sequences]
        self._was_lacking = True
        return []

    @property
    def between_calls(self) -> list[State]:
        """Return the states between the requests of the action. They may lack until `learn_again`."""
        self._was_lacking |= self._between is None and len(self.alone[0].calls) > 1
        return self._between or []

    def refusal_with_work(self) -> Finding | None:
        """Return a finding to review if the first action changes the stores although it is always refused."""
        action, run = self.case.actions[0], self.alone[0]
        if run.replies[0].answer is not Answer.REFUSAL or f" -> {run.replies[0].status}" not in action.name:
            return None
        work = self.comparison.match(run.state, ())
        first = leading(work, (it.label for it in run.messages))
        sentence = f"{action.name} is refused, but {clause(first)}, also without any fault"
        work = work.guessing("a refusal may write on purpose, as when it counts a failed login")
        return finding_of(Rule.REFUSED, Case((action,)), sentence, work, first) if first else None

    def _learn_serial(self) -> None:
        for actions in self._sequences:
            if tuple(actions) not in self._learned:
                self._learn(actions, 2)

    def _between_calls(self) -> Iterator[State]:
        """Yield the intermediate states of an action that sends several HTTP requests.

        For each request that follows a write, run the action with that request dropped, and yield the resulting state.
        """
        bench, counts, has_written = self._bench, Counter[str](), False
        for it in self.alone[0].messages:
            if (it.source, it.side) != (CLIENT, "request") or not http_calls([it.label]):
                continue
            counts[it.label] += 1
            if has_written:
                bench.reset(self.case.start)
                with (
                    suppress(NoEffect),
                    bench.app.fault(
                        "lose-request",
                        CLIENT,
                        it.target,
                        at=it.label,
                        exact=True,
                        nth=counts[it.label],
                        wait_s=0.1,
                    ),
                ):
                    bench.perform(self.case.actions[0])
                yield bench.settle(lambda _: bench.quiet_s)
            has_written |= not only_reads([it.label])

    def learn_again(self) -> bool:
        """Run the case once more without faults, and learn what a trial has lacked.

        Return whether the expectations have changed, so that the trial must be repeated.
        """
        bench = self._bench
        if of_files(bench.read()) and (
            bench.noise.at_rest() | bench.noise.at_start(lambda: bench.restart(bench.programs))
        ):
            bench.forget_muted(self._runs.values())
            return True
        if self._was_lacking:
            self._learn_serial()
            self._between, self._was_lacking = [*self._between_calls()], False
            return True
        before = self.comparison.extent()
        main = [it for it in self._learned.values() if len(it) == len(self.case.actions)]
        for actions in main:
            self._learn(actions, len(self.runs_of(actions)) + 1)
        # A time in whole seconds is renewed only once its second has passed, so the first runs may be outdated.
        is_outdated = any(
            it.got and not {*it.got.renewed} <= {*(it.wanted.renewed if it.wanted else ())}
            for runs in map(self.runs_of, main)
            for it in self.comparison.match(runs[-1].state, runs[-2].state).differences
        )
        for actions in [it for it in self._learned.values() if is_outdated and it not in main]:
            self._learn(actions, len(self.runs_of(actions)) + 1)
        return is_outdated or self.comparison.extent() != before

    def is_confirmed(self, match: Match) -> bool:
        """Tell whether a state differs only in tables that already have a confirmed finding.

        A trial then need not wait for the application to repair the difference.
        """
        tables = {it.table for it in match.suspects or match.differences}
        return bool(tables) and tables <= self.broken

    def runs_of(self, actions: Sequence[Action]) -> list[Run]:
        return self._runs.setdefault((tuple(actions), id(self.case.start)), [])

    def reply_differences(self, name: str, reply: Reply, wanted: Reply) -> list[Difference]:
        """Return how the texts of two replies of an action differ."""
        return differences(*(self.comparison.view(as_state(name, it)) for it in (reply, wanted)))

    def _learn(self, actions: Sequence[Action], times: int) -> None:
        """Repeat the actions without faults until there are `times` runs. Raises NotJudged if the runs differ."""
        runs, comparison = self.runs_of(actions), self.comparison

        def is_end(state: State) -> bool:
            return len(runs) > 1 and comparison.match(state, runs[-1].state).is_exact

        while True:
            # "Take any free row" takes another one if a reset has changed the order of the rows.
            rows = [{(it.table, it.key) for it in run.state if it.old} for run in runs[-2:]]
            if (
                rows
                and rows[0] != rows[-1]
                and self._bench.stores.keep_order({it for it, _ in rows[0] ^ rows[-1]})
            ):
                runs.clear()
            comparison.learn([it.state for it in runs], only_reads=bool(runs) and only_reads(runs[0].calls))
            # Three small random numbers are often in step by chance, and five seldom are.
            if len(runs) >= times and (len(runs) >= 5 or not self._drifts(runs)):
                break
            runs.append(self._bench.run(actions, self.case.start, is_end))
            self._learn_noise(runs)
            if any(it.answer is Answer.NONE for it in runs[-1].replies):
                limit = f"within timeout_s={self._bench.rules.timeout_s:g}"
                raise NotJudged(
                    f"{' and then '.join(it.name for it in actions)} got no answer {limit}, without any fault"
                )
        for place, action in enumerate(actions):
            comparison.masks.learn([as_state(action.name, it.replies[place]) for it in runs])
        # A first run may also set something up, as a client does that declares its queue.
        usual = {it.table for it in comparison.view(runs[-1].state)}
        if usual and len(actions) == 1:
            comparison.first_only |= {
                it.table for it in comparison.view(runs[0].state) if it.kind == "insert"
            } - usual
        self._expect_equal(actions, runs)
        self._learned[tuple(actions)] = actions

    def _learn_noise(self, runs: Sequence[Run]) -> None:
        noise = self._bench.noise
        is_steady = len(runs) > 2 and len({tuple(it.status for it in run.replies) for run in runs}) == 1
        if (of_files(runs[-1].state) and noise.at_rest()) or (
            is_steady and noise.in_runs([it.state for it in runs])
        ):
            self._bench.forget_muted(self._runs.values())

    def _expect_equal(self, actions: Sequence[Action], runs: Sequence[Run]) -> None:
        """Raise NotJudged, with all the columns and replies that differ between the runs."""
        matches = [self.comparison.match(runs[-1].state, it.state) for it in runs[:-1]]
        found = [
            f"`{it.table}.{column}`" if column else str(it)
            for match in matches
            for it in (match.unexplained if self._bench.rules.baseline else match.suspects)
            for column in column_names(it.columns) or [""]
        ]
        found += self._drifts(runs)
        replies = [
            f"{action.name} {answered(one)} and later {answered(other)}"
            for run in runs
            for action, one, other in zip(actions, run.replies, runs[-1].replies, strict=True)
            if (one.answer, one.status) != (other.answer, other.status)
        ]
        if not (found or replies):
            return
        roles = ", ".join(
            f'"{it}"' for it in {self._bench.app.roles[it]: None for it in self._bench.programs}
        )
        causes = [f"a role keeps state in its memory (set restart = [{roles}])"] if roles else []
        if self._bench.is_late or self._bench.rules.restart:
            causes = [
                *causes[: not self._bench.rules.restart],
                "work continues after the reply (raise quiet_s)",
            ]
        causes += ["a timer, a sequence or randomness changes these (name them in `ignore`)"] if found else []
        likely = f". Likely cause: {'; or '.join(causes)}" if causes else ""
        raise NotJudged(f"runs without faults differ: {', '.join(dict.fromkeys(replies + found))}{likely}")

    def _drifts(self, runs: Sequence[Run]) -> list[str]:
        """Describe each number that changes by the same amount from run to run, as if the reset had no effect.

        Masking such a column as a varying value would also hide the change that the action makes to it.
        """
        if len(runs) < 3 or runs[0].state == runs[1].state:
            return []
        numbers: dict[tuple[str, str, str], list[tuple[int, bool]]] = defaultdict(list)
        for run in runs:
            ids = {part for it in run.state if not it.old for part in it.key.split(",")}
            for change in (it for it in run.state if it.old):
                for path, leaf in written(change)[1].items():
                    if leaf and re.fullmatch(r"-?\d{1,9}", leaf):
                        numbers[change.table, change.key, path].append((int(leaf), leaf in ids))
        rules = self._bench.rules
        return [
            f"`{table}.{path}` goes on from the run before"
            for (table, key, path), row in numbers.items()
            if len(row) > 2 and row[0][0] != row[1][0] and len({b[0] - a[0] for a, b in pairwise(row)}) == 1
            if not all(is_id for _, is_id in row) and not self.comparison.is_ignored(table, path)
            if rules.baseline or not any(map(words.DRAWN.search, (path, key)))
        ]


def as_state(name: str, reply: Reply) -> State:
    """Wrap the text of a reply in a state with one row, so that it can be masked and shown like a database row."""
    return (Change(f"reply:{name}", "", None, {"body": reply.text.strip()}),)
