"""Tells the jobs of a request from the writes that a service collects in its memory and flushes by a timer.

Both come after the reply. A job either waits in a store, so that a reset removes it, or it takes as long each time.
A flush survives the reset, and comes sooner after a request that is nearer to the timer's next tick.
It would land in other runs, so it cannot be judged. A slow timer looks alike, but needs no request at all.
"""

from __future__ import annotations

import time

from crosswind.harness.explore.judgement.actions import Action
from crosswind.harness.explore.judgement.bench import Bench
from crosswind.harness.explore.judgement.pace import Kind
from crosswind.harness.explore.running.pollers import SLOWEST_S
from crosswind.harness.explore.state import Snapshot, State
from crosswind.harness.explore.state.noise import Pattern, patterns_of

# Work that is quicker than this is cheap to await, whatever makes it.
_PROMPT_S = 0.6
_FLUSH_S = 0.1


def examine_late_work(bench: Bench, action: Action, start: Snapshot | None) -> bool:
    """Measure each new kind of an action's late work. Return whether earlier runs may have missed some of it."""
    if not (late := bench.pace.take_new(action.name)) or bench.rules.quiet_s:
        return False

    # The first run ends at a tick, so the second waits for a whole period.
    for _ in range(2):
        bench.reset(start)
        bench.perform(action)
        delays_s = {kind: at_s for kind, (at_s, _) in _arrivals(bench, late, SLOWEST_S, action.name).items()}
        if not (late := {*delays_s}):
            return False
    if slow := {kind: it for kind, it in delays_s.items() if _PROMPT_S <= it < SLOWEST_S}:
        bench.awaited.add(action)
        time.sleep((longest_s := max(slow.values())) / 2)
        bench.reset(start, restarts=False)
        bench.perform(action)
        bench.reset(start, restarts=False)
        survivors = _arrivals(bench, {*slow}, 1.2 * longest_s)
        labels = {it.label for it in bench.late_work()}
        bench.reset(start, restarts=False)
        unasked = _arrivals(bench, {*survivors}, 1.6 * longest_s)
        for kind, (at_s, patterns) in survivors.items():
            if kind in unasked:
                bench.noise.add(unasked[kind][1])
                bench.timed.add(unasked[kind][1])
            elif 0.2 < at_s / slow[kind] < 0.75:
                bench.noise.add_flushed(patterns)
            else:
                continue
            bench.timers |= labels
    bench.settle(lambda _: bench.pause_s)
    return bool(slow)


def _arrivals(
    bench: Bench, kinds: set[Kind], within_s: float, action: str = ""
) -> dict[Kind, tuple[float, list[Pattern]]]:
    """Wait for changes of these kinds. Return when each has come, and the patterns that would hide it."""
    began_s, times_s = time.monotonic(), dict[Kind, float]()

    def patience(state: State) -> float | None:
        elapsed_s = time.monotonic() - began_s
        for kind in kinds.intersection(map(bench.pace.kind_of, bench.work_in(state))):
            times_s.setdefault(kind, elapsed_s)
        # A flush may take several statements.
        return _FLUSH_S if len(times_s) == len(kinds) or elapsed_s > within_s else None

    found: dict[Kind, tuple[float, list[Pattern]]] = {}
    for it in bench.work_in(bench.settle(patience, within_s, action)):
        if (kind := bench.pace.kind_of(it)) in times_s:
            found.setdefault(kind, (times_s[kind], []))[1].extend(patterns_of(it))
    return found
