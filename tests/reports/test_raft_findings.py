"""A stored run with Raft's messages is judged, explained and drawn."""

from dataclasses import replace

import pytest

from crosswind._raft_messages import MESSAGES_FILE, encode_line
from crosswind.checkers.history import History
from crosswind.checkers.raft.messages.recording import Recording
from crosswind.checkers.runs.progress import progress
from crosswind.checkers.runs.replicas import replicas
from crosswind.harness.judging.judge import judge
from crosswind.reports.findings import find
from crosswind.reports.hunt.failures import failures_in
from crosswind.reports.measure import measure
from crosswind.reports.page.html import render
from crosswind.reports.raft.distances import distances_of
from crosswind.reports.raft.lessons import LESSONS
from crosswind.reports.spans import leader_changes, role_spans
from crosswind.reports.stored.record import RunDirectory, load
from crosswind.reports.terminal.text import failure, findings_of, raft_lines, verdict_lines
from crosswind.reports.topics import violations_of
from crosswind.reports.undecided import undecided_in
from tests.checkers.raft.transcripts import Story
from tests.checkers.runs.test_replicas import compared, sample
from tests.clusters.wire.dialects import Dialect
from tests.clusters.wire.transports import Http


def stored(story, path, damage=lambda lines: lines):
    directory = RunDirectory(path)
    plan = {"system": "store.py", "workload": "register", "nemeses": ["kill"]}
    facts = {"system": "store.py", "nodes": ["a", "b", "c"], "phases": {"start": 0, "end": story.now_ns + 1}}
    meta = {"plan": plan, "facts": facts, "status": "done", "schedule": [], "time_zero": {"monotonic_ns": 0}}
    directory.write_run(meta)
    directory.write_history(story.ops)
    (path / "nodes").mkdir()
    (path / MESSAGES_FILE).write_bytes(b"".join(damage(list(map(encode_line, story.record().lines(object))))))
    directory.write_results(judge(load(path)))
    return load(path)


@pytest.fixture
def forgotten_vote(tmp_path):
    text = """
        a → b  RequestVote term=2 last=1@1
        b → a  vote granted, term=2
        a → b  AppendEntries term=2 prev=1@1 [] commit=0
        b      fault kill
        c → b  RequestVote term=2 last=1@1
        b → c  vote granted, term=2
        c → b  AppendEntries term=2 prev=1@1 [] commit=0
    """
    markup = "<b>epoch</b>"
    return stored(Story(text, Http(Dialect(names={"term": markup})), fields={markup: "term"}), tmp_path)


def test_the_terminal_leads_with_the_first_violation_and_its_proof(forgotten_vote):
    text = failure(forgotten_vote.path)
    assert text.startswith("FAIL  A node votes for at most one candidate in a term (Raft, §5.2)")
    steps = [line.partition(" s  ")[2] for line in text.splitlines() if " s  " in line]
    assert steps == [
        "a → b  RequestVote term=2 last=1@1",
        "b → a  vote granted, term=2",
        "a → b  AppendEntries term=2 prev=1@1 [] commit=0",
        "b      fault: kill",
        "b      restart",
        "c → b  RequestVote term=2 last=1@1",
        "b → c  vote granted, term=2",
    ]
    assert "usual causes:\n  - after a restart" in text
    assert text.partition("\nreport:")[0] in "\n".join(raft_lines(forgotten_vote))


def test_the_report_draws_the_proof_and_the_terms(forgotten_vote):
    page = render(forgotten_vote)
    assert page.count('<g class="step-') == 7
    assert "term=&lt;b&gt;epoch" in page
    measured, _ = findings_of(forgotten_vote)
    roles = {node: [(span.state, span.term) for span in role_spans(measured, node)] for node in "ab"}
    assert roles["a"] == [("candidate", 1), ("leader", 1), ("candidate", 2), ("leader", 2)]
    assert roles["b"][:3] == [("follower", 1), ("follower", 2), ("down", None)]


def test_an_earlier_stale_read_hides_no_broken_rule(tmp_path):
    story = Story("""
        p0     invoke write 7
        p0     ok write 7
        p0     invoke read null
        p0     ok read null
        c → b  AppendEntries term=2 prev=1@1 [] commit=0
    """)
    assert "also broken: Only the winner" in failure(stored(story, tmp_path).path)


def test_a_hunt_counts_the_rules_that_fall_together_as_one_finding(forgotten_vote):
    first, second = failures_in(forgotten_vote, *findings_of(forgotten_vote))[:2]
    assert [str(first.name), str(second.name)] == ["two-votes/kill", "two-leaders/kill"]
    assert first.source == second.source


