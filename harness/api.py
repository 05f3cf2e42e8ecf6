"""The function `crosswind.run`, for use in a project's own tests."""

from __future__ import annotations

import sys
from collections.abc import Collection, Sequence
from dataclasses import fields
from pathlib import Path
from typing import Any, Literal

from crosswind.checkers.shared import AND
from crosswind.checkers.verdict import Validity
from crosswind.harness.adapters.unused_settings import check_settings
from crosswind.harness.arguments import CheckLike, FaultLike, SystemLike, WorkloadLike, checks_keywords
from crosswind.harness.defaults import CONCURRENCY, seed_of_test
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.network import HOSTS, machines_of_session, move_test, of_session
from crosswind.harness.planning.plan import Plan, subject
from crosswind.harness.run import RUNS, Result, run_plan
from crosswind.reports.repeats import ABOUT_PASS_AFTER_STALL
from crosswind.reports.terminal.repeats import repeat_lines
from crosswind.reports.terminal.text import WIDTH, failure, mapping_lines
from crosswind.reports.words import visible
from crosswind.system.loading import Reference, load, word_of
from crosswind.system.spelling import UNKNOWN as MISSPELLING_MARKER
from crosswind.system.spelling import warn

_PLAN_FIELDS = {field.name for field in fields(Plan)}


@checks_keywords
def run(
    system: SystemLike,
    workload: WorkloadLike | list[str] | tuple[str, ...] = "register",
    nemesis: FaultLike | Collection[FaultLike] = "partition",
    *,
    checks: CheckLike | Collection[CheckLike] = (),
    seed: int | None = None,
    shrink: bool = False,
    nodes: int | None = None,
    time_limit_s: float | None = None,
    rate: float | Literal["auto"] | None = None,
    concurrency: int = CONCURRENCY,
    consistency: str | Collection[str] | None = None,
    stale_reads: bool = False,
    schedule: str | Path | None = None,
    network: str | None = None,
    ssh: str | Sequence[str] | None = None,
    fail_fast: bool = False,
    leave_running: bool = False,
    back_to_back: bool = False,
    background_maintenance: bool = False,
    stretch: float = 1.0,
    may_skip: bool = False,
    client_processes: int = 0,
    cluster: str = "local",
    mutant: str | None = None,
    attach: bool = False,
    tried: Collection[dict[str, Any]] = (),
    keys: int | None = None,
    first_key: int | None = None,
    value_bytes: int = 0,
    quiet_s: float = 0.0,
    sql_variations: str | None = None,
    round_trip_ms: float | str | None = None,
    snapshot_entries: int | None = None,
) -> Result:
    """Test a system under load and faults, and return the `Result`. Raise `AssertionError` unless the run passes.

    Raises `PlanError` for what the system does not support, and `ClusterError` if its nodes do not start.

        def test_my_database_survives_partitions():
            crosswind.run(MyDb, workload="register", nemesis="partition")

    system:       a class such as a subclass of `System`, an object of one, or a value of `--system`
    workload:     the name of an included workload, or your own class or object; "register+set", or a list of names:
                  several workloads in one run
    nemesis:      the faults, all in one run: "partition,kill:api", or a list of such names and of your own faults.
                  A pair, such as "kill-during-clock" or "pause-after-kill", gives two faults an order
    checks:       functions that judge the history, besides the workload's own check
    seed:         decides every random choice; None: that of `--seed`, or a drawn one
    shrink:       after a failure, look for the fewest faults that still show it
    nodes:        how many; None: 3, unless the system decides
    time_limit_s: how long the load and the faults last; longer if a single fault needs more time.
                  None: 12, or enough for three faults
    rate:         operations a second, of all clients together; "auto": as many as cost a third of a core; None: 80
    concurrency:  how many clients work at a time
    consistency:  the models that the workload `txn` must satisfy; None: as the system says, or strict-serializable
    stale_reads:  allow stale reads, as `stale_reads` in the system's class does
    schedule:     a file with faults and their times, or a run directory; it replaces `nemesis`
    network:      "proxies", "hosts" or "auto"; None: as `--network` or the system says
    ssh:          a machine for each node: "n1,n2,n3", or a list; None: as `--ssh` says, else this machine
    fail_fast:    end the run at the first violation that is found while it goes on
    leave_running: if the run does not pass, say how to reach its nodes, and keep them until Ctrl-C; use `pytest -s`
    back_to_back: inject one fault at a time, each as soon as the system serves again
    may_skip:     with `back_to_back`, only warn if a kind of fault was never injected, or had no proven effect
    background_maintenance: run the system's maintenance actions again and again, beside the faults
    stretch:      make faults, and the gaps between them, so many times as long
    client_processes: run the clients in so many other processes; 0: in this one
    cluster:      where the orchestrator runs: "local", "docker" or "simulator"
    mutant:       the name of a bug to plant in the orchestrator
    attach:       use the orchestrator's Docker cluster that is already up
    tried:        crash points that earlier runs have tried, so that this run prefers others
    keys:         how many keys are in use at a time: 1 for a hot key, or thousands; None: 4 or 5
    first_key:    the number in the name of the first key; None: drawn from the seed
    value_bytes:  write texts of up to this size to registers, if `Client.max_value_bytes` allows; 0: integers
    quiet_s:      how long nothing asks the nodes before the final reads
    sql_variations: how a `SqlClient` varies its statements: "plain", or such as "tables+pauses"; None: by the seed
    round_trip_ms: the distance between the clouds: 100, or "aws-gcp:20+gcp-azure:150"; None: the system's usual one
    snapshot_entries: after how many log entries the orchestrator's nodes take a snapshot; None: 50,000
    """
    # Most keywords are passed to the plan unchanged. `_complete_options` converts the others.
    options = {name: value for name, value in locals().items() if name in _PLAN_FIELDS}
    __tracebackhide__ = True
    try:
        plan = Plan(**_complete_options(options, nemesis))
        unused_settings = check_settings([plan])
    except PlanError as error:
        raise error.with_traceback(None) from None
    for note in unused_settings:
        print(visible(f"Left out {note}"), file=sys.stderr)

    # A run on hosts needs network namespaces. If it uses the test's own objects, the whole test must run inside them.
    # `move_test` then ends this test by an exception, and pytest runs it again inside the namespaces. In that second
    # run, `move_test` does nothing.
    if plan.network == HOSTS and any(map(_belongs_to_test, plan.references)):
        from crosswind.harness.adapters.system import misspelled

        warn(misspelled(load(plan.system)))  # pytest does not show the warnings of a test that has moved.
        move_test()

    result = run_plan(plan, Path.cwd() / RUNS)

    repeats = repeat_lines({plan.id: result.earlier_runs}, RUNS, WIDTH)
    for line in (*mapping_lines(result.verdicts), *repeats):
        print(line, file=sys.stderr)
    if result.validity is Validity.YES and result.earlier_runs:
        # pytest shows the warnings of a test that has passed, but not its output.
        warn([f"{plan.id}: {ABOUT_PASS_AFTER_STALL} It saw: {result.earlier_runs[0].reason}"])
    warnings = [warning for verdict in result.verdicts for warning in verdict.named_warnings]
    # A misspelled name may be the reason why the run fails, so the warnings about such names are shown in any case.
    warn(warning for warning in warnings if MISSPELLING_MARKER in warning)
    if shrink and result.validity is Validity.NO:
        from crosswind.harness.search.repeat import shrink_result

        raise AssertionError(f"{failure(result.directory)}\n{shrink_result(result)}")
    if result.validity is not Validity.YES:
        raise AssertionError(failure(result.directory))

    for warning in warnings:
        if MISSPELLING_MARKER not in warning:
            print(visible(f"warning: {plan.id}: {warning}"), file=sys.stderr)
    return result


