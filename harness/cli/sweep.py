"""The commands `crosswind sweep` and `crosswind mutants`."""

from __future__ import annotations

import argparse
import json
import os
import shlex
import sys
import time
from collections.abc import Sequence
from concurrent.futures import Executor
from contextlib import AbstractContextManager
from pathlib import Path

from crosswind.checkers.cli import EXIT_CODES, OptionError, duration_s
from crosswind.checkers.verdict import Validity
from crosswind.checkers.words import count
from crosswind.harness.cli.flags import add_jobs, add_seed, add_time_limit, expect_at_least
from crosswind.harness.commands import pasteable
from crosswind.harness.errors import ExecutorError, PlanError, known
from crosswind.harness.planning.plan import SIMULATOR, full_name
from crosswind.harness.run import RUNS, run_plan
from crosswind.harness.search.executors import on_dask, processes
from crosswind.harness.search.sweep import (
    CONCURRENCY,
    NEMESES,
    RATE,
    WORKLOADS,
    Campaign,
    Tally,
    sweep,
    workloads_for,
)
from crosswind.harness.status_line import StatusLine
from crosswind.nemesis import NEMESES as ALL_NEMESES
from crosswind.reports.stored.record import RecordError
from crosswind.system.orchestrator.mutants import (
    ALL_MUTANTS,
    JOB_MUTANTS,
    MUTANTS,
    Mutant,
    MutantError,
    resolve,
)
from crosswind.workloads import WORKLOADS as ALL_WORKLOADS

SHOW_EVERY_S = 1.0
# By default, this many failed seeds get a run directory.
KEEP = 5
MUTANT_NAMES = "a name or id from `crosswind mutants --list`, or FILE.py:VARIABLE for a bug of your own"


def add_sweep_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seeds", type=int, default=1000, metavar="N", help="how many to run (default 1000)")
    add_seed(parser, "the first one (default 1)", default=1)
    parser.add_argument(
        "--workload",
        action="append",
        metavar="NAME",
        help=f"what the clients do; repeated: the seeds take turns (default {', '.join(WORKLOADS)})",
    )
    parser.add_argument(
        "--nemesis",
        default=",".join(NEMESES),
        metavar="NAMES",
        help=f"faults, separated by commas (default {','.join(NEMESES)})",
    )
    parser.add_argument("--mutant", metavar="NAME", help=f"plant this bug into the system: {MUTANT_NAMES}")
    parser.add_argument(
        "--nodes",
        type=int,
        metavar="N",
        help="control-plane nodes: 1, 3 or 5 (default 3, and 5 for some seeds)",
    )
    parser.add_argument(
        "--rate", type=float, default=RATE, metavar="N", help=f"operations a second (default {RATE:g})"
    )
    parser.add_argument(
        "--concurrency", type=int, default=CONCURRENCY, metavar="N", help=f"clients (default {CONCURRENCY})"
    )
    add_jobs(parser, "processes (default 1)", default=1)
    parser.add_argument(
        "--dask", metavar="ADDRESS", help="run on the workers of this Dask scheduler, such as tcp://host:8786"
    )
    add_time_limit(parser, "such as 90s, 10m or 2h", dest="time", alias="--time")
    parser.add_argument("--all", action="store_true", help="count all violations; do not stop at the first")
    parser.add_argument(
        "--client-only", action="store_true", help="judge only what the clients saw, not the nodes' inside"
    )
    parser.add_argument(
        "--keep",
        type=int,
        default=KEEP,
        metavar="N",
        help=f"save a run directory for so many failures (default {KEEP})",
    )
    parser.add_argument(
        "--format", choices=("text", "json"), default="text", help="json: one object, printed at the end"
    )
    parser.add_argument("--compiled", action="store_true", help=argparse.SUPPRESS)


