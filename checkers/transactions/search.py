"""The search for an order of transactions that a consistency model allows.

The dependencies that follow from the reads form a graph. If they leave the order open, the search examines one
topological order of the graph. If that order violates the model, one of a few additional dependencies must hold.
Those that would create a cycle are ruled out. If several remain, the search tries them one after another.
After a failure, it jumps back to the latest decision that contributed to the failure (Prosser, 1993).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from itertools import pairwise
from typing import NamedTuple

from crosswind.checkers.transactions.codes import (
    INITIAL,
    NEVER,
    OK,
    PROCESS,
    REALTIME,
    RW,
    WW,
)
from crosswind.checkers.transactions.cycles import worst_cycles
from crosswind.checkers.transactions.facts import Facts, Read, steps, views
from crosswind.checkers.transactions.order import NO_LEVELS, Cycle, Graph, Step

Alternatives = tuple[Step, ...]
# Of more reads it takes too long to look for the shortest cycle.
_READS = 20_000


class Clash(NamedTuple):
    """A violation of the model in the current order. To avoid it, one of the `alternatives` must hold.

    shown:  the forbidden cycle, as pairs (dependency, index). The index identifies the alternative that would remove
            the dependency, or is -1 if there is none. `shown` is empty if the cycle consists only of the last
            alternative and a path back to that alternative's source
    levels: the decisions of the search that the cycle relies on
    """

    alternatives: Alternatives
    shown: tuple[tuple[Step, int], ...] = ()
    levels: frozenset[int] = NO_LEVELS


class Decision(NamedTuple):
    clash: Clash
    refuted: dict[int, Cycle]
    tried: int
    size: int


class Search:
    """Looks for an order of the committed transactions, or for proof that there is none.

    Under snapshot isolation, each transaction has two nodes in the graph: its start and its commit. Under other models,
    it has one node.
    """

    def __init__(self, facts: Facts, left_s: Callable[[], float]) -> None:
        self.facts = facts
        self.left_s = left_s
        self.rule = facts.model.rule
        self.width = 2 if self.rule == "snapshot-isolation" else 1
        self.decisions: list[Decision] = []
        self.keys = deque(facts.writers)
        self.status, self.process, self.invoked, self.returned, *_ = facts.columns.plain
        self.times = self._times() if facts.model.time == REALTIME else []
        self.graph = Graph(len(self.status), self.width, len(self.times))
        self.missed_write = next((step for step in views(facts) if step.target == INITIAL), None)
        self._link_all()
        self.hints = self._hints()

    # The graph.

    def start(self, t: int) -> int:
        return t * self.width

    def commit(self, t: int) -> int:
        return t * self.width + self.width - 1

    def ends(self, step: Step) -> tuple[int, int]:
        """Return the two graph nodes that a dependency connects.

        A transaction reads at its start node and writes at its commit node.
        """
        if step.relation == RW:
            return self.start(step.source), self.commit(step.target)
        return self.commit(step.source), self.start(step.target)

    def _link_all(self) -> None:
        graph = self.graph
        facts = self.facts
        if self.width == 2:
            for t in facts.committed:
                graph.link(self.start(t), self.commit(t), None)
        for step in (*steps(facts), *views(facts), *self.sessions()):
            if step.target != INITIAL:
                graph.link(*self.ends(step), step)
        for number, (returned, invoked) in enumerate(self.times):
            moment = graph.moment + number
            for t in returned:
                graph.link(self.commit(t), moment, Step(t, -1, REALTIME))
            for t in invoked:
                graph.link(moment, self.start(t), None)
            if number:
                graph.link(moment - 1, moment, None)

    def _times(self) -> list[tuple[list[int], list[int]]]:
        """Return the points in time that define the real-time order of the committed transactions.

        Each point is a pair of lists: the transactions that returned just before it, and those invoked just after it.
        """
        events = [(self.invoked[t], 1, t) for t in self.facts.committed if self.invoked[t] >= 0]
        events += [(self.returned[t], 0, t) for t in self.facts.committed if self.returned[t] != NEVER]
        moments: list[tuple[list[int], list[int]]] = []
        for _, is_invocation, t in sorted(events):
            if not is_invocation:
                if not moments or moments[-1][1]:
                    moments.append(([], []))
                moments[-1][0].append(t)
            elif moments:
                moments[-1][1].append(t)
        return moments

    def sessions(self) -> Iterator[Step]:
        """Yield the dependencies that keep each process' transactions in order, unless real time implies them."""
        facts = self.facts
        time = facts.model.time
        if time != PROCESS and not (time == REALTIME and min(self.invoked, default=0) < 0):
            return
        last: dict[int, int] = {}
        for t in sorted(facts.committed, key=self._began):
            before = last.get(self.process[t])
            if before is not None:
                yield Step(before, t, PROCESS)
            if self.status[t] == OK:
                last[self.process[t]] = t

    def _began(self, t: int) -> int:
        return self.invoked[t] if self.invoked[t] >= 0 else self.returned[t]

    def _hints(self) -> list[int]:
        """Estimate when each graph node took effect, as the midpoint between its transaction's invocation and return.

        The estimates are positions in the history, doubled so that they stay integers.
        """
        hints = [0] * len(self.graph.out)
        for t in self.facts.committed:
            began = self._began(t)
            ended = self.returned[t]
            hints[self.start(t)] = hints[self.commit(t)] = began + (ended if ended != NEVER else began + 1)
        for number, (returned, _) in enumerate(self.times):
            hints[self.graph.moment + number] = 2 * max(self.returned[t] for t in returned)
        return hints

    # The search.

    def run(self) -> list[Cycle] | None:
        """Search for an order that the model allows.

        Return [] if one is found, the cycles that prove that none exists, or None if time runs out.
        """
        if self.missed_write is not None:
            return [Cycle((self.missed_write,))]
        if stuck := self.graph.sort(self.hints):
            return worst_cycles(self.graph, stuck)
        while (clash := self._clash()) is not None:
            if self.left_s() <= 0:
                return None
            cycle = self._resolve(clash, {})
            while cycle is not None:
                if not cycle.levels:
                    return self._shortest(cycle)
                newest = max(cycle.levels)
                clash, refuted, tried, size = self.decisions[newest - 1]
                del self.decisions[newest - 1 :]
                self.graph.undo(size)
                failed = cycle._replace(levels=cycle.levels - {newest})
                cycle = self._resolve(clash, {**refuted, tried: failed})
        return []

    def require(self, more: Iterable[Step]) -> list[Cycle]:
        """Add dependencies that certainly hold, and return the cycles that they create.

        Call this only after a `run` that did not have to choose between alternatives.
        """
        linked = set()
        for step in more:
            if step.target == INITIAL:
                return [Cycle((step,))]
            ends = self.ends(step)
            if ends not in linked:
                linked.add(ends)
                self.graph.link(*ends, step)
        stuck = self.graph.sort(self.hints)
        return worst_cycles(self.graph, stuck) if stuck else []

    def order(self) -> list[tuple[int, bool]]:
        """Return the order that was found, as pairs (transaction, is_commit). False marks a transaction's start."""
        place = self.graph.place
        events = [(place[self.start(t)], t, False) for t in self.facts.committed]
        events += [(place[self.commit(t)], t, True) for t in self.facts.committed]
        return [(t, committed) for _, t, committed in sorted(events)]

    def _resolve(self, clash: Clash, refuted: dict[int, Cycle]) -> Cycle | None:
        """Add one of the clash's alternative dependencies that creates no cycle, and return None.

        If every alternative creates a cycle, return a Cycle that proves it.
        """
        left = []
        for number, step in enumerate(clash.alternatives):
            if number not in refuted:
                a, b = self.ends(step)
                path = self.graph.path(b, a)
                if path is None:
                    left.append(number)
                else:
                    refuted[number] = Cycle((step, *path), _levels(path))
        levels = clash.levels.union(*(cycle.levels for cycle in refuted.values()))
        if not left:
            return self._failure(clash, refuted, levels)
        # What real time suggests is tried first.
        number = min(left, key=lambda number: self._against_time(clash.alternatives[number]))
        step = clash.alternatives[number]
        if len(left) == 1:
            since = tuple((clash.alternatives[other], cycle) for other, cycle in refuted.items())
        else:
            self.decisions.append(Decision(clash, refuted, number, len(self.graph.trail)))
            since = ()
            levels = frozenset([len(self.decisions)])
        self.graph.add(*self.ends(step), step._replace(since=since, levels=levels))
        return None

    def _against_time(self, step: Step) -> int:
        a, b = self.ends(step)
        return self.hints[a] - self.hints[b]

    def _failure(self, clash: Clash, refuted: dict[int, Cycle], levels: frozenset[int]) -> Cycle:
        """Combine the cycles of all refuted alternatives into one Cycle, which proves that none of them can hold."""
        cases = [(clash.alternatives[number], refuted[number]) for number in sorted(refuted)]
        if clash.shown:
            told = (
                step._replace(since=(cases[number],) if number >= 0 else step.since)
                for step, number in clash.shown
            )
            return Cycle(tuple(told), levels)
        last, cycle = cases[-1]
        if cycle.cases or cycle.steps[0][:5] != last[:5]:
            return Cycle((), levels, tuple(cases))
        return Cycle((last._replace(since=tuple(cases[:-1])), *cycle.steps[1:]), levels)

    def _shortest(self, cycle: Cycle) -> list[Cycle]:
        """Return shorter cycles than `cycle` if the certain dependencies contain any; otherwise return [cycle]."""
        reads = sum(map(len, self.facts.reads.values()))
        if len(cycle.steps) == 2 or reads > _READS or not self.facts.model.includes("snapshot-isolation"):
            return [cycle]
        if self.decisions:
            self.graph.undo(self.decisions[0].size)
        for step in list(self._missed()):
            self.graph.link(*self.ends(step), step)
        stuck = self.graph.sort(self.hints)
        shorter = worst_cycles(self.graph, stuck) if stuck else []
        return shorter if any(len(each.steps) < len(cycle.steps) for each in shorter) else [cycle]

    def _missed(self) -> Iterator[Step]:
        """Yield an rw dependency from each reader to the next writer of the key.

        A read is skipped unless that writer certainly comes after the version that was read.
        """
        for key in self.facts.writers:
            after = dict(pairwise([INITIAL, *self.in_order(key)]))
            for read in self.facts.reads[key]:
                later = after.get(read.writer, read.transaction)
                if later == read.transaction:
                    continue
                step = Step(read.transaction, later, RW, key, read.op)
                if read.writer == INITIAL:
                    yield step
                elif path := self.graph.path(self.commit(read.writer), self.start(later)):
                    other = Step(later, read.writer, WW, key)
                    yield step._replace(since=((other, Cycle((other, *path))),))

    # Where an order breaks the model.

    def _clash(self) -> Clash | None:
        if self.rule == "consistent-view":
            return self._missed_in_view()
        if self.rule in ("cursor-stability", "snapshot-isolation", "serializable"):
            # Most keys stay as they are, so the next look begins where the last one ended.
            for _ in range(len(self.keys)):
                clash = self._clash_on(self.keys[0])
                if clash is not None:
                    return clash
                self.keys.rotate(-1)
        return None

    def in_order(self, key: int) -> list[int]:
        """Return the key's writers in the present order."""
        return sorted(self.facts.writers[key], key=lambda t: self.graph.place[self.commit(t)])

    def _clash_on(self, key: int) -> Clash | None:
        place = self.graph.place
        writers = self.in_order(key)
        if self.width == 2:
            for a, b in pairwise(writers):
                if place[self.start(b)] < place[self.commit(a)]:
                    return Clash((Step(b, a, WW, key), Step(a, b, WW, key)))
        after = dict(pairwise([INITIAL, *writers]))
        for read in self.facts.reads[key]:
            later = after.get(read.writer)
            reader = read.transaction
            if later is None or later == reader:
                continue
            if self.rule == "cursor-stability":
                wrong = read.updates
            else:
                wrong = place[self.commit(later)] < place[self.start(reader)]
            if wrong:
                return Clash((*_earlier(read, later), Step(reader, later, RW, key, read.op)))
        return None

    def _missed_in_view(self) -> Clash | None:
        """Find a read that misses a write although a path of dependencies leads from the writer to the reader.

        Return the Clash for that read, or None if there is no such read.
        """
        place = self.graph.place
        orders = {key: self.in_order(key) for key in self.facts.writers}
        following: dict[int, list[tuple[int, Step]]] = {}
        for key, writers in orders.items():
            for a, b in pairwise(writers):
                following.setdefault(a, []).append((b, Step(a, b, WW, key, -2)))
        for key, writers in orders.items():
            after = dict(pairwise([INITIAL, *writers]))
            for read in self.facts.reads[key]:
                later = after.get(read.writer)
                reader = read.transaction
                if later is None or later == reader or place[later] > place[reader]:
                    continue
                high = place[reader]
                path = self.graph.walk(
                    later,
                    reader,
                    lambda v: (
                        link
                        for link in (*self.graph.out[v], *following.get(v, ()))
                        if place[link[0]] <= high  # noqa: B023 — used at once
                    ),
                )
                if path is not None:
                    return _view_clash(read, later, path)
        return None


def _levels(path: tuple[Step, ...]) -> frozenset[int]:
    return NO_LEVELS.union(*(step.levels for step in path))


def _earlier(read: Read, later: int) -> Alternatives:
    """Return the ww dependency from the transaction `later` to the writer of the version that `read` saw.

    The dependency is wrapped in a tuple. The tuple is empty if the read saw the initial value.
    """
    return () if read.writer == INITIAL else (Step(later, read.writer, WW, read.key),)


def _view_clash(read: Read, later: int, path: tuple[Step, ...]) -> Clash:
    """Return the Clash for a cycle with one rw dependency, listing the ways to break the cycle.

    Each alternative reverses the order of two versions of one key. This is the key that was read, or a key on `path`
    whose version order the graph does not fix yet.
    """
    alternatives = list(_earlier(read, later))
    shown = [(Step(read.transaction, later, RW, read.key, read.op), 0 if alternatives else -1)]
    for step in path:
        if step.read == -2:
            shown.append((step._replace(read=-1), len(alternatives)))
            alternatives.append(Step(step.target, step.source, WW, step.key))
        else:
            shown.append((step, -1))
    return Clash(tuple(alternatives), tuple(shown), _levels(path))
