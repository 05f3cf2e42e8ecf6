"""The options of a run: from the command line, else from CROSSWIND_* variables, else from the ini file.

Every start of pytest imports this file, so heavy packages are imported only when plans are made.
"""

from __future__ import annotations

import argparse
import itertools
import os
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import pytest

from crosswind.harness.defaults import (
    AUTO_RATE,
    CONCURRENCY,
    DEFAULT_WORKLOADS,
    FLAGS,
    MAX_RATE,
    NODES,
    OPTION_NAMES,
    RATE,
    TIME_LIMIT_S,
    variable,
)
from crosswind.harness.errors import PlanError
from crosswind.system import ORCHESTRATOR, SYSTEMS

if TYPE_CHECKING:
    from crosswind.harness.planning.plan import Plan
    from crosswind.harness.plugin.selection import Selection

# This flag only asks for runs. `crosswind run` cannot use `-m nemesis` for that, which may be a project's own marker.
RUNS_FLAG = "--crosswind-runs"


# The flags under their headings in the help, each with what it takes unless that is a number.
GROUPS = {
    "usual flags": "system=SYSTEM workload=NAMES nemesis=NAMES time-limit=DURATION seed nodes fail-fast",
    "faults": "schedule=RUN back-to-back background-maintenance stretch=FACTOR",
    "load": "rate concurrency keys first-key value-bytes quiet-time=DURATION sql-variations=NAMES client-processes",
    "checks": "check=FILE.py:NAME consistency-model=MODELS consistency-models=MODELS consistency=MODELS stale-reads",
    "where the nodes run": "network=KIND round-trip-ms=MS ssh=MACHINES leave-running",
    "only for the included orchestrator": "cluster=KIND snapshot-entries attach mutant=NAME",
}
_ENTRIES = [entry for group in GROUPS.values() for entry in group.split()]
_METAVARS = dict(entry.split("=") for entry in _ENTRIES if "=" in entry)


@dataclass(frozen=True, slots=True)
class Option:
    """One option of the pytest plugin.

    many:   whether each of several values gets its own run. Values are separated by commas, or the flag is repeated.
            --nemesis is an exception: its comma-separated nemeses share one run
    asks:   whether the flag starts runs. Other flags only configure the runs
    switch: whether the flag takes no value. Its environment variable and ini entry then take "yes" or "no"
    """

    name: str
    convert: Callable[[str], Any]
    many: bool
    help: str
    asks: bool = False
    switch: bool = False

    @property
    def flag(self) -> str:
        return FLAGS.get(self.name, f"--{self.name}")

    @property
    def long_flag(self) -> str:
        """Return the flag as --crosswind-NAME, a spelling that does not clash with a project's flags."""
        return f"--crosswind-{self.name}"

    @property
    def dest(self) -> str:
        """Return the attribute name of this option in pytest's parsed options. No other plugin uses this name."""
        return self.ini

    @property
    def ini(self) -> str:
        return "crosswind_" + self.name.replace("-", "_")

    @property
    def variable(self) -> str:
        return variable(self.name)

    def arguments(self, *, for_help: bool) -> dict[str, Any]:
        """Return the keyword arguments for argparse. Import workloads and faults only to list them in the help."""
        keywords: dict[str, Any] = {"dest": self.dest, "default": None, "help": self.help}
        if for_help:
            from crosswind.nemesis import NEMESES
            from crosswind.workloads import WORKLOADS

            keywords["help"] = self.help.format(workloads=", ".join(WORKLOADS), faults=", ".join(NEMESES))
        if self.switch:
            return keywords | {"action": "append_const", "const": "yes"}
        return keywords | {"action": "append", "metavar": _METAVARS.get(self.name, "N")}


def _number(convert: Callable[[str], Any], what: str) -> Callable[[str], Any]:
    """Wrap a converter so that it raises PlanError for a bad value. what: a description of the expected value"""

    def converted(text: str) -> Any:
        try:
            return convert(text)
        except ValueError:
            raise PlanError(f"{text!r}: expected {what}") from None

    return converted


