"""Reports of users' systems: their roles, operations, checks, losses and transactions."""

from dataclasses import replace

import pytest

from crosswind.checkers.classics.set_full import set_full
from crosswind.checkers.history import Call, History, Op
from crosswind.checkers.linear.operations import Limits
from crosswind.checkers.linearizability import linearizability
from crosswind.checkers.transactions import transactions
from crosswind.checkers.transactions.micro_ops import to_columns
from crosswind.checkers.transactions.strongest import strongest
from crosswind.checkers.verdict import Anomaly, Validity, Verdict, conclude
from crosswind.reports import words
from crosswind.reports.context import cause_since_ns
from crosswind.reports.findings import find
from crosswind.reports.measure import measure
from crosswind.reports.page.html import render
from crosswind.reports.spans import leader_changes
from crosswind.reports.stored.record import Run, RunDirectory
from crosswind.reports.terminal.text import failure, run_table, story, verdict_lines

S = 10**9


def call(at_s, f, asked, answer, process=0):
    return [(at_s, process, "invoke", f, asked), (at_s + 0.5, process, "ok", f, answer)]


def fault(at_s, name, target, **more):
    about = {"step": at_s, "target": target, "nodes": ["a"], "evidence": {}, "took_effect": True, **more}
    return [
        (at_s + later, "nemesis", kind, name, about | {"action": action})
        for later, action in enumerate(("inject", "heal"))
        for kind in ("invoke", "info")
    ]


def history(*parts, **facts):
    rows = sorted((row for part in parts for row in part), key=lambda row: row[0])
    ops = [Op(index, int(at_s * S), *rest) for index, (at_s, *rest) in enumerate(rows)]
    return History(ops, facts={"nodes": ["a", "b"], "phases": {"start": 0}, "has_leaders": False, **facts})


@pytest.mark.parametrize("role", ["up", "follower"])
def test_a_system_without_leaders_is_not_described_as_raft(tmp_path, role):
    run = history(
        call(1, "add", 1, 1),
        fault(2, "partition", "isolate-leader", aim="api", summary="isolate-leader a: cut"),
    )
    run = replace(run, observations=[{"time_ns": S, "node": "a", "role": role, "term": 0}])
    page = render(
        Run(tmp_path, {"id": "r", "plan": {"system": "gone.py:Shop"}}, run, (conclude("set", "fine"),))
    )
    body = page.partition("<main>")[2].partition("</main>")[0]
    assert "partition:api isolate-one on a" in body
    assert [word for word in ("leader", "follower", "term ", " redirected<") if word in body] == []


def test_the_first_leaders_of_shards_are_no_changes():
    told = [(1, "a", 1), (1, "b", 2), (2, "a", 1), (2, "c", 3)]
    seen = [{"time_ns": ns, "node": node, "role": "leader", "term": term} for ns, node, term in told]
    assert leader_changes(History(observations=seen)) == 1


def test_the_table_has_no_empty_columns_about_leaders():
    table = run_table([{"run": "r", "verdict": "yes", "ok": 3, "duration_s": 1, "report": "x"}])
    assert table.splitlines()[0].split() == ["run", "verdict", "ok", "fail", "info", "time", "report"]


@pytest.mark.parametrize(
    ("asked", "answer", "said"),
    [
        (17, [17, True], "pay 17 → true"),
        (None, [None, 2], "pay → [null, 2]"),
        (["a", 2], ["a", 2], "pay [a, 2]"),
        ([["r", 1, 2]], [[["r", 1, 2]], 0], "pay [[r, 1, 2]] → 0"),
    ],
)
def test_own_operations_show_their_argument_and_result(asked, answer, said):
    assert words.describe_call(Call(*history(call(1, "pay", asked, answer)).ops), own=True) == said


def test_each_own_check_is_a_finding_in_its_own_words(tmp_path):
    run = history(call(1, "pay", 17, [17, True]), call(2, "pay", 2, 2), own_workload=True)
    message = "Order #2 is wrong. It has <b>two</b> charges"
    verdicts = tuple(
        conclude(
            name, "", anomalies=[Anomaly("failed-check", message, ops)], evidence={"own": True, "rule": rule}
        )
        for name, rule, ops in (("once", "Orders are charged once", (0,)), ("bank", "", ()))
    )
    first, second = find(measure(run), verdicts)
    assert (first.rule, second.rule) == ("Orders are charged once", "The check bank holds")
    assert first.headline == f"At 1.000 s: {message}"
    assert [row.what for row in first.rows] == ["pay 17 → true"]
    assert "<b>two" not in render(Run(tmp_path, {}, run, verdicts))


