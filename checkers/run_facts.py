"""Types for the metadata of a run ("facts"), which is stored in run.json and used by checkers and reports."""

from __future__ import annotations

from typing import Any, NotRequired, TypedDict

from crosswind._records import NodeExit

_Json = dict[str, Any]


class Deletes(TypedDict):
    """Records whether a workload used the client's delete method. `why_not` is present only if it was not used."""

    method: str  # of the client
    why_not: NotRequired[str]
    unfit: NotRequired[bool]  # the client has the method, but it did not act as a delete


class LinesBack(TypedDict):
    """The lines of a history file whose time is earlier than that of a previous line."""

    count: int
    first: str  # the location of the first such line


class Fill(TypedDict):
    """How many keys the run should write before its load, and how many it has written."""

    wanted: int
    written: int


class LoadTimes(TypedDict):
    """How long the phase with load and faults lasted, in seconds."""

    asked: float | None  # None if the run chose the duration
    planned: float
    took: float


class RunFacts(TypedDict, total=False):
    """The metadata of a run that checkers and reports use, in addition to its operations.

    Any key may be missing, because the run may have ended early, or may come from an earlier release or another tool.
    """

    # What was tested.
    system: str  # only if it is not the orchestrator
    cluster: str
    capabilities: list[str]
    nodes: list[str]
    workers: list[str]
    roles: dict[str, str]
    equal_nodes: bool
    has_leaders: bool
    has_replicas: bool
    failover_s: float | None
    delivery: str | None
    competing_consumers: bool
    consistency: str | None
    versions: _Json
    machines: _Json
    misspelled: list[str]
    # The faults.
    nemeses: list[str]  # as they were planned
    own_faults: list[str]
    declared: dict[str, _Json]  # {name: its nemesis.does.Does}
    silences: list[_Json]  # the spans of nemesis.in_force.InForce
    crash_points: list[_Json]
    back_to_back: _Json
    background: dict[str, _Json]  # {maintenance action: its counts}
    errors: list[str]
    left_out: list[int]
    still_harmed: list[str]
    # The load.
    workloads: dict[str, RunFacts]  # of each one that shares the run
    own_workload: bool
    sql_variations: str  # only with the SQL client
    rehearsing: str
    shared_data: list[str]
    local: list[str]  # the operations that a client answers by itself
    accounts: Any
    total_amount: int
    fill: Fill
    deletes: dict[str, Deletes]  # of each workload that can delete
    rate: _Json
    load_s: LoadTimes
    slow_connects: int
    clients_stay: bool
    # What happened.
    phases: dict[str, int]  # when each began: start, load, heal, recovered, final, end
    stopped_early: str
    recovered: bool
    settled: bool
    unsettled: str
    workers_online: bool
    roll_call: _Json
    last_members: _Json
    final_reads: _Json
    sharded: bool
    bypasses: list[str]
    starts: dict[str, int]  # how often the harness started each node
    restarts: list[_Json]
    exits: list[NodeExit]
    events: dict[str, list[int]]  # how many each boot of a node had written
    logs: _Json
    loop_lag_ns: int
    loop_lagged: bool
    # Only of the simulator.
    tuning: _Json
    trace_hash: str
    simulated_s: float
    invariants: _Json
    # Only of a history that was read from another tool's file.
    faults: list[_Json]
    nemesis_ops: int
    nil_reads: Any
    lines_back: LinesBack
    skipped_lines: Any
    unused_fields: list[str]
