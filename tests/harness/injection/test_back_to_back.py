"""Faults back to back: their order and lengths on a model in virtual time, and their verdicts on real stores."""

import asyncio
import shlex
from dataclasses import replace
from itertools import pairwise

import pytest

import crosswind
from crosswind.checkers.history import History
from crosswind.checkers.runs.coverage import coverage
from crosswind.checkers.verdict import Validity
from crosswind.clusters.machine.clock import VirtualClock
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.clients.time_limit import TimeLimit
from crosswind.harness.clock import now_s
from crosswind.harness.errors import PlanError
from crosswind.harness.injection.back_to_back import BackToBack
from crosswind.harness.injection.quorum import leaves_quorum
from crosswind.harness.planning.plan import Plan
from crosswind.harness.planning.time_budget import TimeBudget
from crosswind.harness.run import run_plan
from crosswind.nemesis.bursts import pairs
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.schedule import draw, from_json, to_json
from crosswind.nemesis.turns import DRAFT_S, Turns
from crosswind.reports.stored.record import load
from crosswind.reports.terminal.overrun import overrun
from crosswind.system.loading import word_of
from tests.systems.stores import described as stores

KINDS = ("pause", "kill", "stop", "lose-reply")
TICK_S = 0.02


class Model:
    """Three nodes that serve while one of a majority leads. An election takes election_s."""

    nodes = ("a", "b", "c")
    workers = ()
    services = ()
    roles = dict.fromkeys(nodes, "node")
    capabilities = frozenset({"kill", "pause", "lose-reply", "elections"})

    def __init__(self, election_s=1.0, lost_replies=(), dies=False):
        self.election_s = election_s
        self.lost_replies = list(lost_replies)
        self.dies = dies
        self.out = set()
        self.leads = "a"
        self.led_s = 0.0
        self.pid = 1
        self.leaders = ["a"]

    def serves(self):
        up = [node for node in self.nodes if node not in self.out]
        if len(up) < 2 or (self.dies and self.pid > 1):
            self.leads, self.led_s = None, now_s()
        elif self.leads in up:
            self.led_s = now_s()
            return True
        elif now_s() >= self.led_s + self.election_s:
            self.leads = up[0]
            self.leaders.append(self.leads)
        return False

    async def leader(self):
        return self.leads

    async def statuses(self):
        return {
            it: {"role": "leader" if it == self.leads else "follower"} for it in set(self.nodes) - self.out
        }

    async def kill(self, nodes, lose_unsynced=False):
        self.out |= set(nodes)
        return {node: {"pid": self.pid, "gone": True, "exit_code": 0, "state": "T"} for node in nodes}

    async def resume(self, nodes):
        self.out -= set(nodes)
        self.pid += 1
        return {node: {"pid": self.pid, "state": "S"} for node in nodes}

    pause = stop_nodes = kill
    start_nodes = resume

    async def lose_replies(self, links, share):
        return {}

    async def keep_replies(self, links):
        return {"->".join(links[0]): {"lost_replies": self.lost_replies.pop(0) if self.lost_replies else 1}}


def play(kinds=KINDS, seed=1, schedule=None, cluster=None, system=stores.Led, lag_file=None, **options):
    """Return the injector, the history and the seconds that the faults took."""
    clock = VirtualClock()
    cluster = cluster or Model()
    plan = Plan("register", kinds, seed, system=word_of(system), back_to_back=True, **options)
    recorder = Recorder(clock.now_ns)
    in_force(cluster).limit = TimeLimit(15, False, False, clock.now_ns, lag_file)
    took_s = []

    def draft(word, seed, fail_over):
        return draw([word], seed, cluster.nodes, (), DRAFT_S, fail_over=[word] * fail_over)

    turns = Turns(kinds, seed, draft, plan.pace, kinds[0]) if schedule is None else schedule
    injector = BackToBack(turns, cluster, recorder, plan, lambda: asyncio.sleep(0))

    async def run():
        began_s = now_s()
        faults = asyncio.create_task(injector.run())
        while not faults.done():
            recorder.invoke(0, "read", ["k", None], None)
            serves = cluster.serves()
            await asyncio.sleep(TICK_S)
            recorder.complete(0, "ok" if serves else "fail", "read", ["k", None], None)
        await faults
        took_s.append(now_s() - began_s)

    clock.run(run())
    assert not cluster.out
    facts = {"nemeses": plan.nemeses, "system": "model", "nodes": cluster.nodes, **injector.facts}
    return injector, History(ops=recorder.ops, facts=facts), took_s[0]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_each_kind_has_its_turn_while_the_system_serves_and_the_time_lasts(seed):
    cluster = Model()
    injector, history, took_s = play(seed=seed, cluster=cluster, time_limit_s=25)
    faults = list(history.faults())
    said = history.facts["back_to_back"]
    words = [fault.word for fault in faults]
    assert tuple(words[:4]) == KINDS
    assert sorted(words[4:8]) == sorted(KINDS)
    assert len(faults) >= 10
    assert all(fault.took_effect for fault in faults)
    assert took_s <= 26
    assert all(first.healed_ns < second.inject_ns for first, second in pairwise(faults))
    assert min(said["served_between"]) >= 15
    assert len(said["served_between"]) == len(faults)
    assert sum(said["proven"].values()) == len(faults)
    assert said["not_reached"] == said["unproven"] == []
    assert from_json(to_json(injector.schedule)) == injector.schedule
    assert coverage(history).valid is Validity.YES


