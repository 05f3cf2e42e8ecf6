"""Makes the initial fault-free runs of an exploration, and records which traffic the exploration cannot see."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from crosswind.applications.explore.faults.points import unnamed_links
from crosswind.applications.explore.running.cluster import Cluster
from crosswind.applications.explore.running.runner import Runner
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.results.result import BLIND_SPOTS, Exploration, Message, Trial
from crosswind.clusters.proxies.link_names import expect_roles, parse_links
from crosswind.harness.errors import PlanError
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.account import Effect


def survey(runner: Runner, result: Exploration, progress: Progress, *, twice: bool = True) -> list[Trial]:
    """Start a cluster, run the scenario without faults, and record the traffic that cannot be seen as gaps.

    Return the warm-up run and, with `twice`, two more runs.
    """
    progress.doing("running the scenario without faults")
    runs = [runner.start()]
    if twice:
        runs += runner.survey()
    if not result.baseline.order:
        result.baseline = runs[-1]
    result.recover_s = runner.recover_s
    note_unseen(runner.cluster, result, [message for run in runs for message in run.messages])
    return runs


def note_unseen(cluster: Cluster, result: Exploration, messages: Sequence[Message]) -> None:
    """Record gaps for the traffic that has no names, or that went around the proxies. Raises PlanError."""
    result.roles = cluster.roles
    try:
        expect_roles("allow_gaps", parse_links("allow_gaps", result.allowed_links), [CLIENT, *result.roles])
    except ValueError as error:
        raise PlanError(str(error)) from None
    for link, sentence in unnamed_links(messages).items():
        result.note_gap(*link, sentence)
    for sentence in cluster.unseen():
        result.account.leave_out(BLIND_SPOTS, sentence, sentence, Effect.UNKNOWN)


class HasCluster(Protocol):
    cluster: Cluster


def note_strangers(runner: HasCluster, result: Exploration, other_remedy: str = "") -> None:
    """Record a gap in coverage for each call to a server that is not one of the system's roles.

    other_remedy: the advice to give in a search that does not support `External` roles
    """
    for role, address in runner.cluster.strangers:
        remedy = f'make it one with crosswind.External("{address}"), and give {role} its {{placeholder}}'
        if address.startswith(("/", "@")):
            remedy = "make it one with crosswind.External, and reach it by TCP"
        elif runner.cluster.is_in_containers:
            remedy = "add a service in its place in a second Compose file, or allow this gap"
        sentence = f"{role} calls {address}, which is no role, so no fault reaches that link; {other_remedy or remedy}"
        result.note_gap(role, address, sentence)
