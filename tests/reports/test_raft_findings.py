"""A stored run with Raft's messages is judged, explained and drawn."""

import pytest

from crosswind._raft_messages import MESSAGES_FILE, Entry, encode_line
from crosswind.harness.judging.judge import judge
from crosswind.reports.hunt.failures import failures_in
from crosswind.reports.page.html import render
from crosswind.reports.spans import role_spans
from crosswind.reports.stored.record import RunDirectory, load
from crosswind.reports.terminal.text import failure, findings_of, raft_lines, verdict_lines
from tests.checkers.raft.talk import Talk


def stored(talk, path, damage=lambda lines: lines):
    directory = RunDirectory(path)
    plan = {"system": "store.py", "workload": "register", "nemeses": ["kill"]}
    facts = {"system": "store.py", "nodes": ["a", "b", "c"], "phases": {"start": 0, "end": talk.tick()}}
    meta = {"plan": plan, "facts": facts, "status": "done", "schedule": [], "time_zero": {"monotonic_ns": 0}}
    directory.write_run(meta)
    directory.write_history(talk.ops)
    (path / "nodes").mkdir()
    (path / MESSAGES_FILE).write_bytes(b"".join(damage(list(map(encode_line, talk.whole_lines())))))
    directory.write_results(judge(load(path)))
    return load(path)


@pytest.fixture
def forgotten_vote(tmp_path):
    talk = Talk(mapping=("term = <b>epoch</b>",))
    talk.elect("a", 2)
    talk.append("a", "b", 2, (1, 1))
    talk.fault("kill", "b")
    talk.elect("c", 2)
    talk.append("c", "b", 2, (1, 1))
    return stored(talk, tmp_path)


def test_the_terminal_leads_with_the_first_violation_and_its_proof(forgotten_vote):
    text = failure(forgotten_vote.path)
    assert text.startswith("FAIL  A node votes for at most one candidate in a term (Raft, §5.2)")
    steps = [line.partition(" s  ")[2] for line in text.splitlines() if " s  " in line]
    assert steps == [
        "a → b  RequestVote term=2 last=1@1",
        "b → a  vote granted, term=2",
        "b      fault: kill",
        "b      restart",
        "c → b  RequestVote term=2 last=1@1",
        "b → c  vote granted, term=2",
    ]
    assert "votedFor" in text
    assert text.partition("\nreport:")[0] in "\n".join(raft_lines(forgotten_vote))


def test_the_report_draws_the_proof_and_the_terms(forgotten_vote):
    page = render(forgotten_vote)
    assert page.count('<g class="step-') == 6
    assert "term = &lt;b&gt;epoch" in page
    measured, _ = findings_of(forgotten_vote)
    roles = {node: [(span.state, span.term) for span in role_spans(measured, node)] for node in "ab"}
    assert roles["a"] == [("candidate", 1), ("leader", 1), ("candidate", 2), ("leader", 2)]
    assert roles["b"][:3] == [("follower", 1), ("follower", 2), ("down", None)]


def test_an_earlier_stale_read_hides_no_broken_rule(tmp_path):
    talk = Talk()
    for f, value in (("write", 7), ("read", None)):
        talk.op("invoke", f, ["k", value])
        talk.op("ok", f, ["k", value])
    talk.append("c", "b", 2, (1, 1))
    assert "also broken: Only the winner" in failure(stored(talk, tmp_path).path)


def test_a_hunt_counts_the_rules_that_fall_together_as_one_finding(forgotten_vote):
    first, second = failures_in(forgotten_vote, *findings_of(forgotten_vote))[:2]
    assert [str(first.name), str(second.name)] == ["two-votes/kill", "two-leaders/kill"]
    assert first.source == second.source


@pytest.mark.parametrize(
    "damage", [lambda lines: lines[:-1], lambda lines: [*lines[:2], b"\xff{\n", *lines[3:]]]
)
def test_a_damaged_recording_neither_passes_nor_blames(tmp_path, damage):
    verdicts = {verdict.checker: verdict.valid for verdict in stored(Talk(), tmp_path, damage).verdicts}
    assert verdicts["single-leader"] == "unknown"


def test_a_secret_in_an_entry_is_hidden(tmp_path, monkeypatch):
    secret = "raft-entry-hunter2-4711"
    monkeypatch.setenv("STORE_PASSWORD", secret)
    talk = Talk(tells_operations=True)
    talk.op("invoke", "write", ["k", 7])
    talk.replicate("a", "b", 1, (1, 1), [Entry(1, "", operation=("write", "login", secret))])
    talk.op("ok", "write", ["k", 7])
    run = stored(talk, tmp_path)
    for text in (render(run), verdict_lines(run.verdicts)):
        assert "login" in text
        assert secret not in text
