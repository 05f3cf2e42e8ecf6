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
from crosswind.harness.adapters.system import UserSystem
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
    names = options.systems or SYSTEMS
    for name in names:
        UserSystem(name)  # This raises the PlanError.

    labels = COLUMNS + MEASURED if options.measure else COLUMNS
    for index, name in enumerate(names):
        cells = describe(name)
        if options.measure:
            cells += measure(name)
        if options.markdown:
            if index == 0:
                print_row(labels)
                print_row(["---"] * len(labels))
            print_row(cells)
        else:
            is_installed = not any(map(lacks, UserSystem(name).description.requires))
            cells_by_label = dict(zip(labels, cells, strict=True))
            print_paragraph(cells_by_label, has_faults=bool(options.systems), is_installed=is_installed)

    if not options.systems and not options.markdown:
        print("`crosswind systems NAME` also lists a system's faults.")
    return 0


def print_row(cells: Sequence[str]) -> None:
    print(f"| {' | '.join(cells)} |", flush=True)


def print_paragraph(cells: dict[str, str], *, has_faults: bool, is_installed: bool) -> None:
    """Print a system's cells at the width of the terminal. A command stays on one line, so that it can be copied.

    has_faults: whether to print all details. These include the list of faults, and the installation commands even if
        the system is installed
    """
    name = cells.pop("system")
    installed_versions = cells.pop("version here")
    install = cells.pop("to install")
    print(f"{name.strip('`')}: {installed_versions}")
    if has_faults or not is_installed:
        for command in re.findall(r"`(.+?)`", install):
            print(f"  to install: {command}")

    width = min(shutil.get_terminal_size().columns, 100)
    for label, text in cells.items():
        if has_faults or label != "faults":
            line = f"  {label}: {text}"
            print(textwrap.fill(line, width, subsequent_indent="    ", break_on_hyphens=False))
    print(flush=True)


def describe(word: str) -> list[str]:
    """Return a system's table row, with one cell for each of COLUMNS. Raises PlanError for an unknown system."""
    system = UserSystem(word)
    requires = system.description.requires
    install = ", ".join(f"`{command}`" for command in dict.fromkeys(requires.values()))
    faults = [name for name in system.nemeses if name != "none"]
    return [f"`{word}`", versions(requires), install, ", ".join(system.workloads), ", ".join(faults)]


def versions(requires: Mapping[str, str]) -> str:
    """Return a text with the version of each requirement. If any are not installed, list those instead."""
    missing = [Path(name).name for name in requires if lacks(name)]
    if missing:
        return f"not installed: {', '.join(missing)}"
    return ", ".join(dict.fromkeys(map(_with_version, requires)))


def _with_version(name: str) -> str:
    if jar := re.fullmatch(r"(.+)-(\d[\d.]*)\.jar", Path(name).name):
        library, jar_version = jar.groups()
        return f"{library} {jar_version}"
    return f"{Path(name).stem} {version(name)}"


def version(name: str) -> str:
    """Return the version of a program, a Python package or a file.

    A file's version is taken from its path, or from the names of the files next to it.
    """
    # A script may start its server whatever the arguments are. So `--version` is tried only on a program that is
    # found through the PATH, or on a binary.
    if shutil.which(name) and ("/" not in name or not _is_script(name)):
        process = subprocess.run([name, "--version"], capture_output=True, text=True, timeout=20, check=False)
        text = process.stdout + process.stderr
    elif "/" in name:
        # Look for names such as "server-1.2.jar" beside the file, and for folders such as "server-1.2/" in its path.
        text = " ".join(file.name for file in Path(name).parent.glob(f"{Path(name).stem}-*"))
        text += " " + " ".join(re.findall(r"-\d[\d.]*/", str(Path(name).resolve())))
    else:
        text = metadata.version(name) if find_spec(name) else ""

    # A version is either like "1.2.3", or like MinIO's "RELEASE.2024-05-10".
    match = re.search(r"RELEASE\.[\d-]+|\d+(\.\d+)+", text)
    return match[0] if match else "of unknown version"


def _is_script(path: str) -> bool:
    with Path(path).open("rb") as file:
        return file.read(2) == b"#!"


def measure(word: str) -> list[str]:
    """Measure a system's start time and throughput, and return one table cell for each of MEASURED.

    The cells are dashes if the system cannot run on this machine.
    word: the system's name, as for --system
    """
    try:
        plan = Plan(
            UserSystem(word).workloads[0],
            ("none",),
            seed=1,
            system=word,
            rate=RATE,
            concurrency=CONCURRENCY,
            time_limit_s=SECONDS,
        )
    except PlanError:
        return ["–"] * len(MEASURED)

    rates = []
    # Measure first with the usual delay or proxies between the nodes, and then without them.
    for links in (True, False):
        measure_rate = partial(operations_a_second, plan, links=links)
        rate = on_hosts.call(measure_rate) if plan.network == HOSTS else measure_rate()
        rates.append(f"{rate:.0f}")
    return [f"{first_operation_s(plan):.1f} s", *rates]


def first_operation_s(plan: Plan) -> float:
    """Start a run, and return the seconds from launching its command to its first successful operation."""
    with temporary() as folder:
        flags = [f"--system={plan.system}", f"--workload={plan.workload}", "--nemesis=none", "--time-limit=3"]
        began_ns = time.monotonic_ns()
        subprocess.run(
            [sys.executable, "-m", "pytest", *flags],
            cwd=folder,
            env=python_env(os.environ),
            capture_output=True,
            check=False,
        )
        calls = load(Path(folder, RUNS, "latest")).history.calls()
        success_times_ns = [
            call.completion.time_ns for call in calls if call.completion and call.type == "ok"
        ]
    return (min(success_times_ns) - began_ns) / 1e9


def operations_a_second(plan: Plan, *, links: bool) -> float:
    """Return how many operations succeed per second if clients never pause.

    links: whether the nodes are connected through the usual delay or proxies
    """
    system = UserSystem(plan.system)
    clock = HostClock()
    with temporary() as folder:
        cluster = system.cluster(plan, Path(folder), links=links)
        trial = Trial(plan, clock)
        trial.prepare(cluster)
        clock.run(trial.run(cluster, None))

    load_start_ns = trial.facts["phases"]["load"]
    load_end_ns = trial.facts["phases"]["heal"]
    successes = [
        op for op in trial.recorder.ops if op.type == "ok" and load_start_ns <= op.time_ns <= load_end_ns
    ]
    return len(successes) / ((load_end_ns - load_start_ns) / 1e9)
