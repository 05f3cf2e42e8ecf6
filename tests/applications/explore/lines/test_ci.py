"""The outputs for CI, and `crosswind report` after a search."""

import json
import os
import re
from dataclasses import replace
from pathlib import Path
from urllib.parse import unquote
from xml.etree.ElementTree import fromstring

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.harness.cli import main
from crosswind.reports.ci import Listed, SearchResult, as_annotations, as_json, as_junit, step_summary
from crosswind.reports.statement import Frame
from tests.applications.appfile.test_command import run

ODD = "</pre><b> ]]> 100%0A, \0\n\n::error::x password=open-sesame"
NAME = "serial:POST /new-password:users"
FINDINGS = [
    Listed(
        NAME, "new", ODD, NAME, [ODD, "more"], places=[Frame("lib.py", 1), Frame("a,b.py", 7, is_own=True)]
    ),
    Listed("same cause", "new", "", NAME),
    Listed(ODD, "review", "", ODD),
    Listed("old", "known", "", "old"),
]
RESULT = SearchResult(ODD, Validity.NO, "FAIL", ODD, True, 1, 2.0, "", FINDINGS, [ODD])


def test_each_format_keeps_names_and_hides_secrets():
    commands = unquote("".join(as_annotations(RESULT, Path.cwd())))
    for text in (as_json(RESULT), as_junit(RESULT).decode(), step_summary(RESULT), commands):
        assert NAME in text
        assert "open-sesame" not in text
        assert "\0" not in text
    assert set(re.findall(r"</?(\w+)", step_summary(RESULT))) == {"h2", "h3", "p", "pre"}


def test_an_annotation_is_one_line_with_a_path_in_the_repository():
    error, warning = as_annotations(RESULT, Path.cwd().parent)
    _, head, message = error.split("::", 2)
    assert head == f"error file={Path.cwd().name}/a%2Cb.py,line=7,title={NAME.replace(':', '%3A')}"
    assert "100%250A" in message
    assert message.endswith("%0Amore")
    assert warning.startswith("::warning title=")
    assert warning.count("::") == 2
    assert "\n" not in error + warning


@pytest.mark.parametrize(
    ("changes", "counts"),
    [
        ({}, "5 2 0 2"),
        ({"findings": [], "validity": Validity.YES}, "1 0 0 0"),
        ({"findings": [], "validity": Validity.YES, "complete": False}, "1 0 0 1"),
        ({"findings": [], "validity": Validity.VACUOUS}, "1 0 1 0"),
        ({"findings": [], "validity": Validity.UNKNOWN}, "1 0 1 0"),
    ],
)
def test_junit_passes_only_a_complete_search(changes, counts):
    (suite,) = fromstring(as_junit(replace(RESULT, **changes)))
    assert list(map(suite.get, ("tests", "failures", "errors", "skipped"))) == counts.split()


def test_a_bad_path_is_refused_before_the_search(tmp_path, capsys):
    assert main(["hunt", "--system=redis", f"--junit-xml={tmp_path}"]) == 64
    assert "--junit-xml: cannot write" in capsys.readouterr().err


def test_report_opens_the_newest_of_any_kind(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)

    def opened(*words):
        assert main(["report", "--no-browser", *words]) == 0
        return Path(capsys.readouterr().out.strip()).parent

    for age, name in enumerate(["explorations/z/exploration.json", "runs/a/run.json", "hunts/b/hunt.jsonl"]):
        file = Path("reports", name)
        file.parent.mkdir(parents=True)
        for each in (file.name, "results.json", "report.html"):
            file.with_name(each).touch()
        os.utime(file, (age, age))
        assert opened() == file.parent
    assert (
        opened("reports/explorations") == opened("reports/explorations/z") == Path("reports/explorations/z")
    )


@pytest.mark.slow
def test_a_finding_arrives_in_a_github_job(tmp_path):
    assert main(["new", str(tmp_path / "app.toml")]) == 0
    job = "GITHUB_ACTIONS=true GITHUB_WORKSPACE=. GITHUB_STEP_SUMMARY=summary.md"
    flags = "--faults=lose-reply --junit-xml=out/junit.xml --format=json"
    code, output = run(f"{job} crosswind explore app.toml pay {flags} >result.json", tmp_path)
    assert code == 1, output
    result = json.loads((tmp_path / "result.json").read_text())
    name = "acknowledged:pay:provider:calls:doubled"
    assert [finding["name"] for finding in result["findings"]] == [name]
    assert all(name in (tmp_path / it).read_text() for it in ("summary.md", "out/junit.xml"))
    _, file, line = re.search(
        r"(?s)::stop-commands::(\w+).*\n::\1::\n::error file=(.*?),line=(\d+)", output
    ).groups()
    assert "urlopen(" in (tmp_path / file).read_text().splitlines()[int(line) - 1]
    page = Path(result["report"]).read_text()
    assert f"<code>{file}:{line} in" in page
    assert not re.search("<h2>.*`", page)
