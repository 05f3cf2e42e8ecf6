"""What the documents list is what there is."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from crosswind.checkers import CHECKERS
from crosswind.harness.plugin.options import OPTIONS
from crosswind.harness.system import subject
from crosswind.nemesis import NEMESES
from crosswind.system import SYSTEMS
from crosswind.system.orchestrator.mutants import MUTANTS
from scripts.pages import PAGES

ROOT = Path(__file__).parent.parent
README = (ROOT / "README.md").read_text(encoding="utf-8")
RUNS = (ROOT / "docs" / "runs.md").read_text(encoding="utf-8")
FAULTS = (ROOT / "docs" / "faults.md").read_text(encoding="utf-8")


def rows(page: str, heading: str) -> list[list[str]]:
    """Return the cells of the table under a heading."""
    section = page.split(f"# {heading}\n")[1].split("\n## ", maxsplit=1)[0]
    return [re.split(r" *\| *", line)[1:-1] for line in section.splitlines() if line.startswith("| `")]


def test_every_fault_and_checker_has_a_row() -> None:
    assert [row[0] for row in rows(RUNS, "Checkers")] == [f"`{name}`" for name in CHECKERS]
    assert [row[0] for row in rows(FAULTS, "Faults")] == [f"`{name}`" for name in NEMESES]


def test_the_systems_that_are_described_are_listed() -> None:
    page = (ROOT / "docs" / "systems.md").read_text(encoding="utf-8")
    listed = rows(page, "Systems that are described already")
    assert [row[0] for row in listed] == [f"`{name}`" for name in SYSTEMS]
    assert all(
        workload in row[2]
        for name, row in zip(SYSTEMS, listed, strict=True)
        for workload in subject(name).workloads
    )


@pytest.mark.parametrize("name", PAGES)
def test_generated_pages_say_what_is_true_today(name: str) -> None:
    assert (ROOT / "docs" / name).read_text(encoding="utf-8") == PAGES[name](), "run python scripts/pages.py"


def test_every_flag_is_explained() -> None:
    for option in OPTIONS:
        assert f"`--{option.name}`" in RUNS, option.name


def test_the_readme_shows_real_output() -> None:
    assert not re.search(r"@[A-Z]+@", README)


def test_links_lead_somewhere() -> None:
    for document in (*ROOT.glob("*.md"), *sorted((ROOT / "docs").glob("*.md"))):
        for target in re.findall(r"\]\(([^)#]+)\)", document.read_text(encoding="utf-8")):
            assert target.startswith("http") or (document.parent / target).exists(), (
                f"{document.name}: {target}"
            )


def test_the_track_record_is_of_the_bugs_there_are() -> None:
    page = (ROOT / "docs" / "track-record.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\| ([A-Z]\d\d) \| (.*?) \|", page, re.MULTILINE)
    assert rows == [(mutant.id, mutant.summary) for mutant in MUTANTS.values()]
