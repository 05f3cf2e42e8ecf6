"""Tracks the faults that are active on a cluster. A nemesis needs this to heal its own faults and to see the others."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from typing import Any, Literal, Protocol
from weakref import WeakKeyDictionary

from crosswind._records import SilentSpan
from crosswind.nemesis.nemesis import Link
from crosswind.nemesis.raft.ports import ScenarioClients, TimeLimit

Silence = Literal["paused", "down"]


class Replicas(Protocol):
    """The load of a run and its comparison of replicas, as the faults in replicas.py use them."""

    @property
    def catch_up_s(self) -> float: ...
    @property
    def differ(self) -> bool: ...
    @property
    def why_unusable(self) -> str | None:
        """Return why the class's `state` is taken for a method with another purpose."""

    async def compare(self, within_s: float) -> set[str]:
        """Ask for states until that of each running node was compared. Return those nodes; none without `state`."""

    def resting(self) -> AbstractContextManager[None]:
        """Keep the load from beginning operations during the block."""

    async def write_many(self, count: int, within_s: float) -> int:
        """Let the load run at full speed until so many writes have succeeded. Return how many have."""


@dataclass(slots=True)
class InForce:
    """The faults that are active on one cluster.

    silenced: the processes that a fault has paused or ended. A paused process that is then killed counts as ended
    cut:      the directed links that are cut. A link is listed once for each fault that cuts it
    injected: {step number: what the nemesis needs to heal the step}
    learned:  the state that nemeses keep between steps, in a dict whose keys are classes
    spans:    the time spans in which nodes provably could not serve, measured with the run's clock `now_ns`.
        Each span has the keys step, nodes, state, from_ns and until_ns
    """

    silenced: dict[str, Silence] = field(default_factory=dict)
    cut: list[Link] = field(default_factory=list)
    injected: dict[int, Any] = field(default_factory=dict)
    learned: dict[type, Any] = field(default_factory=dict, kw_only=True)
    spans: list[SilentSpan] = field(default_factory=list, kw_only=True)
    # The injector sets the clock. Without one there is no run, and nothing reads the spans.
    now_ns: Callable[[], int] = field(default=lambda: 0, kw_only=True)
    # Counts the operations that have succeeded. The injector of a run sets it; a scripted test has no load.
    succeeded: Callable[[], int] | None = field(default=None, kw_only=True)
    # The run's clients and its time limit, for scenarios. The run sets them.
    clients: ScenarioClients | None = field(default=None, kw_only=True)
    replicas: Replicas | None = field(default=None, kw_only=True)  # A run of a user's system sets them.
    limit: TimeLimit | None = field(default=None, kw_only=True)
    _open_spans: dict[int, SilentSpan] = field(default_factory=dict, kw_only=True)
    _silences: list[tuple[str, Silence]] = field(default_factory=list)
    _cuts: list[Link] = field(default_factory=list)

    def silence(self, nodes: Sequence[str], how: Silence) -> None:
        """Record that a fault pauses or ends these nodes."""
        self.silenced |= dict.fromkeys(nodes, how)
        self._silences += [(node, how) for node in nodes]

    def hear(self, nodes: Sequence[str], after: Silence) -> None:
        """Record that these nodes run again. `after` is the state that has ended: "paused" or "down".

        A node in the other state is not changed: a restart does not end a pause, and a resume does not end a downtime.
        """
        for node in nodes:
            if self.silenced.get(node) == after:
                del self.silenced[node]

    def begin_span(self, step: int, nodes: Sequence[str], state: str, from_ns: int | None = None) -> None:
        """Record the start of a time span in which these nodes provably cannot serve clients, because of a step.

        If an operation succeeds at one of these nodes during the span, the verdict of the run is "vacuous". So the span
        must end before any of the nodes can run again. The injector ends the span when the heal begins.
        The methods `silence` and `hear` cannot mark the span: `silence` is called too early, and `hear` too late.

        state: the state of the nodes, such as "dead"
        """
        self.end_span(step)
        span: SilentSpan = {
            "step": step,
            "nodes": list(nodes),
            "state": state,
            "from_ns": from_ns or self.now_ns(),
        }
        self._open_spans[step] = span
        self.spans.append(span)

    def end_span(self, step: int) -> None:
        if span := self._open_spans.pop(step, None):
            span["until_ns"] = self.now_ns()

    def sever(self, links: Sequence[Link]) -> None:
        """Note that one more fault cuts these links."""
        self.cut += links
        self._cuts += links

    def mend(self, links: Sequence[Link]) -> None:
        """Note that one of the faults that cut these links has ended."""
        for link in links:
            self.cut.remove(link)

    def watch(self, *how: Silence) -> Callable[[], list[str]]:
        """Return a function that lists the processes that were paused or down at any time from now until it is called.

        how: the states that count, "paused" or "down". If none is given, both count
        """
        current = list(self.silenced.items())
        history_start = len(self._silences)
        return lambda: [
            node for node, state in (*current, *self._silences[history_start:]) if not how or state in how
        ]

    def watch_cuts(self) -> Callable[[], list[Link]]:
        """Return a function that lists the links that were cut at any time from now until it is called."""
        current = list(self.cut)
        history_start = len(self._cuts)
        return lambda: current + self._cuts[history_start:]


_BY_CLUSTER: WeakKeyDictionary[Any, InForce] = WeakKeyDictionary()


def in_force(cluster: object) -> InForce:
    """Return the faults that are active on this cluster. Clusters are compared by identity."""
    return _BY_CLUSTER.setdefault(cluster, InForce())
