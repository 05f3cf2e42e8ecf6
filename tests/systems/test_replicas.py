"""Each test of replicas shows a mistake around a Raft library, and passes the same store without it."""

import shutil

import pytest

from benchmarks.etcd_raft_store.build import build
from benchmarks.scenarios.bugs import Edit
from benchmarks.scenarios.bugs import build as build_tutorial
from crosswind.checkers.verdict import Validity
from crosswind.harness.errors import PlanError, RehearsalError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from tests.required import lacking

pytestmark = pytest.mark.slow

WITHOUT_RAFT = Edit("store.py", "raft = crosswind.Raft()", "")
_SAVE = "\tn.disk.saveSnapshot(snapshot)\n"
_REPLACE = "\tn.disk.replaceLog(snapshot.Metadata.Index, n.hardState, entries)\n"
LOG_BEFORE_SNAPSHOT = Edit("node.go", _SAVE + _REPLACE, _REPLACE + _SAVE)
_REPLACE_OWN = "\tn.disk.replaceLog(index, n.hardState, n.entriesAfter(index))\n"
LOG_BEFORE_OWN_SNAPSHOT = Edit("node.go", _SAVE + _REPLACE_OWN, _REPLACE_OWN + _SAVE)
_WRITE = "\tmust(os.WriteFile(snapshotName(snapshot.Metadata.Index), encodeLine(snapshot), 0o600))\n"
UNSYNCED_SNAPSHOT = [
    Edit("node.go", _SAVE + _REPLACE, _WRITE + _REPLACE),
    Edit("node.go", '"math"', '"math"\n\t"os"'),
]
UNREPORTED_FAILURE = Edit("transport.go", "t.raft.ReportSnapshot(message.To, raft.SnapshotFailure)", "")
MERGING_RESTORE = Edit("machine.go", "\t*m = *newMachine()\n", "")
_DECODE = "\tmust(json.Unmarshal(data, m))\n"
FORGOTTEN_REVISION = Edit("machine.go", _DECODE, _DECODE + "\tm.Revision = 0\n")

_ASKS = 'reply = self._ask(node, "state")\n'
# node-2 acknowledges all entries, but its state stays as it was after about 100 of them. No client can tell.
_FREEZES = """        if node.name == "node-2" and reply["applied"] > 100:
            reply = vars(self).setdefault("frozen", reply)
"""
# node-2 shows the data of an index only from the third call on.
_LAGS = """        calls = vars(self).setdefault("calls", [])
        calls.append((node.name, reply["applied"]))
        if node.name == "node-2" and calls.count((node.name, reply["applied"])) <= 2:
            reply["data"] = {}
"""
_ASKS_IF_LEADS = '        return self._ask(node, "leads")\n'
# After the start, `leads` is too slow for Crosswind, as that of a busy leader can be.
SLOW_LEADS = [
    Edit("store.py", "import json", "import json\nimport time"),
    Edit("store.py", _ASKS, _ASKS + "        self.delay_s = 1.5\n"),
    Edit("store.py", _ASKS_IF_LEADS, '        time.sleep(vars(self).get("delay_s", 0))\n' + _ASKS_IF_LEADS),
]
INDEX_AHEAD = Edit("store.py", _ASKS, _ASKS + _LAGS)
FROZEN_STATE = [
    Edit("store.py", _ASKS, _ASKS + _FREEZES),
    Edit("store.py", "failover_s = 1.0", "failover_s = 1.0\n    catch_up_s = 3"),
]


@pytest.fixture
def run(tmp_path):
    """Return a function that runs a system, or the store with a list of edits. It returns {checker: verdict}."""
    if not shutil.which("go"):
        lacking("go", "Go", "go is not on the PATH")

    def run(system, fault, workload="set", **options):
        if isinstance(system, list):
            system = build(tmp_path / "store", system)
        try:
            plan = Plan(workload, (fault,), 1, system=str(system), network="proxies", **options)
        except PlanError as error:
            if system != "etcd" and not fault.startswith("catch-up"):
                raise
            lacking("etcd" if system == "etcd" else "disk", "etcd, or a disk that can lose power", error)
        return {verdict.checker: verdict for verdict in run_plan(plan, tmp_path / "runs").verdicts}

    return run


def not_passed(verdicts):
    return [verdict.summary for verdict in verdicts.values() if verdict.valid is not Validity.YES]


def test_a_restart_that_forgets_a_field_is_found_though_clients_see_nothing(run):
    (finding,) = not_passed(run([FORGOTTEN_REVISION, WITHOUT_RAFT], "idle-restart"))
    assert "differ first at the key revision" in finding
    assert "last agreed, it restarted" in finding


def test_a_replica_that_stands_still_is_found(run):
    (finding,) = not_passed(run([*FROZEN_STATE, WITHOUT_RAFT], "kill", time_limit_s=8))
    assert "node-2 stayed at index" in finding


def test_an_index_that_runs_ahead_of_its_data_is_no_violation(run):
    verdict = run([INDEX_AHEAD, WITHOUT_RAFT], "none", time_limit_s=3)["replicas"]
    assert verdict.valid is Validity.UNKNOWN
    assert "not while the clients rested" in verdict.summary


