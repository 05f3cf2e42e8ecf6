"""Lists the races of actions, and finds the later states from which a race is tried again."""

from __future__ import annotations

import itertools
import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from difflib import SequenceMatcher
from functools import partial

from crosswind.applications.judgement.actions import Action, Answer, Case, LeftOut, Reply, Rules
from crosswind.applications.judgement.cases.bench import Bench
from crosswind.applications.judgement.comparing.comparison import Comparison
from crosswind.applications.judgement.comparing.replies import answered
from crosswind.applications.results.result import TRIAL_VARIABLE
from crosswind.applications.stores import Snapshot, State, Stores
from crosswind.applications.stores.noise import Noise
from crosswind.harness.errors import PlanError
from crosswind.reports.account import Effect

# How often an action is repeated in search of its limit. This reaches a limit of ten.
MOST_RUNS = 11
# The table and the kind of each change, with the column of an update.
Shape = frozenset[tuple[str, str, str]]


def shape_of(changes: State, rules: Rules, noise: Noise | None = None) -> Shape:
    """Return the kinds of these changes. Renewed times are left out, since two runs may fall into one second."""
    shape: set[tuple[str, str, str]] = set()
    for fact in Comparison(rules, (), noise).view(changes):
        if fact.kind == "update":
            shape |= {(fact.table, fact.kind, path.partition(".")[0]) for path, _ in fact.values}
        elif fact.kind != "touch":
            shape.add((fact.table, fact.kind, ""))
    return frozenset(shape)


@dataclass(frozen=True, slots=True)
class Probe:
    """Holds the reply and the changes of one run of an action, and the state that it left."""

    reply: Reply
    changes: State
    shape: Shape
    end: Snapshot

    @property
    def works(self) -> bool:
        return self.reply.answer is Answer.SUCCESS and bool(self.shape)


def probe(bench: Bench, action: Action, start: Snapshot | None) -> Probe:
    """Run an action once from a state."""
    run = bench.run([action], start)
    return Probe(run.replies[0], run.state, shape_of(run.state, bench.rules), bench.stores.snapshot())


class Repeats:
    """The races that start after an action has run once or more often."""

    def __init__(self, action: Action, start: Snapshot | None = None) -> None:
        self._action = action
        self._start = start
        # All races of a command share the search for its limit. Its snapshots fit only the stores of one cluster.
        self._runs_by_stores: dict[Stores, list[Probe]] = {}

    def variants(self, race: Case) -> Iterator[Case]:
        """Yield a race of the action from later states."""
        starts = {"at the limit": self._at_limit}
        if race.actions[0] == race.actions[1]:
            starts = {"after one run": self._after_one, **starts}
        for when, locate in starts.items():
            case = replace(race, variant=f"{race.variant} {when}".strip(), is_likely=False, locate=None)
            yield replace(case, locate=partial(locate, case))

    def _twice(self, bench: Bench) -> list[Probe]:
        first = probe(bench, self._action, self._start)
        if not first.shape and first.reply.answer is not Answer.SUCCESS:
            symptom = answered(first.reply)
            raise LeftOut(f"it cannot be repeated: it {symptom}", symptom=symptom)

        second = probe(bench, self._action, first.end)
        both_change_data = first.shape and second.shape
        is_accepted_again = second.reply.answer in (Answer.SUCCESS, first.reply.answer)
        if not (both_change_data and is_accepted_again):
            raise LeftOut("a second run is refused, or changes nothing", Effect.NONE)
        return [first, second]

    def _until_limit(self, bench: Bench) -> list[Probe]:
        """Return the runs before the first that is refused or does less, as with a waiting list."""
        runs = self._twice(bench)
        first, usual = runs
        usual_work = shape_of(usual.changes, bench.rules, bench.noise)
        while len(runs) < MOST_RUNS:
            run = probe(bench, self._action, runs[-1].end)
            if run.reply.status != usual.reply.status or not run.shape >= usual_work:
                self._expect_replayable(bench, first)
                break
            runs.append(run)
        return runs

    def _expect_replayable(self, bench: Bench, first: Probe) -> None:
        """Raise LeftOut if the action also fails after a reset, since it has then met no limit in the data."""
        control = probe(bench, self._action, self._start)
        if control.reply.status != first.reply.status:
            symptom = answered(control.reply)
            raise LeftOut(f"it cannot be replayed: it {symptom}, also after a reset", symptom=symptom)

    def _after_one(self, race: Case, bench: Bench) -> Case:
        return replace(race, start=self._twice(bench)[0].end)

    def _at_limit(self, race: Case, bench: Bench) -> Case:
        if bench.stores not in self._runs_by_stores:
            self._runs_by_stores = {bench.stores: self._until_limit(bench)}
        runs = self._runs_by_stores[bench.stores]
        if len(runs) == MOST_RUNS:
            raise LeftOut(
                f"the request still works after {MOST_RUNS} runs, so it has no limit to race for", Effect.NONE
            )
        if len(runs) == 2 and race.actions[0] == race.actions[1]:
            raise LeftOut("the race after one run starts at the limit", Effect.NONE)
        return replace(race, start=runs[-2].end)


def of_commands(
    commands: Mapping[Action, str],
    names: Sequence[str],
    path: object,
    extend: Callable[[list[Case]], list[Case]] = list,
) -> list[Case]:
    """Return the cases of commands, which are given with their texts. Raises PlanError.

    All pairs race, since joins, views and triggers hide which tables a command uses. Nothing has run yet,
    so a command's best partner is the one with the most similar text.

    extend: adds further cases, before the names choose among them
    """
    cases = [Case((action,)) for action in commands]
    # The user's order decides which command is A. Without names, one order stands for both.
    cases += _races(commands, in_both_orders=bool(names))
    cases = extend(cases)
    if not names:
        return cases

    for name in names:
        if not named(cases, [name]):
            raise PlanError(
                f"{name}: expected a command of {path}, or two with + between them; there are:"
                f" {', '.join(action.name for action in commands)}. To record a command, put it after `--`"
            )
    return named(cases, names)


def _races(commands: Mapping[Action, str], *, in_both_orders: bool) -> Iterator[Case]:
    """Yield the race of each command with itself, and then with each other one. Each race comes with its variants."""

    def likeness(one: Action, other: Action) -> float:
        return -1 if one == other else SequenceMatcher(None, commands[one], commands[other]).ratio()

    partners = {action: max(commands, key=partial(likeness, action)) for action in commands}
    repeats = {action: Repeats(action) for action in commands}
    pairs = [(action, action) for action in commands]
    if in_both_orders:
        pairs += itertools.permutations(commands, 2)
    else:
        pairs += itertools.combinations(commands, 2)

    for first, second in pairs:
        is_likely = first == second or partners[first] == second or partners[second] == first
        race = Case((first, second), is_likely=is_likely)
        yield race
        yield from repeats[first].variants(race)


def named(cases: Sequence[Case], names: Sequence[str]) -> list[Case]:
    """Return the cases with these titles, and their variants unless one trial is repeated.

    A user who gives the whole title of a case has asked for it, so it needs no declaration.
    """
    with_variants = not os.environ.get(TRIAL_VARIABLE)
    chosen = []
    for case in cases:
        if case.title in names:
            chosen.append(replace(case, is_likely=True, declaration=""))
        elif with_variants and case.name in names:
            chosen.append(case)
    return chosen
