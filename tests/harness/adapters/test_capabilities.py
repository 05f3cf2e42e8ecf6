"""harness/adapters/capabilities.py lists each capability of each cluster class, so that mypy checks them all."""

import pkgutil
from importlib import import_module

from crosswind.clusters import user
from crosswind.clusters.orchestrator.registry import CLUSTERS
from crosswind.clusters.user.backends.running import FAULTS
from crosswind.clusters.user.base import Described
from crosswind.harness.adapters.capabilities import CLAIMS
from crosswind.nemesis.nemesis import SERVICES
from crosswind.system.etcd import Etcd


class HasEverything(Etcd):
    faults = FAULTS


def below(base):
    return [found for child in base.__subclasses__() for found in (child, *below(child))]


def test_each_claim_is_listed():
    for module in pkgutil.iter_modules(user.__path__, f"{user.__name__}."):
        import_module(module.name)
    claimed = {cluster: cluster.capabilities for cluster in CLUSTERS.values()} | {
        cluster: cluster.offers(HasEverything())
        for cluster in below(Described)
        if cluster.__module__.startswith("crosswind.") and cluster.__name__.endswith("Cluster")
    }
    assert len(claimed) >= 7
    missing = [
        f"{cluster.__name__}: {capability}"
        for cluster, capabilities in claimed.items()
        for capability in sorted(capabilities - set(SERVICES))
        if not any(
            capability in claim.capabilities and issubclass(cluster, claim.classes) for claim in CLAIMS
        )
    ]
    assert not missing, f"add these to harness/adapters/capabilities.py: {missing}"
