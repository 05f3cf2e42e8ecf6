"""Types for the metadata of a run ("facts"), which is stored in run.json and used by checkers and reports."""

from __future__ import annotations

from typing import Any, NotRequired, TypedDict

from crosswind._records import (
    LastMembers,
    LogReport,
    MachineReport,
    NodeExit,
    NodeVersions,
    SilentSpan,
    UnexpectedError,
)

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


class Rate(TypedDict):
    """The requested and the reached rate of the load, in operations per second, and what limited it."""

    asked: float
    is_default: bool
    reached: float
    between_faults: float
    limit: str | None  # None if the load reached its rate
    concurrency: int
    # These cover only the time between faults. The shares are from 0 to 1.
    latency_ms: float
    harness_busy: float
    clients_busy: float
    machine_busy: float


class StuckNode(TypedDict):
    """A node that did not answer after the faults as it did before them."""

    why: str
    op: int | None  # the index of the last operation that asked it
    may_follow: bool  # whether it may be a follower that only words its refusal differently


class RollCallFacts(TypedDict, total=False):
    """The result of asking each node after the faults."""

    nodes: list[str]
    catch_up_s: float
    stuck: dict[str, StuckNode]
    ok: int  # the successful operations that the roll calls added to the history


class FinalReads(TypedDict, total=False):
    """The reads at the end of a run. A history from another tool has only `ops`."""

    wanted: int
    answered: int
    ops: list[int]  # the indices of their invocations
    unfinished: list[str]  # why each drain did not finish
    lost: list[_Json]  # the commits that they still lacked at the deadline


class StartedPair(TypedDict):
    """A pair of faults whose second fault began. `when` and `on` are those of nemesis.nemesis.Follows."""

    name: str
    node: str | None
    first: int  # the step numbers of the two faults
    second: int
    when: str
    on: str


class BackToBackFacts(TypedDict, total=False):
    """The result of injecting faults back to back. The first three keys divide the kinds of fault."""

    proven: dict[str, int]
    unproven: list[str]
    not_reached: list[str]
    served_between: list[int]  # for each turn, how many operations succeeded since the last
    ended: str  # why the faults have ended: "stopped", "time", "unserved" or "stuck"
    may_skip: bool
    asked_pairs: list[str]
    pairs: list[StartedPair]


class BackgroundAction(TypedDict):
    """How a maintenance action has fared in the background of a run."""

    tried: int
    succeeded: int
    last: str  # the summary of its last turn
    spans_ns: list[list[Any]]  # [start, end] of each turn. The end is None if the run ended first
    bug: NotRequired[str]


class Invariants(TypedDict):
    """What the simulator's watchdog has checked and found."""

    violations: list[_Json]
    steps: int
    commits: int


class IgnoredLosses(TypedDict):
    """The steps of a real run that have the option `lose_unsynced`, which only the simulator can carry out."""

    steps: list[int]
    may_be_needed: bool  # whether the schedule is that of a run which failed in the simulator


class Timing(TypedDict):
    """The delays and timeouts that a run has given the orchestrator's nodes.

    majority_round_trip_ms: {node: the least time in which a majority can answer it}
    """

    majority_round_trip_ms: dict[str, float]
    max_election_timeout_ms: int


class ReplicaSide(TypedDict):
    """One of the states that differ at an index."""

    node: str
    boot: int
    time_ns: int
    group: int  # equal states have the same
    value: str  # at the first key that differs, as a report may show it
    agreed_ns: int | None  # when the node's state last agreed with another
    restarts: int  # since then


class ReplicaDifference(TypedDict):
    """The first index at which states differed. `key` is "" for digests."""

    index: str
    key: str
    sides: list[ReplicaSide]


class ReplicaStandstill(TypedDict):
    """The replicas that have applied nothing in the end, although another had already reached the index `goal`."""

    indices: dict[str, str]  # {node: its index}
    goal: str
    goal_node: str
    since_ns: int
    until_ns: int


