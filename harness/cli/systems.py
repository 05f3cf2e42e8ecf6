"""`crosswind systems`: lists the built-in systems, what can be tested on each, and their speed on this machine."""

from __future__ import annotations

import argparse
import os
import re
import shutil
import subprocess
import sys
import textwrap
import time
from collections.abc import Mapping, Sequence
from functools import partial
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path

from crosswind.clusters.machine.clock import HostClock
from crosswind.clusters.machine.scratch import temporary
from crosswind.clusters.machine.supervisor_client import python_env
from crosswind.harness import on_hosts
from crosswind.harness.adapters.system import subject
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.network import HOSTS
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import RUNS
from crosswind.harness.trial import Trial
from crosswind.reports.stored.record import load
from crosswind.system import SYSTEMS
from crosswind.system.description import lacks

COLUMNS = ("system", "version here", "to install", "workloads", "faults")
MEASURED = ("first operation after", "operations a second", "with direct links")
# A load that the slowest system cannot carry, so that it does as much as it can.
RATE = 100_000
CONCURRENCY = 32
SECONDS = 5


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("systems", nargs="*", metavar="SYSTEM", help=f"default: {' '.join(SYSTEMS)}")
    parser.add_argument(
        "--measure",
        action="store_true",
        help="start each one that is installed, and measure how soon it answers and how much it does",
    )
    parser.add_argument("--markdown", action="store_true", help="print one table, with a row for each system")


def run(options: argparse.Namespace) -> int:
    """Print a paragraph about each system. If a name is unknown, raise PlanError before printing anything."""
    words = options.systems or SYSTEMS
    for word in words:
        subject(word)
    labels = COLUMNS + MEASURED * options.measure
    for number, word in enumerate(words):
        cells = [*describe(word), *(measure(word) if options.measure else ())]
        if options.markdown:
            for row in [cells] if number else [labels, ["---"] * len(labels), cells]:
                print_row(row)
        else:
            print_paragraph(dict(zip(labels, cells, strict=True)), has_faults=bool(options.systems))
    if not options.systems and not options.markdown:
        print("`crosswind systems NAME` also lists a system's faults.")
    return 0


def print_row(cells: Sequence[str]) -> None:
    print(f"| {' | '.join(cells)} |", flush=True)


def print_paragraph(cells: dict[str, str], *, has_faults: bool) -> None:
    """Print a system's cells at the width of the terminal. A command stays on one line, so that it can be copied."""
    name, found, install = (cells.pop(it) for it in COLUMNS[:3])
    print(f"{name.strip('`')}: {found}")
    if has_faults or found.startswith("not installed"):
        for command in re.findall(r"`(.+?)`", install):
            print(f"  to install: {command}")
    width = min(shutil.get_terminal_size().columns, 100)
    for label, text in cells.items():
        if has_faults or label != "faults":
            lines = f"  {label}: {text}"
            print(textwrap.fill(lines, width, subsequent_indent="    ", break_on_hyphens=False))
    print(flush=True)


def describe(word: str) -> list[str]:
    """Return a system's table row, with one cell for each of COLUMNS. Raises PlanError for an unknown system."""
    of = subject(word)
    requires = of.description.requires
    install = ", ".join(f"`{how}`" for how in dict.fromkeys(requires.values()))
    return [f"`{word}`", versions(requires), install, ", ".join(of.workloads), ", ".join(of.nemeses[1:])]


def versions(requires: Mapping[str, str]) -> str:
    """Return a text with the version of each requirement. If any are not installed, list those instead."""
    missing = [Path(name).name for name in requires if lacks(name)]
    if missing:
        return f"not installed: {', '.join(missing)}"
    return ", ".join(dict.fromkeys(map(_with_version, requires)))


def _with_version(name: str) -> str:
    if jar := re.fullmatch(r"(.+)-(\d[\d.]*)\.jar", Path(name).name):
        return f"{jar[1]} {jar[2]}"
    return f"{Path(name).stem} {version(name)}"


def version(name: str) -> str:
    """Return the version of a program, a Python package or a file.

    A file's version is taken from its path, or from the names of the files next to it.
    """
    # A script may take any argument as a reason to start a server, so only programs of the PATH and binaries run.
    if shutil.which(name) and ("/" not in name or not _is_script(name)):
        done = subprocess.run([name, "--version"], capture_output=True, text=True, timeout=20, check=False)
        said = done.stdout + done.stderr
    elif "/" in name:
        said = " ".join(file.name for file in Path(name).parent.glob(f"{Path(name).stem}-*"))
        said += " " + " ".join(re.findall(r"-\d[\d.]*/", str(Path(name).resolve())))
    else:
        said = metadata.version(name) if find_spec(name) else ""
    found = re.search(r"RELEASE\.[\d-]+|\d+(\.\d+)+", said)
    return found[0] if found else "of unknown version"


def _is_script(path: str) -> bool:
    with Path(path).open("rb") as file:
        return file.read(2) == b"#!"


def measure(word: str) -> list[str]:
    """Measure a system's start time and throughput, and return one table cell for each of MEASURED.

    The cells are dashes if the system cannot run on this machine.
    """
    try:
        plan = Plan(
            subject(word).workloads[0],
            ("none",),
            seed=1,
            system=word,
            rate=RATE,
            concurrency=CONCURRENCY,
            time_limit_s=SECONDS,
        )
    except PlanError:
        return ["–"] * len(MEASURED)
    counts = [partial(operations_a_second, plan, links=links) for links in (True, False)]
    rates = [f"{on_hosts.call(count) if plan.network == HOSTS else count():.0f}" for count in counts]
    return [f"{first_operation_s(plan):.1f} s", *rates]


def first_operation_s(plan: Plan) -> float:
    """Start a run, and return the seconds from launching its command to its first successful operation."""
    with temporary() as folder:
        words = [f"--system={plan.system}", f"--workload={plan.workload}", "--nemesis=none", "--time-limit=3"]
        began_ns = time.monotonic_ns()
        subprocess.run(
            [sys.executable, "-m", "pytest", *words],
            cwd=folder,
            env=python_env(os.environ),
            capture_output=True,
            check=False,
        )
        calls = load(Path(folder, RUNS, "latest")).history.calls()
        ended_ns = [call.completion.time_ns for call in calls if call.completion and call.type == "ok"]
    return (min(ended_ns) - began_ns) / 1e9


def operations_a_second(plan: Plan, *, links: bool) -> float:
    """Return how many operations succeed per second if clients never pause.

    links: whether the nodes are connected through the usual delay or proxies
    """
    of = subject(plan.system)
    clock = HostClock()
    with temporary() as folder:
        cluster = of.cluster(plan, Path(folder), links=links)
        trial = Trial(plan, clock)
        trial.prepare(cluster)
        clock.run(trial.run(cluster, None))
    phases: dict[str, int] = trial.facts["phases"]
    done = [
        op for op in trial.recorder.ops if op.type == "ok" and phases["load"] <= op.time_ns <= phases["heal"]
    ]
    return len(done) / ((phases["heal"] - phases["load"]) / 1e9)
