"""Names of findings, such as `lost-write/kill/after-rename-dump.tmp`: the symptom, the faults and the place."""

from __future__ import annotations

import re
from collections.abc import Iterable
from fnmatch import fnmatchcase

from msgspec import Struct

from crosswind.checkers.runs import exits, logs
from crosswind.checkers.verdict import Anomaly
from crosswind.nemesis import NEMESES, does_of
from crosswind.nemesis.nemesis import Aimed
from crosswind.reports.rules import FAILED_CHECK

NO_FAULT = "none"
LOST_WRITE = "lost-write"
# One bug shows as several kinds of anomaly, depending on the workload and the timing.
_KINDS = {
    LOST_WRITE: "lost lost-append lost-cas lost-element incompatible-reads reads-diverge",
    "not-linearizable": "stale-read reads-go-back two-values-at-once impossible-cas real-time-order",
    "revived": "revived-element revived-key",
    "no-recovery": "node-stuck",
}
_SYMPTOMS = {kind: symptom for symptom, kinds in _KINDS.items() for kind in kinds.split()}
# {a workload whose reads must be fresh: the symptom of a stale read}
STALE_SYMPTOMS = {"register": "not-linearizable", "append": "not-linearizable", "counter": "below-bounds"}
_WORDS_OF_A_CRASH = 6


class Name(Struct, frozen=True):
    """The name of a finding, or a pattern for such names.

    faults: the sorted fault names; (NO_FAULT,) if the finding needs no fault. In a pattern, () matches any faults
    place:  the crash point, or the workload if the finding needs no fault. "" matches any place
    """

    symptom: str
    faults: tuple[str, ...] = ()
    place: str = ""

    def __str__(self) -> str:
        return "/".join(filter(None, (self.symptom, "+".join(self.faults), self.place)))

    @classmethod
    def parse(cls, text: str) -> Name:
        """Parse a name such as `lost-write/kill`. The faults and the place may be left out."""
        symptom, faults, place = [*text.split("/", 2), "", ""][:3]
        return cls(_SYMPTOMS.get(symptom, symptom), harms(filter(None, faults.split("+"))), place)

    def covers(self, other: Name, workload: str) -> bool:
        """Return whether this name, used as a pattern, matches a failure named `other` that occurred in `workload`."""
        # A pattern may leave out the detail that follows a colon, as in "unexpected-exit:out-of-memory".
        symptoms = other.symptom, other.symptom.partition(":")[0]
        if not any(fnmatchcase(symptom, self.symptom) for symptom in symptoms):
            return False
        if self.faults == (NO_FAULT,):
            # The same symptom under faults may be another bug.
            if other.faults != self.faults:
                return False
            # In a name without faults, the place is the workload instead of a crash point.
            workloads = (workload, *workloads_in(workload))
            return any(fnmatchcase(slug(name), self.place or "*") for name in workloads)
        has_faults = all(
            any(fnmatchcase(fault, pattern) for fault in other.faults) for pattern in self.faults
        )
        return has_faults and fnmatchcase(other.place, self.place or "*")


def name_of(checker: str, anomaly: Anomaly, faults: Iterable[str], point: str, workload: str) -> Name:
    """Return the finding name for an anomaly.

    faults:   the nemeses that were injected before the anomaly appeared
    point:    the crash point, or "". It is the last part of a name with faults
    workload: the last part of a name without faults
    """
    symptom = _SYMPTOMS.get(anomaly.kind, anomaly.kind)
    if anomaly.kind == FAILED_CHECK:
        symptom += f":{slug(checker)}"
    elif anomaly.kind == logs.KIND:
        symptom += f":{slug(logs.pattern_in(anomaly))}"
    elif anomaly.kind == exits.KIND:
        # Tell crashes apart by the first words of the node's last output.
        last_output = exits.last_output_in(anomaly)
        tokens = [token.strip(":,.") for token in last_output.lower().split()]
        # Leave out times, paths and numbers, which differ from run to run.
        if plain_words := [token for token in tokens if token.isalpha()]:
            symptom += f":{'-'.join(plain_words[:_WORDS_OF_A_CRASH])}"

    if fault_names := harms(faults):
        return Name(symptom, fault_names, slug(point))
    return Name(symptom, (NO_FAULT,), slug(workload))


def is_excluded(name: Name, workload: str, patterns: Iterable[str]) -> bool:
    """Return whether a failure matches one of the patterns given with --known."""
    return any(Name.parse(pattern).covers(name, workload) for pattern in patterns)


def harms(nemeses: Iterable[str]) -> tuple[str, ...]:
    """Convert nemesis names to the fault names that appear in a finding's name.

    The result is sorted and has no targets. A fault at a crash point is replaced by the fault in its `counts_as`.
    """
    names = (Aimed.parse(nemesis).name.replace(" ", "-") for nemesis in nemeses)
    return tuple(sorted({does_of(name).counts_as or name for name in names}))


def includes(one: str, other: str) -> bool:
    """Return whether fault `one` has all the effects of `other`. For example, `power-off` includes `kill`."""
    if one == other or one not in NEMESES or other not in NEMESES or other == NO_FAULT:
        return one == other
    effects = does_of(one).harms
    other_effects = does_of(other).harms
    # Each fault of single connections leaves callers without their answers.
    return effects == other_effects == {"connections"} or (
        other_effects <= effects and NEMESES[other].needs <= NEMESES[one].needs
    )


def workloads_in(word: str) -> tuple[str, ...]:
    """Split a value such as "append+set" into workload names. A user-defined workload runs alone, and is not split."""
    return tuple(word.split("+")) if re.fullmatch(r"[\w+-]+", word) else (word,)


def slug(text: str) -> str:
    """Return a crash point or a workload as one word that needs no quotes in a shell."""
    return re.sub(r"[^\w.]+", "-", text.rpartition(".py:")[2].replace("#", "N")).strip("-")
