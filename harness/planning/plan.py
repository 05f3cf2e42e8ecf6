"""Defines `Plan`, the data structure that holds all settings of a run."""

from __future__ import annotations

import re
import shlex
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields
from importlib import import_module
from numbers import Real
from pathlib import Path
from typing import Any, Literal, Protocol, cast

from crosswind.checkers.transactions import MODELS
from crosswind.checkers.transactions.consistency import split_names
from crosswind.clusters.errors import ClusterError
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
from crosswind.nemesis import AIMABLE, NEMESES
from crosswind.nemesis.nemesis import Aimed, Nemesis, Step
from crosswind.nemesis.own import OwnFault
from crosswind.nemesis.pairs import OTHERS, Pair, is_aimed, kinds_in, ways, why_not
from crosswind.nemesis.schedule import Schedule, ScheduleError, read
from crosswind.system import ORCHESTRATOR
from crosswind.system.loading import CHECK, FAULT, LoadError, Reference, instance, is_own, load, name_of
from crosswind.system.sql import variations
from crosswind.workloads import MULTI_KEY, TRANSACTIONAL, WORKLOADS
from crosswind.workloads.padding import LEAST_BYTES
from crosswind.workloads.workload import Shape

# The implementations of Planner as (module, class). Each is imported when a plan names it: only one needs gRPC.
_IMPLEMENTATIONS = {ORCHESTRATOR: ("crosswind.harness.adapters.orchestrator", "Orchestrator")}
_DESCRIBED = ("crosswind.harness.adapters.system", "Subject")
_SUBJECTS: dict[tuple[str, Path], dict[str, Any]] = {}

