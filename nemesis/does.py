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
    """The declaration of a fault's effects, such as `Does({"processes"}, restarts=True, outage=True)`.

    harms:      everything that the fault can affect, with any target; empty for an operator's routine work
    restarts:   the fault may stop nodes and start them again
    outage:     the affected nodes stop answering as soon as the fault is injected
    deposes:    if the fault hits the leader, it lasts long enough for another node to become leader
    slows:      the fault only delays messages, so a leader that it hits may stay or be replaced
    begins_with_leader: the fault's `plan` method respects Setting.fail_over
    at_points:  the fault chooses its moment during `inject`, such as a disk call, and is over when that returns
    is_scenario: the fault takes the nodes through several steps during `inject`. A correct system may make one of them
        impossible, so a run needs proof of only one fault of each kind
    also_alone: the fault may run on a user's system that has a single node, even if `min_nodes` is higher
    opt_in:     few systems promise to survive the fault, so a hunt uses it only with --include
    mixes:      the fault is only a mix of other faults. A hunt does not choose it, since a hunt mixes faults itself
    counts_as:  the name under which the fault appears in a hunt's findings
    hunt_weight: how strongly a hunt prefers the fault. Faults that cause recovery or failover have the highest weight,
        since that code runs least in everyday use
    """

    harms: Set[Harm]
    _: KW_ONLY
    restarts: bool = False
    outage: bool = False
    deposes: bool = False
    slows: bool = False
    begins_with_leader: bool = False
    at_points: bool = False
    is_scenario: bool = False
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
    """The description of a fault in the docs: what the fault does, and what proves that it took effect."""

    does: str = ""
    proof: str = ""
