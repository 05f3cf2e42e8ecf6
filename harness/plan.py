"""A plan: everything that decides a run, as data."""

from __future__ import annotations

import shlex
from dataclasses import asdict, dataclass, fields
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from crosswind.checkers.transactions import MODELS
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator.registry import CLUSTERS
from crosswind.clusters.process.wall_clocks import check as check_clocks
from crosswind.harness.errors import PlanError
from crosswind.harness.plugin.options import CONCURRENCY, FLAGS, NODES, RATE, TIME_LIMIT_S
from crosswind.harness.system import LEAST_TIME_S, Subject, subject
from crosswind.nemesis import NEMESES
from crosswind.nemesis.schedule import Schedule, ScheduleError, lacking, offers, read
from crosswind.system import ORCHESTRATOR
from crosswind.system.orchestrator.mutants import MUTANTS, MutantError, resolve
from crosswind.system.orchestrator.operations import Operations
from crosswind.workloads import WORKLOADS

SIMULATOR = "simulator"
# How long a run goes on after the last step of a schedule from a file.
LAST_S = 0.5


@dataclass(frozen=True, slots=True)
class Plan:
    """One run's options.

    nemeses:      names, all at work in the one run
    time_limit_s: how long load and faults last
    rate:         operations a second, of all processes together
    concurrency:  processes at a time
    nodes:        control-plane nodes: 1, 3 or 5
    attach:       use the Docker cluster that is already up
    mutant:       a planted bug's name (crosswind.system.orchestrator.mutants), or None for the correct system
    system:       the system under test: a name, or the path of a Python file (system/loading.py)
    consistency:  what transactions must satisfy (checkers.transactions.MODELS); None: strict-serializable
    schedule:     a file with the faults and their times, or a run directory; None: they are drawn. It decides
                  the nemeses
    """

    workload: str
    nemeses: tuple[str, ...]
    seed: int
    cluster: str = "local"
    time_limit_s: float = TIME_LIMIT_S
    rate: float = RATE
    concurrency: int = CONCURRENCY
    nodes: int = NODES
    mutant: str | None = None
    attach: bool = False
    system: str = ORCHESTRATOR
    consistency: str | None = None
    schedule: str | None = None

    def __post_init__(self) -> None:
        object.__setattr__(self, "cluster", full_name(self.cluster))
        if self.schedule is not None:
            self._follow(Path(self.schedule).resolve())  # `latest` is another run as soon as this one begins
        known("workload", self.workload, WORKLOADS)
        known("cluster", self.cluster, CLUSTERS)
        for name in self.nemeses:
            known("nemesis", name, NEMESES)
        if not self.nemeses or len(self.nemeses) != len(dict.fromkeys(self.nemeses)):
            raise PlanError(f"--nemesis={','.join(self.nemeses)}: name one nemesis or several different ones")
        if "none" in self.nemeses and len(self.nemeses) > 1:
            raise PlanError(f"--nemesis={','.join(self.nemeses)}: 'none' goes with no other nemesis")
        if self.mutant is not None:
            _check_mutant(self.mutant, self.cluster)
        if self.attach and self.cluster != "docker":
            raise PlanError(f"--attach --cluster={self.cluster}: only the docker cluster can be attached to")
        if self.attach and self.mutant is not None:
            raise PlanError(f"--attach --mutant={self.mutant}: a cluster that is up has no bug planted")
        if self.consistency is not None:
            known("consistency", self.consistency, dict.fromkeys(MODELS))
            if self.workload != "txn":
                raise PlanError(
                    f"--consistency={self.consistency} --workload={self.workload}: only txn has this option"
                )
        if self.subject is not None:
            self._check_subject(self.subject)
        else:
            self._check_orchestrator()
        self._check_numbers()
        self._check_machine()

    def _follow(self, schedule: Path) -> None:
        """Take the nemeses from a schedule, and make the run long enough for it."""
        here = Path.cwd()
        path = schedule.relative_to(here) if schedule.is_relative_to(here) else schedule
        object.__setattr__(self, "schedule", str(path))
        steps = self.steps
        object.__setattr__(self, "nemeses", tuple(dict.fromkeys(step.nemesis for step in steps)))
        object.__setattr__(self, "time_limit_s", max(self.time_limit_s, steps[-1].at_s + LAST_S))

    def _check_machine(self) -> None:
        """Raise PlanError, with the remedy, if the cluster or this machine does not permit one of the faults."""
        if self.attach and self.needs_disks:
            raise PlanError(
                f"--attach --nemesis={','.join(self.nemeses)}: a cluster that is up has ordinary disks"
            )
        cluster: Any = self.subject.cluster if self.subject else CLUSTERS[self.cluster]
        try:
            if self.needs_disks:
                cluster.check_disks()
            if self.cluster == "local" and any("clock" in NEMESES[name].needs for name in self.nemeses):
                check_clocks()
        except ClusterError as error:
            raise PlanError(f"--nemesis={','.join(self.nemeses)}: {error}") from None

    def _check_numbers(self) -> None:
        for flag, value, least, most in (
            ("seed", self.seed, 0, 2**63 - 1),
            ("time-limit", self.time_limit_s, 3, 86_400),
            ("rate", self.rate, 0.1, 100_000),
            ("concurrency", self.concurrency, 1, 1_000),
        ):
            if not least <= value <= most:
                raise PlanError(f"--{flag}={_text(value)}: expected a number from {least} to {most}")

    def _check_subject(self, subject: Subject) -> None:
        subject.check(self.workload, self.nemeses)
        for flag, value, only in (
            ("cluster", self.cluster, "local"),
            ("mutant", self.mutant, None),
            ("attach", self.attach, False),
        ):
            if value != only:
                raise PlanError(
                    f"--{flag}={value} --system={self.system}: only the orchestrator has this option"
                )
        if subject.own_nodes:
            if self.nodes not in (NODES, len(subject.own_nodes)):
                raise PlanError(
                    f"--nodes={self.nodes} --system={self.system}: it has {len(subject.own_nodes)} nodes:"
                    f" {', '.join(subject.own_nodes)}"
                )
            object.__setattr__(self, "nodes", len(subject.own_nodes))
        least_nodes = max(NEMESES[name].min_nodes for name in self.nemeses)
        if not least_nodes <= self.nodes <= 9:
            raise PlanError(
                f"--nodes={self.nodes} --nemesis={','.join(self.nemeses)}: expected from {least_nodes} to 9"
                " nodes"
            )

    def _check_orchestrator(self) -> None:
        if missing := sorted(WORKLOADS[self.workload].methods - set(dir(Operations))):
            able = [name for name, workload in WORKLOADS.items() if workload.methods <= set(dir(Operations))]
            raise PlanError(
                f"--workload={self.workload}: the orchestrator has no {', '.join(missing)}; it supports:"
                f" {', '.join(able)}"
            )
        counts = CLUSTERS[self.cluster].node_counts
        if self.nodes not in counts:
            raise PlanError(
                f"--nodes={self.nodes} --cluster={self.cluster}: its control plane has "
                f"{' or '.join(map(str, counts))} nodes"
            )
        _check_workload(self.workload, self.cluster)
        for name in self.nemeses:
            least_nodes = NEMESES[name].min_nodes
            if self.nodes < least_nodes:
                raise PlanError(
                    f"--nemesis={name} --nodes={self.nodes}: {name} needs at least {least_nodes} nodes"
                )
            _check_cluster(name, self.cluster)

    @property
    def steps(self) -> Schedule:
        """Read the schedule's file; () without one. Raises PlanError."""
        try:
            return () if self.schedule is None else read(Path(self.schedule))
        except ScheduleError as error:
            raise PlanError(f"--schedule: {error}") from None

    @property
    def subject(self) -> Subject | None:
        """The system under test; None: the orchestrator, which has clusters of its own."""
        return None if self.system == ORCHESTRATOR else subject(self.system)

    @property
    def pace(self) -> float:
        """How many times as long as usual faults and deadlines are, since the system takes longer to fail
        over."""
        return 1.0 if self.subject is None else self.subject.pace

    @property
    def id(self) -> str:
        """Such as append-partition-local-s7; options other than the usual ones follow."""
        where = self.cluster if self.subject is None else self.subject.name
        parts = [self.workload, "+".join(self.nemeses), where, f"s{self.seed}"]
        if self.nodes != NODES:
            parts.append(f"n{self.nodes}")
        if self.mutant is not None:
            parts.append(self.mutant.rpartition(":")[2])
        return "-".join(parts)

    @property
    def length_s(self) -> float:
        """How long load and faults last: as long as asked for, or as the nemeses need; by default long
        enough for three faults in a user's system."""
        needed = [NEMESES[name].min_time_s for name in self.nemeses]
        if self.time_limit_s == TIME_LIMIT_S and self.subject is not None and self.nemeses != ("none",):
            needed.append(LEAST_TIME_S)
        return max(self.time_limit_s, self.pace * max(needed))

    @property
    def needs_store(self) -> bool:
        """Whether the cluster must run an object store."""
        needs = [WORKLOADS[self.workload].needs, *(NEMESES[name].needs for name in self.nemeses)]
        return any("minio" in needed for needed in needs)

    @property
    def needs_disks(self) -> bool:
        """Return whether the nodes' files must be on disks that can lose power and fail."""
        return self.cluster != "simulator" and any(
            NEMESES[name].needs & {"power", "disk", "disk-files"} for name in self.nemeses
        )

    @property
    def command(self) -> str:
        """The command that repeats this run."""
        words = ["pytest", f"{_flag('workload')}={self.workload}"]
        if self.schedule is None:
            words.append(f"{_flag('nemesis')}={','.join(self.nemeses)}")
        for field in fields(self)[2:]:
            value = getattr(self, field.name)
            if field.name == "attach":
                words += [_flag("attach")] * value
            elif field.name == "seed" or value != field.default:
                name = {"time_limit_s": "time-limit"}.get(field.name, field.name)
                words.append(f"{_flag(name)}={_text(value)}")
        return shlex.join(words)

    def to_json(self) -> dict[str, Any]:
        return asdict(self) | {"nemeses": list(self.nemeses)}

    @classmethod
    def from_json(cls, plan: dict[str, Any]) -> Plan:
        """Raises PlanError, or TypeError for a plan of another version."""
        return cls(**{**plan, "nemeses": tuple(plan.get("nemeses", ()))})