def run_sweep(options: argparse.Namespace) -> int:
    """Run a sweep and return its exit code. Raises PlanError, OptionError or ExecutorError.

    0: no violation. 1: violations. 2: the planted bug was not found. 3: no run could have shown a violation.
    """
    campaign = _campaign(options)
    if getattr(options, "compiled", False):
        print("crosswind: --compiled has no effect any more; use --jobs for more speed", file=sys.stderr)

    tally = _sweep_with_progress(campaign, options)
    # These workloads were asked for, but none of their runs could have shown a violation.
    untried_workloads = [
        name for name in dict.fromkeys(options.workload or ()) if name not in tally.workloads
    ]
    saved_runs = _save_failed_runs(campaign, tally, options.keep)

    if options.format == "json":
        result = tally.to_json() | {"mutant": campaign.mutant, "runs": list(map(str, saved_runs))}
        if untried_workloads:
            result["untried"] = untried_workloads
        print(json.dumps(result))
    else:
        print(_summary(tally))
        _print_failures(campaign, tally, saved_runs)
        if untried_workloads and not tally.found and not tally.showed_nothing:
            names = ", ".join(untried_workloads)
            print(f"no run of {names} could have shown a violation; raise --seeds or --time-limit")
        if campaign.mutant is not None and not tally.found:
            print(f"the planted bug {campaign.mutant} was not found; try more --seeds or another --nemesis")

    if tally.found:
        return EXIT_CODES[Validity.NO]
    if tally.showed_nothing or untried_workloads:
        return EXIT_CODES[Validity.VACUOUS]
    return EXIT_CODES[Validity.YES if campaign.mutant is None else Validity.UNKNOWN]


def _sweep_with_progress(campaign: Campaign, options: argparse.Namespace) -> Tally:
    """Run the sweep. If it is interrupted or its executor fails, do not lose the violations found so far."""
    with _executor(options) as (executor, at_a_time):
        progress = _Progress(campaign.seeds, quiet=options.format == "json")
        try:
            tally = sweep(campaign, executor, at_a_time, progress.show)
        except KeyboardInterrupt:
            progress.status.clear()
            if options.format == "text":
                print(f"interrupted after {_summary(progress.latest)}")
                _print_failures(campaign, progress.latest, ())
            raise
        except ExecutorError as error:
            tally = progress.latest
            if not tally.found:
                raise
            print(f"crosswind: {error}", file=sys.stderr)
        progress.status.clear()
    return tally


def _executor(options: argparse.Namespace) -> AbstractContextManager[tuple[Executor, int]]:
    return on_dask(options.dask) if options.dask else processes(options.jobs)


def _campaign(options: argparse.Namespace) -> Campaign:
    """Check the flags of a sweep, and return them as a campaign. Raises OptionError or PlanError."""
    expect_at_least("--seeds", options.seeds, 1)
    expect_at_least("--jobs", options.jobs, 1)
    expect_at_least("--keep", options.keep, 0)

    mutant = _mutant(options.mutant) if options.mutant is not None else None
    campaign = Campaign(
        first=options.seed,
        seeds=options.seeds,
        workloads=tuple(options.workload or workloads_for(mutant)),
        nemeses=tuple(options.nemesis.split(",")),
        mutant=mutant.name if mutant is not None else None,
        nodes=options.nodes,
        rate=options.rate,
        concurrency=options.concurrency,
        limit_s=options.time,
        count_all=options.all,
        inside=not options.client_only,
    )

    for workload in campaign.workloads:
        known("workload", workload, ALL_WORKLOADS)
    for nemesis in campaign.nemeses:
        known("nemesis", nemesis, ALL_NEMESES)
    # Making a plan checks it. The first and the last seed show whether all seeds are in range.
    for seed in (campaign.first, campaign.first + campaign.seeds - 1):
        campaign.plan(seed)
    return campaign


def _mutant(name: str) -> Mutant:
    """Return the mutant of this name, id or file. Raises PlanError."""
    try:
        mutant = resolve(name)
    except MutantError as error:
        raise PlanError(f"--mutant={name}: {error}") from None
    if mutant is None:
        known("mutant", name, ALL_MUTANTS)
    assert mutant is not None
    return mutant


