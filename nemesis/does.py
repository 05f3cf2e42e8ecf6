"""The declaration of a fault's effects. Checkers, reports and hunts read it instead of the fault's name."""

from __future__ import annotations

from collections.abc import Set
from dataclasses import KW_ONLY, dataclass
from typing import Literal, NamedTuple

Harm = Literal[
    "processes",  # it pauses or ends them
    "unsynced",  # it ends them without warning, so that they lose what they have not saved
    "links",  # between nodes
    "connections",  # single connections, requests or replies, also those of clients
    "disks",  # their calls stall or fail
    "data",  # stored files are damaged, so that a node may refuse to serve for good
    "clocks",
    "cpu",
    "members",  # the set of nodes that make up the cluster
    "services",  # the gateway or the object store of the orchestrator
    "unknown",
]


@dataclass(frozen=True)
class Does:
    """The declaration of a fault, such as `Does({"processes"}, restarts=True, outage=True)`.

    harms:      all that one of its targets may harm; nothing for an operator's routine work
    restarts:   it may end nodes and start them again
    outage:     its nodes stop answering as soon as it is injected
    deposes:    if it hits the leader, it lasts until another node can have taken over
    begins_with_leader: its `plan` follows Setting.fail_over
    at_points:  it strikes at a disk call during its inject, and is over when that returns
    also_alone: in a user's system it makes sense for a single node too, whatever `min_nodes` says
    opt_in:     few systems promise to survive it, so a hunt needs --include
    mixes:      it only mixes other faults, which a hunt does itself
    counts_as:  the fault that a hunt's findings name in its place
    hunt_weight: how much a hunt prefers it. Recovery and failover run least in everyday use, so they weigh most
    """

    harms: Set[Harm]
    _: KW_ONLY
    restarts: bool = False
    outage: bool = False
    deposes: bool = False
    begins_with_leader: bool = False
    at_points: bool = False
    also_alone: bool = False
    opt_in: bool = False
    mixes: bool = False
    counts_as: str = ""
    hunt_weight: float = 3.0


UNDECLARED = Does({"unknown"}, restarts=True)


def declared(fault: object) -> Does:
    """Return the declaration of a fault's effects, or UNDECLARED if the fault has none.

    A fault that was written by a user, or for an earlier release, need not have a declaration.
    """
    does = getattr(fault, "does", None)
    return does if isinstance(does, Does) else UNDECLARED


class About(NamedTuple):
    """What the docs say of a fault: what it does, and what proves that it took effect."""

    does: str = ""
    proof: str = ""
