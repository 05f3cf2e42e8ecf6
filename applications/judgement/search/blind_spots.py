"""Says what the model keeps from being judged in a case, so that a pass does not claim too much."""

from __future__ import annotations

from collections.abc import Iterator

from crosswind.applications.explore.profile.background import Background
from crosswind.applications.explore.profile.runs import statement_of
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.results.judgement import Judgement
from crosswind.applications.results.result import BLIND_SPOTS

_LEFT_OUT = "a timer, a buffer or chance changes that without faults"
_CONTESTED = "a timer changes it as well as a request, so it is not judged; slow that timer down"
_BY_CHANCE = (
    "a request changes it in varying ways, so it is not judged; make the request do the same each time"
)


def note_unjudged(result: Judgement, expected: Expected, traffic: Background) -> None:
    result.note(*sorted(expected.omissions.notes))
    for pattern in sorted(expected.omissions.patterns, key=str):
        if pattern.path:
            result.note(f"{pattern} is left out: {_LEFT_OUT}")
        else:
            result.account.leave_out(BLIND_SPOTS, pattern, f"{_LEFT_OUT}; if it is late work, raise quiet_s")
    for what, reason in _blind_spots(expected, traffic):
        result.account.leave_out(BLIND_SPOTS, what, reason)
    result.masks = sorted({*result.masks, *expected.comparison.masks.listed()})


def _blind_spots(expected: Expected, traffic: Background) -> Iterator[tuple[object, str]]:
    """Yield the work of the case that timers and polls keep from being judged, each with the reason."""
    timed = set(expected.habits.background.timed)
    for action in dict.fromkeys(expected.case.actions):
        runs = expected.runs_of([action])
        if not runs:
            continue
        writes = " ".join(
            message.statement or message.label
            for run in runs
            for message in run.messages
            if message.side == "reply"
            and not message.harmless
            and statement_of(message) not in traffic.ticking
        )
        states = [run.state for run in runs]
        for pattern in expected.comparison.contested(states, timed, expected.omissions.patterns):
            if ":" in pattern.table or pattern.path.partition(".")[0] in writes:
                yield pattern, _CONTESTED if pattern in timed else _BY_CHANCE
        filled_tables = {fact.table for fact in expected.comparison.view(runs[-1].state) if not fact.key}
        for poll in traffic.pollers.of(filled_tables) - expected.habits.pace.polled.get(action.name, set()):
            yield f"any job that {poll} takes", "no run has lasted until this poll; raise quiet_s"
