"""Defines `Plan`, the data structure that holds all settings of a run.

A new setting needs a field, and a check in `__post_init__`. `command` then gives it a flag, and `to_json` stores it.
"""

from __future__ import annotations

import shlex
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields
from importlib import import_module
from numbers import Real
from pathlib import Path
from typing import Any, Literal, Protocol, cast

from crosswind.checkers import OF_RAFT
from crosswind.checkers.transactions import MODELS
from crosswind.checkers.transactions.consistency import split_names
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator.distances import Distances
from crosswind.clusters.process.wall_clocks import check as check_clocks
from crosswind.harness.commands import current_test
from crosswind.harness.defaults import (
    AUTO_RATE,
    CONCURRENCY,
    MAX_RATE,
    NODES,
    OPTION_NAMES,
    RATE,
    SESSION,
    TIME_LIMIT_S,
    flag,
    variable,
)
from crosswind.harness.errors import PlanError, known
from crosswind.harness.planning import shapes
from crosswind.harness.planning.faults import (
    check_aims,
    check_nemeses,
    check_pairs,
    load_user_faults,
    names_in_history,
    nemeses_of_steps,
    turns_in_history,
)
from crosswind.harness.planning.scenarios import playable_scenarios, with_disks_if_allowed
from crosswind.harness.planning.time_budget import TimeBudget
from crosswind.nemesis.nemesis import Aimed, Nemesis, Step
from crosswind.nemesis.pairs import Pair, kinds_in
from crosswind.nemesis.raft.fault import Scenarios
from crosswind.nemesis.replicas import ReplicaFault
from crosswind.nemesis.schedule import Schedule, ScheduleError, read
from crosswind.system import ORCHESTRATOR
from crosswind.system.loading import CHECK, LoadError, Reference, is_own, load, name_of
from crosswind.system.sql import variations
from crosswind.workloads import MULTI_KEY, TRANSACTIONAL, WORKLOADS
from crosswind.workloads.padding import LEAST_BYTES
from crosswind.workloads.workload import Shape

# The implementations of Planner as (module, class). Each is imported when a plan names it: only one needs gRPC.
_IMPLEMENTATIONS = {ORCHESTRATOR: ("crosswind.harness.adapters.orchestrator", "Orchestrator")}
_USER_SYSTEM = ("crosswind.harness.adapters.system", "UserSystem")
_SYSTEM_CACHE: dict[tuple[str, Path], dict[str, Any]] = {}

SIMULATOR = "simulator"
# A fault that needs one of these puts the files of real nodes on disks that can lose power.
DISK_CAPABILITIES = frozenset({"power", "disk", "disk-files"})
# How long a run goes on after the last step of a schedule from a file.
LAST_S = 0.5
# A run's id names at most this many faults or workloads.
MOST_NAMED = 6
# These fields take None for "not given", and then hold their default, which a run may adapt to its system.
_DEFAULTS: dict[str, Any] = {"time_limit_s": TIME_LIMIT_S, "rate": RATE, "nodes": NODES}
_NOT_GIVEN: Any = None


