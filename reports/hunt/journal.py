"""A hunt's journal, hunt.jsonl: its options, and a line for each run. A hunt resumes from this file alone."""

from __future__ import annotations

import contextlib
import fcntl
import os
from pathlib import Path
from typing import Any, Literal

import msgspec
from msgspec import Struct, structs

from crosswind.reports.hunt.names import NO_FAULT, Name, workloads_in
from crosswind.reports.stored.record import RecordError

HUNTS = Path("reports/hunts")
FILE = "hunt.jsonl"

# Besides a run's verdicts: its finding is "excluded"; it was "dropped", since the system cannot run the
# combination; it was "cut" short by the end of the hunt; or it was "skipped", since its scenario cannot be played.
Ending = Literal["yes", "no", "unknown", "vacuous", "excluded", "dropped", "cut", "skipped"]
Purpose = Literal["search", "repeat", "shrink"]

# {a shape of a run: the field of Mix that gives it}
MANY_KEYS = "many keys"
HOT_KEY = "hot key"
LARGE_VALUES = "large values"
QUIET_TIME = "quiet time"
LONG_FAULTS = "long faults"
BACKGROUND = "background maintenance"
SHAPE_FIELDS = {
    MANY_KEYS: "keys",
    HOT_KEY: "keys",
    LARGE_VALUES: "value_bytes",
    QUIET_TIME: "quiet_s",
    LONG_FAULTS: "stretch",
    BACKGROUND: "background_maintenance",
}
# On so many keys, transactions seldom conflict, and yet each key is soon used again. Only more count as many keys.
SPREAD_KEYS = 32


class Options(Struct, frozen=True, tag="options"):
    """The flags of `crosswind hunt` that decide what it tries."""

    system: str
    seed: int
    time_s: float = 600.0
    all: bool = False
    workloads: tuple[str, ...] = ()
    nemeses: tuple[str, ...] = ()
    nodes: tuple[int, ...] = ()
    include: tuple[str, ...] = ()
    without: tuple[str, ...] = ()
    exclude: tuple[str, ...] = ()
    checks: tuple[str, ...] = ()
    network: str | None = None
    consistency: tuple[str, ...] = ()
    ssh: str | None = None


class Mix(Struct, frozen=True):
    """The settings that a hunt has chosen for one run. Each setting becomes a field of the run's plan.

    runs_to_end: whether the run goes on after a violation. It overrides the plan's `fail_fast`
    test:        the name of the default test that the run is, if it is one
    not_given:   the settings that the run chooses itself. Their values here are only estimates
    """

    workload: str
    nemeses: tuple[str, ...]
    nodes: int
    seed: int = 1
    time_limit_s: float = 3.0
    rate: float | Literal["auto"] = 80.0
    concurrency: int = 12
    back_to_back: bool = False
    keys: int | None = None
    value_bytes: int = 0
    quiet_s: float = 0.0
    stretch: float = 1.0
    turns: tuple[str, ...] = ()
    sql_variations: str | None = None
    background_maintenance: bool = False
    stale_reads: bool = False
    runs_to_end: bool = False
    test: str = ""
    not_given: tuple[str, ...] = ()

    def __str__(self) -> str:
        nodes = f"{self.nodes} node{('s' if self.nodes > 1 else '')}"
        faults = (
            f"{len(self.turns)} pairs of faults"
            if len(self.turns) > 1
            else "+".join(self.turns or self.nemeses)
        )
        parts = [self.workload, faults, nodes, *self.shapes]
        if self.sql_variations:
            parts.append(f"SQL: {self.sql_variations}")
        if self.stale_reads:
            parts.append("stale reads allowed")
        return ", ".join(parts)

    @property
    def takes_turns(self) -> bool:
        """Return whether the run injects its faults, or its pairs of faults, one after another."""
        return self.back_to_back or bool(self.turns)

    @property
    def workloads(self) -> tuple[str, ...]:
        return workloads_in(self.workload)

    @property
    def variations(self) -> tuple[str, ...]:
        """Return the names of the SQL client's variations."""
        return () if self.sql_variations in (None, "plain") else tuple(str(self.sql_variations).split("+"))

    @property
    def shapes(self) -> tuple[str, ...]:
        """Return how the run differs from a default run, such as by many keys or long faults."""
        has_shape = {
            MANY_KEYS: (self.keys or 0) > SPREAD_KEYS,
            HOT_KEY: self.keys == 1,
            LARGE_VALUES: self.value_bytes > 0,
            QUIET_TIME: self.quiet_s > 0,
            LONG_FAULTS: self.stretch > 1,
            BACKGROUND: self.background_maintenance,
        }
        return tuple(shape for shape in has_shape if has_shape[shape])

    def without(self, *shapes: str) -> Mix:
        """Return a copy of this mix in which the given variations, such as a hot key, are reset to their defaults."""
        default_mix = Mix("", (), 0)
        fields = [SHAPE_FIELDS[shape] for shape in shapes if shape in self.shapes]
        return structs.replace(self, **{field: getattr(default_mix, field) for field in fields})