def _time(text: str) -> float:
    from crosswind.checkers.cli import duration_s

    try:
        return duration_s(text)
    except argparse.ArgumentTypeError as error:
        raise PlanError(str(error)) from None


def _rate(text: str) -> float | str:
    if text == "max":
        return MAX_RATE
    return AUTO_RATE if text == AUTO_RATE else float(text)


def _yes(text: str) -> bool:
    if text not in ("yes", "no"):
        raise PlanError(f"{text!r}: expected yes or no")
    return text == "yes"


def _mutant(text: str) -> str:
    """Return the name of a planted bug given by name, id or file. Plan refuses an unknown one."""
    from crosswind.system.orchestrator.mutants import MutantError, resolve

    try:
        mutant = resolve(text)
    except MutantError as error:
        raise PlanError(str(error)) from None
    return mutant.name if mutant is not None else text


_FIELD_OF_OPTION = {option: field for field, option in OPTION_NAMES.items()}
_INT = _number(int, "a whole number")
_RATE = _number(_rate, "a number, or max or auto")
OPTIONS = (
    Option(
        "workload",
        str,
        True,
        "what clients do: {workloads}, or FILE.py:Name; a+b share one run, a,b get one each",
        asks=True,
    ),
    Option(
        "nemesis",
        str,
        False,
        "faults: {faults}; also kill:ROLE, FILE.py:Name, or a pair such as kill-during-clock;"
        " a comma puts several into one run, a repeated flag makes several runs",
        asks=True,
    ),
    Option(
        "cluster", str, True, "where the orchestrator runs: local (default), docker or simulator", asks=True
    ),
    Option(
        "round-trip-ms",
        str,
        True,
        "the distance between the clouds (orchestrator: 50), or for each pair: aws-gcp:20+gcp-azure:150",
    ),
    Option("snapshot-entries", _INT, True, "nodes take a snapshot after so many log entries (default 50000)"),
    Option("seed", _INT, True, "decides every random choice (default: drawn, and printed)"),
    Option(
        "time-limit",
        _time,
        True,
        f"how long load and faults last, such as 90s or 10m (default {TIME_LIMIT_S:g}s, or the time for three faults)",
    ),
    Option(
        "rate",
        _RATE,
        True,
        f"operations a second of all clients together; or max, or auto (default {RATE:g})",
    ),
    Option("concurrency", _INT, True, f"how many clients work at a time (default {CONCURRENCY})"),
    Option("keys", _INT, True, "keys in use at a time: 1 for a hot key, or thousands (default 4 or 5)"),
    Option("first-key", _INT, True, "the number in the first key's name (default: drawn from the seed)"),
    Option("value-bytes", _INT, True, "write texts of up to this size to registers (default 0: integers)"),
    Option(
        "sql-variations",
        str,
        True,
        "how a SqlClient varies its SQL: names joined by +, such as tables+pauses, or plain for no variations"
        " (default: drawn from the seed)",
    ),
    Option(
        "quiet-time",
        _time,
        True,
        "send nothing for so long before the final reads, to find data that expires",
    ),
    Option("client-processes", _INT, True, "run the system's Client in so many other processes (default 0)"),
    Option("nodes", _INT, True, f"how many nodes; the orchestrator has 1, 3 or 5 (default {NODES})"),
    Option("mutant", _mutant, True, "plant this bug into the system (crosswind mutants --list)", asks=True),
    Option(
        "attach",
        _yes,
        True,
        "use the docker cluster that `make sim-up` started; wipes its control plane's data",
        asks=True,
        switch=True,
    ),
    Option(
        "system",
        str,
        True,
        f"the system to test: {', '.join((ORCHESTRATOR, *SYSTEMS))}, or a Python file that describes yours"
        " (`crosswind new mydb.py` writes an example)",
        asks=True,
    ),
    Option(
        "network",
        str,
        True,
        "how nodes are connected: hosts, proxies, auto (default: as the system's class says)",
    ),
    Option(
        "ssh", str, False, "run each node on a machine of its own: names that `ssh` knows, such as n1,n2,n3"
    ),
    Option("stretch", _number(float, "a number"), True, "multiply the faults' length (default 1)"),
    Option("fail-fast", _yes, True, "end a run at its first violation", switch=True),
    Option(
        "leave-running", _yes, True, "keep the cluster of a run that does not pass, until Ctrl-C", switch=True
    ),
    Option(
        "background-maintenance", _yes, True, "run the system's maintenance actions all the time", switch=True
    ),
    Option(
        "back-to-back",
        _yes,
        True,
        "inject one fault at a time, each as soon as the system serves again",
        switch=True,
    ),
    Option("check", str, True, "a check of your own for the history"),
    Option(
        "consistency-model",
        str,
        False,
        "the models that transactions must all satisfy (default: as the class says, else strict-serializable)",
    ),
    Option("consistency-models", str, False, "another name for --consistency-model"),
    Option("consistency", str, True, "like --consistency-model, but with one run for each model"),
    Option("stale-reads", _yes, True, "allow stale reads, as `stale_reads` in the class does", switch=True),
    Option(
        "schedule",
        str,
        True,
        "repeat the faults of this run directory or schedule.json, instead of --nemesis",
        asks=True,
    ),
)


