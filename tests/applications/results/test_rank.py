"""The rank of findings, their order on the screen, and --fail-on."""

import re
import shlex
import subprocess
from dataclasses import replace
from types import SimpleNamespace

import pytest

from crosswind.applications.judgement.actions import Action, Case
from crosswind.applications.judgement.api import _trials_to_locate
from crosswind.applications.judgement.search.case_facts import note_case
from crosswind.applications.report.for_ci import for_ci
from crosswind.applications.report.judgement_text import full_summary
from crosswind.applications.report.screen import screen
from crosswind.applications.report.wrapping import wrapped
from crosswind.applications.results.finding import Evidence, Finding, Guess, Part, Rule
from crosswind.applications.results.judgement import verdict
from crosswind.applications.results.rank import Rank
from crosswind.applications.results.result import BLIND_SPOTS, Message, Outcome
from crosswind.harness.errors import PlanError
from crosswind.reports.account import Effect
from tests.applications.judgement.test_judgement_baseline import explored
from tests.applications.judgement.written import SETTINGS

UPDATE = "UPDATE tickets SET status = ?"


def finding_in(table, effect="doubled", rule=Rule.SERIAL, case="close", guess=None, **evidence):
    details = {"store": "postgres", "only_new_rows": effect == "doubled", "only_whole_rows": True} | evidence
    finding = Finding(rule, case, f"{case} is wrong", [table])
    part = Part(finding.name, f"{table}:{effect}", f"`{table}` is {effect}", guess=guess)
    finding.parts = [replace(part, evidence=Evidence(table, effect=effect, **details))]
    return finding


def lost_data():
    return finding_in("accounts", "missing")


def half_done():
    return finding_in("comments", "missing", Rule.ATOMIC, after_failure=True)


def error_reply():
    return Finding(Rule.SERIAL, "tag+tag", "one answered 500", ["error"])


def worked_twice():
    finding = Finding(Rule.SERIAL, "redeem+redeem", "both answered 200", ["replies"])
    finding.parts = [Part(finding.name, "replies:both-won", "no serial order gives the replies")]
    return finding


def run_alone(result, name, *statements):
    """Tell a result what an action sends without faults. It changes `tickets` and `notes`."""
    messages = [
        Message(0, "api", "db", "request", "", 0, "postgres", False, None, statement=it) for it in statements
    ]
    note_case(result, Case((Action(name, print),)), messages, [])
    result.table_use.note_work(name, ["tickets", "notes"])


def rank_of(finding, statements=(), **other_actions):
    result = explored(finding)
    run_alone(result, "close", *statements)
    for name, other_statements in other_actions.items():
        run_alone(result, name, *other_statements)
    return result.ranking(finding).rank


@pytest.mark.parametrize(
    ("finding", "rank"),
    [
        (lost_data(), Rank.HIGH),
        (worked_twice(), Rank.HIGH),
        (finding_in("bank:calls", rule=Rule.ATOMIC, store="stub", after_failure=True), Rank.HIGH),
        (half_done(), Rank.MEDIUM),
        (finding_in("orders", "extra", Rule.REFUSED, after_failure=True), Rank.MEDIUM),
        (Finding(Rule.ALIVE, "api->db", "the application is gone", kind="gone"), Rank.MEDIUM),
        (error_reply(), Rank.LOW),
        (finding_in("error"), Rank.HIGH),
        (finding_in("sessions", guess=Guess("it looks like a session", is_by_name=True)), Rank.MEDIUM),
        (finding_in("keys", guess=Guess("only a time is renewed")), Rank.LOW),
    ],
)
def test_the_rank_follows_the_harm(finding, rank):
    assert rank_of(finding) is rank


ADD = "INSERT INTO notes VALUES (?)"
READ = "SELECT * FROM tickets JOIN notes ON ticket = id"


