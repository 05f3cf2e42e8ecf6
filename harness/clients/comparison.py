"""Compares the states that replicas had at equal indices. It does no I/O, and reads no clock."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Sequence
from dataclasses import dataclass

from crosswind.checkers.run_facts import ReplicaDifference, ReplicaFacts, ReplicaSide
from crosswind.harness.clients.states import State, first_difference, shown_index

# How many states of each node are kept, for a node that reaches their index later. Each costs its size in memory.
KEPT_STATES = 3
# A library's applied index may run ahead of the state machine, so that equal replicas seem to differ for a moment.
# A difference therefore counts once it has been seen this often, and for this long. A longer time tolerates a slower
# state machine, and gives the next fault more time to erase a real difference.
MIN_SIGHTINGS = 3
LASTS_NS = 10**9


@dataclass(eq=False)
class Sample:
    """The state of one node.

    boot:    how often the node had been started
    version: that of its program. Two versions may show the same data differently, so they are not compared
    """

    node: str
    boot: int
    time_ns: int
    state: State
    version: str = ""


@dataclass
class _Suspicion:
    """A difference that has not lasted long enough yet."""

    difference: ReplicaDifference
    since_ns: int
    sightings: int = 0


class Comparison:
    """The recent states of all replicas. It keeps `facts` up to date, until the first difference that lasts."""

    def __init__(self) -> None:
        self.facts: ReplicaFacts = {"agreed": {}, "across_restarts": 0}
        self._recent: defaultdict[str, deque[Sample]] = defaultdict(lambda: deque(maxlen=KEPT_STATES))
        self._last_agreed: dict[str, Sample] = {}
        self._first_index: tuple[int, ...] | None = None
        self._suspicion: _Suspicion | None = None

    @property
    def has_suspicion(self) -> bool:
        """Return whether states have differed, and further samples must show if that lasts."""
        return self._suspicion is not None

    def drop_suspicion(self) -> None:
        self._suspicion = None

    def add(self, samples: Sequence[Sample]) -> set[str]:
        """Compare samples with each other and with earlier ones. Return the nodes whose sample had a counterpart."""
        if self._first_index is None:
            self._first_index = min((sample.state.applied for sample in samples), default=None)
        for sample in samples:
            self._keep(sample)
        # An index that writes do not raise counts something else, such as terms.
        if not self.facts.get("index_grew"):
            return set()
        if "difference" in self.facts:
            return set()
        if self._suspicion:
            self._forget_outdated(samples)

        compared = set()
        for sample in samples:
            at_index = self._at_index_of(sample)
            # States from before the first write would agree in any system.
            if len(at_index) == 1 or sample.state.applied == self._first_index:
                continue
            compared.add(sample.node)
            if any(other.state != sample.state for other in at_index):
                self._note_difference(at_index, sample.time_ns)
                return compared
            self._note_agreement(sample, at_index)

        if self._suspicion and all(side["node"] in compared for side in self._suspicion.difference["sides"]):
            self.drop_suspicion()
        return compared

    def _keep(self, sample: Sample) -> None:
        self.facts["agreed"].setdefault(sample.node, 0)
        recent = self._recent[sample.node]
        if recent:
            previous = recent[-1]
            if sample.state.applied > previous.state.applied:
                self.facts["index_grew"] = True
            if sample.state.data != previous.state.data:
                self.facts["data_changed"] = True
            if sample.boot == previous.boot and sample.state == previous.state:
                recent.pop()
        recent.append(sample)

    def _forget_outdated(self, current: Sequence[Sample]) -> None:
        """Keep only the current states, since an earlier one may have had an inexact index.

        A single node has no other counterpart than its last state before a restart, so it keeps that too.
        """
        is_single_node = len(self._recent) == 1
        for recent in self._recent.values():
            last_by_boot = {sample.boot: sample for sample in recent}
            recent.clear()
            recent.extend(sample for sample in last_by_boot.values() if is_single_node or sample in current)

    def _at_index_of(self, sample: Sample) -> list[Sample]:
        return [
            other
            for recent in self._recent.values()
            for other in recent
            if other.state.applied == sample.state.applied and other.version == sample.version
        ]

    def _note_agreement(self, sample: Sample, at_index: Sequence[Sample]) -> None:
        for other in at_index:
            other.state = sample.state  # Equal states need only one copy.
        last_agreed = self._last_agreed.get(sample.node)
        is_new_boot = last_agreed is None or last_agreed.boot != sample.boot
        if is_new_boot and any(other.node == sample.node and other.boot != sample.boot for other in at_index):
            self.facts["across_restarts"] += 1
        self.facts["agreed"][sample.node] += 1
        self._last_agreed[sample.node] = sample

    def _note_difference(self, samples: Sequence[Sample], time_ns: int) -> None:
        suspicion = self._suspicion or _Suspicion(self._difference_of(samples), time_ns)
        suspicion.sightings += 1
        if suspicion.sightings >= MIN_SIGHTINGS and time_ns - suspicion.since_ns >= LASTS_NS:
            self.facts["difference"] = suspicion.difference
            self._suspicion = None
        else:
            self.facts.setdefault("brief_difference", suspicion.difference)
            self._suspicion = suspicion

    def _difference_of(self, samples: Sequence[Sample]) -> ReplicaDifference:
        states = [sample.state.data for sample in samples]
        key, values = first_difference(states)
        sides: list[ReplicaSide] = []
        for sample, value in zip(samples, values, strict=True):
            agreed = self._last_agreed.get(sample.node)
            sides.append(
                {
                    "node": sample.node,
                    "boot": sample.boot,
                    "time_ns": sample.time_ns,
                    "group": states.index(sample.state.data),
                    "value": value,
                    "agreed_ns": agreed.time_ns if agreed else None,
                    "restarts": sample.boot - (agreed.boot if agreed else 1),
                }
            )
        index = shown_index(samples[0].state.applied)
        return {"index": index, "key": key, "sides": sides}