class Attempt(Struct, frozen=True):
    """A run that the hunt has planned.

    of:       the number of the failing run that this run repeats or shrinks
    schedule: the faults to inject; None if they are drawn at random
    about:    the `key` of the failure of run `of` that this run follows up; "" means its first failure
    times:    how many times the run executes the schedule
    rechecks: the number of an earlier run whose failure is in doubt. This run repeats it with no other cluster running
    """

    number: int
    mix: Mix
    purpose: Purpose = "search"
    of: int | None = None
    schedule: list[dict[str, Any]] | None = None
    rechecks: int | None = None
    times: int = 1
    about: str = ""


class Failure(Struct, frozen=True):
    """A violation that one run found.

    schedule: the faults that began before the violation appeared
    blamed:   the step number of the fault that most likely caused the violation
    workload: the workload that showed the violation; "" if it belongs to the run as a whole
    sql:      the statements of each operation that shows the violation, if the SQL client sent them
    checker:  the checker that found the violation; "" in journals of earlier releases
    showed_at_end: whether the violation appeared only in the final reads, or has no time
    answered_by: {node: the indices of the violation's operations that it answered}
    proof, causes: if Raft's messages show the violation, the steps that prove it, and its usual causes
    """

    name: Name
    kind: str
    rule: str
    headline: str
    schedule: list[dict[str, Any]] = []
    blamed: int | None = None
    workload: str = ""
    sql: tuple[str, ...] = ()
    checker: str = ""
    showed_at_end: bool = False
    proof: tuple[str, ...] = ()
    causes: tuple[str, ...] = ()
    answered_by: dict[str, tuple[int, ...]] = {}

    @property
    def source(self) -> tuple[str, str, bool]:
        """Return what the failures of a run share if they count as one finding."""
        # Once one of Raft's rules is broken, the others fall too. A stale read or a wrong state needs none.
        if self.proof and self.kind not in ("stale-read", "reads-go-back", "replicas-differ"):
            return "", "raft", self.is_fault_free
        return self.workload, self.checker, self.is_fault_free

    @property
    def key(self) -> str:
        """Return what distinguishes this failure from the other failures of its run."""
        key = f"{self.workload}/{self.checker}/{self.name.symptom}"
        return f"{key}/{NO_FAULT}" if self.is_fault_free else key

    @property
    def is_fault_free(self) -> bool:
        return self.name.faults == (NO_FAULT,)

    @property
    def faults(self) -> int:
        return len(self.schedule) // 2


class Times(Struct, frozen=True):
    """How long the parts of a run took.

    start_s:    from the start of the run's process until the load began
    ending_s:   from the end of the load until the verdict. It includes the recovery and the final reads
    failover_s: the median time from a fault until another node led; None if none took over
    restart_s:  the median time that nodes needed to start again; None if none did
    nodes_s:    the part of `start_s` that the nodes needed, until the first operation began
    """

    start_s: float
    load_s: float
    ending_s: float
    failover_s: float | None = None
    restart_s: float | None = None
    nodes_s: float = 0.0


