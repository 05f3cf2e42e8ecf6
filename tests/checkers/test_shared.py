"""Runs that several workloads share, and keys that are read again after a crash, from written histories."""

from dataclasses import replace
from itertools import count

import pytest

from crosswind.checkers.history import NEMESIS, History, Op
from crosswind.checkers.online.keys import IDLE_CALLS, Keys
from crosswind.checkers.verdict import Validity
from crosswind.harness.judging.judge import judge
from crosswind.reports.stored.record import Run
from crosswind.reports.terminal.text import findings_of

S = 1_000_000_000


class Written:
    """A history in which each line takes a second."""

    def __init__(self):
        self.ops = []
        self._steps = count()

    def line(self, *fields):
        self.ops.append(Op(len(self.ops), len(self.ops) * S, *fields))

    def call(self, f, value, answer=None, outcome="ok"):
        self.line(0, "invoke", f, value)
        self.line(0, outcome, f, value if answer is None else answer)

    def kill(self, node):
        step = next(self._steps)
        for action in ("inject", "heal"):
            said = {"step": step, "action": action, "target": "one", "nodes": [node], "took_effect": True}
            self.line(NEMESIS, "invoke", "kill", said)
            self.line(NEMESIS, "info", "kill", said)

    def run(self, workload, tmp_path, **facts):
        shared = {"workloads": {name: {} for name in workload.split("+")}} if "+" in workload else {}
        facts = (
            {
                "system": "x",
                "nodes": ["a", "b"],
                "has_leaders": False,
                "exits": [],
                "starts": {"a": 1, "b": 1},
                "phases": {"load": 0},
            }
            | shared
            | facts
        )
        plan = {"workload": workload, "system": "x", "nemeses": []}
        run = Run(tmp_path, {"plan": plan, "status": "done"}, History(self.ops, facts=facts))
        return replace(run, verdicts=tuple(judge(run)))


def set_and_counter(*, total=210, members=range(1, 21), adds="ok"):
    """Both workloads call their operations add and read, and use the same numbers."""
    history = Written()
    for number in range(1, 21):
        history.call("set/add", number)
        history.call("counter/add", number, outcome=adds)
    history.call("set/read", None, list(range(1, 21)))
    history.call("set/read", None, list(members))
    history.call("counter/read", None, total)
    return history


def not_yes(run):
    return {
        verdict.name: verdict.valid.value for verdict in run.verdicts if verdict.valid is not Validity.YES
    }


def test_each_workload_is_judged_on_its_own_operations(tmp_path):
    run = set_and_counter().run("set+counter", tmp_path)
    assert not not_yes(run)
    assert {"set/set-full", "counter/counter-bounds"} <= {verdict.name for verdict in run.verdicts}


def test_anomalies_of_two_workloads_are_two_findings(tmp_path):
    run = set_and_counter(total=211, members=range(2, 21)).run("set+counter", tmp_path)
    assert not_yes(run) == {"set/set-full": "no", "counter/counter-bounds": "no"}
    findings = findings_of(run)[1]
    assert sorted(finding.workload for finding in findings) == ["counter", "set"]
    assert all(finding.rule.endswith(f"(workload {finding.workload})") for finding in findings)


def test_the_successes_of_one_workload_do_not_vouch_for_another(tmp_path):
    run = set_and_counter(total=0, adds="fail").run("set+counter", tmp_path)
    assert not_yes(run)["counter/coverage"] == "vacuous"
    assert "set/coverage" not in not_yes(run)


def test_one_workload_that_does_not_recover_fails_the_run(tmp_path):
    facts = {"recovered": True, "phases": {"load": 0, "heal": S, "end": 99 * S}}
    run = set_and_counter().run(
        "set+counter", tmp_path, workloads={"set": {}, "counter": {"recovered": False}}, **facts
    )
    assert not_yes(run) == {"counter/progress": "no"}


def test_workloads_that_may_share_data_are_not_blamed(tmp_path):
    run = set_and_counter(total=211).run("set+counter", tmp_path, phases={"start": 0})
    assert "no" not in not_yes(run).values()


def test_a_lost_register_is_blamed_on_the_crash_since_it_was_last_seen(tmp_path):
    history = Written()
    history.call("write", ["r7", 1])
    history.kill("a")
    history.call("read", ["r7", None], ["r7", 1])
    history.kill("b")
    history.call("read", ["r7", None])
    context = findings_of(history.run("register", tmp_path))[1][0].context
    assert context.startswith(
        "faults since it was last seen at 6.000 s: kill one on b at 8.000 s; since it was written"
    )


@pytest.mark.parametrize("seen", [1, None])
def test_a_read_of_a_retired_key_is_judged_on_the_way(seen):
    history = Written()
    for number in range(IDLE_CALLS + 5):
        history.call("write", [f"r{number}", 1])
    history.call("read", ["r3", None], ["r3", seen])
    calls = list(History(history.ops).calls())
    keys = Keys(lambda pairs: [calls[invoke // 2] for invoke, _ in pairs])
    keys.add(calls[:4], ())
    keys.add(calls[4:-1], ())
    assert "r3" not in keys._live
    keys.add(calls[-1:], ())
    assert keys.is_violated(()) == (seen is None)
