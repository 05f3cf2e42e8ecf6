"""Learns the expected results of a case by running it without faults."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import pairwise

from crosswind.checkers.verdict import Validity
from crosswind.harness.explore.judgement.actions import Action, Answer, Case, Reply
from crosswind.harness.explore.judgement.bench import Bench, Run
from crosswind.harness.explore.judgement.comparison import Comparison, Match
from crosswind.harness.explore.judgement.replies import answered, http_calls, only_reads
from crosswind.harness.explore.state import Change, Difference, State, differences
from crosswind.harness.explore.state.masks import leaves
from crosswind.harness.scripted import NoEffect
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.words import shorten

# The names of numbers that may come from a sequence or a clock, which no reset turns back.
_DRAWN = re.compile(
    r"(id|_by|_no|_at|_ms|seq|ref|number|version|revision|time|duration)$|^last|^current", re.IGNORECASE
)
# The runs of each sequence of actions, by their names and the identity of the snapshot that they start from.
Runs = dict[tuple[tuple[str, ...], int], list[Run]]


class NotJudged(Exception):
    """A case cannot be judged. The message says why."""

    def __init__(self, message: str, validity: Validity = Validity.UNKNOWN) -> None:
        super().__init__(message)
        self.validity = validity


class Expected:
    """The expected results of a case, learned from runs without faults. Raises NotJudged.

    alone:  the result of running each action by itself
    serial: for one action, the result of running it twice; for a race, the result of each serial order
    runs:   the runs made on this cluster, shared by all cases
    broken: the tables that are affected by this case's confirmed findings
    """

    def __init__(self, bench: Bench, case: Case, runs: Runs) -> None:
        self._bench, self.case, self._runs = bench, case, runs
        self.comparison = Comparison(bench.rules, case.sessions)
        self.broken: set[str] = set()
        first, last = case.actions[0], case.actions[-1]
        self.alone = [self._learn([it], 3) for it in case.actions]
        reply = self.alone[0].replies[0]
        if not any(it.replies[0].answer is Answer.SUCCESS for it in self.alone):
            said = (
                f": {shorten(reply.text.strip(), 200)}" if reply.text.strip() and not reply.is_prose else ""
            )
            raise NotJudged(f"{first.name} {answered(reply)} without any fault{said}")
        self._sequences = [[first, last], [last, first]]
        self.serial = [self._learn(it, 2) for it in self._sequences]
        views = [self.comparison.view(it.state) for it in (*self.alone, *self.serial)]
        self.changes = sorted({it.table for view in views for it in view})
        if not self.changes:
            unjudged = (
                f" that is judged ({'; '.join(self.comparison.unjudged)})" if self.comparison.unjudged else ""
            )
            raise NotJudged(
                f"{first.name} {answered(reply)}, but changes nothing{unjudged}", Validity.VACUOUS
            )
        self.between_calls = [*self._between_calls()] if len(case.actions) == 1 else []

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
        """Run the case once more without faults. Return whether a value changed that had been constant until now."""
        before = self.comparison.masks.extent()
        is_race = len(self.case.actions) > 1
        sequences = {_names(it): it for it in (self._sequences if is_race else [[*self.case.actions]])}
        for actions in sequences.values():
            self._learn(actions, len(self.runs_of(actions)) + 1)
        return self.comparison.masks.extent() != before

    def is_confirmed(self, match: Match) -> bool:
        """Tell whether a state differs only in tables that already have a confirmed finding.

        A trial then need not wait for the application to repair the difference.
        """
        tables = {it.table for it in match.differences}
        return bool(tables) and tables <= self.broken and not match.excused

    def runs_of(self, actions: Sequence[Action]) -> list[Run]:
        return self._runs.setdefault((_names(actions), id(self.case.start)), [])

    def reply_differences(self, name: str, reply: Reply, wanted: Reply) -> list[Difference]:
        """Return how the texts of two replies of an action differ."""
        return differences(*(self.comparison.view(said(name, it)) for it in (reply, wanted)))

    def _learn(self, actions: Sequence[Action], times: int) -> Run:
        """Repeat the actions without faults until there are `times` runs, and return the last run.

        Raises NotJudged if the runs differ.
        """
        runs, comparison = self.runs_of(actions), self.comparison

        def is_end(state: State) -> bool:
            return len(runs) > 1 and comparison.match(state, runs[-1].state).is_exact

        while True:
            comparison.learn([it.state for it in runs], only_reads=bool(runs) and only_reads(runs[0].calls))
            if len(runs) >= times:
                break
            runs.append(self._bench.run(actions, self.case.start, is_end))
            if any(it.answer is Answer.NONE for it in runs[-1].replies):
                limit = f"within timeout_s={self._bench.rules.timeout_s:g}"
                raise NotJudged(
                    f"{' and then '.join(_names(actions))} got no answer {limit}, without any fault"
                )
        for place, action in enumerate(actions):
            comparison.masks.learn([said(action.name, it.replies[place]) for it in runs])
        # A first run may also set something up, as a client does that declares its queue.
        usual = {it.table for it in comparison.view(runs[-1].state)}
        if usual and len(actions) == 1:
            comparison.first_only |= {
                it.table for it in comparison.view(runs[0].state) if it.kind == "insert"
            } - usual
        for run in runs[:-1]:
            self._expect_equal(actions, run, runs[-1])
        return runs[-1]

    def _expect_equal(self, actions: Sequence[Action], run: Run, last: Run) -> None:
        found = self.comparison.match(last.state, run.state).differences
        said = [
            f"{action.name} {answered(one)} and later {answered(other)}"
            for action, one, other in zip(actions, run.replies, last.replies, strict=True)
            if (one.answer, one.status) != (other.answer, other.status)
        ]
        said += _drifts(self.runs_of(actions), self._bench.rules.ignore)
        if not (found or said):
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
        causes += ["a timer or randomness changes that table (name it in `ignore`)"] if found else []
        likely = f". Likely cause: {'; or '.join(causes)}" if causes else ""
        raise NotJudged(f"runs without faults differ: {[*said, *found][0]}{likely}")


def _drifts(runs: Sequence[Run], ignored: Sequence[str]) -> list[str]:
    """Describe each numeric column that changes by the same amount from run to run, as if the reset had no effect.

    Masking such a column as a varying value would also hide the change that the action makes to it.
    """
    numbers: dict[tuple[str, str, str], list[int]] = defaultdict(list)
    for change in (it for run in runs for it in run.state if it.old):
        for path, leaf in leaves(change.new):
            if re.fullmatch(r"-?\d{1,9}", leaf or "") and not any(map(_DRAWN.search, (path, change.key))):
                numbers[change.table, change.key, path].append(int(leaf or 0))
    return [
        f"`{table}.{path}` goes on from the run before"
        for (table, _, path), row in numbers.items()
        if len(row) > 2 and row[0] != row[1] and len({b - a for a, b in pairwise(row)}) == 1
        if not any(re.search(it, f"{table}.{path}") for it in ignored)
    ]


def _names(actions: Sequence[Action]) -> tuple[str, ...]:
    return tuple(it.name for it in actions)


def said(name: str, reply: Reply) -> State:
    """Wrap the text of a reply in a state with one row, so that it can be masked and shown like a database row."""
    return (Change(f"reply:{name}", "", None, {"body": reply.text.strip()}),)