class _Progress:
    """Shows progress in one changing line on a terminal: seeds done, speed, violations.

    latest: the last tally
    """

    def __init__(self, seeds: int, *, quiet: bool) -> None:
        self._seeds = seeds
        self.status = StatusLine(sys.stderr, is_on=not quiet and sys.stderr.isatty())
        self._shown_s = 0.0
        self.latest = Tally()

    def show(self, tally: Tally) -> None:
        self.latest = tally
        if time.monotonic() - self._shown_s < SHOW_EVERY_S:
            return
        self._shown_s = time.monotonic()
        speed = tally.simulated_s / max(tally.wall_s, 1e-9)
        seeds = f"{tally.probes}/{self._seeds} seeds"
        self.status.show(f"{seeds}  {speed:.0f} simulated s/s  {len(tally.found)} violations")


def _summary(tally: Tally) -> str:
    """Return a line with the sweep's totals, and a further line for each reason why it proves little."""
    speed = tally.simulated_s / max(tally.cpu_s, 1e-9)  # The CPU time is 0 if no run has ended.
    totals = f"{count(tally.probes, 'seed')}, {count(tally.operations, 'operation')}"
    text = (
        f"{totals}, {tally.simulated_s:.0f} simulated s in {tally.cpu_s:.1f} CPU s ({speed:.0f} a CPU s),"
        f" in {tally.wall_s:.1f} s; {count(len(tally.found), 'violation')}"
    )
    if not tally.probes:
        text += "\nno run ended in time"
    if tally.vacuous:
        reasons = "; ".join(f"{reason}: {times}" for reason, times in tally.vacuous.most_common())
        text += f"\n{count(tally.vacuous.total(), 'run')} could not have shown a violation ({reasons})"
    for operation, times in tally.never_ok.items():
        text += f"\nnone of {times:,} {operation} operations succeeded, so the sweep does not pass"
    return text


def _save_failed_runs(campaign: Campaign, tally: Tally, max_runs: int) -> list[Path]:
    """Rerun and save the first failed seeds, and return their run directories. Stop if a run cannot be saved."""
    directories = []
    for failure in sorted(tally.found, key=lambda run: run.plan.seed)[:max_runs]:
        try:
            directories.append(run_plan(failure.plan, RUNS).directory)
        except RecordError as error:
            reason = error.__cause__ or error
            print(f"crosswind: seed {failure.plan.seed} was not saved: {reason}", file=sys.stderr)
            break
    return directories


def _print_failures(campaign: Campaign, tally: Tally, saved_runs: Sequence[Path]) -> None:
    """Print the failed seeds in order. `saved_runs` has the run directories of the first few, in the same order."""
    failures = sorted(tally.found, key=lambda run: run.plan.seed)
    printed_kinds: set[tuple[str, str]] = set()
    for index, failure in enumerate(failures):
        first_messages: dict[tuple[str, str], str] = {}  # {(checker, kind of violation): message}
        for finding in failure.findings:
            first_messages.setdefault((finding.by, finding.kind), finding.message)

        # A seed without a run directory is printed only if it shows something new.
        is_saved = index < len(saved_runs)
        if not is_saved and printed_kinds.issuperset(first_messages):
            continue
        printed_kinds.update(first_messages)

        lines = [f"{checker}: {kind}: {message}" for (checker, kind), message in first_messages.items()]
        print(f"\nseed {failure.plan.seed}: {lines[0]}")
        for line in lines[1:]:
            print(f"  also:    {line}")
        if is_saved:
            print(f"  report:  {os.path.relpath(saved_runs[index] / 'report.html')}")
        print(f"  again:   {pasteable(failure.plan.command)}")

    unsaved_count = len(failures) - len(saved_runs)
    if unsaved_count > 0:
        print(f"\n{count(unsaved_count, 'more failing seed')} without a run directory (see --keep)")


_MUTANTS_OF = {"raft": MUTANTS, "scheduler": JOB_MUTANTS}


