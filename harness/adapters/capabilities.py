"""Lists the cluster classes that claim each capability, so that mypy checks them against the capability's protocol.

No run imports this file. tests/harness/adapters/test_capabilities.py checks that it lists every claim.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Generic, Protocol, TypeVar

from crosswind.clusters.orchestrator.docker import DockerCluster
from crosswind.clusters.orchestrator.local import LocalCluster
from crosswind.clusters.orchestrator.simulator import SimCluster
from crosswind.clusters.proxies.links import CutKind
from crosswind.clusters.user.backends.compose import ComposeCluster
from crosswind.clusters.user.backends.hosts import HostsCluster
from crosswind.clusters.user.backends.local import SystemCluster
from crosswind.clusters.user.backends.machines import SshCluster
from crosswind.clusters.user.backends.running import RunningCluster
from crosswind.nemesis import nemesis
from crosswind.nemesis.disk.catching_up.follower import CanCatchUp
from crosswind.nemesis.disk.lasting_rot import CanDamage
from crosswind.nemesis.operator.maintenance import CanMaintain
from crosswind.nemesis.operator.upgrade import CanUpgrade
from crosswind.nemesis.operator.wipe import CanWipe
from crosswind.nemesis.own import CanRunUserCode
from crosswind.nemesis.process.slow_node import CanThrottle
from crosswind.nemesis.raft.ports import CanSteerRaft

P = TypeVar("P")


class Claim(Generic[P]):
    """A claim that some classes, and their subclasses, implement the protocol P.

    capabilities: the names of the claimed capabilities, separated by spaces
    """

    def __init__(self, capabilities: str, *classes: type[P]) -> None:
        self.capabilities = capabilities.split()
        self.classes = classes


class _CutsSilently(nemesis.Cluster, Protocol):
    """The protocol CanCut, except for cuts of the kind "refused". Those cuts require a separate capability."""

    async def cut(self, links: Sequence[nemesis.Link], kind: CutKind) -> nemesis.Facts: ...
    async def mend(self, links: Sequence[nemesis.Link]) -> nemesis.Facts: ...


_WITH_SHAPER = (HostsCluster, ComposeCluster, SshCluster)
_USER_CLUSTERS = (SystemCluster, ComposeCluster, RunningCluster)
_ALL = (LocalCluster, DockerCluster, SimCluster, *_USER_CLUSTERS)
_WITH_FILES = (LocalCluster, DockerCluster, SystemCluster, ComposeCluster)

CLAIMS = (
    Claim[_CutsSilently]("cut cut-messages", *_ALL),
    Claim[_CutsSilently]("split", SystemCluster),
    Claim[nemesis.CanCut]("refuse split cut-clients", *_WITH_SHAPER),
    Claim[nemesis.CanReset]("reset", SystemCluster, ComposeCluster),
    Claim[nemesis.CanLoseReplies]("lose-reply", SystemCluster, ComposeCluster),
    Claim[nemesis.CanClose]("close", SystemCluster),
    Claim[nemesis.CanDelayRequests]("delay-request", SystemCluster),
    Claim[nemesis.CanPause]("pause", *_ALL),
    Claim[nemesis.CanKill]("kill", *_ALL),
    Claim[nemesis.CanTellElections]("elections", *_ALL),
    Claim[nemesis.CanDelay]("delay", *_ALL),
    Claim[nemesis.CanShape]("lose duplicate reorder corrupt rate", DockerCluster, SimCluster, *_WITH_SHAPER),
    Claim[nemesis.CanHold]("hold", LocalCluster, SimCluster, SystemCluster, ComposeCluster),
    Claim[CanSteerRaft]("raft", LocalCluster, SimCluster, SystemCluster, ComposeCluster),
    Claim[nemesis.CanTrigger]("trigger", SimCluster),
    Claim[nemesis.CanLosePower]("power", *_WITH_FILES),
    Claim[nemesis.CanHoldSyncs]("hold-sync", LocalCluster, DockerCluster),
    Claim[nemesis.CanCrashAtPoints]("points", SystemCluster),
    Claim[CanCatchUp]("catch-up", SystemCluster),
    Claim[nemesis.Cluster]("state", *_USER_CLUSTERS),
    Claim[nemesis.CanHarmDisks]("disk disk-log", SimCluster),
    Claim[nemesis.CanHarmFiles]("disk disk-files", *_WITH_FILES),
    Claim[CanDamage]("disk-files", *_WITH_FILES),
    Claim[nemesis.CanRot]("disk-files", *_WITH_FILES),
    Claim[nemesis.CanChangeMembers]("members", SystemCluster),
    Claim[CanWipe]("wipe", SystemCluster),
    Claim[nemesis.CanSkew]("clock", LocalCluster, SimCluster, SystemCluster),
    Claim[nemesis.CanJump]("clock-jump", LocalCluster, SystemCluster),
    Claim[CanUpgrade]("versions", SystemCluster),
    Claim[CanThrottle]("throttle", SystemCluster),
    Claim[CanMaintain]("maintenance", *_USER_CLUSTERS),
    Claim[CanRunUserCode]("user-code", *_USER_CLUSTERS),
)