@dataclass(frozen=True, slots=True)
class Plan:
    """The options of one run. `crosswind.run` documents them. These fields differ from its arguments:

    workload:     the name of a built-in workload, or a reference to a user-defined one (system/loading.py).
                  `system` has the same form
    nemeses:      names or references of the run's faults. "kill:api" limits a fault to the role or node "api"
    turns:        the single faults and the pairs of faults (such as "kill-during-clock"), in injection order.
                  It is empty if there are no pairs. If `nemeses` is given a pair, the pair is moved to `turns`,
                  and `nemeses` lists the pair's two faults instead
    checks:       references to user-defined checks
    network:      the backend in use: "hosts", "proxies" or "ssh"
    not_given:    which of time_limit_s, rate and nodes were None. This is preserved in copies and stored plans
    budget:       the time that a hunt gives the run. It is not stored
    after_slow_start: the plan to follow instead if the cluster starts slowly. It must need the same cluster and
                  workloads. It is not stored
    """

    workload: str
    nemeses: tuple[str, ...]
    seed: int
    cluster: str = "local"
    time_limit_s: float = _NOT_GIVEN
    rate: float | Literal["auto"] = _NOT_GIVEN
    concurrency: int = CONCURRENCY
    nodes: int = _NOT_GIVEN
    mutant: str | None = None
    attach: bool = False
    system: str = ORCHESTRATOR
    consistency: str | None = None
    schedule: str | None = None
    checks: tuple[str, ...] = ()
    network: str | None = None
    fail_fast: bool = False
    client_processes: int = 0
    tried: tuple[dict[str, Any], ...] = field(default=(), compare=False, repr=False)
    keys: int | None = None
    first_key: int | None = None
    value_bytes: int = 0
    quiet_s: float = 0.0
    back_to_back: bool = field(default=False, kw_only=True)
    ssh: str | None = field(default=None, kw_only=True)
    stretch: float = field(default=1.0, kw_only=True)
    may_skip: bool = field(default=False, kw_only=True, compare=False)
    leave_running: bool = field(default=False, kw_only=True, compare=False)
    not_given: tuple[str, ...] = field(default=(), kw_only=True)
    turns: tuple[str, ...] = field(default=(), kw_only=True)
    background_maintenance: bool = field(default=False, kw_only=True)
    sql_variations: str | None = field(default=None, kw_only=True)
    round_trip_ms: str | None = field(default=None, kw_only=True)
    snapshot_entries: int | None = field(default=None, kw_only=True)
    stale_reads: bool = field(default=False, kw_only=True)
    budget: TimeBudget | None = field(default=None, kw_only=True, compare=False, repr=False)
    after_slow_start: Plan | None = field(default=None, kw_only=True, compare=False, repr=False)

    def __post_init__(self) -> None:
        """Check the options, and bring them into their normal form. Raises PlanError."""
        self._fill_in_defaults()
        for name in ("seed", "time_limit_s", "rate", "concurrency", "nodes", "client_processes", "stretch"):
            value = getattr(self, name)
            is_auto_rate = name == "rate" and value == AUTO_RATE
            if not isinstance(value, Real) and not is_auto_rate:
                raise PlanError(f"{name}={value!r}: expected a number")
        self._set("cluster", full_name(self.cluster))
        if self.schedule is not None:
            # Resolve the path now, because the link `latest` points to this run as soon as it begins.
            self._adopt_schedule(Path(self.schedule).resolve())

        shapes.check_names(self.workloads)
        self._split_pairs()
        check_nemeses(self.nemeses)
        self._check_consistency()
        try:
            for check in self.checks:
                if check in OF_RAFT:
                    raise PlanError(
                        f"--check={check}: this checker needs no flag. It judges the orchestrator, and every class"
                        " that has the line `raft = crosswind.Raft()`"
                    )
                load(check, CHECK)
        except LoadError as error:
            raise PlanError(str(error)) from None

        # The system decides how many nodes there are, and raises an error if it cannot have the requested number.
        roles = self.subject.roles(self)
        self._set("nodes", len(roles))
        self._set("not_given", tuple(name for name in self.not_given if name != "nodes"))
        check_aims(self.aimed_faults, {**roles, **self.subject.worker_roles()})
        if self.turns:
            check_pairs(self.turns, self.nemeses, self.faults(), roles)

        self._check_numbers()
        self._check_background_maintenance()
        self._check_sql_variations()
        self._check_round_trip()
        self._check_snapshot_entries()
        self._check_shape()
        self._check_shared_run()
        self._check_orchestrator_options()
        self._set("network", self.subject.network(self))
        self.subject.check(self)

    def _set(self, name: str, value: object) -> None:
        """Set a field although the dataclass is frozen. This is only for use while the plan is created."""
        object.__setattr__(self, name, value)

    def _check_consistency(self) -> None:
        """Check the names of the consistency models, and store them as one comma-separated string."""
        if self.consistency is None:
            return
        models = split_names(self.consistency)
        for model in models:
            known("consistency", model, list(MODELS))
        self._set("consistency", ",".join(models))
        if TRANSACTIONAL.isdisjoint(self.workloads):
            raise PlanError(
                f"--consistency={self.consistency} --workload={self.workload}:"
                " only txn, rw-register and phantom have this option"
            )

    def _check_orchestrator_options(self) -> None:
        """Refuse the options that the orchestrator does not have."""
        if self.system != ORCHESTRATOR:
            return
        if self.turns:
            option = f"--nemesis={','.join(self.turns)}"
        elif self.back_to_back:
            option = "--back-to-back"
        elif self.rate == AUTO_RATE:
            option = "--rate=auto"
        elif self.leave_running:
            option = "--leave-running"
        elif self.stale_reads:
            option = "--stale-reads"
        else:
            return
        raise PlanError.about(
            option,
            "the orchestrator does not have this option. It is the default system;"
            " name another with --system",
        )

    def _fill_in_defaults(self) -> None:
        """Replace options that are None with their defaults, and list them in `not_given`.

        An option whose default was later changed, by a copy of the plan or by a schedule, counts as given. For
        example, a schedule of 60 s raises `time_limit_s`, so the run keeps to that and chooses no length of its own.
        """
        missing = [name for name in _DEFAULTS if getattr(self, name) is None]
        for name in missing:
            self._set(name, _DEFAULTS[name])
        never_given = (*missing, *self.not_given)
        at_default = [name for name in _DEFAULTS if getattr(self, name) == _DEFAULTS[name]]
        self._set("not_given", tuple(name for name in at_default if name in never_given))

    def _split_pairs(self) -> None:
        """Move pairs of faults from `nemeses` to `turns`. Clear `turns` if `nemeses` changed or a schedule is given.

        For example, ("pause", "kill-during-clock") becomes the turns, and leaves pause, clock and kill as nemeses.
        """
        has_outdated_turns = self.schedule is not None or kinds_in(self.turns) != self.nemeses
        if any(map(Pair.parse, self.nemeses)):
            self._set("turns", tuple(dict.fromkeys(self.nemeses)))
            self._set("nemeses", kinds_in(self.nemeses))
        elif has_outdated_turns:
            self._set("turns", ())
        if self.turns:
            self._set("back_to_back", True)

    def _adopt_schedule(self, schedule: Path) -> None:
        """Take the nemeses from a schedule, and make the run long enough for it."""
        here = Path.cwd()
        path = schedule.relative_to(here) if schedule.is_relative_to(here) else schedule
        self._set("schedule", str(path))

        steps = self.steps
        self._set("nemeses", self.nemeses_of(steps))
        self._set("back_to_back", self.back_to_back or any(step.follows for step in steps))
        self._set("time_limit_s", max(self.time_limit_s, steps[-1].at_s + LAST_S))
        self._fill_in_defaults()

    def check_faults(self, check_disks: Callable[[], None]) -> None:
        """Raise PlanError, with the remedy, if this machine does not permit one of the faults."""
        try:
            if self.needs_disks:
                check_disks()
            has_local_nodes = self.cluster == "local" and self.ssh is None
            if has_local_nodes and "clock" in self.needs:
                check_clocks()
        except ClusterError as error:
            raise PlanError.about(f"--nemesis={','.join(self.nemeses)}", str(error)) from None

    def _check_numbers(self) -> None:
        for name, value, minimum, maximum in (
            ("seed", self.seed, 0, 2**63 - 1),
            ("time-limit", self.time_limit_s, 3, 86_400),
            ("rate", self.least_rate, 0.1, int(MAX_RATE)),
            ("client-processes", self.client_processes, 0, 64),
            ("concurrency", self.concurrency, 1, 1_000),
            ("stretch", self.stretch, 1, 100),
        ):
            if not minimum <= value <= maximum:
                raise PlanError.about(
                    f"--{name}={_format_value(value)}", f"expected a number from {minimum} to {maximum}"
                )

    @property
    def rushing(self) -> str:
        """Return the workload whose clients hurry around each fault, or "". A fixed rate is kept as it is."""
        if self.rate != AUTO_RATE:
            return ""
        return next((name for name in MULTI_KEY if name in self.workloads), "")

    def _check_background_maintenance(self) -> None:
        if self.background_maintenance and not self.subject.background_actions:
            raise PlanError.about(
                "--background-maintenance",
                "the system has no action for it;"
                " list a method in `maintenance` that takes neither `restart` nor both `leader` and `node`",
            )

    def _check_sql_variations(self) -> None:
        """Check the names of the SQL variations, and store them in their normal form."""
        if self.sql_variations is None:
            return
        if not self.subject.has_sql:
            raise PlanError.about(
                "--sql-variations", "only a Client that extends crosswind.SqlClient has this option"
            )
        names = variations.parsed(",".join(split_names(self.sql_variations)))
        for name in names:
            known("sql-variations", name, variations.VARIATIONS)
        self._set("sql_variations", variations.joined(names))

    def _check_round_trip(self) -> None:
        """Check the distances between the clouds, and store them in their normal form."""
        if self.round_trip_ms is None:
            return
        option = f"--round-trip-ms={self.round_trip_ms}"
        if self.attach:
            raise PlanError(
                f"--attach {option}: a running cluster keeps its distances; leave out one of the two flags"
            )
        try:
            self._set("round_trip_ms", str(Distances.parse(str(self.round_trip_ms))))
        except ValueError as error:
            raise PlanError(f"{option}: {error}") from None

    def _check_snapshot_entries(self) -> None:
        if self.snapshot_entries is None:
            return
        option = f"--snapshot-entries={self.snapshot_entries}"
        if self.system != ORCHESTRATOR:
            raise PlanError.about(option, "only the orchestrator has this option; leave it out")
        if self.attach:
            raise PlanError.about(
                f"--attach {option}", "a running cluster keeps its settings; leave out one of the two flags"
            )
        is_in_range = isinstance(self.snapshot_entries, int) and 1 <= self.snapshot_entries <= 10_000_000
        if not is_in_range:
            raise PlanError.about(option, "expected a whole number from 1 to 10000000")

    def _check_shape(self) -> None:
        """Check the options for keys, value sizes and the quiet time, if they differ from their defaults."""
        for name, number_type, minimum, maximum in (
            ("keys", int, 1, shapes.MOST_KEYS),
            ("first_key", int, 0, 2**62),
            ("value_bytes", int, LEAST_BYTES, 2**30),
            ("quiet_s", Real, 0, 86_400),
        ):
            value = getattr(self, name)
            if value == self.__dataclass_fields__[name].default:
                continue

            option = f"--{_option_name(name)}={_format_value(value)}"
            is_in_range = isinstance(value, number_type) and minimum <= cast(float, value) <= maximum
            if not is_in_range:
                expected = "a whole number" if number_type is int else "a number"
                raise PlanError.about(option, f"expected {expected} from {minimum} to {maximum}")
            if self.system == ORCHESTRATOR:
                raise PlanError.about(option, "only a --system with a Client has this option")
            if not shapes.applies(name, self.workloads):
                suitable = ", ".join(workload for workload in WORKLOADS if shapes.applies(name, [workload]))
                raise PlanError.about(
                    f"{option} --workload={self.workload}",
                    f"only these workloads have this option: {suitable}",
                )

    def _check_shared_run(self) -> None:
        """Check that several workloads can share the run, and raise the concurrency so that each has enough clients."""
        workload_count = len(self.workloads)
        if workload_count <= 1:
            return
        if self.system == ORCHESTRATOR:
            raise PlanError.about(
                f"--workload={self.workload}",
                f"the orchestrator takes only one workload per run;"
                f" for separate runs, use --workload={','.join(self.workloads)}",
            )
        self._set("concurrency", max(self.concurrency, workload_count * shapes.CLIENTS_A_WORKLOAD))

    @property
    def workloads(self) -> tuple[str, ...]:
        """Return the workloads of the run. There is usually only one."""
        return shapes.names_in(self.workload)

    @property
    def distances(self) -> Distances:
        """Return the round trips between the orchestrator's clouds."""
        return Distances() if self.round_trip_ms is None else Distances.parse(self.round_trip_ms)

    @property
    def shape(self) -> Shape:
        """Return the first key and the value size for the workloads of a user-defined system."""
        first_key = shapes.drawn_first_key(self.seed) if self.first_key is None else self.first_key
        return Shape(first_key, self.value_bytes)

    def faults(self) -> dict[str, Nemesis]:
        """Return {name: nemesis} for one run."""
        built_in = [Aimed.parse(fault).name for fault in self.nemeses if not is_own(fault)]
        return {name: self._built_in_fault(name) for name in built_in} | load_user_faults(self.nemeses)

    def _built_in_fault(self, name: str) -> Nemesis:
        nemesis = self.subject.nemesis(name)
        not_promised = self.subject.not_promised
        is_simulated = self.cluster == SIMULATOR
        if isinstance(nemesis, Scenarios) and nemesis.does.mixes:
            return playable_scenarios(nemesis, not_promised, self.pace, is_simulated=is_simulated)
        if isinstance(nemesis, Scenarios) and nemesis.prefers_disks and self.subject.offers_disks(self):
            return with_disks_if_allowed(nemesis, not_promised, is_simulated=is_simulated)
        if isinstance(nemesis, ReplicaFault) and self._has_one_untimed_fault:
            return nemesis.once()
        return nemesis

    @property
    def fault_words(self) -> list[str]:
        """Return the names of the plan's faults as written in schedules and histories, such as "kill" or "kill:api"."""
        return names_in_history(self.nemeses)

    @property
    def turn_words(self) -> list[str]:
        """Return the faults and pairs of faults to inject one after another, under their names in the history.

        They come from `turns` if the plan has pairs, and otherwise from `fault_words`.
        """
        return turns_in_history(self.turns or self.nemeses, self.nemeses)

    @property
    def aimed_faults(self) -> dict[str, Aimed]:
        """Return each entry of `fault_words`, parsed into the fault's name and the role or node that it targets."""
        return {fault: Aimed.parse(fault) for fault in self.fault_words}

    def nemeses_of(self, steps: Sequence[Step]) -> tuple[str, ...]:
        """Return the value of `nemeses` that this plan would need to run only the given steps."""
        return nemeses_of_steps(steps, self.nemeses)

    @property
    def steps(self) -> Schedule:
        """Read the steps from the schedule file. Return () if the plan has no such file. Raises PlanError."""
        try:
            return () if self.schedule is None else read(Path(self.schedule), load_user_faults(self.nemeses))
        except ScheduleError as error:
            raise PlanError.about("--schedule", str(error)) from None

    @property
    def subject(self) -> Planner:
        """Return the system under test."""
        return subject(self.system)

    @property
    def pace(self) -> float:
        """Return the factor that scales the faults' durations, the gaps between them, and the deadlines."""
        return self.subject.pace * self.stretch

    @property
    def id(self) -> str:
        """Return the run's id, such as append-partition-local-s7. Options with unusual values are appended."""
        workloads = _join_for_id(list(map(name_of, self.workloads)))
        return f"{workloads}-{_join_for_id(self.turn_words)}-{self.variant}"

    @property
    def variant(self) -> str:
        """Return the end of the run's id, which follows its workload and its faults, such as local-s7."""
        parts = [self.subject.where(self), f"s{self.seed}"]
        if self.nodes != NODES:
            parts.append(f"n{self.nodes}")
        if self.round_trip_ms is not None:
            parts.append(f"rtt{self.distances.short_name}")
        if self.mutant is not None:
            parts.append(self.mutant.rpartition(":")[2])
        return "-".join(parts)

    @property
    def least_rate(self) -> float:
        """Return the rate, or the initial rate if it is automatic."""
        has_given_rate = "rate" not in self.not_given
        if has_given_rate and not isinstance(self.rate, str):
            return self.rate
        # The default rate grows with the number of clients that several workloads need. Twice the usual clients
        # get twice the usual rate, so that each is as busy as in a run of one workload.
        return max(RATE, RATE * len(self.workloads) * shapes.CLIENTS_A_WORKLOAD // CONCURRENCY)

    @property
    def has_time_limit(self) -> bool:
        """Return whether the user gave a time limit."""
        return "time_limit_s" not in self.not_given

    @property
    def _has_one_untimed_fault(self) -> bool:
        has_own_timing = self.has_time_limit or self.schedule is not None or self.back_to_back
        return not has_own_timing and self.system != ORCHESTRATOR and len(self.nemeses) == 1

    @property
    def ends_with_proof(self) -> bool:
        """Return whether the run plays one scenario or one list of cases, once. It then ignores `length_s`."""
        if not self._has_one_untimed_fault:
            return False
        (fault,) = self.faults().values()
        return isinstance(fault, Scenarios | ReplicaFault) and not fault.does.mixes

    @property
    def length_s(self) -> float:
        """Return how long the load and the faults last: as long as requested, or as the nemeses need.

        For a user-defined system, the default is long enough for three faults. A time limit is only a minimum: if a
        fault needs 4 s and the pace is 2, --time-limit=5 gives 8 s. Back to back, it gives 5 s.
        """
        if self.back_to_back:
            return self.time_limit_s

        min_lengths_s = [nemesis.min_time_s for nemesis in self.faults().values()]
        if self.schedule is not None:  # The times in a schedule file are not scaled by the pace.
            return max(self.time_limit_s, *min_lengths_s)

        # The run is at least as long as its faults need, scaled by the pace. If the user gave no time limit, it is also
        # at least as long as the system asks for (`least_time_s`), and as each nemesis usually takes.
        usual_length_s = 0.0
        has_faults = self.nemeses != ("none",)
        if has_faults and not self.has_time_limit:
            min_lengths_s.append(self.subject.least_time_s)
            usual_length_s = max(getattr(nemesis, "usual_time_s", 0.0) for nemesis in self.faults().values())
        return max(self.time_limit_s, self.pace * max(min_lengths_s), usual_length_s)

    @property
    def needs(self) -> frozenset[str]:
        """Return the cluster capabilities that the plan's workloads and faults require."""
        workload_needs = [WORKLOADS[name].needs for name in self.workloads if not is_own(name)]
        fault_needs = [nemesis.needs for nemesis in self.faults().values()]
        return frozenset().union(*workload_needs, *fault_needs)

    @property
    def needs_store(self) -> bool:
        """Return whether the cluster must run an object store."""
        return "minio" in self.needs or (self.has_jobs and self.cluster != SIMULATOR)

    @property
    def has_jobs(self) -> bool:
        """Return whether the run submits jobs to the orchestrator."""
        return "jobs" in self.workloads and self.system == ORCHESTRATOR

    @property
    def needs_disks(self) -> bool:
        """Return whether the nodes' files must be on disks that can lose power and fail."""
        return self.cluster != SIMULATOR and bool(self.needs & DISK_CAPABILITIES)

    @property
    def loadable(self) -> bool:
        """Return whether all of the plan's user-defined code can be loaded again by name.

        If not, only the test that made the plan can repeat the run.
        """
        return all(reference.loadable for reference in self.references)

    @property
    def references(self) -> list[Reference]:
        """Return the classes, functions and objects that a test has passed."""
        values = (self.system, self.workload, *self.nemeses, *self.checks)
        return [value for value in values if isinstance(value, Reference)]

    @property
    def command(self) -> str:
        """Return the command that repeats this run."""
        return self.command_with(self.schedule)

    def command_with(self, schedule: str | None) -> str:
        """Return the command that repeats this run with the faults of a schedule's file."""
        if not self.loadable:
            return self._command_of_caller()

        arguments = ["pytest", f"{flag('workload')}={self.workload}"]
        faults = self.turns or self.nemeses
        if schedule is not None:
            # The schedule names its faults, but it does not say where user-defined ones are loaded from.
            faults = tuple(filter(is_own, self.nemeses))
        if faults:
            arguments.append(f"{flag('nemesis')}={','.join(faults)}")

        # Some fields need no flag: they are handled above, are derived from others, or were left to their defaults.
        # Neither do the fields that are left out when plans are compared, such as `tried`.
        fields_without_flag = ("workload", "nemeses", "not_given", "turns", *self.not_given)
        for option in fields(self):
            if option.name in fields_without_flag or not option.compare:
                continue
            value = schedule if option.name == "schedule" else getattr(self, option.name)
            if option.name == "nodes" and value == NODES:
                continue
            if option.name == "network" and self.ssh:  # --ssh already implies the network.
                continue
            is_switch = option.default is False
            if is_switch:
                if value:
                    arguments.append(flag(_option_name(option.name)))
            elif value != option.default:
                arguments.append(_argument(option.name, value))
        return shlex.join(arguments)

    def _command_of_caller(self) -> str:
        """Return the command that repeats the test or program which made this plan, with the same seed and network."""
        names = ("ssh" if self.ssh else "network", "seed")
        options = {name: getattr(self, name) for name in names if getattr(self, name) is not None}
        if "test" in SESSION:
            flags = [f"{flag(name)}={value}" for name, value in options.items()]
            return shlex.join(["pytest", current_test(), *flags])
        variables = [f"{variable(name)}={value}" for name, value in options.items()]
        return shlex.join([*variables, *sys.orig_argv])

    def to_json(self) -> dict[str, Any]:
        plan = asdict(self) | {"nemeses": list(map(str, self.nemeses)), "checks": list(map(str, self.checks))}
        del plan["leave_running"]  # A repetition of the stored plan must not wait for Ctrl-C.
        for name in ("tried", "budget", "after_slow_start"):
            del plan[name]
        return plan | {"not_given": list(self.not_given), "turns": list(map(str, self.turns))}

    @classmethod
    def from_json(cls, plan: dict[str, Any]) -> Plan:
        """Read a stored plan. Raises PlanError, or TypeError for a plan of another version."""
        # Older plans lack these fields. In them, a default value stood for "not given".
        plan = {"network": "proxies", "not_given": list(_DEFAULTS), **plan}
        # Older plans also lack `first_key`, and their keys began at 0.
        is_user_system = plan.get("system", ORCHESTRATOR) != ORCHESTRATOR
        if is_user_system and shapes.applies("first_key", [plan.get("workload", "")]):
            plan = {"first_key": 0, **plan}

        for name in ("nemeses", "checks", "turns"):
            plan[name] = tuple(plan.get(name, ()))
        return cls(**plan)


class Planner(Protocol):
    """The interface of a system under test that is used for planning. `System` in harness/trial.py extends it for runs.

    pace:         the factor that scales fault durations, gaps between faults, and deadlines
    least_time_s: the default length of a run with faults, before it is scaled by `pace`
    max_value_bytes: the size of the largest value that the system's client accepts; 0 means only integers
    has_networks: whether the system's nodes can run on hosts or behind proxies
    has_sql:      whether the system uses the SQL client
    declares_raft: whether the system's class has its Raft messages checked
    stall_limit_s: how long a user's Raft may acknowledge no write although it has a quorum; 0 for other systems
    declares_state: whether it has the method `state`
    not_promised: the faults that the system does not promise to survive
    """

    least_time_s: float
    has_networks: bool = False
    has_sql: bool = False
    has_replicas: bool = True
    declares_raft: bool = False
    declares_state: bool = False
    stall_limit_s: float = 0.0
    not_promised: Sequence[str] = ()
    max_value_bytes: int = 0

    @property
    def pace(self) -> float: ...

    @property
    def workloads(self) -> Sequence[str]:
        """Return the built-in workloads for which a user's client has all the methods."""
        return ()

    @property
    def background_actions(self) -> list[str]:
        """Return the maintenance actions that can run in the background of faults."""
        return []

    def where(self, plan: Plan) -> str:
        """Return the part of a run's id that tells what was tested."""

    def supports(self, plan: Plan) -> str:
        """Return a text that says which faults the system supports."""

    def usual_runs(
        self, workloads: Sequence[str], nemeses: Sequence[tuple[str, ...]], nodes: int
    ) -> list[tuple[str, tuple[str, ...]]]:
        """Return (workload, faults) for each run to make. Use defaults if `workloads` or `nemeses` is empty."""

    def worker_roles(self) -> Mapping[str, str]:
        """Return {worker: role} of the processes that faults can be aimed at, but that do not count as nodes."""
        return {}

    def roles(self, plan: Plan) -> Mapping[str, str]:
        """Return {node: role}. Raises PlanError for a number of nodes that the system cannot have."""

    def network(self, plan: Plan) -> str | None:
        """Return the kind of network ("hosts", "proxies" or "ssh"), or None if it is fixed. Raises PlanError."""
        if plan.ssh is not None:
            raise PlanError.about(
                f"--ssh={plan.ssh}", "the orchestrator runs only on this machine; name a system with --system"
            )
        if plan.network not in (None, "auto", "proxies"):
            raise PlanError.about(
                f"--network={plan.network}", "only a system with `start` or `roles` has this option"
            )
        return None

    def offers_disks(self, plan: Plan) -> bool:
        """Return whether a fault that can do without Crosswind's disks should get them."""
        return plan.cluster == SIMULATOR or (plan.cluster == "local" and not plan.attach)

    def check(self, plan: Plan) -> None:
        """Raise PlanError for a plan that the system does not support."""

    def check_machine(self, plan: Plan) -> None:
        """Raise PlanError if this machine lacks what the plan's cluster needs."""

    def nemesis(self, name: str) -> Nemesis: ...


def full_name(cluster: str) -> str:
    """Return the cluster's name. `sim` is short for the simulator, and what older runs have saved."""
    return SIMULATOR if cluster == "sim" else cluster


def subject(word: str) -> Planner:
    """Return the system that a value of --system names. Raises PlanError."""
    # A reference to a test's object caches the system in its own attributes. A plain name may be a relative path, so
    # it is cached for each working directory.
    cache = vars(word) if isinstance(word, Reference) else _SYSTEM_CACHE.setdefault((word, Path.cwd()), {})
    if "subject" not in cache:
        module, class_name = _IMPLEMENTATIONS.get(word, _USER_SYSTEM)
        cache["subject"] = getattr(import_module(module), class_name)(word)
    return cast(Planner, cache["subject"])


def _argument(field: str, value: Any) -> str:
    """Return the command-line argument that sets a field of a plan, such as "--time-limit=30"."""
    name = _option_name(field)
    if name == "consistency" and "," in value:
        # With --consistency, each model after a comma would get a run of its own.
        name = "consistency-models"
    if name == "rate" and value == MAX_RATE:
        return f"{flag(name)}=max"
    return f"{flag(name)}={_format_value(value)}"


def _option_name(field: str) -> str:
    return OPTION_NAMES.get(field, field.replace("_", "-"))


def _join_for_id(names: Sequence[str]) -> str:
    """Join the names of workloads or faults with "+" for a run's id.

    A long list is abbreviated, since it would not fit into a line or into the name of a directory.
    """
    return "+".join(names) if len(names) <= MOST_NAMED else f"{names[0]}+{names[1]}+{len(names) - 2}-more"


def _format_value(value: object) -> str:
    if isinstance(value, tuple):
        return ",".join(value)
    return f"{value:g}" if isinstance(value, float) else str(value)