class Outcome(Struct, tag="run", omit_defaults=True):
    """The result of one run of a hunt.

    why:       an explanation of the field `ending`, if that is neither "yes" nor "no"
    reached:   the last phase that the run reached: the start of the nodes, their first operations, or the load
    failure:   the run's first failure. --known covers it only if `ending` is "excluded"
    further:   the run's other failures that --known does not cover: one for each workload, checker and symptom
    known:     the run's other failures that --known covers
    faults:    how many faults took effect
    points:    the crash points that the run saw and tried
    effective: the nemeses that took effect
    pairs:     the pairs of faults that provably took effect, with names such as "kill-during-clock@same"
    unproven_pairs: the pairs of faults that began, but whose effect was not proven
    failovers: how often another node became leader; None if no other node can lead
    broke:     whether a client error ended the run, requests got no answer, or the run could not be judged at all
    at_s:      the hunt's elapsed time when the run ended
    directory: the name of the run's directory within the hunt's directory, if it is kept
    misspelled: the warnings about misspelled names in the system's object
    warnings:  {topic: warning} about unexpected errors of clients, and about files that may hold old data
    mapping:   which fields of the nodes' messages were read as which of Raft's
    unproven:  the nemeses that were injected, but had no effect
    culprits:  the workload that ended the run before the load, or two workloads that store their data in the same place
    stall_s:   how long the machine stalled the run; 0 if there was no stall
    doubted:   whether the result is unknown because a stall or another cluster may have caused the failure
    suspect:   the failure that the run showed, if `doubted` is true
    suspects:  the run's other failures that a stall or another cluster may have caused
    deletes:   for each workload that supports deletes, why it deleted nothing; "" if it did delete
    actions:   how many maintenance actions succeeded in the background
    times:     how long the parts of the run took; None if it had no load, and in journals of earlier releases
    memory_share: the largest share of the available memory that the cluster used
    read_early: whether the time limit made the final reads begin before the system had settled
    hung:      whether the run's process had to be killed. It is then unknown how far the run had come
    beside:    the greatest number of the hunt's other clusters that ran at the same time
    blocks_pass: whether the run showed a sign of a bug that no passing run refutes, such as data that stays unreadable
    is_untested: whether a skipped run lacked something in the class or on the machine. Otherwise its case cannot happen
    """

    attempt: Attempt
    ending: Ending
    why: str = ""
    reached: Literal["start", "rehearsal", "load"] = "load"
    failure: Failure | None = None
    operations: int = 0
    faults: int = 0
    points: list[dict[str, Any]] = []
    took_s: float = 0.0
    at_s: float = 0.0
    directory: str = ""
    command: str = ""
    effective: tuple[str, ...] = ()
    failovers: int | None = None
    broke: bool = False
    misspelled: tuple[str, ...] = ()
    warnings: dict[str, str] = {}
    unproven: tuple[str, ...] = ()
    culprits: tuple[str, ...] = ()
    stall_s: float = 0.0
    doubted: bool = False
    suspect: Failure | None = None
    pairs: tuple[str, ...] = ()
    unproven_pairs: tuple[str, ...] = ()
    deletes: dict[str, str] = {}
    actions: int = 0
    further: tuple[Failure, ...] = ()
    known: tuple[Failure, ...] = ()
    suspects: tuple[Failure, ...] = ()
    times: Times | None = None
    memory_share: float = 0.0
    read_early: bool = False
    hung: bool = False
    blocks_pass: bool = False
    mapping: list[str] = []
    beside: int = 0
    is_untested: bool = False

    @property
    def failures(self) -> list[Failure]:
        """Return all failures of the run that are beyond doubt, with the known ones last."""
        first = [self.failure] if self.failure else []
        return [*first, *self.further, *self.known]

    @property
    def new_failures(self) -> list[Failure]:
        """Return the failures that fail the hunt."""
        if self.failure is None or self.ending != "no":
            return []
        return [self.failure, *self.further]

    @property
    def known_failures(self) -> list[Failure]:
        """Return the failures that --known covers."""
        return self.failures if self.ending == "excluded" else list(self.known)

    def focused_on(self, failure: Failure) -> Outcome:
        """Return a copy of this outcome in which one of its failures comes first, and decides the ending."""
        ending = "excluded" if failure in self.known_failures else "no"
        return structs.replace(
            self,
            ending=ending,
            failure=failure,
            further=tuple(other for other in self.new_failures if other != failure),
            known=tuple(other for other in self.known_failures if other != failure),
        )

    def workload_of(self, failure: Failure) -> str:
        """Return the workload that showed a failure, or else all workloads of the run joined by "+"."""
        return failure.workload or self.attempt.mix.workload

    @property
    def failed_workload(self) -> str:
        """Return `workload_of` the first failure, or all workloads of a run without one."""
        return self.workload_of(self.failure) if self.failure else self.attempt.mix.workload

    @property
    def is_judged(self) -> bool:
        """Return whether the run passed or failed, and therefore counts towards coverage.

        A run that hit a known finding does not count, since it ended early and may have missed other bugs.
        """
        return self.ending in ("yes", "no")

    @property
    def unused_s(self) -> float:
        """Return how much shorter than its estimate the load was, if the run has chosen its own length."""
        mix = self.attempt.mix
        return mix.time_limit_s - self.times.load_s if self.times and "time_limit_s" in mix.not_given else 0.0

    @property
    def faults_tried(self) -> tuple[str, ...]:
        """Return the nemeses that took effect, if the run was judged.

        A run with overlapping faults passes only if all of them took effect, so a pass counts for all.
        """
        mix = self.attempt.mix
        if not self.is_judged or not self.faults:
            return ()
        all_took_effect = (self.ending == "yes" and not mix.takes_turns) or len(mix.nemeses) == 1
        return mix.nemeses if all_took_effect else self.effective


