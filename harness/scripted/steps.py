"""Converts the faults of a scripted test into the `Step` objects that schedules use."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Mapping
from dataclasses import replace
from random import Random
from typing import Any

from crosswind.harness.errors import PlanError
from crosswind.nemesis import AIMABLE, NEMESES
from crosswind.nemesis.does import declared
from crosswind.nemesis.nemesis import AT_CLIENTS, CLIENT, Adaptive, Cluster, Link, Nemesis, Setting, Step
from crosswind.nemesis.schedule import ScheduleError, from_json, lacking, to_json

# A role or a node, or several.
Names = str | Collection[str]
_OF_DISKS = frozenset({"power", "disk", "disk-files"})
# The targets that hit what a step is aimed at, the best first.
_AIMED = ("all", "all-isolated", "one", "errors")
# {an option: the mode that a script means if it gives that option}; the first one decides
_IMPLIED = {"period_ms": "strobe-one", "jump_ms": "jump-one", "times": "slow"}
# Options that are not drawn, so that a script does the same each time.
_USUAL = {"extra_ms": 100, "jitter_ms": 0, "every_ms": 0, "torn": False, "of": "one"}
# Long enough for a schedule to have every target.
_DRAWN_S = 600.0


class Steps:
    """Builds the fault steps for one cluster. The methods raise PlanError for invalid arguments."""

    def __init__(self, cluster: Cluster, seed: int, *, disks: bool) -> None:
        self._cluster = cluster
        self._disks = disks
        self._draws = Random(f"{seed}/script")
        self._numbers = itertools.count()
        everything = (*cluster.nodes, *cluster.workers, *cluster.services)
        self.roles = {name: cluster.roles.get(name, name) for name in everything}

    def nodes(self, names: Names) -> list[str]:
        """Return the nodes that `names` selects. Each name is either a role or a node."""
        found: list[str] = []
        for name in _listed(names):
            nodes = [node for node, role in self.roles.items() if name in (node, role)]
            if not nodes:
                there = dict.fromkeys([*self.roles.values(), *self.roles])
                raise PlanError(f"there is no role or node {name!r}; there are: {', '.join(there)}")
            found += nodes
        return list(dict.fromkeys(found))

    def links(self, source: Names, target: Names) -> tuple[Link, ...]:
        """Return the directed links from some sites to others."""
        links = tuple((a, b) for a in self._sites(source) for b in self._sites(target) if a != b)
        if not links:
            raise PlanError(f"there is no link from {source} to {target}; name two different ends")
        return links

    def _sites(self, names: Names) -> list[str]:
        return [site for name in _listed(names) for site in ([name] if name == CLIENT else self.nodes(name))]

    def supported(self) -> list[str]:
        unfit = getattr(self._cluster, "unfit", ())
        return [
            name
            for name, nemesis in NEMESES.items()
            if nemesis.targets
            and name not in unfit
            and not isinstance(nemesis, Adaptive)  # it needs the load of a run
            and not lacking(nemesis, self._cluster.capabilities)
            and (nemesis.on == "nodes" or self._cluster.workers)
        ]

    def of(self, nemesis: Nemesis, source: Names, target: Names, options: Mapping[str, Any]) -> list[Step]:
        """Return the steps that inject a fault. `source` and `target` select where it hits.

        With both, the fault hits the links between them. With only `source`, it hits those nodes.
        With neither, the location is chosen at random, as in a run.
        """
        name = nemesis.name
        options = dict(options)
        if nemesis.needs & _OF_DISKS and not self._disks:
            raise PlanError(f"{name} needs disks that can fail; use crosswind.start(…, disks=True)")
        of_links = (
            declared(nemesis).harms in ({"links"}, {"connections"}) and "elections" not in nemesis.needs
        )
        if of_links and CLIENT in _listed(source) and target == "":
            target = list(self._cluster.nodes)
        if target != "":
            if not of_links:
                raise PlanError(f"{name} hits nodes, not a link; name one role or node, or a list of them")
            links = self.links(source, target)
            reaches_client = nemesis.needs & AT_CLIENTS or getattr(self._cluster, "has_client_links", False)
            if not reaches_client and any(CLIENT in link for link in links):
                raise PlanError(
                    f'the test reaches these nodes directly, so {name} cannot hit "client"; name two nodes'
                )
            if not options.pop("one_way", name in ("lose-reply", "close", "delay-request")):
                links = tuple(dict.fromkeys(links + self.links(target, source)))
            return [replace(self._step(nemesis, options, aimed=True), links=links)]
        if source == "":
            return [self._step(nemesis, options, aimed=False)]
        if name in NEMESES and name not in AIMABLE:
            raise PlanError(
                f"{name} cannot target a single role or node; name {'both ends of a link' if of_links else 'none'}"
            )
        nodes = self.nodes(source)
        if not of_links:
            for node in getattr(self._cluster, "external", {}).keys() & nodes:
                raise PlanError(
                    f"{node} is an external server, so {name} cannot hit it;"
                    " inject a fault into its connections instead"
                )
        elif not isinstance(source, str):
            return self.of(
                nemesis, nodes, [node for node in self._cluster.nodes if node not in nodes], options
            )
        aims = (
            _listed(source)
            if of_links or options.get("mode") in ("one", "leader", "follower", "majority")
            else nodes
        )
        return [replace(self._step(nemesis, options, aimed=True), aim=aim) for aim in aims]

    def _step(self, nemesis: Nemesis, given: Mapping[str, Any], *, aimed: bool) -> Step:
        """Generate a random inject step for a nemesis, and override its options with those that the test gave."""
        cluster = self._cluster
        given = dict(given)
        mode = given.pop("mode", next((it for option, it in _IMPLIED.items() if option in given), None))
        for option in given.keys() - nemesis.options.keys():
            raise PlanError(
                f"{nemesis.name} has no option {option}; it has: {', '.join(['mode', *nemesis.options])}"
            )
        if mode is None and (aimed or nemesis.name == "bit-rot"):  # damage outlasts a block only on request
            mode = next((target for target in _AIMED if target in nemesis.targets), None)
        on = cluster.nodes if nemesis.on == "nodes" else cluster.workers
        drawn = nemesis.plan(self._draws, Setting(on, _DRAWN_S, cluster.capabilities), 0)
        step = next((step for step in drawn if step.target == mode), drawn[0])
        options = {name: _USUAL.get(name, value) for name, value in step.options.items()} | given
        step = Step(next(self._numbers), 0.0, nemesis.name, "inject", mode or step.target, options)
        try:
            both = to_json([step, replace(step, at_s=1.0, action="heal")])
            from_json(both, capabilities=cluster.capabilities, known={nemesis.name: nemesis})
        except ScheduleError as error:
            raise PlanError(str(error).partition(": ")[2].replace("no target", "no mode")) from None
        return step


def _listed(names: Names) -> list[Any]:
    return list(names) if isinstance(names, Collection) and not isinstance(names, str) and names else [names]