@pytest.mark.parametrize(
    "damage", [lambda lines: lines[:-1], lambda lines: [*lines[:2], b"\xff{\n", *lines[3:]]]
)
def test_a_damaged_recording_neither_passes_nor_blames(tmp_path, damage):
    verdicts = {verdict.checker: verdict.valid for verdict in stored(Story(), tmp_path, damage).verdicts}
    assert verdicts["single-leader"] == "unknown"


def test_a_secret_in_an_entry_is_hidden(tmp_path, monkeypatch):
    secret = "raft-entry-hunter2-4711"
    monkeypatch.setenv("STORE_PASSWORD", secret)
    transcript = """
        p0     invoke write 7
        a → b  AppendEntries term=1 prev=1@1 [2@1] commit=0
        b → a  append accepted, term=1
        p0     ok write 7
    """
    story = Story(transcript, operation=lambda entry: ("write", "login", secret))
    run = stored(story, tmp_path)
    for text in (render(run), verdict_lines(run.verdicts)):
        assert "login" in text
        assert secret not in text


def first_finding(text, path, *, broken):
    _, findings = findings_of(stored(Story(text, broken=broken), path))
    return findings[0]


@pytest.mark.parametrize(
    ("has_clue", "cause"), [(True, "votedFor is cleared"), (False, "RequestVote does not check")]
)
def test_the_causes_of_two_votes_follow_what_happened_between_them(tmp_path, has_clue, cause):
    text = """
        a → b  RequestVote term=2 last=1@1
        b → a  vote granted, term=2
      + a → b  AppendEntries term=2 prev=1@1 [] commit=0
        c      fault kill
        c → b  RequestVote term=2 last=1@1
        b → c  vote granted, term=2
    """
    finding = first_finding(text, tmp_path, broken=has_clue)
    assert finding.causes[0].startswith(cause)
    assert "restart" not in " ".join(finding.causes)
    assert any("AppendEntries" in step.text for step in finding.proof) == has_clue


@pytest.mark.parametrize(
    ("clue", "cause"),
    [
        ("AppendEntries term=1 prev=1@1 [2@1] commit=0", "AppendEntries cuts the log"),
        ("InstallSnapshot term=1 last=1@1", "InstallSnapshot drops"),
    ],
)
def test_lost_entries_are_shown_with_the_request_that_may_have_removed_them(tmp_path, clue, cause):
    text = f"""
        a → b  AppendEntries term=1 prev=1@1 [2@1 3@1] commit=0
        b → a  append accepted, term=1
        a → b  {clue}
        a → b  AppendEntries term=1 prev=3@1 [] commit=0
        b → c  RequestVote term=2 last=2@1
    """
    finding = first_finding(text, tmp_path, broken=False)
    assert [step.text for step in finding.proof[2:-1]] == [clue]
    assert finding.causes[0].startswith(cause)


@pytest.mark.parametrize(
    ("has_clue", "cause"), [(True, "a follower commits up to"), (False, "the handler waits")]
)
def test_a_wrong_answer_is_shown_with_a_commit_index_beyond_the_matched_entries(tmp_path, has_clue, cause):
    text = """
        p0     invoke write 7
        a → b  AppendEntries term=1 prev=1@1 [2@1:write=7] commit=0
        c → b  RequestVote term=2 last=1@1
        b → c  vote granted, term=2
        c → b  AppendEntries term=2 prev=1@1 [2@2] commit=0
        b → c  append accepted, term=2
        c → b  AppendEntries term=2 prev=2@2 [] commit=2
      + c → a  AppendEntries term=2 prev=1@1 [] commit=2
      - c → a  AppendEntries term=2 prev=1@1 [2@2] commit=2
        p0     ok write 7
    """
    story = Story(text, broken=has_clue, operation=Dialect().operation)
    _, findings = findings_of(stored(story, tmp_path))
    assert findings[0].causes[0].startswith(cause)


def test_the_table_and_progress_count_the_same_changes_of_leader(forgotten_vote):
    history = replace(forgotten_vote.history, facts=forgotten_vote.history.facts | {"has_leaders": True})
    assert len(progress(history).evidence["leaders"]) - 1 == leader_changes(history) == 2


@pytest.mark.parametrize(("catches_up", "last_distance"), [(True, 0), (False, 2)])
def test_the_report_draws_how_far_each_follower_is_behind(tmp_path, catches_up, last_distance):
    text = """
        a → b  AppendEntries term=1 prev=1@1 [2@1 3@1] commit=1
        b → a  append accepted, term=1
        a → c  AppendEntries term=1 prev=1@1 [2@1 3@1] commit=3
      - c → a  append accepted, term=1
    """
    page = render(stored(Story(text, broken=not catches_up), tmp_path))
    assert "b: up to 0, finally 0" in page
    assert f"c: up to 2, finally {last_distance}" in page