class Journal:
    """A writer that appends to a hunt's journal and holds a lock on the file. Raises RecordError."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        try:
            self._file = (directory / FILE).open("a+b", buffering=0)
        except OSError as error:
            raise RecordError(f"{directory / FILE} cannot be written: {error.strerror}") from None
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            self.close()
            raise RecordError(f"the hunt in {directory} is still running; stop it first") from None
        self._file.seek(0)
        # A kill may have torn the last line, so cut the file after its last newline.
        self._file.truncate(self._file.read().rfind(b"\n") + 1)

    def append(self, entry: Options | Outcome) -> None:
        unwritten = msgspec.json.encode(entry) + b"\n"
        size = self._file.seek(0, os.SEEK_END)
        try:
            while unwritten:
                unwritten = unwritten[self._file.write(unwritten) :]
            os.fsync(self._file)
        except OSError as error:
            with contextlib.suppress(OSError):  # a part of a line would spoil the next one
                self._file.truncate(size)
            raise RecordError(f"{self.directory / FILE} cannot be written: {error.strerror}") from None

    def close(self) -> None:
        self._file.close()


def read(directory: Path) -> tuple[Options, list[Outcome]]:
    """Return a hunt's latest options, and its outcomes. Raises RecordError."""
    file = directory / FILE
    if not file.is_file():
        raise RecordError(f"{directory}: no hunt is saved there; start one with `crosswind hunt --system=…`")
    try:
        # Ignore a last line that is incomplete.
        whole_lines, _, _ = file.read_bytes().rpartition(b"\n")
        entries = msgspec.json.Decoder(Options | Outcome).decode_lines(whole_lines)
    except (OSError, ValueError, msgspec.DecodeError) as error:
        raise RecordError(f"{file} cannot be read ({error}); start a new hunt") from None
    options = [entry for entry in entries if isinstance(entry, Options)]
    if not options:
        raise RecordError(f"{file} has no options; start a new hunt")
    return options[-1], [entry for entry in entries if isinstance(entry, Outcome)]