@pytest.mark.parametrize(
    ("evidence", "statements", "others", "rank"),
    [
        pytest.param({}, [UPDATE, ADD], {}, Rank.MEDIUM, id="nobody reads it"),
        pytest.param({}, [UPDATE, ADD], {"a": [ADD], "b": [ADD]}, Rank.LOW, id="and all add to it"),
        pytest.param({"is_named_like_history": True}, [UPDATE, ADD], {}, Rank.LOW, id="and it has the name"),
        pytest.param({}, [UPDATE, ADD], {"a": [READ]}, Rank.HIGH, id="another request reads it"),
        pytest.param({}, [UPDATE, ADD], {"a": ["DELETE FROM notes"]}, Rank.HIGH, id="rows are deleted too"),
        pytest.param(
            {}, [READ, UPDATE, ADD], {"a": [ADD], "b": [ADD]}, Rank.HIGH, id="it decides the request"
        ),
        pytest.param({}, [ADD], {}, Rank.HIGH, id="it is the only work"),
        pytest.param({"has_amount": True}, [UPDATE, ADD], {}, Rank.HIGH, id="it has an amount"),
        pytest.param(
            {"is_named_like_history": True},
            [UPDATE, ADD],
            {"a": [READ, "UPDATE notes SET n = ?"]},
            Rank.HIGH,
            id="it has only the name",
        ),
    ],
)
def test_a_doubled_row_is_history_only_with_evidence(evidence, statements, others, rank):
    assert rank_of(finding_in("notes", **evidence), statements, **others) is rank


def test_a_lost_row_of_history_is_not_of_low_rank():
    finding = finding_in("notes", "missing", is_named_like_history=True)
    assert rank_of(finding, [UPDATE, ADD]) is Rank.MEDIUM


def test_a_difference_that_fails_nothing_does_not_raise_the_rank_of_another(tmp_path):
    finding = error_reply()
    finding.parts += finding_in("sessions", guess=Guess("it looks like a session", is_by_name=True)).parts
    assert explored(finding).ranking(finding).rank is Rank.LOW
    assert explored(finding, baseline=tmp_path / "empty.toml").ranking(finding).rank is Rank.MEDIUM


def test_a_later_trial_without_an_error_raises_the_rank():
    result = explored(finding_in("orders", after_failure=True), finding_in("orders"))
    [finding] = result.findings
    assert result.ranking(finding).rank is Rank.HIGH


def test_the_trial_with_the_worst_harm_stands_for_its_finding():
    extra_order = finding_in("orders", "extra", Rule.ATOMIC, after_failure=True)
    double_charge = finding_in("orders", "extra", Rule.ATOMIC, after_failure=True)
    double_charge.parts += finding_in("bank:calls", rule=Rule.ATOMIC, store="stub", after_failure=True).parts
    double_charge.sentence = "it charged twice"
    result = explored(extra_order, double_charge, extra_order)
    [finding] = result.findings
    assert finding.name == extra_order.name
    assert finding.sentence == "it charged twice"
    assert result.first_trial(finding).finding is double_charge


def test_the_screen_has_the_worst_first_and_in_full():
    printed = screen(explored(error_reply(), half_done(), lost_data()))
    assert [line.partition(":")[0] for line in printed.splitlines()[1:4]] == [
        "1. high    wrong despite success",
        "2. medium  half done",
        "3. low     data is right",
    ]
    assert "Rank: high, because all replies were successes, but data is lost." in printed
    assert printed.count("Name: ") == 1


def test_a_history_that_many_requests_double_is_one_cause():
    names = ["close", "assign", "rename"]
    result = explored(*(finding_in("notes", case=name) for name in names))
    for name in names:
        run_alone(result, name, UPDATE, ADD)
    assert (
        "1. low     only history: `notes` is doubled, after a fault in close, assign, rename\n\n"
        in screen(result)
    )
    assert verdict(result) == ("FAIL", "3 findings with 1 cause in 3 trials")
    assert [finding.name for finding in for_ci(result).findings] == [f"serial:{name}:notes" for name in names]


@pytest.mark.parametrize(
    ("make_finding", "exit_codes"),
    [(lost_data, [1, 1, 1, 1]), (half_done, [1, 1, 1, 0]), (error_reply, [1, 1, 0, 0])],
)
def test_only_fail_on_lets_the_rank_change_the_exit_code(make_finding, exit_codes):
    results = [explored(make_finding(), fail_on=rank) for rank in (None, "low", "medium", "high")]
    assert [result.exit_code for result in results] == exit_codes


def test_a_finding_below_fail_on_is_printed_and_is_no_pass():
    result = explored(half_done(), fail_on="high")
    assert verdict(result) == ("REVIEW", "1 finding in 1 trial; 1 below --fail-on=high")
    assert "`comments` is missing" in screen(result)
    assert "comments" in full_summary(result)
    assert [finding.status for finding in for_ci(result).findings] == ["review"]


