"""What the documents list is what there is."""

from __future__ import annotations

import ast
import inspect
import re
import tomllib
from pathlib import Path
from textwrap import dedent

import pytest

import crosswind
from crosswind.checkers import CHECKERS
from crosswind.harness.adapters.system import subject
from crosswind.harness.cli import COMMANDS
from crosswind.harness.plugin.options import OPTIONS
from crosswind.nemesis import NEMESES
from crosswind.reports.stored.record import load
from crosswind.system import SYSTEMS
from crosswind.system.orchestrator.mutants import MUTANTS
from crosswind.workloads import WORKLOADS
from scripts.pages import FOUND, PAGES, judged

ROOT = Path(__file__).parent.parent
RUNS = (ROOT / "docs/reference/runs.md").read_text(encoding="utf-8")
FAULTS = (ROOT / "docs/reference/faults.md").read_text(encoding="utf-8")


def rows(page: str, heading: str) -> list[list[str]]:
    """Return the cells of the table under a heading."""
    section = page.split(f"# {heading}\n")[1].split("\n## ", maxsplit=1)[0]
    return [re.split(r" *\| *", line)[1:-1] for line in section.splitlines() if line.startswith("| `")]


def test_every_fault_and_checker_has_a_row() -> None:
    checkers = rows(RUNS, "Checkers") + rows(
        (ROOT / "docs/orchestrator/orchestrator.md").read_text("utf-8"), "Checkers"
    )
    assert sorted(row[0] for row in checkers) == sorted(f"`{name}`" for name in CHECKERS)
    listed = [row[0] for row in rows(FAULTS, "All faults")] + ["`none`", "`swarm`"]
    assert sorted(listed) == sorted(f"`{name}`" for name in NEMESES)


def test_the_systems_that_are_described_are_listed() -> None:
    page = (ROOT / "docs/reference/systems.md").read_text(encoding="utf-8")
    listed = rows(page, "Included systems")
    assert [row[0] for row in listed] == [f"`{name}`" for name in SYSTEMS]
    assert all(
        workload in row[2]
        for name, row in zip(SYSTEMS, listed, strict=True)
        for workload in subject(name).workloads
    )


@pytest.mark.slow
@pytest.mark.parametrize("name", PAGES)
def test_generated_pages_say_what_is_true_today(name: str) -> None:
    assert (ROOT / "docs" / name).read_text(encoding="utf-8") == PAGES[name](), "run python scripts/pages.py"


def test_every_flag_is_explained() -> None:
    for option in OPTIONS:
        assert re.search(f"`--{option.name}[ `]", RUNS), option.name


def anchors(page):
    text = page.read_text(encoding="utf-8")
    headings = re.findall(r"^#+ (.*)", text, re.MULTILINE)
    of_rows = set(re.findall(r'<a id="(.*?)">', text))
    return of_rows | {re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in headings}


def test_each_redirect_leads_to_a_section_that_exists():
    moves = tomllib.loads((ROOT / "docs/redirects.toml").read_text(encoding="utf-8"))
    for old_page, new_location in moves.items():
        new_page, _, section = new_location.partition("#")
        assert not (ROOT / "docs" / old_page).exists()
        assert not section or section in anchors(ROOT / "docs" / new_page), new_location


@pytest.mark.slow
@pytest.mark.parametrize(
    "name",
    sorted(run.parent.name for run in FOUND.glob("*/run.json") if f"found/{run.parent.name}.md" not in PAGES),
)
def test_a_saved_run_without_a_page_still_fails_and_has_a_row(name):
    run = load(FOUND / name)
    judged(run)  # It raises if the checkers find nothing wrong.
    [row] = re.findall(rf'^\| <a id="{name}">.*', (FOUND / "found.md").read_text("utf-8"), re.MULTILINE)
    assert f"`{run.meta['command']}`" in row


@pytest.mark.slow
def test_links_lead_somewhere_and_every_page_has_one():
    of_benchmarks = set(ROOT.glob("benchmarks/**/*.md")) - {ROOT / "benchmarks/baseline_template.md"}
    pages = set(ROOT.glob("docs/**/*.md")) | of_benchmarks
    linked = set()
    broken = []
    for page in (*ROOT.glob("*.md"), *pages):
        for file, anchor in re.findall(r"\]\((?!http)([^)#]*)#?([^)]*)\)", page.read_text(encoding="utf-8")):
            target = (page.parent / file).resolve() if file else page
            linked.add(target)
            if not target.exists() or (anchor and anchor not in anchors(target)):
                broken.append(f"{page.name}: {file}#{anchor}")
    assert not broken
    assert not pages - linked


def test_the_tests_that_show_the_requirements_exist():
    page = (ROOT / "docs/orchestrator/requirements.md").read_text(encoding="utf-8")
    named = re.findall(r"`(tests/[\w/]+\.py)(?: -k (\w+))?`", page)
    assert named
    for file, keyword in named:
        assert re.search(rf"^def test_\w*{keyword}", (ROOT / file).read_text("utf-8"), re.MULTILINE), keyword


def test_the_reference_has_every_command_and_public_name():
    page = (ROOT / "docs/reference/reference.md").read_text(encoding="utf-8")
    names = [f"`crosswind {command.name}" for command in COMMANDS] + [
        f"`{name}" for name in crosswind.__all__
    ]
    assert [name for name in names if name not in page] == []


def test_the_track_record_is_of_the_bugs_there_are() -> None:
    page = (ROOT / "docs" / "benchmarks" / "track-record.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\| ([A-Z]\d\d) \| (.*?) \|", page, re.MULTILINE)
    assert rows == [(mutant.id, mutant.summary) for mutant in MUTANTS.values()]


def test_every_workload_is_listed_with_its_methods() -> None:
    page = (
        (ROOT / "docs/reference/workloads.md")
        .read_text(encoding="utf-8")
        .partition("## The client's methods")[2]
    )
    for name, workload in WORKLOADS.items():
        if not workload.needs:  # else only the orchestrator has it
            (row,) = re.findall(rf"^\| `{name}` \| (.*) \|$", page, re.MULTILINE)
            for method in workload.methods | workload.optional:
                assert f"`{method}(" in row, (name, method)


@pytest.mark.parametrize("name", crosswind.__all__)
def test_each_exported_name_has_an_example(name):
    example = re.search(r"\n\n((?: {4}.*\n*)+)", inspect.getdoc(getattr(crosswind, name)))
    assert example
    assert ast.parse(dedent(example[1])).body


@pytest.mark.parametrize("name", ["vacuous", "unknown"])
def test_troubleshooting_quotes_messages_that_exist(name):
    files = [*ROOT.glob("checkers/runs/*.py"), *ROOT.glob("harness/judging/*.py")]
    source = "".join(file.read_text(encoding="utf-8") for file in files)
    page = (ROOT / f"docs/troubleshooting/{name}.md").read_text(encoding="utf-8")
    quotes = re.findall(r"^\| `(.*?)`", page, re.MULTILINE)
    assert quotes
    for quote in quotes:
        assert re.search(re.escape(quote).replace("…", ".*"), source), quote