def test_without_messages_the_statuses_show_the_distances():
    polls = [(1, "a", 5), (1, "b", 5), (2, "a", 9), (3, "a", 9), (3, "b", 0), (4, "b", 9)]
    statuses = [{"time_ns": time_ns, "node": node, "commit_index": index} for time_ns, node, index in polls]
    distances = distances_of(History(observations=statuses, facts={"nodes": ["a", "b"]}), 1)
    assert [row for _, row in distances.samples] == [[0, 0], [0, 4], [0, 4], [0, 0]]


TWO_VOTES = """
    a → b  RequestVote term=2 last=1@1
    b → a  vote granted, term=2
    c → b  RequestVote term=2 last=1@1
    b → c  vote granted, term=2
"""
TWO_RULES = f"{TWO_VOTES}\n b → a  RequestVote term=3 last=0@0"
EARLY_ANSWER = """
    p0     invoke write 7
    a → b  AppendEntries term=1 prev=1@1 [2@1:write=7] commit=1
    p0     ok write 7
"""
STALE_READ = """
    p0     invoke write 7
    p0     ok write 7
    p0     invoke read null
    p0     ok read null
"""


def violations_in(story, path):
    _, findings = findings_of(stored(story, path))
    return violations_of(findings)


def test_a_rule_that_is_broken_later_in_a_run_is_listed_too(tmp_path):
    votes, entries = violations_in(Story(TWO_RULES), tmp_path)
    assert (votes.rule, votes.follows) == (LESSONS["two-votes"].title, "")
    assert (entries.rule, entries.follows) == (LESSONS["log-lost"].title, votes.rule)


def test_many_anomalies_of_one_kind_hide_no_other_kind():
    lost = "".join(f"b → a  RequestVote term={term} last=0@0\n" for term in range(10, 40))
    fallen = """
        b → c  RequestVote term=50 last=1@1
        c → b  vote granted, term=50
        a → c  AppendEntries term=1 prev=1@1 [] commit=1
        c → a  append accepted, term=1
    """
    verdict = Story(lost + fallen).verdicts()["monotone"]
    assert {anomaly.kind for anomaly in verdict.anomalies} == {"log-lost", "term-fell"}


@pytest.mark.parametrize(
    ("answers", "kind"), [(EARLY_ANSWER, "answered-before-commit"), (STALE_READ, "stale-read")]
)
@pytest.mark.parametrize("is_after_vote", [True, False])
def test_what_clients_saw_is_attached_only_to_a_violation_before_it(tmp_path, answers, kind, is_after_vote):
    text = TWO_VOTES + answers if is_after_vote else answers + TWO_VOTES
    story = Story(text, operation=Dialect().operation if answers is EARLY_ANSWER else None)
    violations = {violation.rule: violation for violation in violations_in(story, tmp_path)}
    assert (kind in violations[LESSONS["two-votes"].title].clients_saw) == is_after_vote
    assert (LESSONS[kind].title in violations) != is_after_vote


def test_a_stale_read_is_shown_with_the_term_that_its_node_had_missed(tmp_path):
    later_term = """
        c → b  RequestVote term=2 last=1@1
        b → c  vote granted, term=2
        c → b  AppendEntries term=2 prev=1@1 [] commit=1
    """
    finding = first_finding(later_term + STALE_READ, tmp_path, broken=False)
    assert [step.nodes for step in finding.proof] == [("a", "b"), ("c", "b"), ("a",), ("a",)]
    assert finding.causes[0].startswith("a node answers from its own state")


@pytest.mark.parametrize(
    ("has_snapshot", "cause"), [(True, "a snapshot lacks"), (False, "applying an entry")]
)
def test_differing_replicas_are_shown_with_messages_and_causes(has_snapshot, cause):
    wire = Story("+ a → c  InstallSnapshot term=1 last=1@1", broken=has_snapshot).record()
    history = compared([sample("a", 5, 111), sample("b", 5, 111), sample("c", 5, 222)])
    history = replace(
        history, facts=history.facts | {"system": "store.py"}, raft=Recording(lambda: wire.lines(object))
    )
    (finding,) = find(measure(history, 0), [replicas(history)])
    texts = [step.text for step in finding.proof]
    assert "state of index 5: 222" in texts
    assert any(text.startswith("InstallSnapshot" if has_snapshot else "AppendEntries") for text in texts)
    assert finding.causes[0].startswith(cause)


@pytest.mark.parametrize("is_fixed", [True, False])
def test_members_that_are_not_fixed_leave_a_question_with_its_line(tmp_path, is_fixed):
    remedies = [it.remedy for it in undecided_in(stored(Story(fixed_members=is_fixed), tmp_path))]
    assert any("fixed_members=True" in remedy for remedy in remedies) != is_fixed