def test_a_state_that_always_raises_is_vacuous(run):
    typo = Edit("store.py", 'reply["applied"]', 'reply["aplied"]')
    verdict = run([typo, WITHOUT_RAFT], "none", time_limit_s=3)["replicas"]
    assert verdict.valid is Validity.VACUOUS
    assert "aplied" in verdict.summary


def test_states_are_compared_after_any_fault(run):
    verdicts = run([FORGOTTEN_REVISION, WITHOUT_RAFT], "kill", time_limit_s=8)
    assert verdicts["replicas"].valid is Validity.NO


def test_the_correct_store_agrees_across_restarts(run):
    # A leader's restart adds an entry, so only a follower returns to its index. One round may hit three leaders.
    verdicts = run([WITHOUT_RAFT], "idle-restart", time_limit_s=25)
    assert not_passed(verdicts) == []
    assert "across a restart" in verdicts["replicas"].summary


def test_a_snapshot_that_is_merged_into_the_old_data_is_named(run):
    assert "was sent a snapshot" in run([MERGING_RESTORE], "catch-up-kill")["replicas"].summary


def test_a_fault_finds_the_leader_by_its_messages_if_leads_is_slow(run):
    assert run([MERGING_RESTORE, *SLOW_LEADS], "catch-up-kill")["replicas"].valid is Validity.NO


@pytest.mark.long
@pytest.mark.parametrize(
    ("edits", "fault", "checker"),
    [
        pytest.param([LOG_BEFORE_SNAPSHOT, WITHOUT_RAFT], "catch-up-kill", "exits", id="log-first"),
        pytest.param(UNSYNCED_SNAPSHOT, "catch-up-power", "exits", id="unsynced"),
        pytest.param([UNREPORTED_FAILURE], "catch-up-reset", "catch-up", id="unreported"),
    ],
)
def test_a_mistake_in_catching_up_is_found(run, edits, fault, checker):
    assert run(edits, fault)[checker].valid is Validity.NO


@pytest.mark.long
@pytest.mark.parametrize("fault", ["catch-up-kill", "catch-up-power", "catch-up-reset"])
def test_the_correct_store_catches_up(run, fault):
    verdicts = run([], fault)
    assert not_passed(verdicts) == []
    assert "from a snapshot" in verdicts["catch-up"].summary


def test_a_log_that_is_shortened_before_the_nodes_own_snapshot_is_found(run):
    assert run([LOG_BEFORE_OWN_SNAPSHOT], "snapshot-kill")["exits"].valid is Validity.NO


@pytest.mark.long
def test_the_correct_store_survives_each_call_of_its_snapshot(run):
    verdicts = run([], "snapshot-kill")
    assert not_passed(verdicts) == []
    assert "left out" not in " ".join(verdicts["coverage"].warnings)


def test_a_store_without_snapshots_passes_and_is_told_how_to_get_one(run, tmp_path):
    verdicts = run(build_tutorial(tmp_path / "minikv", []), "catch-up-power", "append")
    assert not_passed(verdicts) == []
    warnings = " ".join(verdicts["catch-up"].warnings)
    assert "no snapshot was sent" in warnings
    # Its followers refuse reads, so the one that has caught up must have become the leader.
    assert "answered no read" not in warnings


def with_state(expression):
    return [Edit("store.py", 'return reply["applied"], reply["data"]', f"return {expression}"), WITHOUT_RAFT]


def test_a_state_with_another_purpose_changes_no_verdict(run):
    verdicts = run(with_state('"follower"'), "none", time_limit_s=3)
    assert not_passed(verdicts) == []
    assert "replicas were not compared" in " ".join(verdicts["coverage"].warnings)


def test_a_raft_whose_state_is_no_pair_gets_an_error(run):
    role, _ = with_state('"follower"')
    with pytest.raises(RehearsalError, match="that is no pair"):
        run([role], "none", time_limit_s=3)


def test_an_index_as_text_is_an_error(run):
    with pytest.raises(
        RehearsalError, match=r"node-1 is malformed: its index has the type str, not int\. Let"
    ):
        run(with_state('str(reply["applied"]), node.name'), "none", time_limit_s=3)


@pytest.mark.parametrize(
    ("expression", "expected", "text"),
    [
        ("None", Validity.VACUOUS, "returned None for each node"),
        ('reply["applied"], None', Validity.VACUOUS, "its data is None"),
        (
            'reply["applied"], reply["data"] if reply["applied"] < 50 else False',
            Validity.UNKNOWN,
            "malformed",
        ),
        ('reply["applied"], reply["data"] or None', Validity.YES, "agreed"),
    ],
    ids=["never", "no-data", "malformed-later", "no-data-at-first"],
)
def test_a_run_passes_only_if_state_keeps_giving_states(run, expression, expected, text):
    verdict = run(with_state(expression), "none", time_limit_s=3)["replicas"]
    assert verdict.valid is expected
    assert text in verdict.summary


def test_indices_that_are_never_equal_are_vacuous(run):
    apart = Edit("store.py", 'reply["applied"],', 'reply["applied"] * 10 + int(node.name[-1]),')
    assert run([apart, WITHOUT_RAFT], "none", time_limit_s=3)["replicas"].valid is Validity.VACUOUS


def test_a_single_etcd_has_the_same_hash_after_a_restart(run):
    verdicts = run("etcd", "idle-restart", "register", nodes=1)
    assert not_passed(verdicts) == []
    assert "across a restart" in verdicts["replicas"].summary