def in_group(heading: str) -> list[Option]:
    """Return the options under a heading of the help, in their order there."""
    by_name = {option.name: option for option in OPTIONS}
    return [by_name[entry.partition("=")[0]] for entry in GROUPS[heading].split()]


def add_options(parser: pytest.Parser, *, for_help: bool = False) -> None:
    """Add every flag to pytest's parser as --crosswind-NAME.

    for_help: use --NAME instead wherever that name is free. This is safe for --help, since no test will run
    """
    group = parser.getgroup("crosswind", "Crosswind: runs of a distributed system under faults")
    group.addoption(RUNS_FLAG, action="store_true", help=argparse.SUPPRESS)
    for heading in GROUPS:
        for option in in_group(heading):
            flag = option.flag if for_help else option.long_flag
            group.addoption(flag, **option.arguments(for_help=for_help))
            parser.addini(option.ini, f"default of {option.flag}", default="")


def given(config: pytest.Config) -> bool:
    """Return whether the command line asks for runs by one of Crosswind's flags."""
    run_flags = [RUNS_FLAG, *(option.dest for option in OPTIONS if option.asks)]
    return any(config.getoption(name, None) for name in run_flags)


def plans(config: pytest.Config, default_seed: int) -> list[Plan]:
    """Return the runs asked for, in a fixed order. Raises pytest.UsageError for a plan that cannot run."""
    return selection(config, default_seed).plans


def selection(config: pytest.Config, default_seed: int) -> Selection:
    """Return the runs and the sweeps asked for. Raises pytest.UsageError for a plan that cannot run."""
    try:
        return _all_combinations(_all_values(config, default_seed))
    except PlanError as error:
        raise pytest.UsageError(str(error)) from None


def _all_values(config: pytest.Config, default_seed: int) -> dict[str, list[Any]]:
    """Return {option's name: its values}, with the aliases merged. Raises PlanError."""
    from crosswind.system.loading import is_own

    values = {option.name: _values(config, option) for option in OPTIONS}
    if values["schedule"]:
        # Beside a schedule, --nemesis may only say where user-defined faults are loaded from.
        if not all(is_own(fault) for faults in values["nemesis"] for fault in faults):
            raise PlanError(
                "--nemesis and --schedule: give only one of them; a schedule already lists the faults"
            )
        values["nemesis"] = values["nemesis"] or [("none",)]  # The plan takes its faults from the schedule.

    values["seed"] = values["seed"] or [default_seed]
    # --ssh was split at its commas like any other option, but a plan takes the machines as one string.
    values["ssh"] = [",".join(machines) for machines in values["ssh"]]
    values["consistency"] += values.pop("consistency-model") + values.pop("consistency-models")
    return values


