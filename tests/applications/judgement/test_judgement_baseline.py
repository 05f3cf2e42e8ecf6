"""The baseline: its file, its exit codes, and that no word changes them."""

import random
import re
import string
import tomllib
from dataclasses import replace

import pytest

from crosswind import Rules, Validity
from crosswind.applications.judgement.search.accepting import close_baseline, open_baseline
from crosswind.applications.report.judgement_text import summary
from crosswind.applications.report.page import write_report
from crosswind.applications.results.judgement import CaseResult, Judgement, verdict
from crosswind.applications.results.result import FAULTS, Outcome, Trial
from crosswind.harness.errors import PlanError
from tests.applications.judgement import test_judgement_groups as rows
from tests.applications.judgement.test_judgement_groups import (
    AUDIT,
    CHARGE,
    ORDER,
    call,
    changed,
    new,
    ok,
    race,
)
from tests.applications.judgement.written import Written


@pytest.fixture
def file(tmp_path):
    return tmp_path / "baseline.toml"


def found(*end, name="order", once=(ORDER, AUDIT)):
    return Written(once, once * 2, (ok(), ok()), end).under_fault(ok(), name=name)


def explored(*findings, outcome=Outcome.FAIL, untried=0, **options):
    rules = Rules(**options)
    result = Judgement("", "app.toml", False, "", 1, False, finished=True)
    result.cases.append(CaseResult("order", ["order"], trials=1, validity=Validity.YES))
    result.account.tried(FAULTS, "close")
    if untried:
        result.account.add(FAULTS, "crash", untried)
    open_baseline(result, rules)
    for at, it in enumerate(findings):
        result.add(Trial(None, outcome, case=str(at), finding=it), "", rules.known)
    close_baseline(result, rules)
    return result


def test_a_difference_to_review_is_never_a_pass_and_fails_with_a_baseline(file):
    logged = found(ORDER, AUDIT, AUDIT)
    result = explored(logged)
    assert (result.exit_code, verdict(result)[0]) == (0, "REVIEW")
    assert "PASS" not in summary(result)
    assert "explore app.toml --baseline crosswind-baseline.toml --accept" in summary(result, names_flags=True)
    assert explored(logged, baseline=file).exit_code == 1
    assert not file.exists()
    assert [explored(logged, outcome=Outcome.FLAKY, baseline=it).exit_code for it in (None, file)] == [0, 2]
    assert explored(logged, baseline=file, accept=True).exit_code == 0
    result = explored(logged, baseline=file)
    assert verdict(result)[0] == "PASS"
    assert "audit_log:doubled" in write_report(result, file.parent).with_name("exploration.json").read_text()


def test_an_entry_accepts_only_its_kind_and_a_harmless_one_holds_for_all_requests(file):
    explored(found(ORDER, AUDIT, AUDIT), found(ORDER, ORDER, AUDIT), baseline=file, accept=True)
    assert list(tomllib.loads(file.read_text())) == ["audit_log:doubled", "orders:doubled"]
    assert explored(found(ORDER, AUDIT, AUDIT, name="other"), baseline=file).exit_code == 0
    for it in (found(ORDER), found(ORDER, ORDER, AUDIT, name="other"), found(ORDER, ORDER, AUDIT, CHARGE)):
        result = explored(found(ORDER, ORDER, AUDIT), it, baseline=file)
        assert [trial.case for trial in result.failures] == ["1"]
        assert result.exit_code == 1


def test_an_entry_accepts_only_its_columns_and_holds_no_values(file):
    def job(**more):
        row = {"attempts": 1, "total": 5, "set": {"ann": True}}
        return found(new("jobs", **row | more), once=(new("jobs", **row),))

    explored(job(attempts=777), job(set={"bob": True}), baseline=file, accept=True)
    assert not re.search("777|ann|bob", file.read_text())
    assert explored(job(attempts=3, set={"eve": True}), baseline=file).exit_code == 0
    assert explored(job(attempts=3, total=6), baseline=file).exit_code == 1


def test_accept_keeps_reasons_and_only_a_complete_search_reports_unmet_entries(file):
    file.write_text('["old:missing"]\nreason = """a "b"\n\\\\ 🙂"""\n')
    result = explored(found(ORDER), baseline=file, accept=True)
    assert tomllib.loads(file.read_text())["old:missing"]["reason"] == 'a "b"\n\\ 🙂'
    assert result.unmet == ["old:missing"]
    assert "old:missing" in summary(result)
    assert not explored(baseline=file, untried=1).unmet


