"""Finds the user's settings that a run of the orchestrator would not use, so that none is replaced silently.

A run starts its cluster from its plan, so that its command repeats it on any machine.
"""

from __future__ import annotations

import contextlib
import shlex
from collections.abc import Iterable, Mapping

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator.distances import Distances
from crosswind.clusters.orchestrator.user_settings import (
    COMMAND,
    ENVIRONMENT,
    OF_CONTAINERS,
    OF_PROCESSES,
    ROUND_TRIPS,
    SEEDS,
    Setting,
    changed_settings,
)
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.system import ORCHESTRATOR

_SNAPSHOTS = "RAFT_SNAPSHOT_ENTRIES"
_MUTANT_COMMAND = "python -m crosswind.system.orchestrator.mutants "


def check_settings(plans: Iterable[Plan]) -> list[str]:
    """Return a note for each setting that a plan leaves out. Raises PlanError if a pass would mislead."""
    starting_plans = [plan for plan in plans if plan.system == ORCHESTRATOR and not plan.attach]
    if not starting_plans:
        return []
    try:
        settings = changed_settings()
    except ClusterError as error:
        raise PlanError(str(error)) from None

    # {a setting: the clusters that leave it out}
    left_out: dict[Setting, set[str]] = {}
    for plan in starting_plans:
        unused = [setting for setting in settings.values() if _is_unused(setting, plan)]
        for setting in sorted(unused, key=lambda setting: setting.name != COMMAND):
            if _is_refused(setting, plan):
                raise PlanError(_refusal(setting, plan, settings))
            left_out.setdefault(setting, set()).add(plan.cluster)
    return [
        f"{setting}: {' and '.join(sorted(clusters))} runs do not use it; {_remedy(setting, settings)}"
        for setting, clusters in left_out.items()
    ]


def _is_unused(setting: Setting, plan: Plan) -> bool:
    """Tell whether the run ignores a setting, although no flag of the user overrides it."""
    if setting.name == COMMAND:
        return plan.mutant is None
    if setting.name in ROUND_TRIPS:
        return plan.round_trip_ms is None
    if setting.name == _SNAPSHOTS and plan.snapshot_entries is not None:
        return str(plan.snapshot_entries) != setting.value  # The default tests choose this without a flag.
    if setting.name in OF_PROCESSES:
        is_inherited = plan.cluster == "local" and setting.source == ENVIRONMENT
        return not is_inherited
    if setting.name in SEEDS:
        return str(plan.seed) != setting.value
    return plan.cluster == "docker" or setting.name not in OF_CONTAINERS


def _is_refused(setting: Setting, plan: Plan) -> bool:
    """Tell whether a user would take the run for a test of this unused setting.

    The settings are those of containers. So a timeout or a delay in .env does not stop the runs of other clusters.
    """
    if setting.name == COMMAND:
        return True
    if setting.name == _SNAPSHOTS and plan.snapshot_entries is not None:
        return False
    return plan.cluster == "docker" and setting.name not in SEEDS | OF_CONTAINERS


def _refusal(setting: Setting, plan: Plan, settings: Mapping[str, Setting]) -> str:
    replacement = "Crosswind's own nodes" if setting.name == COMMAND else "the default"
    return (
        f"{setting}: --cluster={plan.cluster} would test {replacement} instead; {_remedy(setting, settings)};"
        f" to test {replacement}, put `{setting.name}=` before your command"
    )


def _remedy(setting: Setting, settings: Mapping[str, Setting]) -> str:
    """Return how to make a run that has this setting."""
    if setting.name == COMMAND and setting.value.startswith(_MUTANT_COMMAND):
        return f"to test that bug, add --mutant={setting.value.removeprefix(_MUTANT_COMMAND)}"
    if setting.name == COMMAND:
        return (
            "to test your program, describe it in a class (`crosswind new mine.py` writes one),"
            " and run `pytest --system=mine.py`"
        )
    if setting.name in SEEDS:
        return "--seed decides all seeds of a run"
    if setting.name == _SNAPSHOTS:
        return f"to test it, add --snapshot-entries={shlex.quote(setting.value)}"
    if setting.name in ROUND_TRIPS:
        with contextlib.suppress(ValueError):  # The flag has a narrower range than the variables.
            return f"to test it, add --round-trip-ms={_distances(settings)}"
    return (
        "to test it, run `make sim-up`, and use --cluster=docker --attach, which deletes that cluster's data"
    )


def _distances(settings: Mapping[str, Setting]) -> Distances:
    """Return the round trips that the gateway would take from the settings. Raises ValueError."""
    values = ROUND_TRIPS | {name: setting.value for name, setting in settings.items()}
    aws_gcp = values["CROSS_CLOUD_LATENCY_MS"]
    aws_azure = values["AZURE_LATENCY_MS"] or aws_gcp
    gcp_azure = values["GCP_AZURE_LATENCY_MS"] or aws_azure
    return Distances.parse(f"aws-gcp:{aws_gcp}+aws-azure:{aws_azure}+gcp-azure:{gcp_azure}")
