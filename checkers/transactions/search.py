"""The search for an order of transactions that a consistency model allows.

The dependencies that follow from the reads form a graph. If they leave the order open, the search examines one
topological order of the graph. If that order violates the model, one of a few additional dependencies must hold.
Those that would create a cycle are ruled out. If several remain, the search tries them one after another.
After a failure, it jumps back to the latest decision that contributed to the failure (Prosser, 1993).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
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
from crosswind.checkers.transactions.order import NO_LEVELS, Cycle, Graph, Precedence

Alternatives = tuple[Precedence, ...]
# With more reads than this, it takes too long to look for the shortest cycle.
_MAX_READS_TO_SHORTEN = 20_000
# In the field `read`, marks a ww step that holds only in the current order, so that it can still be reversed.
_TENTATIVE = -2


class Clash(NamedTuple):
    """A violation of the model in the current order. To avoid it, one of the `alternatives` must hold.

    shown:  the forbidden cycle, as pairs (dependency, index). The index identifies the alternative that would remove
            the dependency, or is -1 if there is none. `shown` is empty if the cycle consists only of the last
            alternative and a path back to that alternative's source
    levels: the decisions of the search that the cycle relies on
    """

    alternatives: Alternatives
    shown: tuple[tuple[Precedence, int], ...] = ()
    levels: frozenset[int] = NO_LEVELS


class Choice(NamedTuple):
    """A decision of the search between several alternatives of a clash.

    refuted: {the index of an alternative that is ruled out: the cycle that it would create}
    tried:   the index of the alternative that was chosen
    size:    the number of links in the graph before the decision
    """

    clash: Clash
    refuted: dict[int, Cycle]
    tried: int
    size: int


class OrderSearch:
    """Looks for an order of the committed transactions, or for proof that there is none.

    Under snapshot isolation, each transaction has two nodes in the graph: its start and its commit. Under other models,
    it has one node.
    """

    def __init__(self, facts: Facts, left_s: Callable[[], float]) -> None:
        self.facts = facts
        self.left_s = left_s
        self.rule = facts.model.rule
        self.width = 2 if self.rule == "snapshot-isolation" else 1  # the number of nodes for each transaction
        self.decisions: list[Choice] = []
        self.keys = deque(facts.writers)  # the written keys, in the order in which `_find_clash` checks them
        plain = facts.columns.plain
        self.status = plain.status
        self.process = plain.process
        self.invoked = plain.invoked
        self.returned = plain.returned

        self.times = self._times() if facts.model.time == REALTIME else []
        self.graph = Graph(len(self.status), self.width, len(self.times))
        # `views` yields the orders of writers that atomic views require. A step into INITIAL means that a transaction
        # had to see a write, but read the initial value. That is an anomaly in any order.
        self.missed_write = next((step for step in views(facts) if step.target == INITIAL), None)
        self._link_all()
        self.hints = self._estimate_times()

    # The graph.

    def start(self, t: int) -> int:
        return t * self.width

    def commit(self, t: int) -> int:
        return t * self.width + self.width - 1

    def ends(self, step: Precedence) -> tuple[int, int]:
        """Return the two graph nodes that a dependency connects.

        A transaction reads at its start node and writes at its commit node.
        """
        if step.relation == RW:
            return self.start(step.source), self.commit(step.target)
        return self.commit(step.source), self.start(step.target)

    def _link_all(self) -> None:
        """Add the links that are certain: those from the reads, from each process' order, and from real time."""
        graph = self.graph
        facts = self.facts
        if self.width == 2:
            for transaction in facts.committed:
                graph.link(self.start(transaction), self.commit(transaction), None)
        for step in (*steps(facts), *views(facts), *self.sessions()):
            # The initial state has no node. `run` reports a step into it as `missed_write`.
            if step.target != INITIAL:
                graph.link(*self.ends(step), step)

        # The points in time form a chain, so real time needs no link for each pair of transactions.
        for number, (returned, invoked) in enumerate(self.times):
            moment = graph.moment + number
            for transaction in returned:
                # The step's target is -1 for now. A path through this point in time fills in the transaction.
                graph.link(self.commit(transaction), moment, Precedence(transaction, -1, REALTIME))
            for transaction in invoked:
                graph.link(moment, self.start(transaction), None)
            if number:
                graph.link(moment - 1, moment, None)

    def _times(self) -> list[tuple[list[int], list[int]]]:
        """Return the points in time that define the real-time order of the committed transactions.

        Each point is a pair of lists: the transactions that returned just before it, and those invoked just after it.
        """
        committed = self.facts.committed
        # Each event is (its position in the history, whether it is an invocation, its transaction). A history with only
        # completions has -1 as each invocation.
        events = [
            (self.invoked[transaction], True, transaction)
            for transaction in committed
            if self.invoked[transaction] >= 0
        ]
        events += [
            (self.returned[transaction], False, transaction)
            for transaction in committed
            if self.returned[transaction] != NEVER
        ]

        moments: list[tuple[list[int], list[int]]] = []
        # The two lists of the latest point. Invocations before the first return belong to no point.
        returned: list[int] = []
        invoked: list[int] = []
        for _, is_invocation, transaction in sorted(events):
            if is_invocation:
                invoked.append(transaction)
                continue
            # A return that follows an invocation begins a new point.
            if invoked or not moments:
                returned = []
                invoked = []
                moments.append((returned, invoked))
            returned.append(transaction)
        return moments

    def sessions(self) -> Iterator[Precedence]:
        """Yield the dependencies that keep each process' transactions in order, unless real time implies them."""
        facts = self.facts
        time = facts.model.time
        lacks_real_time = time == REALTIME and min(self.invoked, default=0) < 0
        if time != PROCESS and not lacks_real_time:
            return
        last_acknowledged: dict[int, int] = {}
        for transaction in sorted(facts.committed, key=self._began):
            previous = last_acknowledged.get(self.process[transaction])
            if previous is not None:
                yield Precedence(previous, transaction, PROCESS)
            if self.status[transaction] == OK:
                last_acknowledged[self.process[transaction]] = transaction

    def _began(self, t: int) -> int:
        return self.invoked[t] if self.invoked[t] >= 0 else self.returned[t]

    def _estimate_times(self) -> list[int]:
        """Estimate when each graph node took effect, as the midpoint between its transaction's invocation and return.

        The estimates are positions in the history, doubled so that they stay integers.
        """
        hints = [0] * len(self.graph.out)
        for transaction in self.facts.committed:
            began = self._began(transaction)
            ended = self.returned[transaction]
            if ended == NEVER:
                ended = began + 1
            hints[self.start(transaction)] = began + ended
            hints[self.commit(transaction)] = began + ended
        # A point in time takes effect with the last return before it.
        for number, (returned, _) in enumerate(self.times):
            last_return = max(self.returned[transaction] for transaction in returned)
            hints[self.graph.moment + number] = 2 * last_return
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

        while (clash := self._find_clash()) is not None:
            if self.left_s() <= 0:
                return None
            cycle = self._resolve(clash, {})

            # While no alternative is possible, undo the newest decision that is to blame, and rule out its choice.
            # A cycle's `levels` are the numbers of the decisions that it relies on.
            while cycle is not None:
                if not cycle.levels:  # the cycle relies on no decision, so it is a proof
                    return self._shortest(cycle)
                level = max(cycle.levels)  # levels count from 1
                decision = self.decisions[level - 1]
                del self.decisions[level - 1 :]
                self.graph.undo(decision.size)
                refutation = cycle._replace(levels=cycle.levels - {level})
                cycle = self._resolve(decision.clash, {**decision.refuted, decision.tried: refutation})
        return []

    def require(self, more: Iterable[Precedence]) -> list[Cycle]:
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

        refuted: {the index of an alternative that is ruled out: its cycle}. Further ones are added to this dict
        """
        possible = []
        for number, step in enumerate(clash.alternatives):
            if number not in refuted:
                source_node, target_node = self.ends(step)
                # A path back from the step's target to its source would close a cycle with the step.
                path = self.graph.path(target_node, source_node)
                if path is None:
                    possible.append(number)
                else:
                    refuted[number] = Cycle((step, *path), _levels(path))
        # The conclusion relies on all decisions that the clash and the refutations rely on.
        levels = clash.levels.union(*(cycle.levels for cycle in refuted.values()))
        if not possible:
            return self._failure(clash, refuted, levels)

        # First try the alternative that agrees best with the estimated times of the transactions.
        number = min(possible, key=lambda number: self._against_time(clash.alternatives[number]))
        step = clash.alternatives[number]
        if len(possible) == 1:  # the step is forced, and the refutations of the others are its proof
            since = tuple((clash.alternatives[other], cycle) for other, cycle in refuted.items())
        else:
            # This is a new decision, which can be undone. The step relies only on it.
            self.decisions.append(Choice(clash, refuted, number, len(self.graph.trail)))
            since = ()
            levels = frozenset([len(self.decisions)])
        self.graph.add(*self.ends(step), step._replace(since=since, levels=levels))
        return None

    def _against_time(self, step: Precedence) -> int:
        """Return how far a dependency points backwards in estimated time."""
        a, b = self.ends(step)
        return self.hints[a] - self.hints[b]

    def _failure(self, clash: Clash, refuted: dict[int, Cycle], levels: frozenset[int]) -> Cycle:
        """Combine the cycles of all refuted alternatives into one Cycle, which proves that none of them can hold."""
        cases = [(clash.alternatives[number], refuted[number]) for number in sorted(refuted)]
        if clash.shown:
            # Each step of the forbidden cycle holds because the alternative that would remove it is refuted. A step
            # with the number -1 has no such alternative.
            steps = []
            for step, number in clash.shown:
                steps.append(step._replace(since=(cases[number],)) if number >= 0 else step)
            return Cycle(tuple(steps), levels)

        # If all other alternatives are refuted, the last alternative must hold. So we can often show a single cycle:
        # the cycle of the last alternative, with the other refutations as the proof of its first step. This works only
        # if that cycle is a plain cycle that starts with the last alternative. Otherwise we show a proof by cases.
        last_alternative, cycle = cases[-1]
        if cycle.cases or not cycle.steps[0].is_same_dependency(last_alternative):
            return Cycle((), levels, tuple(cases))
        return Cycle((last_alternative._replace(since=tuple(cases[:-1])), *cycle.steps[1:]), levels)

    def _shortest(self, cycle: Cycle) -> list[Cycle]:
        """Return shorter cycles than `cycle` if the certain dependencies contain any; otherwise return [cycle]."""
        # No cycle has fewer than two steps. The attempt below adds rw dependencies, so it is skipped for the models
        # that are weaker than snapshot isolation, which need not respect these.
        read_count = sum(map(len, self.facts.reads.values()))
        if (
            len(cycle.steps) == 2
            or read_count > _MAX_READS_TO_SHORTEN
            or not self.facts.model.includes("snapshot-isolation")
        ):
            return [cycle]

        # Undo all decisions, so that only certain dependencies remain.
        if self.decisions:
            self.graph.undo(self.decisions[0].size)
        for step in list(self._certain_rw_steps()):
            self.graph.link(*self.ends(step), step)
        stuck = self.graph.sort(self.hints)
        shorter = worst_cycles(self.graph, stuck) if stuck else []
        return shorter if any(len(other.steps) < len(cycle.steps) for other in shorter) else [cycle]

    def _certain_rw_steps(self) -> Iterator[Precedence]:
        """Yield an rw dependency from each reader to the next writer of the key.

        A read is skipped unless that writer certainly comes after the version that was read.
        """
        for key in self.facts.writers:
            next_writer = dict(pairwise([INITIAL, *self.in_order(key)]))
            for read in self.facts.reads[key]:
                overwriter = next_writer.get(read.writer)
                if overwriter is None or overwriter == read.transaction:
                    continue
                step = Precedence(read.transaction, overwriter, RW, key, read.op)
                if read.writer == INITIAL:
                    yield step
                elif path := self.graph.path(self.commit(read.writer), self.start(overwriter)):
                    # The path proves that the overwriter wrote later, because the reverse order of the two writes would
                    # close a cycle with it. `since` keeps that proof for the message.
                    reversed_order = Precedence(overwriter, read.writer, WW, key)
                    yield step._replace(since=((reversed_order, Cycle((reversed_order, *path))),))

    # Where an order breaks the model.

    def _find_clash(self) -> Clash | None:
        if self.rule == "consistent-view":
            return self._missed_in_view()
        if self.rule in ("cursor-stability", "snapshot-isolation", "serializable"):
            # Most keys stay as they are, so the next check begins with the key at which the last one ended.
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
        """Return a Clash if the current order lets two writers of the key overlap, or lets a read miss a write."""
        # `place` has each node's position in the current order.
        place = self.graph.place
        writers = self.in_order(key)
        if self.width == 2:
            # Under snapshot isolation, a writer must start after the previous one has committed.
            for first, second in pairwise(writers):
                if place[self.start(second)] < place[self.commit(first)]:
                    return Clash((Precedence(second, first, WW, key), Precedence(first, second, WW, key)))

        next_writer = dict(pairwise([INITIAL, *writers]))
        for read in self.facts.reads[key]:
            overwriter = next_writer.get(read.writer)
            reader = read.transaction
            if overwriter is None or overwriter == reader:
                continue
            if self.rule == "cursor-stability":
                # A read may miss a write here, unless its transaction goes on to write the key.
                is_forbidden = read.updates
            else:
                is_forbidden = place[self.commit(overwriter)] < place[self.start(reader)]
            if is_forbidden:
                # The overwriter must come either before the version that was read, or after the reader.
                return Clash(
                    (*_swapped_writers(read, overwriter), Precedence(reader, overwriter, RW, key, read.op))
                )
        return None

    def _missed_in_view(self) -> Clash | None:
        """Find a read that misses a write although a path of dependencies leads from the writer to the reader.

        Return the Clash for that read, or None if there is no such read.
        """
        place = self.graph.place
        orders = {key: self.in_order(key) for key in self.facts.writers}
        # The present order also orders the writers of each key. These ww links are tentative: the graph does not have
        # them, so they can still be reversed.
        tentative_links: dict[int, list[tuple[int, Precedence]]] = {}
        for key, writers in orders.items():
            for first, second in pairwise(writers):
                tentative_links.setdefault(first, []).append(
                    (second, Precedence(first, second, WW, key, _TENTATIVE))
                )

        def links_up_to(max_place: int, node: int) -> Iterator[tuple[int, Precedence | None]]:
            for successor, step in (*self.graph.out[node], *tentative_links.get(node, ())):
                if place[successor] <= max_place:
                    yield successor, step

        for key, writers in orders.items():
            next_writer = dict(pairwise([INITIAL, *writers]))
            for read in self.facts.reads[key]:
                overwriter = next_writer.get(read.writer)
                reader = read.transaction
                # A path can lead only forward in the present order.
                if overwriter is None or overwriter == reader or place[overwriter] > place[reader]:
                    continue
                path = self.graph.walk(overwriter, reader, partial(links_up_to, place[reader]))
                if path is not None:
                    return _view_clash(read, overwriter, path)
        return None


def _levels(path: tuple[Precedence, ...]) -> frozenset[int]:
    return NO_LEVELS.union(*(step.levels for step in path))


def _swapped_writers(read: Read, later: int) -> Alternatives:
    """Return the ww dependency from the transaction `later` to the writer of the version that `read` saw.

    The dependency is wrapped in a tuple. The tuple is empty if the read saw the initial value.
    """
    return () if read.writer == INITIAL else (Precedence(later, read.writer, WW, read.key),)


def _view_clash(read: Read, later: int, path: tuple[Precedence, ...]) -> Clash:
    """Return the Clash for a cycle with one rw dependency, listing the ways to break the cycle.

    Each alternative reverses the order of two versions of one key. This is the key that was read, or a key on `path`
    whose version order the graph does not fix yet.

    later: the writer whose version of the key the read missed
    path:  the dependencies that lead from that writer to the reader
    """
    alternatives = list(_swapped_writers(read, later))
    # Each step of the cycle comes with the index of the alternative that would remove it, or -1 if there is none.
    rw_step = Precedence(read.transaction, later, RW, read.key, read.op)
    shown = [(rw_step, 0 if alternatives else -1)]
    for step in path:
        if step.read == _TENTATIVE:
            shown.append((step._replace(read=-1), len(alternatives)))
            alternatives.append(Precedence(step.target, step.source, WW, step.key))
        else:
            shown.append((step, -1))
    return Clash(tuple(alternatives), tuple(shown), _levels(path))
