"""Injects a random subset of all faults at random rates, chosen by the seed, and often packet noise as well.

Some faults prevent others from having an effect. So each run uses only a few kinds of fault. Many such runs
find bugs that a run with all kinds would never find (Groce et al., Swarm Testing, 2012).
The swarm has no steps of its own. It uses the steps of the other nemeses.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise
from random import Random

from crosswind.nemesis.bursts import CALM_AT_END_S, draw_pick, pairs
from crosswind.nemesis.disk.errors import Disk
from crosswind.nemesis.does import Does
from crosswind.nemesis.leader.bare_majority import BareMajority
from crosswind.nemesis.leader.churn import Churn
from crosswind.nemesis.leader.deposed import Deposed
from crosswind.nemesis.leader.slow_ack import SlowAck
from crosswind.nemesis.nemesis import Nemesis, Setting, Step
from crosswind.nemesis.network.latency import Latency
from crosswind.nemesis.network.packets import DUPLICATE, LOSS, REORDER, PacketNemesis
from crosswind.nemesis.network.partition import Partition
from crosswind.nemesis.none import NoFaults
from crosswind.nemesis.process.clock import Clock
from crosswind.nemesis.process.cloud import Cloud
from crosswind.nemesis.process.kill import Kill
from crosswind.nemesis.process.outages import LONG_MIN_TIME_S
from crosswind.nemesis.process.pause import Pause
from crosswind.nemesis.process.stop import Stop
from crosswind.nemesis.process.trigger import Trigger

Fault = tuple[Step, Step]

MEMBERS: tuple[tuple[Nemesis, int], ...] = (
    *((Churn(), 3), (Trigger(), 4), (Deposed(), 4), (SlowAck(), 4)),
    *((Partition(), 4), (Kill(), 4), (Pause(), 3), (Stop(), 1), (Cloud(), 1)),
    *((Latency(), 1), (LOSS, 1), (REORDER, 2), (DUPLICATE, 1), (Disk(), 3), (Clock(), 1)),
)
# The faults that find bugs when they come alone and in rapid succession. A mixture would hide those bugs.
ALONE: tuple[tuple[Nemesis, int], ...] = (
    *((Churn(), 2), (Trigger(), 3), (Deposed(), 2), (SlowAck(), 5)),
    *((BareMajority(), 3), (Disk(), 2)),
)
ALONE_SHARE = 0.5
# With these faults, the simulator runs the real code of the log. Adding another one would change what a seed does.
OF_DISKS = frozenset({Disk.name, Kill.name})
NOISE: tuple[PacketNemesis, ...] = (LOSS, DUPLICATE, REORDER)
NOISE_SHARE = 0.5
NOISE_AMOUNT = (0.01, 0.04)
NOISE_FROM_S = 0.1
KINDS = (2, 4)
# The share of a nemesis' planned faults that is kept.
KEPT_SHARE = (0.3, 1.0)
MAX_FAULTS = 10
# In this share of the seeds, the most varied of several drafts is used, which finds bugs of crashes and disks sooner.
# The other seeds keep the schedules that this choice would drop, in which one kind of fault repeats again and again.
VARIED_SHARE = 0.5
DRAFTS = 8


class Swarm(NoFaults):
    """The nemesis that mixes other nemeses. It injects nothing itself, since no step names it."""

    name = "swarm"
    does = Does({"processes", "unsynced", "links", "disks", "data", "clocks"}, restarts=True, mixes=True)
    needs = frozenset().union(*(member.needs for member, _ in MEMBERS))
    min_nodes = 3
    min_time_s = LONG_MIN_TIME_S

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        """Draw steps from the nemeses that the swarm mixes. Each step names the nemesis that injects it."""
        draft_count = DRAFTS if rng.random() < VARIED_SHARE else 1
        faults = max((self._draft(rng, setting) for _ in range(draft_count)), key=_variety)
        numbered = enumerate(faults, first)
        return [replace(step, number=number) for number, fault in numbered for step in fault]

    def _draft(self, rng: Random, setting: Setting) -> list[Fault]:
        """Draw the faults of one candidate schedule: those of one nemesis or of a mixture, and perhaps packet noise."""
        if rng.random() < ALONE_SHARE:
            members = _choose(rng, ALONE, 1)
            faults = pairs(members[0].plan(rng, setting, 0))
        else:
            members = _choose(rng, MEMBERS, rng.randint(*KINDS))
            faults = [fault for member in members for fault in _thinned(rng, member.plan(rng, setting, 0))]
        while len(faults) > MAX_FAULTS:
            del faults[rng.randrange(len(faults))]
        if rng.random() < NOISE_SHARE:
            unused_noises = [noise for noise in NOISE if noise not in members]
            noise_count = min(len(unused_noises), rng.randint(1, len(NOISE)))
            for noise_nemesis in rng.sample(unused_noises, noise_count):
                faults.append(_noise(rng, noise_nemesis, setting))
        return faults


def _variety(faults: Sequence[Fault]) -> int:
    """Count the different faults, and the different pairs of faults that follow each other."""
    in_order = sorted((inject.at_s, inject.nemesis, inject.target) for inject, _ in faults)
    kinds = [(nemesis, target) for _, nemesis, target in in_order]
    return len(set(kinds)) + len(set(pairwise(kinds)))


def _choose(rng: Random, weighted_nemeses: Sequence[tuple[Nemesis, int]], count: int) -> list[Nemesis]:
    """Draw `count` different nemeses, by weight."""
    remaining = list(weighted_nemeses)
    nemeses = []
    for _ in range(count):
        (index,) = rng.choices(range(len(remaining)), [weight for _, weight in remaining])
        nemesis, _weight = remaining.pop(index)
        nemeses.append(nemesis)
    return nemeses


def _thinned(rng: Random, steps: Sequence[Step]) -> list[Fault]:
    """Keep a random share of the faults, but at least one."""
    faults = pairs(steps)
    rate = rng.uniform(*KEPT_SHARE)
    kept_faults = [fault for fault in faults if rng.random() < rate]
    return kept_faults or faults[:1]


def _noise(rng: Random, nemesis: PacketNemesis, setting: Setting) -> Fault:
    """Disturb a few packets on all links, from the beginning of the load to the end."""
    options = {"pick": draw_pick(rng), nemesis.how: round(rng.uniform(*NOISE_AMOUNT), 3)}
    inject = Step(0, NOISE_FROM_S, nemesis.name, "inject", "all", options)
    return inject, replace(inject, at_s=round(setting.time_limit_s - CALM_AT_END_S, 3), action="heal")