@pytest.mark.parametrize("election_s", [0.2, 1.5])
def test_a_fault_of_the_leader_lasts_until_another_node_has_served(election_s):
    cluster = Model(election_s)
    injector, _, _ = play(("kill",), cluster=cluster, time_limit_s=3)
    inject, heal = pairs(injector.schedule)[0]
    assert inject.target == "leader"
    assert cluster.leaders[:2] == ["a", "b"]
    assert election_s + 0.5 < heal.at_s - inject.at_s < election_s + 1.2


@pytest.mark.parametrize(
    ("awaits_failover", "election_s", "takes_over"), [(True, 12, True), (False, 12, False), (True, 99, False)]
)
def test_the_first_fault_of_a_slow_system_waits_for_a_late_failover(awaits_failover, election_s, takes_over):
    cluster = Model(election_s)
    budget = TimeBudget(deadline_s=180, awaits_failover=awaits_failover)
    _, _, took_s = play(("kill",), cluster=cluster, time_limit_s=20, budget=budget)
    assert ("b" in cluster.leaders) == takes_over
    assert took_s <= 25


def test_a_replay_keeps_every_fault_and_their_order_in_a_slower_system():
    first, _, _ = play(time_limit_s=15)
    second, history, _ = play(schedule=first.schedule, cluster=Model(election_s=1.6), time_limit_s=3)
    assert min(history.facts["back_to_back"]["served_between"]) >= 15
    for (was, was_healed), (now, healed) in zip(pairs(first.schedule), pairs(second.schedule), strict=True):
        assert (now.number, now.word, now.target, now.options) == (
            was.number,
            was.word,
            was.target,
            was.options,
        )
        assert healed.at_s - now.at_s >= was_healed.at_s - was.at_s - 0.002


def test_kinds_without_a_turn_make_a_run_vacuous_unless_it_may_skip_them():
    strict, lenient = (play(time_limit_s=3, may_skip=may_skip)[1] for may_skip in (False, True))
    said = "no turn came for kill, stop, lose-reply: the time was up"
    assert strict.facts["back_to_back"]["not_reached"] == ["kill", "stop", "lose-reply"]
    assert coverage(strict).valid is Validity.VACUOUS
    assert said in coverage(strict).summary
    assert coverage(lenient).valid is Validity.YES
    assert said in coverage(lenient).warnings[0]


def test_without_a_time_limit_every_kind_has_its_turn():
    kinds = (*KINDS, "kill:node", "stop:node", "pause:node")
    _, history, took_s = play(cluster=Model(election_s=9), kinds=kinds)
    assert took_s > 14
    assert list(history.facts["back_to_back"]["proven"]) == list(kinds)


def test_no_fault_follows_while_the_system_is_down():
    _, history, _ = play(("kill", "pause"), cluster=Model(dies=True), time_limit_s=10)
    assert [fault.word for fault in history.faults()] == ["kill"]
    assert "no turn came for pause: the system did not serve again" in coverage(history).summary


@pytest.mark.parametrize("may_skip", [False, True])
def test_a_kind_without_proof_is_tried_again_and_never_counts(may_skip):
    _, history, _ = play(("lose-reply", "kill"), cluster=Model(lost_replies=[0]), time_limit_s=10)
    assert [fault.word for fault in history.faults()][:3] == ["lose-reply", "kill", "lose-reply"]
    _, history, _ = play(("lose-reply",), cluster=Model(lost_replies=[0] * 99), may_skip=may_skip)
    assert history.facts["back_to_back"]["unproven"] == ["lose-reply"]
    assert coverage(history).valid is Validity.VACUOUS


@pytest.mark.slow
def test_a_kind_that_finds_no_node_gets_no_more_turns():
    cluster = Model()
    cluster.roles = dict.fromkeys(cluster.nodes, "other")
    _, history, _ = play(("stop:node",), cluster=cluster, time_limit_s=400)
    assert [fault.word for fault in history.faults()].count("stop:node") == 2


def test_a_run_with_time_for_one_wrong_clock_makes_it_jump():
    def draft(word, seed, fail_over):
        return draw([word], seed, Model.nodes, (), DRAFT_S)

    firsts = [Turns(["clock"], seed, draft, 1.0).next("clock", long=False) for seed in range(20)]
    assert all(turn.inject.target.startswith(("jump-", "strobe-")) for turn in firsts)