SIMULATOR = "simulator"
# How long a run goes on after the last step of a schedule from a file.
LAST_S = 0.5
# A run's id names so many faults.
MOST_NAMED = 6
# These fields take None for "not given", and then hold the usual value, which a run may adapt to its system.
_USUAL: dict[str, Any] = {"time_limit_s": TIME_LIMIT_S, "rate": RATE, "nodes": NODES}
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
    not_given: tuple[str, ...] = field(default=(), kw_only=True)
    turns: tuple[str, ...] = field(default=(), kw_only=True)
    background_maintenance: bool = field(default=False, kw_only=True)
    sql_variations: str | None = field(default=None, kw_only=True)

    def __post_init__(self) -> None:
        self._fill_in()
        for name in ("seed", "time_limit_s", "rate", "concurrency", "nodes", "client_processes", "stretch"):
            value = getattr(self, name)
            if not isinstance(value, Real) and (name, value) != ("rate", AUTO_RATE):
                raise PlanError(f"{name}={value!r}: expected a number")
        object.__setattr__(self, "cluster", full_name(self.cluster))
        if self.schedule is not None:
            self._follow(Path(self.schedule).resolve())  # `latest` is another run as soon as this one begins
        shapes.check_names(self.workloads)
        self._split_pairs()
        self._check_nemeses()
        if self.consistency is not None:
            names = split_names(self.consistency)
            for name in names:
                known("consistency", name, list(MODELS))
            object.__setattr__(self, "consistency", ",".join(names))
            if TRANSACTIONAL.isdisjoint(self.workloads):
                raise PlanError(
                    f"--consistency={self.consistency} --workload={self.workload}:"
                    " only txn, rw-register and phantom have this option"
                )
        try:
            for word in self.checks:
                load(word, CHECK)
        except LoadError as error:
            raise PlanError(str(error)) from None
        roles = self.subject.roles(self)
        object.__setattr__(self, "nodes", len(roles))
        object.__setattr__(self, "not_given", tuple(name for name in self.not_given if name != "nodes"))
        for word, (name, aim) in self.aimed_faults.items():
            aims = dict.fromkeys([*roles.values(), *roles])
            if word != name and aim not in aims:
                raise PlanError(f"--nemesis={word}: no such role or node; there are: {', '.join(aims)}")
        self._check_pairs(roles)
        self._check_numbers()
        self._check_shape()
        if self.system == ORCHESTRATOR and (self.back_to_back or self.rate == AUTO_RATE):
            given = "--back-to-back" if self.back_to_back else "--rate=auto"
            given = f"--nemesis={','.join(self.turns)}" if self.turns else given
            raise PlanError(
                f"{given}: the orchestrator does not have this option. It is the default system;"
                " name another with --system"
            )
        object.__setattr__(self, "network", self.subject.network(self))
        self.subject.check(self)

    def _fill_in(self) -> None:
        """Replace options that are None with their defaults, and list them in `not_given`.

        An option whose default was later changed, by a copy of the plan or by a schedule, counts as given.
        """
        missing = [name for name in _USUAL if getattr(self, name) is None]
        for name in missing:
            object.__setattr__(self, name, _USUAL[name])
        usual = [name for name in _USUAL if getattr(self, name) == _USUAL[name]]
        object.__setattr__(self, "not_given", tuple(it for it in usual if it in (*missing, *self.not_given)))

    def _split_pairs(self) -> None:
        """Move pairs of faults from `nemeses` to `turns`. Clear `turns` if `nemeses` changed or a schedule is given."""
        if any(map(Pair.parse, self.nemeses)):
            object.__setattr__(self, "turns", tuple(dict.fromkeys(self.nemeses)))
            object.__setattr__(self, "nemeses", kinds_in(self.nemeses))
        elif self.schedule is not None or kinds_in(self.turns) != self.nemeses:
            object.__setattr__(self, "turns", ())
        if self.turns:
            object.__setattr__(self, "back_to_back", True)

    def _check_pairs(self, roles: Mapping[str, str]) -> None:
        faults = self.faults() if self.turns else {}
        for word, turn in zip(self.turns, self.turn_words, strict=False):
            pair = Pair.parse(turn)
            if pair and not ways(pair, faults, roles):
                is_placed = len(roles) > 1 and is_aimed(faults[Aimed.parse(pair.second).name])
                nearest = pair._replace(on=pair.on or (OTHERS if is_placed else ""))
                raise PlanError(f"--nemesis={word}: {why_not(nearest, faults, roles)}")

    def _check_nemeses(self) -> None:
        for word in self.nemeses:
            name = Aimed.parse(word).name
            if not is_own(word):
                known("nemesis", name, NEMESES)
                if word != name and name not in AIMABLE:
                    raise PlanError(
                        f"--nemesis={word}: {name} cannot be aimed at a role or node; these faults can:"
                        f" {', '.join(AIMABLE)}"
                    )
        given = f"--nemesis={','.join(self.nemeses)}"
        if len(self._own_faults()) < sum(map(is_own, self.nemeses)):
            raise PlanError(f"{given}: two faults have the same name; give each a different attribute `name`")
        if not self.nemeses or len(self.nemeses) != len(set(self.fault_words)):
            raise PlanError(f"{given}: name one nemesis or several different ones")
        if "none" in self.nemeses and len(self.nemeses) > 1:
            raise PlanError(
                f"{given}: 'none' cannot be combined with another nemesis; remove 'none' or the others"
            )

    def _follow(self, schedule: Path) -> None:
        """Take the nemeses from a schedule, and make the run long enough for it."""
        here = Path.cwd()
        path = schedule.relative_to(here) if schedule.is_relative_to(here) else schedule
        object.__setattr__(self, "schedule", str(path))
        steps = self.steps
        object.__setattr__(self, "nemeses", self.nemeses_of(steps))
        object.__setattr__(self, "back_to_back", self.back_to_back or any(step.follows for step in steps))
        object.__setattr__(self, "time_limit_s", max(self.time_limit_s, steps[-1].at_s + LAST_S))
        self._fill_in()

    def check_faults(self, check_disks: Callable[[], None]) -> None:
        """Raise PlanError, with the remedy, if this machine does not permit one of the faults."""
        try:
            if self.needs_disks:
                check_disks()
            if self.cluster == "local" and self.ssh is None and "clock" in self.needs:
                check_clocks()
        except ClusterError as error:
            raise PlanError(f"--nemesis={','.join(self.nemeses)}: {error}") from None

    def _check_numbers(self) -> None:
        for name, value, least, most in (
            ("seed", self.seed, 0, 2**63 - 1),
            ("time-limit", self.time_limit_s, 3, 86_400),
            ("rate", self.least_rate, 0.1, int(MAX_RATE)),
            ("client-processes", self.client_processes, 0, 64),
            ("concurrency", self.concurrency, 1, 1_000),
            ("stretch", self.stretch, 1, 100),
        ):
            if not least <= value <= most:
                raise PlanError(f"--{name}={_text(value)}: expected a number from {least} to {most}")

    @property
    def rushing(self) -> str:
        """Return the workload whose clients hurry around each fault, or "". A fixed rate is kept as it is."""
        return next((it for it in MULTI_KEY if it in self.workloads), "") if self.rate == AUTO_RATE else ""

    def _check_shape(self) -> None:
        if self.background_maintenance and not self.subject.background_actions:
            raise PlanError(
                "--background-maintenance: the system has no action for it;"
                " list a method in `maintenance` that takes neither `restart` nor both `leader` and `node`"
            )
        if self.sql_variations is not None:
            if not self.subject.has_sql:
                raise PlanError(
                    "--sql-variations: only a Client that extends crosswind.SqlClient has this option"
                )
            chosen = variations.parsed(",".join(split_names(self.sql_variations)))
            for name in chosen:
                known("sql-variations", name, variations.VARIATIONS)
            object.__setattr__(self, "sql_variations", variations.joined(chosen))
        for name, kind, least, most in (
            ("keys", int, 1, shapes.MOST_KEYS),
            ("first_key", int, 0, 2**62),
            ("value_bytes", int, LEAST_BYTES, 2**30),
            ("quiet_s", Real, 0, 86_400),
        ):
            value = getattr(self, name)
            if value == self.__dataclass_fields__[name].default:
                continue
            given = f"--{_option(name)}={_text(value)}"
            if not (isinstance(value, kind) and least <= cast(float, value) <= most):
                raise PlanError(
                    f"{given}: expected a {('whole ' if kind is int else '')}number from {least} to {most}"
                )
            if self.system == ORCHESTRATOR:
                raise PlanError(f"{given}: only a --system with a Client has this option")
            if not shapes.applies(name, self.workloads):
                able = ", ".join(filter(lambda it: shapes.applies(name, [it]), WORKLOADS))
                raise PlanError(
                    f"{given} --workload={self.workload}: only these workloads have this option: {able}"
                )
        count = len(self.workloads)
        if count > 1:
            if self.system == ORCHESTRATOR:
                raise PlanError(
                    f"--workload={self.workload}: the orchestrator takes only one workload per run;"
                    f" for separate runs, use --workload={','.join(self.workloads)}"
                )
            object.__setattr__(self, "concurrency", max(self.concurrency, count * shapes.CLIENTS_A_WORKLOAD))

    @property
    def workloads(self) -> tuple[str, ...]:
        """Return the workloads of the run. There is usually only one."""
        return shapes.names_in(self.workload)

    @property
    def shape(self) -> Shape:
        """Return the first key and the value size for the workloads of a user-defined system."""
        first_key = shapes.drawn_first_key(self.seed) if self.first_key is None else self.first_key
        return Shape(first_key, self.value_bytes)

    def faults(self) -> dict[str, Nemesis]:
        """Return {name: nemesis} for one run."""
        ours = [Aimed.parse(word).name for word in self.nemeses if not is_own(word)]
        return {name: self.subject.nemesis(name) for name in ours} | self._own_faults()

    def _own_faults(self) -> dict[str, Nemesis]:
        return {fault.name: fault for fault, _ in map(_own_fault, filter(is_own, self.nemeses))}

    @property
    def fault_words(self) -> list[str]:
        """Return the names of the plan's faults as written in schedules and histories, such as "kill" or "kill:api"."""
        return [_own_fault(word)[1] if is_own(word) else word for word in self.nemeses]

    @property
    def turn_words(self) -> list[str]:
        """Return the faults and pairs of faults to inject one after another, under their names in the history.

        They come from `turns` if the plan has pairs, and otherwise from `fault_words`.
        """
        names = dict(zip(self.nemeses, self.fault_words, strict=True))
        return [
            str(pair.renamed(names)) if (pair := Pair.parse(word)) else names[word]
            for word in self.turns or self.nemeses
        ]

    @property
    def aimed_faults(self) -> dict[str, Aimed]:
        """Return each entry of `fault_words`, parsed into the fault's name and the role or node that it targets."""
        return {word: Aimed.parse(word) for word in self.fault_words}

    def nemeses_of(self, steps: Sequence[Step]) -> tuple[str, ...]:
        """Return the value of `nemeses` that this plan would need to run only the given steps."""
        own = {_own_fault(word)[0].name: word for word in self.nemeses if is_own(word)}
        used = {step.nemesis if step.nemesis in own else step.word: None for step in steps}
        return tuple(own.get(name, name) for name in used) or ("none",)

    @property
    def steps(self) -> Schedule:
        """Read the schedule's file; () without one. Raises PlanError."""
        try:
            return () if self.schedule is None else read(Path(self.schedule), self._own_faults())
        except ScheduleError as error:
            raise PlanError(f"--schedule: {error}") from None

    @property
    def subject(self) -> Planner:
        """Return the system under test."""
        return subject(self.system)

    @property
    def pace(self) -> float:
        return self.subject.pace * self.stretch

    @property
    def id(self) -> str:
        """Return the run's id, such as append-partition-local-s7. Options with unusual values are appended."""
        parts = [
            _joined(list(map(name_of, self.workloads))),
            _joined(self.turn_words),
            self.subject.where(self),
            f"s{self.seed}",
        ]
        if self.nodes != NODES:
            parts.append(f"n{self.nodes}")
        if self.mutant is not None:
            parts.append(self.mutant.rpartition(":")[2])
        return "-".join(parts)

    @property
    def least_rate(self) -> float:
        """Return the rate, or the initial rate if it is automatic."""
        if not isinstance(self.rate, str) and "rate" not in self.not_given:
            return self.rate
        # The default grows with the clients of many workloads.
        return max(RATE, RATE * len(self.workloads) * shapes.CLIENTS_A_WORKLOAD // CONCURRENCY)

    @property
    def has_time_limit(self) -> bool:
        """Return whether the user gave a time limit."""
        return "time_limit_s" not in self.not_given

    @property
    def length_s(self) -> float:
        """Return how long the load and the faults last: as long as requested, or as the nemeses need.

        For a user-defined system, the default is long enough for three faults.
        """
        if self.back_to_back:
            return self.time_limit_s
        needed = [nemesis.min_time_s for nemesis in self.faults().values()]
        if self.schedule is not None:  # its times are real ones
            return max(self.time_limit_s, *needed)
        usual_s = 0.0
        if not self.has_time_limit and self.nemeses != ("none",):
            needed.append(self.subject.least_time_s)
            usual_s = max(getattr(nemesis, "usual_time_s", 0.0) for nemesis in self.faults().values())
        return max(self.time_limit_s, self.pace * max(needed), usual_s)

    @property
    def needs(self) -> frozenset[str]:
        """Return the cluster capabilities that the plan's workloads and faults require."""
        ours = [WORKLOADS[name] for name in self.workloads if not is_own(name)]
        return frozenset().union(*(it.needs for it in ours), *(it.needs for it in self.faults().values()))

    @property
    def needs_store(self) -> bool:
        """Return whether the cluster must run an object store."""
        return "minio" in self.needs

    @property
    def needs_disks(self) -> bool:
        """Return whether the nodes' files must be on disks that can lose power and fail."""
        return self.cluster != SIMULATOR and bool(self.needs & {"power", "disk", "disk-files"})

    @property
    def loadable(self) -> bool:
        """Return whether all of the plan's user-defined code can be loaded again by name.

        If not, only the test that made the plan can repeat the run.
        """
        return all(word.loadable for word in self.references)

    @property
    def references(self) -> list[Reference]:
        """Return the classes, functions and objects that a test has passed."""
        words = (self.system, self.workload, *self.nemeses, *self.checks)
        return [word for word in words if isinstance(word, Reference)]

    @property
    def command(self) -> str:
        """Return the command that repeats this run."""
        return self.command_with(self.schedule)

    def command_with(self, schedule: str | None) -> str:
        """Return the command that repeats this run with the faults of a schedule's file."""
        if not self.loadable:
            kept = {
                name: value
                for name in ("ssh" if self.ssh else "network", "seed")
                if (value := getattr(self, name)) is not None
            }
            if "test" in SESSION:
                return shlex.join(
                    ["pytest", current_test(), *(f"{flag(name)}={kept[name]}" for name in kept)]
                )
            return shlex.join([*(f"{variable(name)}={kept[name]}" for name in kept), *sys.orig_argv])
        words = ["pytest", f"{flag('workload')}={self.workload}"]
        if named := (self.turns or self.nemeses) if schedule is None else list(filter(is_own, self.nemeses)):
            words.append(f"{flag('nemesis')}={','.join(named)}")
        for option in fields(self)[2:]:
            value = schedule if option.name == "schedule" else getattr(self, option.name)
            name = _option(option.name)
            if name == "consistency" and "," in (value or ""):
                name = "consistency-models"  # to --consistency, a comma asks for another run
            is_usual = option.name in ("not_given", "turns", *self.not_given) or (name, value) == (
                "nodes",
                NODES,
            )
            if is_usual or not option.compare or (name == "network" and self.ssh):
                continue
            if option.default is False:
                words += [flag(name)] if value else []
            elif value != option.default:
                words.append(f"{flag(name)}={'max' if (name, value) == ('rate', MAX_RATE) else _text(value)}")
        return shlex.join(words)

    def to_json(self) -> dict[str, Any]:
        plan = asdict(self) | {"nemeses": list(map(str, self.nemeses)), "checks": list(map(str, self.checks))}
        del plan["tried"]
        return plan | {"not_given": list(self.not_given), "turns": list(map(str, self.turns))}

    @classmethod
    def from_json(cls, plan: dict[str, Any]) -> Plan:
        """Read a stored plan. Raises PlanError, or TypeError for a plan of another version."""
        # Older plans do not say these. In them, a usual value stood for "not given".
        plan = {"network": "proxies", "not_given": list(_USUAL), **plan}
        if plan.get("system", ORCHESTRATOR) != ORCHESTRATOR and shapes.applies(
            "first_key", [plan.get("workload", "")]
        ):
            plan = {"first_key": 0, **plan}  # and their keys began at 0
        return cls(**plan | {name: tuple(plan.get(name, ())) for name in ("nemeses", "checks", "turns")})


class Planner(Protocol):
    """The interface of a system under test that is used for planning. `System` in harness/trial.py extends it for runs.

    pace:         the factor that scales fault durations, gaps between faults, and deadlines
    least_time_s: the default length of a run with faults, before it is scaled by `pace`
    max_value_bytes: the size of the largest value that the system's client accepts; 0 means only integers
    has_networks: whether the system's nodes can run on hosts or behind proxies
    has_sql:      whether the system uses the SQL client
    """

    least_time_s: float
    has_networks: bool = False
    has_sql: bool = False
    has_replicas: bool = True
    max_value_bytes: int = 0

    @property
    def pace(self) -> float: ...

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

    def roles(self, plan: Plan) -> Mapping[str, str]:
        """Return {node: role}. Raises PlanError for a number of nodes that the system cannot have."""

    def network(self, plan: Plan) -> str | None:
        """Return the kind of network ("hosts", "proxies" or "ssh"), or None if it is fixed. Raises PlanError."""
        if plan.ssh is not None:
            raise PlanError(
                f"--ssh={plan.ssh}: the orchestrator runs only on this machine; name a system with --system"
            )
        if plan.network not in (None, "auto", "proxies"):
            raise PlanError(
                f"--network={plan.network}: only a system with `start` or `roles` has this option"
            )
        return None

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
    kept = vars(word) if isinstance(word, Reference) else _SUBJECTS.setdefault((word, Path.cwd()), {})
    if "subject" not in kept:
        module, name = _IMPLEMENTATIONS.get(word, _DESCRIBED)
        kept["subject"] = getattr(import_module(module), name)(word)
    return cast(Planner, kept["subject"])


def _own_fault(word: str) -> tuple[OwnFault, str]:
    """Load a user-defined fault. Return it with the name that schedules use for it. Raises PlanError."""
    try:
        own = instance(load(word, FAULT))
        fault = OwnFault(str(getattr(own, "name", name_of(word))), own)
    except (LoadError, TypeError) as error:
        raise PlanError(str(error)) from None
    if fault.name in NEMESES or not re.fullmatch(r"[\w -]+", fault.name):
        raise PlanError(
            f"--nemesis={word}: the name {fault.name!r} belongs to a built-in fault or is invalid;"
            " give the fault another `name` of letters, digits, spaces, - and _"
        )
    return fault, ":".join(filter(None, (fault.name, getattr(own, "aim", ""))))


def _option(field: str) -> str:
    return OPTION_NAMES.get(field, field.replace("_", "-"))


def _joined(words: Sequence[str]) -> str:
    """Join the names of workloads or faults with "+" for a run's id.

    A long list is abbreviated, since it would not fit into a line or into the name of a directory.
    """
    return "+".join(words) if len(words) <= MOST_NAMED else f"{words[0]}+{words[1]}+{len(words) - 2}-more"


def _text(value: object) -> str:
    if isinstance(value, tuple):
        return ",".join(value)
    return f"{value:g}" if isinstance(value, float) else str(value)
