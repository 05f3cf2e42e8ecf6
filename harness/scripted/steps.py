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
_DISK_CAPABILITIES = frozenset({"power", "disk", "disk-files"})
# The targets that hit what a step is aimed at, the best first.
_AIMED_TARGETS = ("all", "all-isolated", "one", "errors")
# {an option: the mode that a script means if it gives that option}; the first one decides
_IMPLIED_MODES = {"period_ms": "strobe-one", "jump_ms": "jump-one", "times": "slow"}
# Options that are not drawn, so that a script does the same each time.
_FIXED_OPTIONS = {
    "extra_ms": 100,
    "jitter_ms": 0,
    "every_ms": 0,
    "torn": False,
    "lose_unsynced": False,
    "of": "one",
}
# Long enough for a schedule to have every target.
_DRAWN_SCHEDULE_S = 600.0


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
        selected_nodes: list[str] = []
        for name in _as_list(names):
            nodes = [node for node, role in self.roles.items() if name in (node, role)]
            if not nodes:
                valid_names = dict.fromkeys([*self.roles.values(), *self.roles])
                raise PlanError(f"there is no role or node {name!r}; there are: {', '.join(valid_names)}")
            selected_nodes += nodes
        return list(dict.fromkeys(selected_nodes))

    def links(self, source: Names, target: Names) -> tuple[Link, ...]:
        """Return the directed links from some sites to others."""
        pairs = ((caller, server) for caller in self._sites(source) for server in self._sites(target))
        links = tuple((caller, server) for caller, server in pairs if caller != server)
        if not links:
            raise PlanError(f"there is no link from {source} to {target}; name two different ends")
        return links

    def _sites(self, names: Names) -> list[str]:
        sites: list[str] = []
        for name in _as_list(names):
            sites += [name] if name == CLIENT else self.nodes(name)
        return sites

    def supported(self) -> list[str]:
        """Return the names of the nemeses that a script can use on this cluster."""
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
        if nemesis.needs & _DISK_CAPABILITIES and not self._disks:
            raise PlanError(f"{name} needs disks that can fail; use crosswind.start(…, disks=True)")
        # `harms` says what a fault affects. One that needs elections picks its own links, around a leader.
        affects_only_links = declared(nemesis).harms in ({"links"}, {"connections"})
        hits_links = affects_only_links and "elections" not in nemesis.needs
        # If only "client" is named, the fault hits the test's links to all nodes.
        if hits_links and CLIENT in _as_list(source) and target == "":
            target = list(self._cluster.nodes)

        if target != "":
            if not hits_links:
                raise PlanError(f"{name} hits nodes, not a link; name one role or node, or a list of them")
            return [self._step_on_links(nemesis, source, target, options)]
        if source == "":
            return [self._draw_step(nemesis, options, aimed=False)]

        # Only `source` is given.
        if name in NEMESES and name not in AIMABLE:
            remedy = "both ends of a link" if hits_links else "none"
            raise PlanError(f"{name} cannot target a single role or node; name {remedy}")
        nodes = self.nodes(source)
        if hits_links and not isinstance(source, str):
            # A list of nodes is one side of the links, and all other nodes are the other side.
            other_nodes = [node for node in self._cluster.nodes if node not in nodes]
            return self.of(nemesis, nodes, other_nodes, options)
        if not hits_links:
            external_nodes = getattr(self._cluster, "external", {}).keys() & nodes
            if external_nodes:
                raise PlanError(
                    f"{next(iter(external_nodes))} is an external server, so {name} cannot hit it;"
                    " inject a fault into its connections instead"
                )

        # A fault of links, or one whose mode picks nodes by itself, gets one step for the role as a whole. Any other
        # fault gets a step for each node of the role.
        aims_at_role = hits_links or options.get("mode") in ("one", "leader", "follower", "majority")
        aims = _as_list(source) if aims_at_role else nodes
        return [replace(self._draw_step(nemesis, options, aimed=True), aim=aim) for aim in aims]

    def _step_on_links(self, nemesis: Nemesis, source: Names, target: Names, options: dict[str, Any]) -> Step:
        """Return the step that hits the links between `source` and `target`. Remove `one_way` from the options."""
        links = self.links(source, target)
        reaches_client = nemesis.needs & AT_CLIENTS or getattr(self._cluster, "has_client_links", False)
        if not reaches_client and any(CLIENT in link for link in links):
            raise PlanError(
                f'the test reaches these nodes directly, so {nemesis.name} cannot hit "client"; name two nodes'
            )
        is_one_way = options.pop("one_way", nemesis.name in ("lose-reply", "close", "delay-request"))
        if not is_one_way:
            links = tuple(dict.fromkeys(links + self.links(target, source)))
        return replace(self._draw_step(nemesis, options, aimed=True), links=links)

    def _draw_step(self, nemesis: Nemesis, given_options: Mapping[str, Any], *, aimed: bool) -> Step:
        """Generate a random inject step for a nemesis, and override its options with those that the test gave.

        What a test calls `mode` is a step's `target`, such as "one" or "leader".
        aimed: whether the test has named the nodes that the fault must hit
        """
        cluster = self._cluster
        given_options = dict(given_options)
        implied_mode = next(
            (mode for option, mode in _IMPLIED_MODES.items() if option in given_options), None
        )
        mode = given_options.pop("mode", implied_mode)
        if unknown_options := given_options.keys() - nemesis.options.keys():
            valid_options = ", ".join(["mode", *nemesis.options])
            raise PlanError(
                f"{nemesis.name} has no option {next(iter(unknown_options))}; it has: {valid_options}"
            )
        # If the test has named nodes, take the first mode that hits those nodes. Do the same for bit-rot, because a
        # drawn mode might leave damage that outlasts the block, and that must happen only if the test asks for it.
        if mode is None and (aimed or nemesis.name == "bit-rot"):
            mode = next((target for target in _AIMED_TARGETS if target in nemesis.targets), None)

        # Draw a whole schedule, and take the options of its first step that has this mode.
        nodes = cluster.nodes if nemesis.on == "nodes" else cluster.workers
        schedule = nemesis.plan(self._draws, Setting(nodes, _DRAWN_SCHEDULE_S, cluster.capabilities), 0)
        drawn_step = next((step for step in schedule if step.target == mode), schedule[0])
        options = {name: _FIXED_OPTIONS.get(name, value) for name, value in drawn_step.options.items()}
        options |= given_options
        step = Step(next(self._numbers), 0.0, nemesis.name, "inject", mode or drawn_step.target, options)

        if step.target not in nemesis.targets:
            modes = ", ".join(nemesis.targets) or "none"
            raise PlanError(f"{nemesis.name} has no mode {step.target!r}; it has {modes}")

        # Validate the step in the same way as a schedule that is read from a file.
        try:
            inject_and_heal = to_json([step, replace(step, at_s=1.0, action="heal")])
            from_json(inject_and_heal, capabilities=cluster.capabilities, known={nemesis.name: nemesis})
        except ScheduleError as error:
            raise PlanError(error.step_problem or str(error)) from None
        return step


def _as_list(names: Names) -> list[Any]:
    return list(names) if isinstance(names, Collection) and not isinstance(names, str) and names else [names]
