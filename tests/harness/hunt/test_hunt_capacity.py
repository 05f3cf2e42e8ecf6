"""How many clusters a hunt runs at a time, on a model of a machine."""

import contextlib
from pathlib import Path

import pytest

from crosswind.checkers.history import History
from crosswind.harness.hunt.capacity import BACK_OFF_S, Capacity, Reading, read_machine
from crosswind.harness.hunt.hunt import DISTURBED, Hunt
from crosswind.harness.hunt.job import JobResult
from crosswind.harness.hunt.sources import Sources
from crosswind.harness.hunt.space import Space, plan_of
from crosswind.harness.hunt.stalls import may_be_stall, recheck
from crosswind.reports.hunt.journal import Attempt, Failure, Journal, Mix, Options, Outcome, Times
from crosswind.reports.hunt.names import Name
from tests.harness.hunt.test_hunt import STORE, answer, any_machine, correct  # noqa: F401

pytestmark = pytest.mark.slow

TICK_S = 0.5
GB = 10**9
S = 10**9
STUCK = Failure(Name("no-recovery", ("none",)), "node-stuck", "", "node-1 is stuck")
EXIT = Failure(Name("unexpected-exit", ("none",)), "unexpected-exit", "", "the address is in use")


class Machine:
    """Runs a hunt in virtual time. Each cluster takes half a core and a gigabyte. others: cores that are busy"""

    def __init__(self, cores=2, others=0, memory=64 * GB):
        self.cores = cores
        self.others = others
        self.memory = memory
        self.now_s = self.busy_s = 0.0
        self.running = []
        self.counts = []

    def read(self):
        return Reading(self.now_s, self.cores, self.busy_s, self.memory - GB * len(self.running))

    def hunt(self, model=correct, time_s=60):
        options = Options(STORE, 1, time_s, nemeses=("kill", "pause"), workloads=("set",), nodes=(3,))
        with contextlib.closing(Journal(Path.cwd())) as journal:
            capacity = Capacity(64, self.read)
            hunt = Hunt(Space(options), journal, Sources("."), clock=lambda: self.now_s, capacity=capacity)
            while hunt.tick():
                while job := hunt.next_task():
                    outcome = answer(model, job)
                    self.running.append((self.now_s + outcome.took_s, job, outcome))
                if not self.running:
                    break
                self.counts.append(len(self.running))
                self.now_s += TICK_S
                self.busy_s += TICK_S * min(self.cores, self.others + len(self.running) / 2)
                for ended in [it for it in self.running if it[0] <= self.now_s]:
                    self.running.remove(ended)
                    hunt.take(ended[1], JobResult(ended[2]))
            return hunt.report(complete=True)


@pytest.mark.parametrize(
    ("given", "most"), [({}, 4), ({"others": 1}, 2), ({"others": 4}, 1), ({"memory": 3.5 * GB}, 2)]
)
def test_clusters_are_added_while_cores_and_memory_are_free(given, most):
    machine = Machine(**given)
    machine.hunt(time_s=45)
    assert max(machine.counts) == most


@pytest.mark.parametrize(("cores_each", "clusters"), [(0.05, 12), (0.25, 7), (1, 2)])
def test_light_runs_are_added_while_the_machine_keeps_up(cores_each, clusters):
    machine = Machine()
    capacity = Capacity(64, machine.read)
    running = 0
    for _ in range(60):
        while capacity.has_room(running, is_light=True):
            capacity.note_start()
            running += 1
        machine.now_s += TICK_S
        machine.busy_s += TICK_S * min(machine.cores, cores_each * running)
    assert clusters - 1 <= running <= clusters
    assert not capacity.has_room(running)
    capacity.note_end(running - 1, stalled=True)
    assert not capacity.has_room(running - 1, is_light=True)


def test_a_quiet_moment_of_costly_clusters_adds_none():
    machine = Machine()
    capacity = Capacity(64, machine.read)
    for _ in range(2):
        capacity.note_start()
    capacity.note_end(1, stalled=False)  # This allows a third cluster.
    for cores, seconds, has_room in ((2, 10, False), (0, 1, False), (0.5, 12, True)):
        machine.now_s += seconds
        machine.busy_s += cores * seconds
        assert capacity.has_room(2) is has_room


