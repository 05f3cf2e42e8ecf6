"""Each difference that fails a search, or that enters a baseline, is in each output."""

import re
from dataclasses import replace
from pathlib import Path
from urllib.parse import unquote

import pytest

from crosswind.applications.explore.running.attempt import Attempt
from crosswind.applications.explore.search.confirm import confirm
from crosswind.applications.report import text
from crosswind.applications.report.finding_text import entry_lines
from crosswind.applications.report.for_ci import for_ci
from crosswind.applications.report.judgement_text import summary
from crosswind.applications.report.page import write_report
from crosswind.applications.report.screen import screen
from crosswind.applications.results.result import Exploration, Outcome, Point, Trial
from crosswind.reports.ci import Listed, as_annotations, as_json, as_junit, step_summary
from tests.applications.explore.lines.test_ci import RESULT
from tests.applications.explore.lines.test_explaining import INSERT, causes_of, trial_of
from tests.applications.judgement.test_judgement_baseline import explored, found
from tests.applications.judgement.test_judgement_groups import ORDER, new

PAYMENT = new("payments", amount=40)
DOUBLE_PAYMENT = "`payments` has the row twice"


def double_order():
    return found(ORDER, ORDER, PAYMENT, once=(ORDER, PAYMENT))


def double_order_and_payment():
    return found(ORDER, ORDER, PAYMENT, PAYMENT, once=(ORDER, PAYMENT))


def output_of(result, name, folder):
    if name == "terminal":
        return summary(result)
    if name == "screen":
        return screen(result)
    if name == "page":
        return re.sub("</?code>", "`", write_report(result, folder).read_text())
    if name == "annotations":
        return unquote("\n".join(as_annotations(for_ci(result), folder)))
    formats = {"json": as_json, "junit": as_junit, "summary": step_summary}
    return str(formats[name](for_ci(result)))


@pytest.mark.slow
@pytest.mark.parametrize("output", ["terminal", "screen", "page", "json", "junit", "summary", "annotations"])
def test_a_difference_of_a_later_trial_is_shown(output, tmp_path):
    result = explored(double_order(), double_order_and_payment())
    assert [finding.name for finding in result.findings] == [double_order().name]
    assert DOUBLE_PAYMENT in output_of(result, output, tmp_path)
    assert DOUBLE_PAYMENT not in output_of(explored(double_order()), output, tmp_path)


def test_a_difference_of_a_later_trial_has_its_row_and_its_trial():
    printed = summary(explored(double_order(), double_order_and_payment()))
    assert re.search(rf"{DOUBLE_PAYMENT}\n +found +insert amount=40.*\n +expected .*\n +trial +1:", printed)


@pytest.mark.slow
@pytest.mark.parametrize("output", ["terminal", "screen", "page", "json", "junit", "summary"])
@pytest.mark.parametrize("how", ["accept", "known"])
def test_a_difference_that_is_accepted_is_shown(how, output, tmp_path):
    options = {"known": [double_order().name]}
    if how == "accept":
        options = {"baseline": tmp_path / "baseline.toml", "accept": True}
    result = explored(double_order(), double_order_and_payment(), **options)
    assert result.exit_code == 0
    assert DOUBLE_PAYMENT in output_of(result, output, tmp_path)


@pytest.mark.parametrize("format_result", [summary, screen])
def test_a_new_entry_of_the_baseline_is_printed_with_its_row(format_result, tmp_path):
    result = explored(double_order(), double_order_and_payment(), baseline=tmp_path / "a.toml", accept=True)
    assert "amount=40" in format_result(result).partition("Added to the baseline:")[2]


@pytest.mark.parametrize("outcome", [Outcome.FAIL, Outcome.FLAKY])
@pytest.mark.parametrize("format_result", [summary, screen])
def test_no_table_hides_behind_many_others(format_result, outcome):
    rows = [new(f"table_{letter}", amount=1) for letter in "abcdefghi"]
    printed = format_result(explored(found(*rows, *rows, once=tuple(rows)), outcome=outcome))
    assert [row.table for row in rows if f"`{row.table}` has the row twice" not in printed] == []


def test_a_finding_with_the_cause_of_another_shows_its_differences():
    trials = {case: trial_of("acknowledged", f"A {INSERT}!", f"A {INSERT}", case=case) for case in "ab"}
    trials["a"].finding.parts = double_order().parts
    trials["b"].finding.parts = double_order_and_payment().parts
    lines = entry_lines(causes_of(trials), lambda finding: trials[finding.subject])
    assert DOUBLE_PAYMENT in "\n".join(lines).partition("With the same cause:")[2]


def test_a_repetition_does_not_replace_the_first_failure_in_silence():
    first = Attempt(Trial(None, Outcome.FAIL, finding=double_order_and_payment()))
    again = Attempt(Trial(None, Outcome.FAIL, finding=double_order()))
    [note] = confirm(first, lambda: again, "again", explored()).trial.excused
    assert DOUBLE_PAYMENT in note


@pytest.mark.parametrize(
    ("first", "second", "is_shown"),
    [
        ("charged 0 times", "charged 2 times", True),
        ("paid 19.99", "paid 39.98", True),
        ("balance 10000000", "balance 20000000", True),
        ("k0001aaaabbbb is gone after 12 ms", "k0002ccccdddd is gone after 15 ms", False),
    ],
)
def test_an_assertion_with_another_amount_is_shown(first, second, is_shown):
    result = Exploration("system", "scenario", False, "", 1, False, finished=True)
    result.record(Trial(Point("close", "api", "db", "SET -> ok"), Outcome.FAIL, True, first))
    result.record(Trial(Point("crash", "api", "db", "SET -> ok"), Outcome.FAIL, True, second))
    assert (second in text.summary(result)) == is_shown


@pytest.mark.parametrize("causes", [10, 11, 25])
def test_the_annotations_that_github_keeps_name_each_cause(causes):
    findings = [
        Listed(f"{status}-{number}.", status, "", f"{status}-{number}.")
        for status in ("new", "review")
        for number in range(causes)
    ]
    annotations = list(as_annotations(replace(RESULT, findings=findings), Path.cwd()))
    assert [line.split()[0] for line in annotations] == ["::error"] * 10 + ["::warning"] * 10
    assert [finding.name for finding in findings if finding.name not in "".join(annotations)] == []


def test_a_long_annotation_has_its_differences_in_the_part_that_github_keeps():
    result = for_ci(explored(double_order(), double_order_and_payment()))
    [finding] = result.findings
    long_finding = replace(finding, text=["SELECT 1"] * 500 + list(finding.text))
    [annotation] = as_annotations(replace(result, findings=[long_finding]), Path.cwd())
    assert DOUBLE_PAYMENT in unquote(annotation)[:4096]
