"""Fault injection: nemeses, the schedules that say when each acts, and the proof that each fault took effect.

A nemesis is one kind of fault. nemesis.py has the interfaces, base.py the defaults, and schedule.py the schedules.

    disk/      disk errors, damaged files, power failures, and crashes at disk calls
    leader/    faults that follow a system's leaders through its elections
    network/   partitions, delays, packet faults, and faults of single connections
    operator/  an operator's work: restarts, upgrades, changes of the members, and replaced disks
    process/   kills, pauses, slow processes and wrong clocks
    raft/      scenarios, which lead a Raft into its hard cases by holding single messages
"""

from __future__ import annotations

from collections.abc import Iterable
from difflib import get_close_matches

from crosswind.nemesis.disk.bit_rot import BitRot
from crosswind.nemesis.disk.catch_up import CATCH_UPS
from crosswind.nemesis.disk.crash_point import CRASH_POINTS
from crosswind.nemesis.disk.errors import Disk
from crosswind.nemesis.disk.power_off import PowerOff
from crosswind.nemesis.disk.snapshot_kill import SnapshotKill
from crosswind.nemesis.does import Does, declared
from crosswind.nemesis.leader.bare_majority import BareMajority
from crosswind.nemesis.leader.churn import Churn
from crosswind.nemesis.leader.deposed import Deposed
from crosswind.nemesis.leader.rotate import Rotate
from crosswind.nemesis.leader.slow_ack import SlowAck
from crosswind.nemesis.nemesis import Aimable, Aimed, Nemesis
from crosswind.nemesis.network.close import Close
from crosswind.nemesis.network.delay_request import DelayRequest
from crosswind.nemesis.network.latency import Latency
from crosswind.nemesis.network.lose_reply import LoseReply
from crosswind.nemesis.network.packets import CORRUPT, DUPLICATE, LOSS, RATE, REORDER
from crosswind.nemesis.network.partition import Partition
from crosswind.nemesis.network.reset import Reset
from crosswind.nemesis.none import NoFaults
from crosswind.nemesis.operator.maintenance import Maintenance
from crosswind.nemesis.operator.membership import Membership, MembershipInPartition
from crosswind.nemesis.operator.upgrade import Upgrade
from crosswind.nemesis.operator.wipe import Wipe
from crosswind.nemesis.process.clock import Clock
from crosswind.nemesis.process.cloud import Cloud
from crosswind.nemesis.process.idle_restart import IdleRestart
from crosswind.nemesis.process.kill import Kill
from crosswind.nemesis.process.pause import Pause
from crosswind.nemesis.process.services import GATEWAY, MINIO
from crosswind.nemesis.process.slow_node import SlowNode
from crosswind.nemesis.process.stop import Stop
from crosswind.nemesis.process.trigger import Trigger
from crosswind.nemesis.process.workers import Workers
from crosswind.nemesis.raft.fault import ALL_SCENARIOS, EACH_SCENARIO, QUICK_SCENARIOS
from crosswind.nemesis.raft.liveness.player import (
    ALL_LIVENESS_TESTS,
    EACH_LIVENESS_TEST,
    QUICK_LIVENESS_TESTS,
)
from crosswind.nemesis.swarm import Swarm

_ALL: tuple[Nemesis, ...] = (
    *(NoFaults(), Partition(), Pause(), Kill(), Stop(), Cloud(), Latency()),
    *(LOSS, DUPLICATE, REORDER, CORRUPT, RATE),
    *(LoseReply(), Reset(), Close(), DelayRequest()),
    *(Workers(), GATEWAY, MINIO),
    Churn(),
    Trigger(),
    SlowAck(),
    Deposed(),
    BareMajority(),
    Rotate(),
    Disk(),
    PowerOff(),
    BitRot(),
    *CRASH_POINTS,
    *CATCH_UPS,
    SnapshotKill(),
    IdleRestart(),
    Membership(),
    MembershipInPartition(),
    Wipe(),
    Maintenance(),
    Upgrade(),
    Clock(),
    SlowNode(),
    Swarm(),
    ALL_SCENARIOS,
    QUICK_SCENARIOS,
    *EACH_SCENARIO,
    ALL_LIVENESS_TESTS,
    QUICK_LIVENESS_TESTS,
    *EACH_LIVENESS_TEST,
)

NEMESES: dict[str, Nemesis] = {nemesis.name: nemesis for nemesis in _ALL}
# The nemeses that can be aimed at a role or a node, as in "kill:api". The others follow the leader, or hit all nodes.
AIMABLE = tuple(nemesis.name for nemesis in _ALL if isinstance(nemesis, Aimable) and nemesis.aimable)


def having(trait: str) -> tuple[str, ...]:
    """Return the faults whose declaration (`Does`) has this field set to true, such as "opt_in"."""
    return tuple(name for name, fault in NEMESES.items() if getattr(declared(fault), trait))


def does_of(word: str) -> Does:
    """Return the declaration of a built-in fault, given as "kill" or "kill:api". Other faults count as undeclared."""
    return declared(NEMESES.get(Aimed.parse(word).name))


def listed_faults(names: Iterable[str]) -> str:
    """Join the names of faults for a message. `raft` stands for its scenarios, which would double the list."""
    scenarios = {
        nemesis.name
        for nemesis in (QUICK_SCENARIOS, *EACH_SCENARIO, QUICK_LIVENESS_TESTS, *EACH_LIVENESS_TEST)
    }
    return ", ".join(name for name in names if name not in scenarios)


def resolve(name: str) -> Nemesis:
    """Return the nemesis of this name. Raises LookupError, which lists the names."""
    if name in NEMESES:
        return NEMESES[name]
    similar_names = get_close_matches(name, NEMESES, n=1)
    hint = f"; did you mean {similar_names[0]}?" if similar_names else ""
    raise LookupError(f"unknown nemesis '{name}': there are {', '.join(NEMESES)}{hint}")