def _flag(name: str) -> str:
    """The flag of an option, as this project spells it."""
    return FLAGS.get(name, f"--{name}")


def full_name(cluster: str) -> str:
    """Return the cluster's name. `sim` is short for the simulator, and what older runs have saved."""
    return SIMULATOR if cluster == "sim" else cluster


def _check_workload(workload: str, cluster: str) -> None:
    """Raises PlanError unless the cluster has the services that the workload needs."""
    if missing := sorted(WORKLOADS[workload].needs - CLUSTERS[cluster].capabilities):
        raise PlanError(
            f"--workload={workload} --cluster={cluster}: {workload} needs a cluster that {offers(missing)};"
            f" {cluster} does not"
        )


def _check_mutant(mutant: str, cluster: str) -> None:
    """Raises PlanError unless there is such a bug and the cluster's nodes can have it."""
    try:
        planted = resolve(mutant)
    except MutantError as error:
        raise PlanError(f"--mutant={mutant}: {error}") from None
    if planted is None:
        known("mutant", mutant, MUTANTS)
    elif planted.only_simulated and cluster != SIMULATOR:
        raise PlanError(
            f"--mutant={mutant} --cluster={cluster}: only simulated nodes can have this bug;"
            " add --cluster=simulator"
        )


def _check_cluster(nemesis: str, cluster: str) -> None:
    """Raises PlanError unless the cluster can do what the nemesis needs."""
    able = CLUSTERS[cluster].capabilities
    missing = lacking(NEMESES[nemesis], able)
    if missing:
        others = [
            name for name, other in CLUSTERS.items() if not lacking(NEMESES[nemesis], other.capabilities)
        ]
        raise PlanError(
            f"--nemesis={nemesis} --cluster={cluster}: {nemesis} needs a cluster that {offers(missing)};"
            f" {cluster} {offers(sorted(able))}; clusters that support it: {', '.join(others) or 'none'}"
        )


def _text(value: object) -> str:
    return f"{value:g}" if isinstance(value, float) else str(value)


def known(what: str, name: str, registry: dict[str, Any]) -> None:
    """Raises PlanError unless the registry has the name."""
    if name not in registry:
        close = get_close_matches(name, registry, n=1)
        hint = f"; did you mean {close[0]}?" if close else ""
        raise PlanError(f"--{what}={name}: no such {what}; there are: {', '.join(registry)}{hint}")
