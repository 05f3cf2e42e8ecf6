"""Find the smallest schedule that still shows the same kind of violation, by delta debugging.

Zeller and Hildebrandt, "Simplifying and isolating failure-inducing input", 2002: leave out halves, then
quarters and so on, as long as the violation stays. The simulator's random numbers are counter-based, so
leaving out a fault does not change the other random choices.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

from crosswind.clusters.orchestrator.simulation.knobs import Knobs
from crosswind.harness.search.saved import Saved
from crosswind.nemesis import NEMESES
from crosswind.nemesis.bursts import pairs
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.network.packets import PacketNemesis
from crosswind.nemesis.schedule import Schedule, in_order

# Faults are shortened to these shares of their length.
SHARES = (0.25, 0.5, 0.75)
SHORTEST_S = 0.05
# The most runs that one shrinking may take.
TRIES = 400
# Seconds of load before the first fault of a schedule that was moved forward, and after its last.
LEAD_S = 3.0
CALM_S = 3.0

Fault = tuple[Step, Step]  # The step that injects it, and the step that heals it.


@dataclass
class Shrunk:
    """The result of shrinking.

    saved: the smallest run that shows the violation
    tries, took_s: how many runs and how many seconds the shrinking took
    before, after: the number of faults before and after shrinking
    other_kinds: the other kinds of violation that the original run or any try showed
    """

    saved: Saved
    tries: int
    took_s: float
    before: int
    after: int
    other_kinds: tuple[str, ...] = ()

    @property
    def lost_all_faults(self) -> bool:
        """Return whether the original run had faults, and the smallest has none."""
        return self.before > 0 and self.after == 0

    def told(self, unit: str) -> str:
        """Describe the run that is left after shrinking. unit: the unit of `took_s`"""
        kind = self.saved.kinds[0]
        effort = f"{self.tries} runs, {self.took_s:.1f} {unit}"
        if self.lost_all_faults:
            lines = [
                f"{kind} also shows without any fault ({effort})",
                "  That is a finding of its own. The original run had faults, and may show another bug.",
            ]
        else:
            steps = [f"  {step.at_s:7.3f} s  {step.action:<6}  {step.label}" for step in self.saved.schedule]
            lines = [f"{kind} needs {self.after} of {self.before} faults ({effort})", *steps]
        if self.other_kinds:
            lines.append(f"  also found, and not shrunk: {', '.join(self.other_kinds)}")
        return "\n".join(lines)


@dataclass(frozen=True, slots=True)
class Shown:
    """The violations that a run showed.

    kinds: the kinds of violation, starting with the first found. trace_hash: "" for a run on real processes
    blamed: the number of the fault that is the likeliest cause, if that is known
    """

    kinds: tuple[str, ...]
    trace_hash: str = ""
    blamed: int | None = None


# Repeats a run; a second argument is the kind of violation that is looked for (None: any).
Repeat = Callable[[Saved, str | None], Shown]


class CannotShrinkError(Exception):
    """The run shows no violation, so there is nothing to shrink."""


def simulated(one: Saved, kind: str | None) -> Shown:
    """Repeat a run of the simulator."""
    from crosswind.harness.search.probe import probe  # It imports gRPC, which other systems do not need.

    result = probe(one.plan, schedule=one.schedule, tuning=one.tuning)
    return Shown(tuple(finding.kind for finding in result.findings), f"{result.trace_hash:016x}")


def shrink(
    was: Saved,
    limit_s: float = 60.0,
    repeat: Repeat = simulated,
    clock: Callable[[], float] = time.process_time,
) -> Shrunk:
    """Make a failing run's schedule, then its tuning and its length, as small as possible.

    limit_s: seconds of `clock`. Raises CannotShrinkError if the run, repeated, shows no violation.
    """
    return _Shrinker(was, limit_s, repeat, clock).run()


class _Shrinker:
    """The state of one shrinking. `_best` is the smallest run so far that shows the violation `_kind`."""

    def __init__(self, original: Saved, limit_s: float, repeat: Repeat, clock: Callable[[], float]) -> None:
        self._limit_s = limit_s
        self._repeat = repeat
        self._clock = clock
        self._began_s = clock()
        self._tries = 0
        self._original = original
        self._seen_kinds = list(original.kinds)

        first_repeat = self._probe(original, None)
        if not first_repeat.kinds:
            raise CannotShrinkError(
                "the run shows no violation when it is repeated; there is nothing to shrink"
            )
        # Choose the kind of violation to preserve. Take the earliest, because later ones may be its consequences.
        # Prefer a kind that the original run showed too, since the repeat may have run into a different bug.
        common_kinds = [kind for kind in first_repeat.kinds if kind in original.kinds]
        self._kind = common_kinds[0] if common_kinds else first_repeat.kinds[0]
        self._best = replace(original, kinds=(self._kind,))
        self._trace_hash = first_repeat.trace_hash
        self._blamed = first_repeat.blamed

    def run(self) -> Shrunk:
        """Simplify the run in one way after another, and return the smallest one that still shows the violation."""
        faults_before = len(pairs(self._original.schedule))
        self._try_blamed_fault_alone()
        # "Noise" is a fault that only disturbs packets. Such faults and the others are removed in separate rounds.
        self._remove_faults(lambda fault: not _is_noise(fault))
        self._remove_faults(_is_noise)
        self._simplify_tuning()
        self._shorten_faults()
        self._end_sooner()

        # The shorter run with simpler tuning may need fewer faults.
        schedule = self._best.schedule
        self._remove_faults(lambda fault: True)
        if self._best.schedule != schedule:
            self._end_sooner()

        best = replace(self._best, trace_hash=self._trace_hash)
        faults_after = len(pairs(best.schedule))
        other_kinds = tuple(kind for kind in dict.fromkeys(self._seen_kinds) if kind != self._kind)
        return Shrunk(
            best, self._tries, self._clock() - self._began_s, faults_before, faults_after, other_kinds
        )

    def _try_blamed_fault_alone(self) -> None:
        """Try a short run that has only the fault which is the likeliest cause, if that fault is known."""
        steps = sooner([step for step in self._original.schedule if step.number == self._blamed])
        if not steps:
            return
        plan = self._best.plan
        plan = replace(plan, nemeses=plan.nemeses_of(steps), time_limit_s=round(steps[-1].at_s + CALM_S, 1))
        self._attempt(replace(self._best, plan=plan, schedule=steps))

    def _remove_faults(self, is_candidate: Callable[[Fault], bool]) -> None:
        """Leave out as many of the candidate faults as possible."""
        candidates = [fault for fault in pairs(self._best.schedule) if is_candidate(fault)]
        other_faults = [fault for fault in pairs(self._best.schedule) if not is_candidate(fault)]
        if candidates and self._try_schedule(_schedule(other_faults)):
            return

        # Split the candidates into pieces, and try to leave out each piece. After a success, go on with one piece
        # fewer, so that the pieces keep their size.
        pieces = 2
        while len(candidates) >= 2:
            for remaining in without_a_piece(candidates, pieces):
                if self._try_schedule(_schedule([*other_faults, *remaining])):
                    candidates = remaining
                    pieces = max(pieces - 1, 2)
                    break
            else:  # No piece can be left out, so try smaller pieces.
                if pieces >= len(candidates):
                    return
                pieces = min(2 * pieces, len(candidates))

    def _simplify_tuning(self) -> None:
        """Try to replace the simulator's randomized settings with the defaults, and to remove the workers.

        The defaults match real clusters. A change is kept only if the run still shows the violation.
        """
        if self._best.tuning is None:
            return
        self._attempt(replace(self._best, tuning=replace(self._best.tuning, knobs=Knobs(), workers=False)))
        self._attempt(replace(self._best, tuning=replace(self._best.tuning, workers=False)))

    def _shorten_faults(self) -> None:
        """Shorten each fault as far as possible."""
        numbers = [inject.number for inject, _ in pairs(self._best.schedule)]
        for number in numbers:
            for share in SHARES:
                faults = [
                    _shortened((inject, heal), share) if inject.number == number else (inject, heal)
                    for inject, heal in pairs(self._best.schedule)
                ]
                if self._try_schedule(_schedule(faults)):
                    break

    def _end_sooner(self) -> None:
        """End the load soon after the last fault."""
        faults = pairs(self._best.schedule)
        nemeses = self._best.plan.nemeses_of(self._best.schedule)
        plan = replace(self._best.plan, nemeses=nemeses)
        last_heal_s = max((heal.at_s for _, heal in faults), default=0.0)
        for fault_free_s in (1.0, 3.0):
            limit_s = max(3.0, round(last_heal_s + fault_free_s, 1))  # A plan allows no less than 3 s.
            shorter_plan = replace(plan, time_limit_s=min(limit_s, plan.time_limit_s))
            is_smaller = (
                shorter_plan.length_s < self._best.plan.length_s or nemeses != self._best.plan.nemeses
            )
            if is_smaller and self._attempt(replace(self._best, plan=shorter_plan)):
                return

    def _try_schedule(self, schedule: Schedule) -> bool:
        return schedule != self._best.schedule and self._attempt(replace(self._best, schedule=schedule))

    def _attempt(self, smaller: Saved) -> bool:
        """Return whether this smaller run still shows the violation, and keep it if so."""
        if smaller == self._best or self._tries >= TRIES:
            return False
        if self._clock() - self._began_s > self._limit_s:
            return False
        shown = self._probe(smaller, self._kind)
        if self._kind not in shown.kinds:
            return False
        self._best = smaller
        self._trace_hash = shown.trace_hash
        return True

    def _probe(self, saved: Saved, kind: str | None) -> Shown:
        self._tries += 1
        shown = self._repeat(saved, kind)
        self._seen_kinds += shown.kinds
        return shown


def sooner(steps: Sequence[Step]) -> Schedule:
    """Shift all steps earlier by the same amount, so that the first begins after at most LEAD_S seconds."""
    shift_s = max(0.0, steps[0].at_s - LEAD_S) if steps else 0.0
    return tuple(replace(step, at_s=round(step.at_s - shift_s, 3)) for step in steps)


def _schedule(faults: Sequence[Fault]) -> Schedule:
    return in_order([step for fault in faults for step in fault])


def _is_noise(fault: Fault) -> bool:
    """Return whether a fault only disturbs packets, for example by losing or delaying them."""
    inject, _ = fault
    return isinstance(NEMESES.get(inject.nemesis), PacketNemesis)


def without_a_piece(faults: Sequence[Fault], pieces: int) -> Iterator[list[Fault]]:
    """Split `faults` into chunks. For each chunk, yield a copy of the list without that chunk."""
    size = math.ceil(len(faults) / pieces)
    for start in range(0, len(faults), size):
        yield [*faults[:start], *faults[start + size :]]


def _shortened(fault: Fault, share: float) -> Fault:
    inject, heal = fault
    length_s = max(SHORTEST_S, (heal.at_s - inject.at_s) * share)
    return inject, replace(heal, at_s=round(inject.at_s + length_s, 3))
