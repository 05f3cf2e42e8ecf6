"""Interrupts a follower while it catches up: by a kill, by a power failure, or by resetting its connections.

The first step of a run also makes a survey. It restarts a follower that is not behind, and then one that is far
behind. The disk calls that only the second makes are the moments to try, one in each step.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any

from crosswind.nemesis.bursts import PICK, draw_pick
from crosswind.nemesis.disk.catching_up.follower import (
    MIN_VOTERS,
    CanCatchUp,
    Follower,
    NodeFailed,
    choose_follower,
)
from crosswind.nemesis.disk.catching_up.interruption import RESET, Interruption
from crosswind.nemesis.disk.catching_up.survey import IN_TRANSIT, Moment, Survey
from crosswind.nemesis.disk.crash_points.choice import KILL, POWER
from crosswind.nemesis.does import About, Does, Harm
from crosswind.nemesis.evidence import no_target
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Evidence, Facts, Range, Step, Text
from crosswind.nemesis.replicas import HEAL_AFTER_S, MANY_WRITES, ReplicaFault, replicas_of, ruled_out

# A follower that got no snapshot is left behind this many times further.
GROWTH = 3
# Routine calls come however little a follower has missed.
FEW_WRITES = 20
# A step costs as much as several ordinary crashes.
HUNT_WEIGHT = 1.5
# A moment that did not come gets this many attempts, each further behind.
ATTEMPTS = 2
# A reset can only break a transfer that is still under way, so it is tried at the calls that take in data.
_RECEIVING_CALLS = ("after create", "before write")
# {harm: what it does, how the evidence says that, and the fault that it counts as in a hunt}
_HARMS = {
    KILL: ("kills a follower", "killed", "kill"),
    POWER: ("cuts the power of a follower", "without power", "power-off"),
    RESET: ("resets the connections of a follower", "connections reset", ""),
}


@dataclass
class _Progress:
    """The state that the `catch-up` faults of one run share. `turns` has an entry for each harm."""

    survey: Survey | None = None
    has_result: bool = False  # whether a follower was hit, or a majority stalled
    # A hit counts as ATTEMPTS, and a miss as 1.
    turns: defaultdict[str, Counter[Moment]] = field(default_factory=lambda: defaultdict(Counter))


class CatchUp(ReplicaFault):
    min_nodes = MIN_VOTERS
    # A step without a point chooses one, and how far the follower falls behind.
    options = {
        "pick": PICK,
        "point": Text(rf"|{IN_TRANSIT.point}|(before|after) \w+ .+", "after rename snapshot.tmp"),
        "nth": Range(1, 1_000_000),
        "writes": Range(0, 1_000_000),
    }

    def __init__(self, harm: str) -> None:
        action, self._outcome, counts_as = _HARMS[harm]
        self._harm = harm
        self.name = f"catch-up-{harm}"
        self.about = About(f"{action} while it catches up", "the disk held the call")
        self.needs = frozenset({"kill", "elections", "points", "disk", "catch-up", harm})
        harms: set[Harm] = {"processes", "unsynced", "connections" if harm == RESET else "disks"}
        self.does = Does(harms, restarts=True, at_points=True, counts_as=counts_as, hunt_weight=HUNT_WEIGHT)

    def draw_options(self, rng: Random) -> dict[str, Any]:
        return {"pick": draw_pick(rng), "point": "", "nth": 1, "writes": 0}

    def series(self, cluster: CanCatchUp, step: Step) -> Iterator[Step]:
        rng = Random(step.options["pick"])
        while True:
            yield replace(step, target="one", options={**step.options, "pick": draw_pick(rng)})
            if self.is_once and self._has_proof(cluster):
                return

    def resolved(self, cluster: CanCatchUp, step: Step, evidence: Evidence) -> tuple[Step, float]:
        return replace(step, options={**step.options, **evidence.facts.get("chosen", {})}), HEAL_AFTER_S

    def facts(self, cluster: CanCatchUp) -> Facts:
        return {"tested_catching_up": _progress(cluster).has_result}

    async def play(self, cluster: CanCatchUp, step: Step) -> Evidence:
        why_unusable = replicas_of(cluster).why_unusable
        is_only_for_state = "state" in cluster.capabilities and "raft" not in cluster.capabilities
        if why_unusable and self.is_once and is_only_for_state:
            return ruled_out(why_unusable, is_last=True)
        follower = await choose_follower(cluster, step)
        if follower is None:
            return no_target("a follower among three replicas")

        interruption = Interruption(cluster, follower)
        failure = None
        try:
            try:
                await self._interrupt(cluster, step, interruption)
            finally:
                await follower.restore()
        except NodeFailed as error:
            failure = str(error)
        if interruption.facts.keys() & {"point", "stalled_ns"}:
            _progress(cluster).has_result = True
        return self._evidence(follower, interruption.facts, failure)

    async def _interrupt(self, cluster: CanCatchUp, step: Step, interruption: Interruption) -> None:
        survey = await self._survey(cluster, interruption)
        moments = self._moments(survey)
        interruption.facts |= {
            "moments": list(map(str, moments)),
            "surveyed_writes": survey.missed_writes,
            "snapshot_sent": survey.snapshot_sent,
            "lacks_snapshot": survey.lacks_snapshot,
        }
        turns = _progress(cluster).turns[self._harm]
        if step.options["point"]:
            moment = Moment(step.options["point"], int(step.options["nth"]))
        elif moments:
            Random(step.options["pick"]).shuffle(moments)
            moment = min(moments, key=lambda moment: (turns[moment], survey.priority(moment)))
        else:
            interruption.facts["not_tested"] = (
                f"a follower that had missed {survey.missed_writes} writes made no disk call to catch up;"
                " keep the data in node.directory"
            )
            return

        writes = survey.wanted_writes * (1 + turns[moment] % ATTEMPTS)
        if survey.is_plain_append(moment):
            writes = FEW_WRITES
        writes = int(step.options["writes"]) or writes
        interruption.facts["chosen"] = {"point": moment.point, "nth": moment.nth, "writes": writes}
        interruption.facts["moment"] = str(moment)
        turns[moment] += 1
        await interruption.interrupt(survey, moment, self._harm, writes)
        if "point" in interruption.facts:
            turns[moment] += -turns[moment] % ATTEMPTS

    async def _survey(self, cluster: CanCatchUp, interruption: Interruption) -> Survey:
        """Return the run's survey. Make it at first, and extend it as long as more writes may bring a snapshot."""
        progress = _progress(cluster)
        survey = progress.survey
        if survey is None:
            survey = await interruption.survey_restart()
            # Fewer writes make each step cheaper, but only the messages can show that they are enough.
            if "raft" in cluster.capabilities:
                await interruption.survey_catching_up(survey, MANY_WRITES // GROWTH)
            if not survey.snapshot_sent and survey.missed_writes >= survey.wanted_writes:
                await interruption.survey_catching_up(survey, MANY_WRITES)
            progress.survey = survey
        elif survey.lacks_snapshot and survey.missed_writes >= survey.wanted_writes and not self.is_once:
            await interruption.survey_catching_up(survey, survey.wanted_writes * GROWTH)
        return survey

    def _moments(self, survey: Survey) -> list[Moment]:
        moments = survey.moments()
        if self._harm != RESET:
            return moments
        receiving = [moment for moment in moments if moment.point.startswith(_RECEIVING_CALLS)]
        return [IN_TRANSIT, *receiving] if survey.snapshot_sent else receiving or moments

    def _has_proof(self, cluster: CanCatchUp) -> bool:
        progress = _progress(cluster)
        survey = progress.survey
        if survey is None or replicas_of(cluster).differ:
            return True
        are_done = [progress.turns[self._harm][moment] >= ATTEMPTS for moment in self._moments(survey)]
        # Without a snapshot, the calls are those of any other load, which `crash-point` tries.
        return all(are_done) or (survey.lacks_snapshot and any(are_done))

    def _evidence(self, follower: Follower, facts: Facts, failure: str | None) -> Evidence:
        parts = []
        if "missed_writes" in facts:
            parts.append(f"{follower.node} missed {facts['missed_writes']:,} writes")
        if "point" in facts:
            parts.append(f'{self._outcome} at "{facts["moment"]}" while it caught up')
        elif "moment" in facts:
            parts.append(f'it did not come to "{facts["moment"]}"')
        if facts.get("was_needed"):
            parts.append(
                "then a majority needed it" + (", and it served a read" if facts["served_read"] else "")
            )
        if failure:
            parts.append(failure)
        summary = facts.get("not_tested") or "; ".join(parts)
        facts["also_down"] = list(follower.peers)
        return Evidence("point" in facts, (follower.node,), summary, facts, is_last=failure is not None)


def _progress(cluster: CanCatchUp) -> _Progress:
    progress: _Progress = in_force(cluster).learned.setdefault(_Progress, _Progress())
    return progress


CATCH_UPS = tuple(map(CatchUp, _HARMS))