@pytest.mark.parametrize("stalled", [False, True])
def test_a_run_that_met_a_stall_is_not_replaced_for_a_while(stalled):
    machine = Machine(cores=3)
    capacity = Capacity(64, machine.read)
    for _ in range(3):
        capacity.note_start()
    capacity.note_end(2, stalled=stalled)
    machine.now_s = BACK_OFF_S - 1
    capacity.note_end(1, stalled=False)
    assert capacity.has_room(2) != stalled
    machine.now_s += 2
    capacity.note_end(1, stalled=False)
    assert capacity.has_room(2)


@pytest.mark.parametrize("had_faults", [False, True])
def test_only_a_run_with_faults_shows_that_there_is_room_for_more_clusters_than_cores(had_faults):
    machine = Machine()
    capacity = Capacity(64, machine.read)
    for _ in range(2):
        capacity.note_start()
    machine.now_s = 5
    assert not capacity.has_room(2)
    capacity.note_end(1, stalled=False, had_faults=had_faults)
    assert capacity.has_room(2) == had_faults


@pytest.mark.parametrize(("others", "remedy"), [(0, "--jobs=1"), (4, "one cluster was too much")])
def test_a_stall_is_blamed_on_the_hunts_own_clusters_if_it_had_several(others, remedy):
    summary = Machine(others=others).hunt(lambda it, _: it.number == 3 and Outcome(it, "yes", stall_s=2), 30)
    assert remedy in summary.stalls


def test_a_node_that_exits_beside_others_is_a_finding_once_two_clusters_have_coexisted():
    def model(attempt, _):
        if attempt.number == 6:
            return Outcome(attempt, "no", reached="start", failure=EXIT)
        return Outcome(attempt, "yes", faults=1, times=Times(1, attempt.mix.time_limit_s, 1))

    summary = Machine().hunt(model)
    (finding,) = summary.findings
    assert finding.cases[0].first.beside


def test_a_failed_start_is_rechecked_by_a_short_run():
    doubted = Outcome(Attempt(1, Mix("set", ("kill",), 3, time_limit_s=40)), "unknown", reached="start")
    options = Options(STORE, 1)
    assert plan_of(options, recheck(options, doubted, 2).mix).length_s == 3


@pytest.mark.parametrize(("again", "verdict"), [(False, "yes"), (True, "no")])
def test_a_failure_in_a_stall_counts_only_if_it_comes_back_alone(again, verdict):
    machine = Machine()
    beside = []

    def model(attempt, _):
        beside.extend([len(machine.running)] if attempt.rechecks else [])
        fails = attempt.number == 3 or (again and attempt.rechecks)
        return fails and Outcome(attempt, "no", failure=STUCK, stall_s=5, doubted=True)

    summary = machine.hunt(model)
    assert summary.conclusion[0] == verdict
    assert beside == [0]
    assert [it.why for it in summary.doubts] == ["the machine stalled: node-1 is stuck"]


def test_one_passing_recheck_does_not_clear_a_loss():
    loss = Failure(Name("lost-write", ("kill",)), "lost-element", "", "element 7 is gone")

    def model(attempt, _):
        return attempt.number == 3 and Outcome(attempt, "no", failure=loss, stall_s=5, doubted=True)

    summary = Machine().hunt(model)
    assert [run.ending for run in summary.outcomes if run.attempt.rechecks] == ["yes"]
    assert summary.conclusion[0] == "unknown"
    assert "element 7 is gone" in summary.blockers[0]


def test_active_runs_may_confirm_a_finding_that_has_no_time_for_a_repeat(monkeypatch):
    monkeypatch.setattr(Hunt, "_follow_up", lambda _: None)
    loss = Failure(Name("lost-write", ("kill",)), "lost-element", "", "element 7 is gone")
    summary = Machine().hunt(lambda attempt, _: attempt.number > 2 and Outcome(attempt, "no", failure=loss))
    (finding,) = summary.findings
    assert len(finding.cases) > 1


