"""Tells the jobs of a request from the writes that a service collects in its memory and flushes by a timer.

Both come after the reply. A job either waits in a store, so that a reset removes it, or it takes as long each time.
A flush survives the reset, and comes sooner after a request that is nearer to the timer's next tick.
It would land in other runs, so it cannot be judged.
"""

from __future__ import annotations

import time

from crosswind.harness.explore.judgement.actions import Action
from crosswind.harness.explore.judgement.bench import Bench
from crosswind.harness.explore.running.pollers import SLOWEST_S
from crosswind.harness.explore.state import Difference, Snapshot
from crosswind.harness.explore.state.noise import patterns_of

# Work that is quicker than this is cheap to await, whatever makes it.
_PROMPT_S = 0.6


def examine_late_work(bench: Bench, action: Action, start: Snapshot | None) -> bool:
    """Measure each new kind of an action's late work. Return whether earlier runs may have missed some of it."""
    if not (late := bench.pace.take_new(action.name)) or bench.rules.quiet_s:
        return False

    def arrival(within_s: float, *, is_reset: bool = False) -> tuple[float, list[Difference]]:
        bench.reset(start, restarts=not is_reset)
        bench.perform(action)
        if is_reset:
            bench.reset(start, restarts=False)
        began_s = time.monotonic()
        state = bench.settle(
            lambda it: 0.0 if late <= {*map(bench.pace.kind_of, bench.work_in(it))} else None,
            within_s,
            "" if is_reset else action.name,
        )
        return time.monotonic() - began_s, [
            it for it in bench.work_in(state) if bench.pace.kind_of(it) in late
        ]

    # The first run ends at a tick, so the second waits for a whole period.
    for _ in range(2):
        delay_s, found = arrival(SLOWEST_S)
        late &= {*map(bench.pace.kind_of, found)}
        if not late:
            return False
    if is_slow := _PROMPT_S <= delay_s < SLOWEST_S:
        bench.awaited.add(action)
        time.sleep(delay_s / 2)
        early_s, flushed = arrival(1.2 * delay_s, is_reset=True)
        if flushed and 0.2 < early_s / delay_s < 0.75:
            bench.timers |= {it.label for it in bench.late_work()}
            bench.noise.add_flushed(pattern for it in flushed for pattern in patterns_of(it))
    bench.settle(lambda _: bench.pause_s)
    return is_slow