def test_a_run_with_time_for_one_fault_of_a_disk_makes_it_refuse():
    def draft(word, seed, fail_over):
        return draw(
            [word], seed, Model.nodes, (), DRAFT_S, capabilities=frozenset({"disk", "disk-files", "kill"})
        )

    firsts = {Turns(["disk"], seed, draft, 1.0).next("disk", long=False).inject.target for seed in range(20)}
    assert firsts == {"full", "errors"}


def test_a_plan_keeps_its_time_limit_and_names_the_mode():
    kinds = ("stop", "bare-majority", "kill", "pause", "partition", "latency", "churn")
    drawn, turns = (
        Plan("set", kinds, 1, system=word_of(stores.Led), time_limit_s=5, rate="auto", back_to_back=it)
        for it in (False, True)
    )
    assert (drawn.length_s, turns.length_s) == (12, 5)
    assert {"--back-to-back", "--rate=auto"} <= set(shlex.split(turns.command))
    assert Plan.from_json(turns.to_json()) == turns
    assert "stop+bare-majority+5-more" in turns.id
    for options in ({"back_to_back": True}, {"rate": "auto"}):
        with pytest.raises(PlanError, match="the orchestrator does not have this option"):
            Plan("register", ("kill",), 1, **options)


@pytest.mark.parametrize(
    ("asked", "planned", "took", "said"),
    [
        (15, 15, 16.5, ""),
        (None, 27, 40, ""),
        (
            15,
            40,
            40,
            "25.0 s more than the time limit of 15 s: the longest kind of fault needs a run of 40 s.",
        ),
        (
            15,
            15,
            21,
            "6.0 s more than the time limit of 15 s: slow injects and heals delayed the schedule by 6.0 s.",
        ),
    ],
)
def test_a_run_says_by_how_much_it_missed_its_time_limit(asked, planned, took, said):
    assert overrun({"load_s": {"asked": asked, "planned": planned, "took": took}}).partition(", ")[2] == said


@pytest.mark.slow
def test_a_broken_store_fails_and_its_line_replays_the_faults_as_they_happened(tmp_path):
    system = word_of(stores.LedWithoutLog)  # `bare-majority` kills all nodes
    plan = Plan("set", ("bare-majority",), 1, system=system, time_limit_s=3, rate="auto", back_to_back=True)
    result = run_plan(plan, tmp_path)
    assert "lost-element" in {found.kind for verdict in result.verdicts for found in verdict.anomalies}
    command = load(result.directory).meta["command"]
    assert "--back-to-back" in command
    assert "--schedule=" in command
    assert replace(plan, schedule=str(result.directory)).steps == result.schedule


@pytest.mark.slow
def test_the_correct_twin_passes_every_kind_with_a_failover(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(
        Plan, "length_s", 3.0
    )  # no time limit, and so a whole round on any machine; but no second
    result = crosswind.run(stores.Led, "set", "kill,partition", seed=1, rate="auto", back_to_back=True)
    facts = load(result.directory).history.facts
    assert list(facts["back_to_back"]["proven"]) == ["kill", "partition"]
    assert result.leader_changes >= 1


class WithRaft(stores.Led):
    raft = crosswind.Raft()
    catch_up_s = 15


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "election_s", "min_s", "max_s"),
    [(WithRaft, 1, 1, 3), (WithRaft, 9, 9, 10), (WithRaft, 99, 15, 21), (stores.Led, 99, 1, 6)],
)
def test_the_fault_of_a_raft_stays_until_it_goes_on_or_has_had_its_time(system, election_s, min_s, max_s):
    _, history, _ = play(("kill",), cluster=Model(election_s), system=system, time_limit_s=3)
    fault, *_ = history.faults()
    assert min_s <= (fault.heal_ns - fault.injected_ns) / 1e9 <= max_s


@pytest.mark.parametrize(
    ("silenced", "cut", "is_left"),
    [
        ("a", "", True),
        ("ab", "", False),
        ("", "ab ba ac ca", True),
        ("", "ab ba", False),
        ("", "ba ca", False),
        ("a", "bc", False),
    ],
)
def test_a_quorum_is_left_only_by_outages_and_whole_partitions(silenced, cut, is_left):
    assert leaves_quorum("abc", silenced, list(map(tuple, cut.split()))) is is_left


@pytest.mark.slow
def test_the_fault_of_a_stuck_raft_also_outlasts_the_lag_of_the_host(tmp_path):
    lag_file = tmp_path / "lag.jsonl"
    lag_file.write_text(f"[{VirtualClock().now_ns() + 15 * 10**9}, {8 * 10**9}]")
    _, history, _ = play(("kill",), cluster=Model(99), system=WithRaft, lag_file=lag_file, time_limit_s=3)
    (fault,) = history.faults()
    assert (fault.heal_ns - fault.injected_ns) / 1e9 > 15 + 8
