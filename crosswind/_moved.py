"""Keeps the module names of earlier releases working. Crosswind's own code uses the new names."""

from __future__ import annotations

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from importlib.util import find_spec
from types import ModuleType
from typing import Any

# {old name: new name}, both below `crosswind`
MOVED = {
    "clusters.addresses": "clusters.machine.addresses",
    "clusters.any_system": "clusters.user.local",
    "clusters.carrier": "clusters.orchestrator.client_runner",
    "clusters.clock": "clusters.machine.clock",
    "clusters.compose": "clusters.orchestrator.compose",
    "clusters.compose_copy": "clusters.container.compose_copy",
    "clusters.compose_file": "clusters.user.compose",
    "clusters.container_links": "clusters.netns.network",
    "clusters.containers": "clusters.container.containers",
    "clusters.cuts": "clusters.netns.cuts",
    "clusters.delayer": "clusters.netns.delayer",
    "clusters.delays": "clusters.netns.delays",
    "clusters.deployment": "clusters.orchestrator.deployment",
    "clusters.described": "clusters.user.base",
    "clusters.docker": "clusters.orchestrator.docker",
    "clusters.doors": "clusters.proxies.listeners",
    "clusters.engine": "clusters.container.engine",
    "clusters.firewall": "clusters.orchestrator.firewall",
    "clusters.host": "clusters.machine.host",
    "clusters.http2": "clusters.proxies.http2",
    "clusters.launch": "clusters.orchestrator.launch",
    "clusters.leftovers": "clusters.container.leftovers",
    "clusters.links": "clusters.proxies.links",
    "clusters.local": "clusters.orchestrator.local",
    "clusters.named_containers": "clusters.container.named_containers",
    "clusters.named_processes": "clusters.process.named_processes",
    "clusters.network": "clusters.proxies.network",
    "clusters.node_files": "clusters.orchestrator.node_files",
    "clusters.object_store": "clusters.orchestrator.object_store",
    "clusters.observer": "clusters.orchestrator.observer",
    "clusters.owners": "clusters.proxies.owners",
    "clusters.pipe": "clusters.machine.pipe",
    "clusters.processes": "clusters.process.processes",
    "clusters.proxy": "clusters.proxies.proxy",
    "clusters.registry": "clusters.orchestrator.registry",
    "clusters.remote": "clusters.orchestrator.remote",
    "clusters.running": "clusters.user.running",
    "clusters.scratch": "clusters.machine.scratch",
    "clusters.shaping": "clusters.orchestrator.shaping",
    "clusters.side": "clusters.container.sidecar",
    "clusters.simulation": "clusters.orchestrator.simulation",
    "clusters.simulation.calls": "clusters.orchestrator.simulation.calls",
    "clusters.simulation.checks": "clusters.orchestrator.simulation.checks",
    "clusters.simulation.claims": "clusters.orchestrator.simulation.claims",
    "clusters.simulation.disk": "clusters.orchestrator.simulation.disk",
    "clusters.simulation.draws": "clusters.orchestrator.simulation.draws",
    "clusters.simulation.duties": "clusters.orchestrator.simulation.duties",
    "clusters.simulation.handling": "clusters.orchestrator.simulation.handling",
    "clusters.simulation.harms": "clusters.orchestrator.simulation.harms",
    "clusters.simulation.knobs": "clusters.orchestrator.simulation.knobs",
    "clusters.simulation.loop": "clusters.machine.loop",
    "clusters.simulation.network": "clusters.orchestrator.simulation.network",
    "clusters.simulation.node": "clusters.orchestrator.simulation.node",
    "clusters.simulation.probes": "clusters.orchestrator.simulation.probes",
    "clusters.simulation.shell": "clusters.orchestrator.simulation.shell",
    "clusters.simulation.stub": "clusters.orchestrator.simulation.stub",
    "clusters.simulation.syncs": "clusters.orchestrator.simulation.syncs",
    "clusters.simulation.wal_disk": "clusters.orchestrator.simulation.wal_disk",
    "clusters.simulator": "clusters.orchestrator.simulator",
    "clusters.sites": "clusters.orchestrator.sites",
    "clusters.slots": "clusters.machine.slots",
    "clusters.supervised": "clusters.process.supervised",
    "clusters.supervision": "clusters.machine.supervisor_client",
    "clusters.ticker": "clusters.machine.ticker",
    "clusters.user_client": "clusters.user.client",
    "clusters.vdso": "clusters.process.vdso",
    "clusters.wall_clocks": "clusters.process.wall_clocks",
    "harness.campaign": "harness.search.campaign",
    "harness.disk_cli": "harness.cli.disk",
    "harness.executors": "harness.search.executors",
    "harness.fault": "harness.cli.fault_process",
    "harness.fault_cli": "harness.cli.fault",
    "harness.harm": "harness.injector",
    "harness.judge_cli": "harness.cli.judge",
    "harness.kill_score": "harness.search.kill_score",
    "harness.live": "harness.plugin.live",
    "harness.new_cli": "harness.cli.new",
    "harness.options": "harness.plugin.options",
    "harness.plot_cli": "harness.cli.plot",
    "harness.probe": "harness.search.probe",
    "harness.repeat": "harness.search.repeat",
    "harness.replay_cli": "harness.cli.replay",
    "harness.report_cli": "harness.cli.report",
    "harness.saved": "harness.search.saved",
    "harness.session": "harness.plugin.session",
    "harness.shrink": "harness.search.shrink",
    "harness.subject": "harness.system",
    "harness.sweep": "harness.search.sweep",
    "harness.sweep_cli": "harness.cli.sweep",
    "harness.systems_cli": "harness.cli.systems",
    "harness.ways": "harness.fault_matrix",
}


class _Alias:
    """A loader that gives another module."""

    def __init__(self, name: str) -> None:
        self._name = name

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = import_module(self._name)

    def get_code(self, old: str) -> Any:
        """Return the code for `python -m`."""
        spec: Any = find_spec(self._name)
        return spec.loader.get_code(self._name)


class _Finder:
    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        package, _, old = name.partition(".")
        if package != "crosswind" or old not in MOVED:
            return None
        loader: Any = _Alias(f"crosswind.{MOVED[old]}")
        return ModuleSpec(name, loader, origin=name)


def install() -> None:
    if _Finder not in sys.meta_path:
        sys.meta_path.insert(0, _Finder)