@pytest.mark.parametrize(("memory", "may_start"), [(64 * GB, True), (GB / 10, False)])
def test_an_urgent_run_waits_for_memory_but_not_for_cores(memory, may_start):
    machine = Machine(memory=memory)
    capacity = Capacity(64, machine.read)
    capacity.note_start()
    machine.now_s += 10
    machine.busy_s += 10 * machine.cores
    assert not capacity.has_room(1)
    assert capacity.has_room(1, is_urgent=True) == may_start


def test_a_run_that_a_slow_host_left_undecided_runs_again_alone():
    def model(attempt, _):
        if attempt.rechecks:
            return Outcome(attempt, "no", failure=STUCK)
        return attempt.number == 3 and Outcome(attempt, "unknown", "host too slow", doubted=True)

    assert Machine().hunt(model).conclusion[0] == "no"


def test_a_doubted_failure_that_had_no_time_to_run_again_prevents_a_pass():
    machine = Machine()

    def model(attempt, _):
        is_last = machine.now_s + attempt.mix.time_limit_s > 23
        return is_last and Outcome(attempt, "no", failure=STUCK, doubted=True)

    summary = machine.hunt(model, time_s=30)
    assert summary.conclusion[0] == "unknown"
    assert "node-1 is stuck" in summary.blockers[0]


def test_clusters_that_keep_each_other_from_starting_run_one_at_a_time():
    machine = Machine()
    summary = machine.hunt(lambda it, _: machine.running and Outcome(it, "no", "in use", "start", EXIT), 120)
    assert summary.conclusion[0] == "yes"
    assert summary.warnings == [DISTURBED]
    doubted = [outcome for outcome in summary.outcomes if outcome.doubted]
    assert max(it.at_s - it.took_s for it in doubted) < min(it.at_s for it in doubted)
    repeated_s = min(
        outcome.at_s - outcome.took_s for outcome in summary.outcomes if outcome.attempt.rechecks
    )
    assert max(machine.counts[round(repeated_s / TICK_S) :]) == 1


@pytest.mark.parametrize(
    ("kind", "at_s", "lag_s", "may_be"),
    [
        ("node-stuck", 25, 3, True),
        ("node-stuck", 25, 0.2, False),
        ("node-stuck", 15, 3, False),
        ("stalled-watch", 15, 3, True),
        ("lost-element", 25, 3, True),
        ("lost-element", 15, 3, False),
        ("stale-read", 25, 3, False),
        ("unexpected-exit", 25, 3, False),
    ],
)
def test_only_a_missed_deadline_can_be_a_stall(kind, at_s, lag_s, may_be):
    phases = {"start": 0, "load": S, "heal": 20 * S, "recovered": 21 * S, "end": 40 * S}
    history = History(lag=[(at_s * S, int(lag_s * S))], facts={"phases": phases})
    assert may_be_stall(history, Failure(Name(kind), kind, "", "")) == may_be


@pytest.mark.parametrize(
    ("at_s", "unsettled", "may_be"), [(25, "", False), (25, "never", True), (35, "", True)]
)
def test_a_stall_before_the_system_settled_cannot_explain_a_loss(at_s, unsettled, may_be):
    phases = {"start": 0, "recovered": 21 * S, "final": 30 * S, "end": 45 * S}
    history = History(lag=[(at_s * S, 3 * S)], facts={"phases": phases, "unsettled": unsettled})
    assert may_be_stall(history, Failure(Name("lost-write"), "lost-element", "", "")) == may_be


def test_the_limits_of_a_container_count(tmp_path):
    assert read_machine(tmp_path).cores >= 1
    files = {"cpu.max": "50000 100000", "cpu.stat": "usage_usec 7000000", "memory.max": "900"}
    for name, content in (files | {"memory.current": "500", "memory.stat": "inactive_file 100"}).items():
        (tmp_path / name).write_text(f"{content}\n")
    reading = read_machine(tmp_path)
    assert (reading.cores, reading.busy_s, reading.free_bytes) == (0.5, 7, 500)