@pytest.mark.parametrize("end", [[ORDER], [ORDER, AUDIT, AUDIT], [ORDER, AUDIT, new("kv:secret:hunter2")]])
def test_a_printed_name_works_in_known_and_in_the_baseline(end, file):
    finding = found(*end, name="POST /new-password")
    [name] = re.findall("Name: +(.*)", summary(explored(finding)))
    assert explored(finding, baseline=file, known=[name]).exit_code == 0
    assert "hunter2" not in name
    file.write_text(f'["{name}"]')
    assert explored(finding, baseline=file).exit_code == 0


@pytest.mark.parametrize("text", ["[", "a = 1", "[roles]", '["a:b"]\nonly = "x"', '["a:b"]\nonyl = []'])
def test_a_wrong_file_is_refused_and_left_alone(text, file):
    file.write_text(text)
    with pytest.raises(PlanError, match="cannot read the baseline"):
        explored(baseline=file, accept=True)
    assert file.read_text() == text


def test_a_finding_leads_with_what_the_baseline_lacks(file):
    file.write_text('["orders:doubled"]')
    [finding] = explored(found(ORDER, ORDER), baseline=file).new_findings
    assert "audit_log" in finding.name
    assert finding.sentence.startswith("`audit_log` lacks a row")


def test_accept_needs_a_file():
    with pytest.raises(PlanError, match="--baseline"):
        explored(accept=True)


# Each group is a change of a run without faults, or None, and what a trial may have in its place.
CHANGES = [
    *(
        [it]
        for it in (ORDER, AUDIT, CHARGE, rows.SESSION, rows.USED, rows.LIMIT, rows.deleted("login_tokens"))
    ),
    [rows.TRIED, new("jobs", attempts=2, status="done"), new("jobs", attempts=1, status="failed")],
    [new("flips", old_status="up", new_status="down"), new("flips", old_status="down", new_status="down")],
    [changed("profiles", "token", "a", "b"), changed("profiles", "token", "a", "")],
    [rows.DEBIT, rows.CREDIT],
    [None, call("POST /refunds"), new("errors")],
]
REPLIES = [ok("stored"), ok("failed"), ok("duplicate"), ok("pending", "202"), rows.CONFLICT, rows.BROKEN]


def drawn_trial(draw, rename):
    """Judge a random trial, with a fault or in a race, in which `rename` has replaced every word."""

    def row(values):
        return values and {
            name if name == "headers" else rename(name): rename(it) if isinstance(it, str) else it
            for name, it in values.items()
        }

    def state(changes):
        return [
            replace(it, table=rename(it.table), key=rename(it.key), old=row(it.old), new=row(it.new))
            for it in filter(None, changes)
        ]

    groups = draw.sample(CHANGES, 3)
    once = state(group[0] for group in groups)
    twice = once + [it for it in once if not it.old and draw.random() < 0.6]
    end = [it for group in groups for it in state(draw.choices(group, k=draw.choice([0, 1, 1, 1, 2])))]
    first, second, a, b = (
        replace(it, text=rename(it.text)) for it in (REPLIES[0], *draw.choices(REPLIES, k=3))
    )
    if draw.random() < 0.5:
        return race(once, twice, (first, second), [draw.choice([first, a]), b], end, rename("remove"))
    return Written(once, twice, (first, second), end).under_fault(a, name=rename("remove"))


@pytest.mark.slow
def test_other_words_change_only_the_group_of_a_difference(file):
    regrouped = 0
    for seed in range(200):
        letters = "".join(random.Random(seed).sample(string.ascii_lowercase, 26))
        words = {}

        def rename(text, letters=letters, words=words):
            for it in re.findall("[a-z]+", text):
                words["q" + it.translate(str.maketrans(string.ascii_lowercase, letters))] = it
            return translated(text, {old: word for word, old in words.items()})

        plain, renamed = (drawn_trial(random.Random(seed), it) for it in (str, rename))
        assert parts(plain, {}) == parts(renamed, words), seed
        assert (
            explored(plain, baseline=file).exit_code
            == explored(renamed, baseline=file).exit_code
            == bool(plain)
        )
        regrouped += bool(plain) and bool(plain.guess) != bool(renamed.guess)
    assert regrouped > 10


def translated(text, words):
    return re.sub("[a-z]+", lambda it: words.get(it[0], it[0]), text)


def parts(finding, words):
    texts = [(part.name, part.kind, *part.columns) for part in finding.parts] if finding else []
    return {frozenset(translated(it, words) for it in part) for part in texts}