class ReplicaFacts(TypedDict, total=False):
    """The result of comparing what the class's `state` returns."""

    agreed: dict[str, int]  # {each node that gave a state: how many of its states agreed with another}
    across_restarts: int
    after_faults: int  # how many faults were followed by a comparison
    index_grew: bool
    data_changed: bool
    difference: ReplicaDifference  # the first one that lasted
    brief_difference: ReplicaDifference  # the first one that was seen at all
    standstill: ReplicaStandstill
    problems: dict[str, str]  # {node: why it last gave no state}
    missed_at_end: list[str]
    malformed: dict[str, str]  # {node: what was wrong with its first answer that was no state}
    unusable: str  # why the method is taken for one with another purpose


class Liveness(TypedDict):
    """A Raft's guarantees of liveness. `pre_vote` and `check_quorum` are those of `crosswind.Raft`."""

    catch_up_s: float
    pre_vote: bool
    check_quorum: bool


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
    stale_reads: bool  # only if the class or the plan allows them
    versions: dict[str, NodeVersions]
    machines: dict[str, MachineReport]
    misspelled: list[str]
    timing: Timing
    liveness: Liveness  # only of a Raft
    clouds: dict[str, str]  # {node: its cloud}, if a user's system ran with a distance
    round_trips_ms: dict[str, float]  # as measured between each two of these clouds, such as "aws-gcp"
    missed_snapshot_calls: list[str]  # the rare disk calls at which `snapshot-kill` has hit no node
    undelayed: list[str]  # the class's `harmless`, whose traffic may avoid that distance
    started_ns: int  # when the first start of a user's nodes began
    # The faults.
    nemeses: list[str]  # as they were planned
    own_faults: list[str]
    ignored_losses: IgnoredLosses
    declared: dict[str, _Json]  # {name: its nemesis.does.Does}
    silences: list[SilentSpan]
    crash_points: list[_Json]
    tested_catching_up: bool
    scenarios: dict[str, str]  # {each scenario of the nemesis `raft`: why it was left out, or ""}
    back_to_back: BackToBackFacts
    background: dict[str, BackgroundAction]  # by maintenance action
    errors: list[str]
    left_out: list[int]
    still_harmed: list[str]
    # The load.
    workloads: dict[str, RunFacts]  # of each one that shares the run
    own_workload: bool
    writes_may_fail: bool  # whether a healthy system may refuse all writes for long, as those of a lock
    has_program_client: bool
    sql_variations: str  # only with the SQL client
    rehearsing: str
    shared_data: list[str]
    began_first_reads: bool  # whether the check for leftovers began. The history lacks most of its reads
    leftovers: str  # the workload that found data before the run's first write
    outside_files: dict[str, list[str]]  # what each node held open for writing outside its directory
    local: list[str]  # the operations that a client answers by itself
    accounts: Any
    total_amount: int
    fill: Fill
    deletes: dict[str, Deletes]  # of each workload that can delete
    rate: Rate
    load_s: LoadTimes
    slow_connects: int
    unexpected_errors: dict[str, UnexpectedError]  # by the name of their class
    clients_stay: bool
    # What happened.
    phases: dict[str, int]  # when each began: start, load, heal, recovered, final, end
    stopped_early: str
    stalled: str  # what a test of liveness waited for in vain
    recovered: bool
    settled: bool
    unsettled: str
    read_early: bool  # The final reads began before `settled` had had its full time.
    interrupted_with_data_missing: bool  # The final reads were still waiting for acknowledged data.
    workers_online: bool
    roll_call: RollCallFacts
    last_members: LastMembers
    final_reads: FinalReads
    replicas: ReplicaFacts
    sharded: bool
    bypasses: list[str]
    starts: dict[str, int]  # how often the harness started each node
    restarts: list[_Json]
    exits: list[NodeExit]
    events: dict[str, list[int]]  # how many each boot of a node had written
    logs: dict[str, LogReport]
    loop_lag_ns: int
    loop_lagged: bool
    # Only of the simulator.
    tuning: _Json
    trace_hash: str
    simulated_s: float
    invariants: Invariants
    # Only of a history that was read from another tool's file.
    faults: list[_Json]
    nemesis_ops: int
    nil_reads: Any
    lines_back: LinesBack
    skipped_lines: Any
    unused_fields: list[str]
    field_warnings: list[str]