def test_a_loss_names_the_faults_between_the_last_read_with_it_and_the_first_without():
    reads = [call(5, "read", None, [7]), call(12, "read", None, []), call(20, "read", None, [])]
    faults = [
        fault(at_s, name, "one") for at_s, name in ((2, "stop"), (6, "kill"), (9, "pause"), (15, "disk"))
    ]
    run = history(call(1, "add", 7, 7), *reads, *faults)
    (found,) = find(measure(run), [set_full(run)])
    said = "faults since it was last seen at 5.000 s: kill one on a at 6.000 s; pause one on a at 9.000 s"
    assert found.context == f"{said}; since it was written at 1.000 s also: stop one on a at 2.000 s"
    assert said in " ".join(story(found))
    assert [row.at for row in found.first_rows(2)] == ["5.000 s", "12.000 s"]


def test_two_rows_show_a_stale_read_and_the_write_that_it_missed():
    run = history(
        call(1, "write", ["k", 1], ["k", 1]),
        call(2, "write", ["k", 2], ["k", 2]),
        call(3, "read", ["k", None], ["k", 1]),
    )
    (found,) = find(measure(run), [linearizability(run)])
    assert [row.at for row in found.first_rows(2)] == ["2.000 s", "3.000 s"]


def test_a_lost_append_was_last_seen_by_a_read_of_its_key():
    reads = [
        call(at_s, "read", [key, None], [key, got])
        for at_s, key, got in ((5, "k", [7]), (8, "j", [7]), (9, "k", []))
    ]
    run = history(
        call(1, "append", ["k", 7], ["k", 7]), *reads, fault(2, "stop", "one"), fault(6, "kill", "one")
    )
    lost = Anomaly("lost-append", "7 is gone", (0, run.ops[-2].index))
    (found,) = find(measure(run), [conclude("linearizability", "", anomalies=[lost])])
    assert found.context.startswith(
        "faults since it was last seen at 5.000 s: kill one on a at 6.000 s; since"
    )


def test_a_loss_long_after_its_fault_names_that_fault_and_the_failover():
    reads = [call(40, "read", None, [7]), call(45, "read", None, [])]
    leaders = [
        {"time_ns": at_s * 10**9, "node": node, "role": "leader", "term": at_s + 1}
        for at_s, node in ((0, "a"), (3, "b"))
    ]
    run = replace(history(call(1, "add", 7, 7), *reads, fault(2, "pause", "one")), observations=leaders)
    (found,) = find(measure(run), [set_full(run)])
    assert " ".join(story(found)).endswith(
        "faults since it was written at 1.000 s: pause one on a at 2.000 s; failover to b at 3.000 s;"
        " none since it was last seen at 40.000 s"
    )
    assert cause_since_ns(measure(run), found.loss) == run.ops[0].time_ns


def txn(at_s, process, reads, appends):
    write = ["append", appends, process]
    return call(at_s, "txn", [["r", reads, None], write], [["r", reads, []], write], process)


SKEW = (txn(1, 1, "x", "y"), txn(1, 2, "y", "x"))


def test_write_skew_is_named_with_the_model_that_holds():
    run = history(*SKEW)
    verdict = transactions(run, consistency="serializable")
    for text in ("\n".join(story(find(measure(run), [verdict])[0])), verdict_lines([verdict], history=run)):
        assert "write skew" in text.lower()
        assert "strongest model that holds: strong-snapshot-isolation" in text


def test_a_model_holds_only_if_it_was_judged():
    """The write skew alone would allow strong snapshot isolation, but a later read is stale."""
    columns = to_columns(history(*SKEW, txn(5, 3, "x", "z")), "list-append", None)
    holding = ["strong-session-snapshot-isolation", "strong-read-committed"]
    assert strongest(columns, ["G2-item"], Limits()) == (holding, True)
    assert strongest(columns, ["G2-item"], Limits.of(-1)) == ([], False)


@pytest.mark.parametrize("validity", [Validity.VACUOUS, Validity.UNKNOWN])
def test_the_terminal_keeps_the_remedy(tmp_path, validity):
    directory = RunDirectory(tmp_path)
    directory.write_run({})
    directory.write_results(
        [Verdict("progress", validity, "no fault took effect; " * 30 + "raise failover_s")]
    )
    assert "failover_s" in failure(tmp_path)


def test_a_failure_with_little_room_keeps_its_sentences_whole():
    faults = [fault(at_s, "kill", "one") for at_s in range(6, 30, 3)]
    run = history(call(1, "add", 7, 7), call(5, "read", None, [7]), call(40, "read", None, []), *faults)
    (found,) = find(measure(run), [set_full(run)])
    message = "the read " + "and another read " * 12 + "missed the write"
    found = replace(found, anomaly=replace(found.anomaly, message=message))
    text = " ".join(story(found, room=2))
    assert message in text
    assert "…" not in text


def test_a_long_list_of_faults_ends_after_a_whole_fault():
    run = history(call(1, "add", 7, 7), call(5, "read", None, []))
    (found,) = find(measure(run), [set_full(run)])
    found = replace(found, context="; ".join(["kill one on node-1"] * 30))
    assert " ".join(story(found, room=2)).endswith("kill one on node-1; see the report for more")