def _all_combinations(values: dict[str, list[Any]]) -> Selection:
    """Return the tests for each combination of the options' values. Raises PlanError."""
    from crosswind.harness.planning.plan import Plan, subject
    from crosswind.harness.planning.shapes import applicable, names_in
    from crosswind.harness.plugin.selection import Selection

    # List (system, workload, nemeses) for each run. The default faults must suit even the smallest number of nodes.
    min_nodes = min(values["nodes"] or [NODES])
    runs = []
    all_workloads: list[str] = []
    systems = values["system"] or [ORCHESTRATOR]
    wants_defaults = not values["workload"] and not values["nemesis"]
    wants_matrix = wants_defaults and ORCHESTRATOR in systems
    if wants_matrix:
        systems = [system for system in systems if system != ORCHESTRATOR]
    for system in systems:
        for workload, nemeses in subject(system).usual_runs(values["workload"], values["nemesis"], min_nodes):
            runs.append((system, workload, nemeses))
            all_workloads += names_in(workload)

    # The other options are fields of the plan. Those without a value keep the plan's default.
    field_values = {
        _FIELD_OF_OPTION.get(name, name.replace("-", "_")): option_values
        for name, option_values in values.items()
        if option_values and name not in ("workload", "nemesis", "system", "check")
    }
    checks = tuple(values["check"])

    chosen = Selection(seeds=values["seed"], is_matrix=wants_matrix)
    for combination in itertools.product(*field_values.values()):
        fields = dict(zip(field_values, combination, strict=True))
        if wants_matrix:
            from crosswind.harness.plugin.matrix import add_matrix  # It imports gRPC.

            add_matrix(chosen, applicable(fields, DEFAULT_WORKLOADS, all_workloads) | {"checks": checks})
        if wants_defaults:
            for system in systems:
                workloads = [workload for name, workload, _ in runs if name == system]
                _add_default_tests(
                    chosen, system, applicable(fields, workloads, all_workloads) | {"checks": checks}
                )
            continue
        for system, workload, nemeses in runs:
            run_fields = applicable(fields, names_in(workload), all_workloads)
            chosen.plans.append(Plan(workload, nemeses, system=system, checks=checks, **run_fields))
    chosen.plans = list(dict.fromkeys(chosen.plans))
    return chosen


def _add_default_tests(chosen: Selection, system: str, fields: dict[str, Any]) -> None:
    from crosswind.harness.planning.default_tests import default_tests
    from crosswind.harness.planning.plan import subject

    defaults = default_tests(system, **fields)
    if not defaults.tests:
        raise PlanError(f"no default test can run, since {defaults.left_out[0].reason}; name a --workload")
    chosen.plans += [test.plan for test in defaults.tests]
    if subject(system).declares_raft:
        chosen.of_raft.tests += defaults.tests
        chosen.of_raft.left_out += defaults.left_out
    else:
        # The tests of a class's `state` may turn out to be skipped, as a scenario may.
        chosen.of_raft.tests += [test for test in defaults.tests if test.plan.ends_with_proof]
        chosen.left_out += [f"{test.name}: {test.reason}" for test in defaults.left_out]


def names_system(config: pytest.Config) -> bool:
    """Return whether a flag, a variable or the ini file says which system to test. Raises PlanError."""
    return any(_values(config, option) for option in OPTIONS if option.name == "system")


def _values(config: pytest.Config, option: Option) -> list[Any]:
    """Return an option's distinct values from the command line, else from the environment, else from the ini file."""
    for source, texts in (
        (option.flag, config.getoption(option.dest) or []),
        (option.variable, os.environ.get(option.variable, "").split()),
        (option.ini, str(config.getini(option.ini)).split()),
    ):
        if texts:
            return list(dict.fromkeys(_convert(option, source, texts)))
    return []


def _convert(option: Option, source: str, texts: Iterable[str]) -> Iterable[Any]:
    """Yield the option's value for each run. source: the flag, variable or ini entry to name in an error"""
    for text in texts:
        items = [item.strip() for item in text.split(",")]
        if not all(items):
            raise PlanError(f"{source}={text}: expected comma-separated names or numbers")
        try:
            values = [option.convert(item) for item in items]
        except PlanError as error:
            raise PlanError(f"{source}={text}: {error}") from None
        if option.many:
            yield from values
        else:
            yield tuple(values)
