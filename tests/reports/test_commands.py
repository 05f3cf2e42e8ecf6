"""The commands that make pages and pictures: judge --html, report and plot."""

from __future__ import annotations

from pathlib import Path

import pytest

from crosswind.harness.cli import main
from crosswind.reports.page.index import list_runs
from tests.reports.page.test_html import Page
from tests.reports.synthetic import build

pytestmark = pytest.mark.slow

HISTORIES = Path(__file__).parent.parent / "histories"


def test_any_history_gets_a_report(tmp_path: Path) -> None:
    """One without times or nodes: a cycle of transactions as a graph, and no empty sections."""
    page = tmp_path / "report.html"
    file = HISTORIES / "list-append-invalid.edn"
    assert main(["judge", str(file), "--model=list-append", f"--html={page}"]) == 1
    said = Page(page.read_text(encoding="utf-8"))
    assert "Broken rule: Transactions are strict-serializable" in said.sections[""]
    assert (said.count("transaction"), said.count("edge")) == (2, 2)
    assert list(said.sections) == ["", "what-happened", "operations", "checkers", "files"]


@pytest.mark.parametrize("file", sorted(HISTORIES.glob("*-invalid.edn")), ids=lambda file: file.stem)
def test_a_history_of_any_model_gets_a_report_that_names_its_operations(file: Path, tmp_path: Path) -> None:
    page = tmp_path / "report.html"
    model = file.stem.removesuffix("-invalid")
    assert main(["judge", str(file), f"--model={model}", f"--html={page}"]) == 1
    banner = Page(page.read_text(encoding="utf-8")).sections[""]
    assert "Broken rule: " in banner
    assert "|#" in banner


def test_the_report_of_the_newest_run_and_the_list_of_all(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["report", "--no-browser"]) == 64
    build(tmp_path / "reports" / "runs", "crashed")
    newest = build(tmp_path / "reports" / "runs", "two-leaders", how_many=50).path
    assert main(["report", "--no-browser"]) == 0
    assert main(["report", "--no-browser", "--all"]) == 0
    assert capsys.readouterr().out.split() == [
        f"reports/runs/{newest.name}/report.html",
        "reports/runs/index.html",
    ]
    runs = {run.link: run.validity and run.validity.value for run in list_runs(newest.parent)}
    assert runs == {f"{newest.name}/report.html": "no", "": None}


def test_plots(tmp_path: Path) -> None:
    run = build(tmp_path, how_many=200).path
    assert main(["plot", str(run), f"--into={tmp_path}", "--format=svg"]) == 0
    assert {file.stem for file in tmp_path.glob("*.svg")} == {"latency", "throughput", "terms"}
