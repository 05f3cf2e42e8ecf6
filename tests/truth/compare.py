"""Explores a program, and compares the outcomes that it had with those of the interpreter."""

import contextlib
import io
import multiprocessing
import tempfile
import traceback
import warnings
from collections import Counter
from concurrent.futures import ProcessPoolExecutor, as_completed
from dataclasses import dataclass, field
from pathlib import Path
from random import Random

import crosswind
from crosswind.applications.explore.races.orders import NOT_SEEN_TO_GIVE_UP
from tests.truth import interpreter
from tests.truth.programs import FAMILIES, Program, family, generate
from tests.truth.scenario import Postgres, Scenario, roles

MOST_SHOWN = 4


@contextlib.contextmanager
def shared_servers():
    """Yield {server: its address}."""
    with crosswind.start(redis=crosswind.Redis("--appendonly", "no"), postgres=Postgres(fsync="off")) as app:
        yield {name: str(app.address(name, direct=True)) for name in app.names}


@dataclass
class Comparison:
    """required, reached: outcomes. impossible: those reached that nothing real gives

    alarm: why `explore` raised. unreported: the outcome at which the scenario then failed, if that gave no failure
    """

    name: str
    program: Program
    required: set = field(default_factory=set)
    reached: set = field(default_factory=set)
    impossible: set = field(default_factory=set)
    gaps: list = field(default_factory=list)
    alarm: str = ""
    trials: int = 0
    seconds: float = 0.0
    unreported: str = ""

    @property
    def problems(self):
        """Return {kind of disagreement: its examples}. Only a program with an excuse may be incomplete."""
        is_excused = bool(self.gaps and self.program.excuse)
        problems = {
            "false alarm": ([self.alarm] if self.alarm else []),
            "impossible outcomes": sorted(self.impossible),
            "missed outcomes": [] if is_excused else sorted(self.required - self.reached, key=len),
            "not reported as a failure": ([self.unreported] if self.unreported else []),
            "incomplete without need": [] if is_excused else self.gaps,
        }
        return {kind: examples for kind, examples in problems.items() if examples}

    def __str__(self):
        said = "incomplete" if self.gaps else "complete"
        lines = [
            f"{self.name}: {said}, {self.trials} trials, {len(self.required)} outcomes",
            str(self.program),
        ]
        for kind, examples in self.problems.items():
            lines += [f"{kind} ({len(examples)}):", *(f"  {it}" for it in examples[:MOST_SHOWN])]
        return "\n".join(lines)


def explored(program, servers, bug=None, **options):
    """Return the result of `explore`, the text of its error, and the outcomes of all its runs."""
    faults = (["race"] if program.switches else []) + list(program.faults)
    options |= {"switches": program.switches} if program.switches else {"depth": program.depth}
    options["assumed"] = program.assumed
    # The first runs must see a worker go back to its polls.
    options["watch_s"] = 0.3 if program.trigger and program.faults else 0.02
    with (
        tempfile.TemporaryDirectory() as directory,
        contextlib.chdir(directory),
        contextlib.closing(Scenario(program, Path(directory, "outcomes"), bug)) as scenario,
        contextlib.redirect_stdout(io.StringIO()),
        warnings.catch_warnings(action="ignore", category=crosswind.IncompleteExploration),
    ):
        Path("outcomes").touch()
        system = roles(program, servers[program.server], options.get("jobs", 1))
        alarm = ""
        try:
            result = crosswind.explore(system, scenario, faults, budget_s=600, **options)
        except crosswind.ExplorationFailed as error:
            result = error.result
            alarm = str(error)
        return result, alarm, set(Path("outcomes").read_text().splitlines())


def compare(program, servers, name="", **options):
    """options: for `explore`"""
    required = interpreter.required(program)
    result, alarm, reached = explored(program, servers, **options)
    impossible = reached - required and reached - interpreter.possible(program)
    gaps = [] if result.complete else result.gaps or ["the result names no gap"]
    if "acquire(None)" in program.source or "await_flag" in program.source:  # these polls have no limit
        gaps = [it for it in gaps if NOT_SEEN_TO_GIVE_UP not in it]
    if program.period == 2 and not program.excuse:
        # One of the two first runs has the later part. They cannot show that it always comes whole, so this gap is
        # right. All outcomes are still required.
        gaps = [it for it in gaps if "their number varies" not in it]
    return Comparison(
        name, program, required, reached, impossible, gaps, alarm, len(result.trials), result.seconds
    )


def compare_seed(seed, servers, **options):
    """Compare a seed's program. For every fifth of a family, also make one of its outcomes a bug."""
    program = generate(seed)
    comparison = compare(program, servers, _name(seed), **options)
    if seed // len(FAMILIES) % 5 == 4 and not program.excuse and (bugs := _bugs(comparison)):
        while bugs:
            bugs.remove(bug := Random(seed).choice(sorted(bugs)))
            result = explored(program, servers, bug, **options)[0]
            comparison.unreported = "" if result.failures else bug
            # The interpreter counts a prompt push as a switch, but the first run has it. A trial must find another bug.
            if not (program.trigger == "push" and "the bug" in result.baseline.error):
                break
    return comparison


def _name(seed):
    return f"seed {seed} ({family(seed).__name__})"


def _bugs(comparison):
    """Return the outcomes that were reached, and that need a fault or a race."""
    undisturbed = interpreter.required(comparison.program, undisturbed=True)
    return comparison.required & comparison.reached - undisturbed


def compare_seeds(seeds, servers, processes, **options):
    """Yield a comparison for each seed. Explorations mostly wait, so more processes than cores are of use."""
    with ProcessPoolExecutor(processes, multiprocessing.get_context("spawn")) as pool:
        futures = {pool.submit(compare_seed, seed, servers, **options): seed for seed in seeds}
        for future in as_completed(futures):
            if error := future.exception():
                said = "".join(traceback.format_exception(error))
                yield Comparison(_name(futures[future]), generate(futures[future]), alarm=said)
            else:
                yield future.result()


def summary(comparisons):
    required = sum(len(comparison.required) for comparison in comparisons)
    reached = sum(len(comparison.required & comparison.reached) for comparison in comparisons)
    incomplete = Counter(
        comparison.program.excuse or "no excuse" for comparison in comparisons if comparison.gaps
    )
    trials = sum(comparison.trials for comparison in comparisons)
    return "\n".join(
        [
            f"{sum(not comparison.problems for comparison in comparisons)} of {len(comparisons)} programs agree",
            f"{trials} trials reached {reached} of {required} required outcomes",
            f"{incomplete.total()} explorations were incomplete",
            *(f"  {count}: {why}" for why, count in incomplete.most_common()),
        ]
    )
