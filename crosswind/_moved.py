"""Keeps the names of earlier releases working. Crosswind's own code uses the new names."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import find_spec, module_from_spec
from types import ModuleType
from typing import Any

# {folder: the modules that have moved into it from the top of its package, and kept their names}
_FOLDERS = {
    "checkers.kernels": "compile_time compiled compiler",
    "checkers.prepare": "beginnings lookalikes nil_reads preparing refusals returns unrecorded",
    "checkers.raft": """agreed_log answers at_most_once availability commitment committed_log election events
        invariants log monotone node_log real_time recovery workers""",
    "checkers.runs": "calm coverage exits leaderships maintained progress refuted under_faults",
    "clusters.container": "compose_copy containers engine leftovers named_containers",
    "clusters.machine": "addresses clock host pipe scratch slots ticker",
    "clusters.orchestrator": """compose deployment docker firewall launch local node_files object_store
        observer registry remote shaping simulation simulation.calls simulation.checks
        simulation.disk simulation.draws simulation.duties simulation.handling simulation.harms
        simulation.knobs simulation.network simulation.node simulation.probes simulation.shell simulation.stub
        simulation.syncs simulation.wal_disk simulator sites""",
    "clusters.process": "named_processes processes supervised vdso wall_clocks",
    "clusters.proxies": "http2 links network proxy",
    "harness.adapters": "fault_matrix orchestrator system",
    "harness.clients": """auto_rate client_processes drain fill history_file load overlap rate_meter
        recorder rereads roll_call""",
    "harness.injection": "back_to_back injector",
    "harness.judging": "follower judge own_checks",
    "harness.planning": "machines network plan shapes",
    "harness.scripted": "log_checks",
    "harness.plugin": "live options session",
    "harness.search": "campaign executors kill_score probe repeat saved shrink sweep",
    "nemesis.disk": """bit_rot crash_point crash_points crash_points.choice crash_points.crash
        crash_points.tally lasting_rot power_off""",
    "nemesis.leader": "bare_majority churn deposed rotate slow_ack",
    "nemesis.network": "calls latency lose_reply packets partition reset splits",
    "nemesis.operator": "maintenance membership",
    "nemesis.process": "clock cloud kill outages pause services stop trigger workers",
    "reports.page": """charts cycle environment html index lanes linear moment moments operations output plots
        svg template""",
    "reports.stored": "host record secret_places",
    "reports.terminal": "rate text",
}
# {(old package, new package): the modules that have moved from one to the other, and kept their names}
_PACKAGES = {
    ("clusters", "applications.sandbox"): """confinement confinement.calls confinement.client
        confinement.connections confinement.copies confinement.enter confinement.folders confinement.identity
        confinement.machine_folders confinement.overlay confinement.refused_writes confinement.tracer
        confinement.view confinement.warden files files.contents files.databases files.folder_modes
        files.keeper files.tree files.watching""",
    ("harness.explore", "applications"): "api appfile",
    ("harness.explore", "applications.explore"): """_released asserted disk disk.command disk.explorer
        disk.launcher disk.notes disk.outside disk.search disk.servers disk.subject faults faults.later
        faults.planner faults.points faults.priority faults.recovery faults.source lines lines.places
        lines.repeating lines.senders profile profile.background profile.pollers profile.runs
        profile.slow_timers profile.steps races races.orders races.scenario races.source races.timers running
        running.attempt running.client_errors running.cluster running.evidence running.runner running.scenario
        running.standby running.stopwatch running.survey running.traffic search search.arguments
        search.assumed search.confirm search.ending search.jobs search.loop search.options search.progress
        search.queue search.stopping spelling""",
    ("harness.explore.appfile", "applications.appfile"): """cases check checks compose confinement copies
        copies.claims copies.demand copies.follower copies.leader copies.merging copies.permission
        copies.transcript credentials diagnosis dump_files dumps example_service file front histories
        instances lookups names outputs partners production readiness recorder replay reply_errors roles
        search shell startup tokens urls variables write_advice""",
    ("harness.explore.judgement", "applications.judgement"): """actions api executor executor.client
        executor.executor executor.file_noise executor.jobs executor.timers executor.watching experiments
        learning learning.buffers learning.cases learning.causes learning.controls learning.preparing
        learning.rate_limits learning.recovery learning.runs model model.background model.expected
        model.habits model.job_rows model.lessons model.memory model.model model.pace model.waits production
        production.deliveries production.instances production.judging production.playing production.routing
        production.rule production.scripts production.source production.tasks production.timers
        production.unasked rules rules.acknowledged rules.alive rules.atomic rules.evidence rules.refused
        rules.serial rules.under_fault session settings trials trials.fault trials.gathering trials.liveness
        trials.race trials.running trials.settling trials.task""",
    ("harness.explore.judgement", "applications.judgement.cases"): "bench pairs scenarios",
    ("harness.explore.judgement", "applications.judgement.comparing"): """comparison findings messages replies
        words""",
    ("harness.explore.judgement", "applications.judgement.search"): """accepting application blind_spots
        case_facts late_watch planner runner side_effects source team""",
    ("harness.explore.judgement", "applications.judgement.trials"): "confirmation loop",
    ("harness.explore.state", "applications.stores"): """differences exchanges file_places file_rows
        file_store files links masks mongodb mysql mysql_schema noise postgres postgres_schema postgres_wire
        rabbitmq redis s3 s3_buckets schema stores tracebacks tracker""",
    ("reports.exploration", "applications.report"): """diagram finding_text for_ci overview page race_text
        screen text wrapping""",
    ("reports.exploration", "applications.results"): """baseline causes coverage excerpt finding grouping
        judgement rank remedies result table_use""",
    ("reports.exploration", "harness.scripted"): "order",
    ("reports.exploration", "reports"): "statement",
}
_BETWEEN_PACKAGES = {
    f"{old_package}.{module}": f"{new_package}.{module}"
    for (old_package, new_package), modules in _PACKAGES.items()
    for module in modules.split()
}
# {a package whose modules now lie in several others: the names that it exported}
_DISSOLVED = {
    "harness.explore": ("ExplorationFailed", "IncompleteExploration", "explore", "new_key"),
    "harness.explore.judgement": (),
    "reports.exploration": (),
}
# {old name: new name}, both below `crosswind`. "module:name" is a function, a class or a constant; on both
# sides it has the new name of its module. "module:*" stands for all its names.
MOVED = {
    **_BETWEEN_PACKAGES,
    "harness.explore.state": "applications.stores",
    "harness.explore:ExplorationFailed": "applications.api:ExplorationFailed",
    "harness.explore:IncompleteExploration": "applications.api:IncompleteExploration",
    "harness.explore:explore": "applications.api:explore",
    "harness.explore:new_key": "applications.explore.running.scenario:new_key",
    **{
        f"{folder.partition('.')[0]}.{module}": f"{folder}.{module}"
        for folder, modules in _FOLDERS.items()
        for module in modules.split()
    },
    **{
        f"harness.explore.{module}": f"applications.explore.{folder}.{module}"
        for folder, modules in {
            "faults": "later points priority recovery",
            "races": "orders timers",
            "running": "attempt client_errors evidence runner scenario standby survey traffic",
            "search": "arguments ending jobs progress stopping",
        }.items()
        for module in modules.split()
    },
    "clusters.any_system": "clusters.user.backends.local",
    "clusters.carrier": "clusters.orchestrator.client_runner",
    "clusters.compose_file": "clusters.user.backends.compose",
    "clusters.described": "clusters.user.base",
    "clusters.doors": "clusters.proxies.listeners",
    "clusters.side": "clusters.container.sidecar",
    "clusters.simulation.loop": "clusters.machine.loop",
    "clusters.supervision": "clusters.machine.supervisor_client",
    "clusters.user_client": "clusters.user.clients.client",
    "harness.disk_cli": "harness.cli.disk",
    "harness.fault": "harness.cli.fault_process",
    "harness.fault_cli": "harness.cli.fault",
    "harness.harm": "harness.injection.injector",
    "harness.judge_cli": "harness.cli.judge",
    "harness.new_cli": "harness.cli.new",
    "harness.plot_cli": "harness.cli.plot",
    "harness.replay_cli": "harness.cli.replay",
    "harness.report_cli": "harness.cli.report",
    "harness.subject": "harness.adapters.system",
    "harness.sweep_cli": "harness.cli.sweep",
    "harness.systems_cli": "harness.cli.systems",
    "checkers.inside": "checkers.raft.watchdog",
    "checkers.raft.inside": "checkers.raft.watchdog",
    "clusters.disks.calls": "clusters.disks.fuse.calls",
    "clusters.disks.mounting": "clusters.disks.fuse.mounting",
    "clusters.disks.protocol": "clusters.disks.fuse.protocol",
    "clusters.disks.server": "clusters.disks.fuse.server",
    "clusters.disks.xattrs": "clusters.disks.fuse.xattrs",
    "clusters.netns.hosts.inside": "clusters.netns.hosts.client_host",
    "clusters.orchestrator.simulation.claims": "clusters.orchestrator.simulation.log_checks",
    "clusters.owners": "clusters.proxies.socket_watch.owners",
    "clusters.proxies.bypasses": "clusters.proxies.socket_watch.bypasses",
    "clusters.proxies.harmless": "clusters.proxies.socket_watch.harmless",
    "clusters.proxies.owners": "clusters.proxies.socket_watch.owners",
    "clusters.proxies.sockets": "clusters.proxies.socket_watch.sockets",
    "clusters.proxies.strangers": "clusters.proxies.socket_watch.outside_calls",
    "clusters.running": "clusters.user.backends.running",
    "clusters.simulation.claims": "clusters.orchestrator.simulation.log_checks",
    "clusters.user.affinity": "clusters.user.clients.affinity",
    "clusters.user.client": "clusters.user.clients.client",
    "clusters.user.client_routes": "clusters.user.clients.routes",
    "clusters.user.client_threads": "clusters.user.clients.threads",
    "clusters.user.compose": "clusters.user.backends.compose",
    "clusters.user.fault_commands": "clusters.user.backends.fault_commands",
    "clusters.user.hosts": "clusters.user.backends.hosts",
    "clusters.user.local": "clusters.user.backends.local",
    "clusters.user.machines": "clusters.user.backends.machines",
    "clusters.user.running": "clusters.user.backends.running",
    "harness.around_load": "harness.clients.load_phases",
    "harness.claims": "harness.adapters.capabilities",
    "harness.explore.excuses": "applications.explore.running.client_errors",
    "harness.explore.explorer": "applications.explore._released",
    "harness.hunt.doubt": "harness.hunt.stalls",
    "harness.inside": "harness.on_hosts",
    "harness.ways": "harness.adapters.fault_matrix",
    **{
        f"nemesis.{module}": "nemesis.network.packets"
        for module in ("corrupt", "duplicate", "loss", "rate", "reorder")
    },
    **{f"nemesis.{module}": "nemesis.process.services" for module in ("gateway", "minio")},
    **{
        old: f"{home}:{old.partition(':')[2]}"
        for home, names in {
            "checkers.released_faults": """checkers.runs.refuted:ONLY_LINKS checkers.runs.refuted:ON_LINKS
                checkers.runs.progress:DEPOSING checkers.raft.recovery:DOWN""",
            "checkers.raft.liveness.periods": "checkers.raft.recovery:OBJECT_STORE",
            "nemesis._released": """nemesis.schedule:OUTAGES nemesis.turns:BEGIN_WITH_LEADER harness.hunt.space:OPT_IN
                harness.hunt.space:MIXERS harness.hunt.choice:FAULTS harness.adapters.system:ALSO_ALONE""",
            "harness._released": """harness.adapters.orchestrator:DEFAULT_RUN_OF_JOBS
                reports.terminal.passes:MAX_PASSES_SHOWN
                clusters.orchestrator.simulation.harms:STALLED_SYNC_FACTOR clusters.wire.vocabulary:OTHER_VOTE_FLAG""",
            "harness.hunt._released": """harness.hunt.choice:INCLUDED harness.hunt.choice:WITHOUT_PEERS
                harness.hunt.choice:NO_EFFECT harness.hunt.choice:BROAD_PER_DEEP harness.hunt.choice:UNTRIED
                harness.hunt.choice:ASKED harness.hunt.choice:LOADS harness.hunt.choice:FIXED_LOAD_SHARE
                harness.hunt.choice:PACED_S harness.hunt.choice:ROUNDS harness.hunt.choice:KEYS_WAIT
                harness.hunt.planner.scenarios:SCENARIOS_PER_RUN
                harness.hunt.planner.scenarios:SCENARIOS_PER_RUN_AFTER_FAILURE""",
            "applications.explore._released": "applications.explore.races:RaceExplorer",
            "applications.explore.races.scenario": "applications.explore.races:OrderedScenario",
            "applications.explore.races.source": "applications.explore.races:ATTEMPTS",
            "applications.report.judgement_text": """applications.results.judgement:advice
                applications.results.judgement:case_line applications.results.judgement:found_line
                applications.results.judgement:merged applications.results.judgement:summary
                applications.results.judgement:full_summary applications.results.judgement:without_secrets""",
            "applications.explore.faults.series": "applications.explore.faults.points:LAST_OF_SERIES",
            "applications.explore.races.conflicts": "applications.explore.races.orders:only_in_first_run",
            "checkers.formats.jepsen_columns": "checkers.formats.jepsen:TRANSACTION",
            "harness.trial": "harness.run:LOOP_LAG_FLAG_NS",
            "applications.results.result": "applications.judgement.trials.task:SILENCES",
            "harness.adapters.backends": "harness.adapters.system:Backend harness.adapters.system:CLUSTERS",
            "clusters.proxies.traps": """clusters.proxies.taps:SIDES clusters.proxies.taps:ALSO_BEFORE
                clusters.proxies.taps:LATE_S""",
        }.items()
        for old in names.split()
    },
    "applications.explore.disk.search:Search": "applications.explore.disk.search:CrashStates",
    **{
        f"harness.hunt.choice:{name}": f"harness.hunt.planner.{module}:{name}"
        for module, names in {
            "costs": """CALM_S SHORTEST_S USUAL_S LOAD_PER_OVERHEAD TURN_S SLOW SLOW_NEEDS LIGHT OUTAGE_NEEDS
                LARGEST_SHARE""",
            "tally": "CRASH_POINT ASKED_TRIES MOST_KINDS MOST_WORKLOADS",
            "weights": "T WORKLOADS USUAL OWN ONE_NODE FAILED_POINT FAILED_FAULT FAILED_WORKLOAD JITTER",
            "workloads": "SUITED CLIENTS",
            "shapes": "SHAPE_SHARE MANY_KEYS_EVERY KEYS VALUE_BYTES QUIET_S",
            "broad": "OUTAGE_SHARE",
            "deep": "ONE_NODE_AT_POINTS KIN CONTENTION CRASH_POINTS_S STRETCH",
        }.items()
        for name in names.split()
    },
    "harness.hunt.capacity:CGROUP": "clusters.machine.usage:CGROUP",
    "harness.hunt.planner.scenarios:scenarios_mix": "harness.hunt.planner.scenarios:default_test_mix",
    "harness.hunt.job:Answer": "harness.hunt.job:JobResult",
    **{f"reports.hunt.summary:{name}": f"reports.hunt.screen:{name}" for name in ("WIDTH", "line", "text")},
    "harness.plugin.live:CLEAR": "harness.status_line:CLEAR",
    "harness.search.kill_score:Search": "harness.search.kill_score:BugSearch",
    "harness.cli.fault:Asked": "harness.cli.fault:FaultRequest",
    "nemesis.disk:*": "nemesis.disk.errors:*",
    "nemesis.evidence:shown": "nemesis.evidence:proven_by_commands",
    "nemesis.evidence:doubted": "nemesis.evidence:inconclusive_reasons",
    "nemesis.evidence:not_harmed": "nemesis.evidence:packets_not_affected",
    "nemesis.disk.power_off:tell_lost": "nemesis.disk.power_off:describe_lost_data",
    "nemesis.disk.crash_point:TOGETHER": "nemesis.disk.crash_point:ALL_REPLICAS_SHARE",
    "nemesis.disk.crash_points.choice:PATIENCE_S": "nemesis.disk.crash_points.choice:POINT_TIMEOUT_S",
    "nemesis.disk.crash_points.choice:HARMS": "nemesis.disk.crash_points.choice:CRASH_KINDS",
    "nemesis.disk.crash_points.choice:FURTHER": "nemesis.disk.crash_points.choice:NEW_POINTS_SHARE",
    "nemesis.disk.crash_points.choice:Wish": "nemesis.disk.crash_points.choice:WantedPoints",
    "nemesis.disk.crash_points.crash:LOOK_S": "nemesis.disk.crash_points.crash:POLL_S",
    "nemesis.network.splits:LEAST_NODES": "nemesis.network.splits:MIN_NODES",
    "nemesis.none:Peace": "nemesis.none:NoFaults",
    "nemesis.process.clock:LEAST_SHARE": "nemesis.process.clock:MIN_SHARE",
    "nemesis.process.outages:Doubt": "nemesis.process.outages:CheckFacts",
    "nemesis.process.outages:Tell": "nemesis.process.outages:DescribeFacts",
    "nemesis.process.outages:End": "nemesis.process.outages:EndNodes",
    "nemesis.process.slow_node:LEAST_SLICES": "nemesis.process.slow_node:MIN_SLICES",
    "nemesis.process.slow_node:MOST_SHARE": "nemesis.process.slow_node:MAX_SHARE",
    "nemesis.process.trigger:MOST": "nemesis.process.trigger:MAX_KILLS",
    "nemesis.swarm:MOST_FAULTS": "nemesis.swarm:MAX_FAULTS",
    "nemesis.swarm:KEPT": "nemesis.swarm:KEPT_SHARE",
    "workloads.bank:MOST": "workloads.bank:MAX_AMOUNT",
    "workloads.counter:MOST": "workloads.counter:MAX_AMOUNT",
    "workloads.log:LONGEST": "workloads.log:MAX_STEPS",
    "workloads.txn:LONGEST": "workloads.txn:MAX_MICRO_OPS",
    "workloads.queue:MOST_DELIVERIES": "workloads.queue:MAX_DELIVERIES",
    "workloads.watch:MOST_WATCHERS": "workloads.watch:MAX_WATCHERS",
    "system.orchestrator.attempt:Course": "system.orchestrator.attempt:NodeRotation",
    "system.updates:carried_out": "system.updates:apply_operations",
    **{
        f"checkers.linear.{module}:{old}": f"checkers.linear.{module}:{new}"
        for module, names in {
            "contradictions.impasse": {"told": "explain_impasse"},
            "contradictions.telling": {
                "Told": "Explanation",
                "before": "precedes",
                "by": "with_process",
                "did": "outcome",
                "said": "value_text",
            },
            "depth_first_layout": {
                "A": "VALUE",
                "B": "NEW_VALUE",
                "BEFORE": "NEXT_IN_BUCKET",
                "COUNT": "ROW_COUNT",
                "EFFECTS": "LINEARIZED",
                "FIELD": "FIELD_MASK",
                "INVOKED": "CRASHED_INVOKED",
                "LEFT": "REMAINING",
                "LISTED": "CRASHED_CLASS",
                "LISTED_COUNT": "CRASHED_CLASS_COUNT",
                "MARKS": "OVERWRITABLE",
                "SWAPPERS": "CRASHED_CAS",
                "UNTRIED_LISTED": "NEXT_CRASHED",
            },
            "turns": {"STEPS_A_LOOK": "STEPS_PER_CHECK", "Search": "ResumableSearch"},
        }.items()
        for old, new in names.items()
    },
    "checkers.transactions.search:Decision": "checkers.transactions.search:Choice",
    "checkers.transactions.search:Search": "checkers.transactions.search:OrderSearch",
    "checkers.kernels.compiled:same": "checkers.linear.witness_kernels:same",
    "clusters.container.leftovers:Filters": "clusters.container.projects:Filters",
    "clusters.container.leftovers:GONE_WITHIN_S": "clusters.container.projects:GONE_WITHIN_S",
    "clusters.container.leftovers:PROJECT_LABEL": "clusters.container.projects:PROJECT_LABEL",
    "clusters.container.leftovers:remove_project": "clusters.container.projects:remove_project",
    "clusters.orchestrator.compose:ANSWERS_WITHIN_S": "clusters.container.compose_command:ANSWERS_WITHIN_S",
    "clusters.orchestrator.compose:command": "clusters.container.compose_command:command",
    "clusters.orchestrator.compose:reason": "clusters.container.compose_command:reason",
    "clusters.orchestrator.deployment:free_slot": "clusters.container.leftovers:free_slot",
    "clusters.orchestrator.launch:Place": "clusters.orchestrator.launch:ProcessLocation",
    "clusters.orchestrator.launch:inherited_environment": "clusters.machine.environment:inherited_environment",
    "clusters.proxies.exchanges.stream:Parser": "clusters.proxies.exchanges.parser:Parser",
    "clusters.user.base:OPERATION_TIMEOUT_S": "clusters.user.options:TIMEOUT_S",
    "clusters.user.actions:has_actions": "system._released:has_actions",
    "clusters.user.layout:has_leaders": "system._released:has_leaders",
    "clusters.user.layout:parts_of": "system._released:parts_of",
    "harness.planning.network:external_roles": "system._released:external_roles",
    **{f"system.postgres:{name}": f"system._released:{name}" for name in ("APPEND", "WRITE")},
    "harness.planning.network:is_local": "system._released:is_local",
    "harness.adapters.system:lacks": "system.description:lacks",
    "harness.adapters.system:Subject": "harness.adapters.system:UserSystem",
    "clusters.user.backends.local:EMPTY": "clusters.user.members:EMPTY",
    "clusters.user.backends.running:COMMAND_TIMEOUT_S": "clusters.user.backends.fault_commands:COMMAND_TIMEOUT_S",
    "clusters.user.backends.running:EFFECT_TIMEOUT_S": "clusters.user.backends.fault_commands:EFFECT_TIMEOUT_S",
    "clusters.user.backends.running:POLL_S": "clusters.user.backends.fault_commands:POLL_S",
    "harness.cli.replay:PROCESSES_LIMIT_S": "harness.search.repeat:LIMIT_S",
    "harness.plugin:remember_failed": "harness.plugin.last_failed:remember_failed",
    "harness.plugin.options:DEFAULT_EXTRAS": "harness.adapters.orchestrator:DEFAULT_EXTRAS",
    "harness.plugin.options:DEFAULT_NEMESES": "harness.defaults:DEFAULT_NEMESES",
    "harness.plugin.options:DEFAULT_WORKLOADS": "harness.defaults:DEFAULT_WORKLOADS",
    "harness.plugin.options:draw_seed": "harness.defaults:draw_seed",
    "harness.protocols:C": "harness.trial:C",
    "harness.protocols:Phases": "harness.trial:Phases",
    "harness.protocols:System": "harness.trial:System",
    "harness.trial:CALM_COMMANDS": "harness.adapters.orchestrator:LAST_COMMANDS",
    "harness.trial:CALM_S": "harness.adapters.orchestrator:APPLIED_WITHIN_S",
    "harness.trial:FINAL_READS_DEADLINE_S": "harness.adapters.orchestrator:FINAL_READS_DEADLINE_S",
    "harness.trial:LEADER_DEADLINE_S": "harness.adapters.orchestrator:LEADER_DEADLINE_S",
    "harness.trial:SETTLE_DEADLINE_S": "harness.adapters.orchestrator:SETTLE_DEADLINE_S",
    "harness.trial:WORKERS_DEADLINE_S": "harness.adapters.orchestrator:WORKERS_DEADLINE_S",
    "harness.trial:REHEARSAL_DEADLINE_S": "harness.adapters.system:REHEARSAL_DEADLINE_S",
    "reports.page.index:Entry": "reports.page.index:IndexEntry",
    "reports.page.linear:Step": "reports.page.linear:LinearizationStep",
    "checkers.transactions.order:Step": "checkers.transactions.order:Precedence",
    "harness.search.loop:Search": "harness.search.loop:TaskSource",
    "harness.search.probe:Finding": "harness.search.probe:SimulatedViolation",
    "reports.findings:Finding": "reports.findings:RunFinding",
    "harness.scripted.order:Step": "harness.scripted.order:RaceStep",
    "nemesis.raft.scenarios.logs:follower_loses_power": "nemesis.raft.scenarios.syncs:follower_loses_power",
    "reports.findings:Event": "reports.rows:Event",
}
# The modules that have lost a name, and the packages that have lost a module.
_LOST_NAMES = {old.partition(":")[0] if ":" in old else old.rpartition(".")[0] for old in MOVED}
# Importing a module by its old name sets an attribute of its new package, which must not hide a function there.
_LOST_NAMES |= {"applications.stores", "applications.judgement.rules"}


class _Remembering(ModuleType):
    """A module that still provides its old names, by importing each one from its new location."""

    def __getattr__(self, name: str) -> object:
        old_module = self.__name__.removeprefix("crosswind.")
        new_name = MOVED.get(f"{old_module}:{name}") or MOVED.get(f"{old_module}.{name}")
        # An entry "module:*" in MOVED says that all names of a module have moved. It does not apply to Python's own
        # names, such as `__path__`, nor to submodules that still exist.
        wildcard = MOVED.get(f"{old_module}:*")
        if wildcard and not name.startswith("__") and not find_spec(f"{self.__name__}.{name}"):
            new_name = wildcard.replace("*", name)
        if f"{old_module}.{name}" in _DISSOLVED:
            new_name = f"{old_module}.{name}"
        if not new_name:
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")

        module_name, _, attribute = new_name.partition(":")
        module = import_module(f"crosswind.{module_name}")
        return getattr(module, attribute) if attribute else module

    def __reduce__(self) -> tuple[object, ...]:
        return import_module, (self.__name__,)

    def __setattr__(self, name: str, value: object) -> None:
        # Importing the module checkers.coverage must not hide the function checkers.coverage.
        if not (isinstance(value, ModuleType) and callable(vars(self).get(name))):
            super().__setattr__(name, value)


class _KeepsNames(SourceFileLoader):
    """An import loader for a module that has lost names. It gives the module the class `_Remembering`."""

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        return _Remembering(spec.name)


class _Dissolved:
    """An import loader for a package that has no folder any more. It provides only old names."""

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        return _Remembering(spec.name)

    def exec_module(self, module: ModuleType) -> None:
        vars(module)["__all__"] = list(_DISSOLVED[module.__name__.removeprefix("crosswind.")])


class _Alias:
    """An import loader that makes one module name an alias of another module."""

    def __init__(self, name: str) -> None:
        self._name = name

    def create_module(self, spec: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        if hasattr(module, "__path__"):
            import_module(self._name)
            module.__class__ = _WithoutPrefix
        else:
            sys.modules[module.__name__] = import_module(self._name)

    def get_code(self, old: str) -> Any:
        """Return the code for `python -m`."""
        spec: Any = find_spec(self._name)
        return spec.loader.get_code(self._name)


class _WithoutPrefix(ModuleType):
    """An alias that lets a package such as `crosswind.checkers` be imported as `checkers`.

    The alias has an empty `__path__`, so that Python does not load the package's files a second time.
    """

    def __getattr__(self, name: str) -> Any:
        return getattr(import_module(f"crosswind.{self.__name__}"), name)

    def __setattr__(self, name: str, value: object) -> None:
        # Importing the module checkers.coverage must not hide the function checkers.coverage.
        if not (isinstance(value, ModuleType) and callable(getattr(self, name, None))):
            super().__setattr__(name, value)


def spec_without_prefix(name: str) -> ModuleSpec | None:
    """Return the spec of a name such as checkers.judging; None if there is no such module."""
    real_spec = find_spec(f"crosswind.{MOVED.get(name, name)}")
    if real_spec is None:
        return None
    loader: Any = _Alias(real_spec.name)
    return ModuleSpec(
        name, loader, origin=real_spec.origin, is_package=real_spec.submodule_search_locations is not None
    )


class _Finder:
    """An import finder for the old names of modules, and for the modules that must remember old names."""

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None = None, target: object = None) -> ModuleSpec | None:
        package, _, inner_name = name.partition(".")
        if isinstance(sys.modules.get(package), _WithoutPrefix):
            return spec_without_prefix(name)
        if package != "crosswind":
            return None
        loader: Any
        if inner_name in _DISSOLVED:
            loader = _Dissolved()
            return ModuleSpec(name, loader, origin=name, is_package=True)
        if inner_name in MOVED:  # The whole module has moved.
            loader = _Alias(f"crosswind.{MOVED[inner_name]}")
            return ModuleSpec(name, loader, origin=name)
        spec = PathFinder.find_spec(name, path) if inner_name in _LOST_NAMES else None
        if spec is not None and isinstance(spec.loader, SourceFileLoader):
            spec.loader = _KeepsNames(name, spec.loader.path)
        return spec


def install(package: str = "crosswind") -> None:
    """Make the old names work.

    package: the caller's name. In a checkout, `import checkers` finds the folder itself; it gets the alias too
    """
    if _Finder not in sys.meta_path:
        sys.meta_path.insert(0, _Finder)
    if package.startswith("crosswind"):
        return
    if spec := spec_without_prefix(package):
        alias = module_from_spec(spec)
        sys.modules[package] = alias
        alias.__class__ = _WithoutPrefix