@pytest.mark.parametrize(("make_finding", "exit_code"), [(lost_data, 2), (error_reply, 0)])
def test_a_failure_that_did_not_come_back_counts_by_its_rank(make_finding, exit_code):
    assert explored(make_finding(), outcome=Outcome.FLAKY, fail_on="high").exit_code == exit_code


def test_only_what_the_baseline_lacks_is_ranked(tmp_path):
    baseline = tmp_path / "baseline.toml"
    explored(lost_data(), baseline=baseline, accept=True)
    both = lost_data()
    both.parts += error_reply().parts
    assert explored(both, baseline=baseline).exit_code == 1
    assert explored(both, baseline=baseline, fail_on="medium").exit_code == 0


def test_an_unknown_rank_is_refused():
    with pytest.raises(PlanError, match='expected "high", "medium" or "low"'):
        explored(fail_on="severe")


def noisy(*findings):
    result = explored(*findings)
    result.note(*(f"note {number} " + "word " * 40 for number in range(30)))
    result.masks = [f"table_{number}.id" for number in range(200)]
    for number in range(30):
        result.account.leave_out(BLIND_SPOTS, f"case {number}", f"reason {number}")
    return result


@pytest.mark.slow
@pytest.mark.parametrize("width", [60, 80, 120])
def test_many_notes_fit_one_screen_and_the_full_summary_has_them_all(width):
    result = noisy(error_reply(), half_done(), lost_data())
    lines = screen(result, width).splitlines()
    assert max(map(len, lines)) <= width
    assert len(lines) <= 24
    assert [text for text in (*result.notes, *result.masks) if text.strip() not in full_summary(result)] == []


def test_a_pass_says_how_long_it_watched_among_many_notes():
    result = noisy()
    result.note("watched for late work for 20 s (late_watch_s)")
    assert "watched for late work for 20 s" in screen(result)


def test_a_gap_that_prevents_a_pass_keeps_its_remedy():
    result = noisy(lost_data())
    gap = "queue may be a store" + ", and so on" * 20 + '; write `services.queue = "server"`'
    result.account.leave_out(BLIND_SPOTS, gap, gap, Effect.UNKNOWN)
    assert gap in screen(result)


def test_a_chinese_character_takes_two_columns():
    assert wrapped("name=一二三四 city=五六七八", 20) == ["name=一二三四", "  city=五六七八"]


@pytest.mark.slow
def test_a_wrapped_command_still_has_its_arguments():
    arguments = ["POST /orders/*+POST /orders/*/cancel", "--seed=1", "it's  long", "--", "sh", "e2e.sh"]
    lines = wrapped("    Repeat: " + shlex.join(["printf", "%s\\n", *arguments]), 50)
    command = "\n".join(lines).removeprefix("    Repeat: ")
    assert len(lines) > 2
    assert subprocess.check_output(["bash", "-c", command], text=True).splitlines() == arguments


def test_the_highest_finding_gets_its_line_first():
    to_review = finding_in("sessions", case="login", guess=Guess("it looks like a session", is_by_name=True))
    result = explored(to_review, error_reply(), half_done(), lost_data())
    shared = SimpleNamespace(result=result, application=SimpleNamespace(settings=SETTINGS))
    tables = [trial.finding.tables for trial in _trials_to_locate(shared)]
    assert tables == [["accounts"], ["comments"], ["error"], ["sessions"]]


@pytest.mark.parametrize("width", [80, 120, None])
def test_an_entry_of_the_list_fits_two_lines_and_the_screen_still_has_all_differences(width):
    tables = [f"table_{number}" for number in range(30)]
    finding = finding_in("accounts", "missing", case="pay")
    for table in tables:
        finding.parts += finding_in(table, "missing", case="pay").parts
    printed = screen(explored(finding), width)

    entry = printed.strip().partition("\n\n")[0]
    assert len(entry.splitlines() if width else wrapped(entry, 160)) <= 2
    assert re.fullmatch(r"1\. high .*`accounts` is missing, after a fault in pay", " ".join(entry.split()))
    assert [table for table in tables if f"`{table}`" not in printed] == []