def add_mutant_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--list", action="store_true", help="list the mutants and stop")
    parser.add_argument("--of", choices=tuple(_MUTANTS_OF), default="raft", help="whose bugs (default raft)")
    parser.add_argument(
        "--mutant",
        action="append",
        metavar="NAME",
        help=f"search only for this one (repeatable): {MUTANT_NAMES}",
    )
    parser.add_argument(
        "--repeats",
        type=int,
        default=5,
        metavar="N",
        help="searches for each mutant, each from other seeds (default 5)",
    )
    add_time_limit(
        parser, "CPU time of one search (default 60s)", dest="limit", alias="--limit", default=60.0
    )
    parser.add_argument(
        "--client-repeats",
        type=int,
        default=1,
        metavar="N",
        help="searches that judge only what the clients saw (default 1; 0: none)",
    )
    parser.add_argument(
        "--client-time-limit",
        "--client-limit",
        dest="client_limit",
        type=duration_s,
        default=30.0,
        metavar="DURATION",
        help="CPU time of one such search (default 30s)",
    )
    add_seed(parser, "the first seed (default 1)", default=1)
    add_jobs(parser, "processes (default 1)", default=1)
    parser.add_argument(
        "--format", choices=("text", "json"), default="text", help="json: one object, printed at the end"
    )
    parser.add_argument(
        "--write", type=Path, metavar="FILE", help="also write the results as a Markdown page"
    )
    parser.add_argument(
        "--cluster",
        type=full_name,
        choices=(SIMULATOR, "local"),
        default=SIMULATOR,
        metavar=f"{{{SIMULATOR},local}}",
        help=f"where the mutants run (default {SIMULATOR})",
    )
    parser.add_argument(
        "--campaigns",
        type=int,
        default=10,
        metavar="N",
        help="with --cluster=local: searches for each mutant (default 10)",
    )
    parser.add_argument(
        "--seeds",
        type=int,
        default=10,
        metavar="N",
        help="with --cluster=local: seeds of one search (default 10)",
    )


def run_mutants(options: argparse.Namespace) -> int:
    """Test the mutants. Return exit code 0 if all were detected, and 1 otherwise. Raises PlanError, OptionError."""
    mutants = list(_MUTANTS_OF[options.of].values())
    if options.mutant:
        mutants = [_mutant(name) for name in options.mutant]
    if options.list:
        width = max(len(mutant.name) for mutant in mutants)
        for mutant in mutants:
            print(f"{mutant.name:<{width}}  {mutant.id}  {mutant.summary}")
        return 0

    if min(options.campaigns, options.seeds, options.repeats, options.jobs) < 1 or options.client_repeats < 0:
        raise OptionError(
            "--campaigns, --seeds, --repeats, --jobs: expected a whole number of at least 1; --client-repeats:"
            " expected at least 0"
        )
    if options.cluster == "local":
        return _on_real_processes(mutants, options)

    from crosswind.harness.search.kill_score import Effort, Score, page, score, summary, table

    effort = Effort(
        options.repeats, options.limit, options.client_repeats, options.client_limit, options.seed
    )

    def show_progress(result: Score) -> None:
        print(f"{result.mutant.name} …", file=sys.stderr, flush=True)

    scores = score(mutants, effort, options.jobs, show_progress)

    if options.write is not None:
        options.write.write_text(page(scores, shlex.join(["crosswind", *sys.argv[1:]])), encoding="utf-8")
    if options.format == "json":
        print(json.dumps({"mutants": [result.to_json() for result in scores], "summary": summary(scores)}))
    else:
        print(table(scores))
        print(summary(scores))
    return 0 if all(result.killed for result in scores) else 1


def _on_real_processes(mutants: Sequence[Mutant], options: argparse.Namespace) -> int:
    from crosswind.harness.search.campaign import campaigns

    names = [mutant.name for mutant in mutants if mutant.nemeses]
    if not names:
        raise PlanError("these mutants cannot be searched for with --cluster=local; use --cluster=sim")
    return 0 if campaigns(names, options.campaigns, options.seeds, options.seed) else 1