def _complete_options(arguments: dict[str, Any], nemesis: object) -> dict[str, Any]:
    """Convert the arguments of `run` to the fields of a plan. Take missing ones from pytest's options."""
    options = dict(arguments)
    system = word_of(arguments["system"])
    options["system"] = system

    ssh = arguments["ssh"]
    # The session's --ssh and --network apply only if the caller has chosen neither machines nor a network.
    if ssh is None and arguments["network"] is None and subject(system).has_networks:
        ssh = machines_of_session()
        if ssh is None:
            options["network"] = of_session()

    options["workload"] = _workload_reference(arguments["workload"])
    options["nemeses"] = _references(nemesis)
    if arguments["seed"] is None:
        options["seed"] = seed_of_test()
    options["checks"] = _references(arguments["checks"])
    if arguments["schedule"] is not None:
        options["schedule"] = str(arguments["schedule"])
    options["ssh"] = ssh if ssh is None or isinstance(ssh, str) else ",".join(ssh)
    options["tried"] = tuple(arguments["tried"])
    return options


def _belongs_to_test(reference: Reference) -> bool:
    """Return whether an object may share state with the test, so that both must stay in one process."""
    is_built_in = reference.loadable and reference.thing.__module__.startswith("crosswind.")
    return not is_built_in


def _workload_reference(workload: object) -> str:
    """Return the value of --workload for one workload or a list of them."""
    references = _references(workload) if isinstance(workload, (list, tuple)) else [word_of(workload)]
    # A single reference is not joined, because that would turn it into a plain string without its object.
    return references[0] if len(references) == 1 else AND.join(references)


def _references(argument: object) -> tuple[str, ...]:
    """Return the names or references in a comma-separated string, a collection, or a single object."""
    if isinstance(argument, str):
        return tuple(name.strip() for name in argument.split(","))
    items = argument if isinstance(argument, (list, tuple, set, frozenset)) else [argument]
    return tuple(map(word_of, items))
