"""A plugin that puts each test into one tier, and keeps processes out of the quick one.

`pytest --tier=NAME` runs a tier. `.ci/run` does that after it has installed what the tier needs.
"""

import os
import subprocess
from collections.abc import Collection, Generator
from functools import cache
from pathlib import Path

import pytest

TESTS = Path(__file__).parent
# A test without any of these marks is quick. pyproject.toml explains them.
SLOW_MARKS = ("slow", "systems", "browser", "docker", "wheel", "gate", "long")
# {area: its folders}. The first folder that holds a test counts. "." has only the files directly in tests/.
AREAS = {
    "orchestrator": (
        "clusters/orchestrator",
        "compose",
        "control_plane",
        "mapreduce",
        "raft",
        "scheduler",
        "simulation",
        "worker",
    ),
    "checkers": ("benchmarks", "checkers", "reports", "workloads"),
    "harness": (".", "clusters", "harness", "nemesis", "scripted"),
    "raft": ("systems/designs",),
    "systems": ("systems",),
    "applications": ("applications", "truth"),
}
# {mark: its tier, whatever the folder}. The first mark that a test has counts.
TIERS_BY_MARK = {"long": "long", "gate": "gate", "wheel": "wheel", "docker": "containers"}
TIERS = ("quick", *TIERS_BY_MARK.values(), *AREAS)
# Crosswind and its libraries ask these programs about the machine. They answer at once.
QUERIES = {"fc-list", "git", "ldconfig", "uname"}


def tier_of(path: Path, marks: Collection[str]) -> str | None:
    """Return the tier of a test with these marks; None if its folder is in no area."""
    if not any(mark in marks for mark in SLOW_MARKS):
        return "quick"
    return next((tier for mark, tier in TIERS_BY_MARK.items() if mark in marks), area_of(path))


@cache
def area_of(path: Path) -> str | None:
    folder = path.parent.relative_to(TESTS)
    if folder.is_relative_to("releases"):
        return "gate"  # Every change must keep the promises to earlier releases.
    for area, names in AREAS.items():
        for name in names:
            if folder == Path(name) or (name != "." and folder.is_relative_to(name)):
                return area
    return None


def _marks(item: pytest.Item) -> set[str]:
    return {mark.name for mark in item.iter_markers()}


def _is_ours(item: pytest.Item) -> bool:
    """Return whether an item is one of our tests, and no run such as those of `pytest -m nemesis`."""
    return isinstance(item, pytest.Function) and _is_test_file(item.path)


@cache
def _is_test_file(path: Path) -> bool:
    return path.is_relative_to(TESTS) and path.match("test_*.py")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("tier", None) not in (None, "quick"):
        config.option.markexpr = ""  # The default expression selects the quick tests.


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Save an area the time to import the tests of the others."""
    tier = config.getoption("tier", None)
    if tier in AREAS and _is_test_file(collection_path) and area_of(collection_path) != tier:
        return True
    return None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    tiers = {item: tier_of(item.path, _marks(item)) for item in items if _is_ours(item)}
    for item, tier in tiers.items():
        if tier is None:
            raise pytest.UsageError(
                f"no tier would run {item.nodeid}; add its folder to AREAS in tests/tiers.py"
            )

    if wanted := config.getoption("tier", None):
        config.hook.pytest_deselected(items=[item for item in items if tiers.get(item) != wanted])
        items[:] = [item for item in items if tiers.get(item) == wanted]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None]:
    return (yield from _without_processes(item))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    return (yield from _without_processes(item))


def _without_processes(item: pytest.Item) -> Generator[None]:
    """Fail a quick test that starts a process, as each real cluster does, even if the test swallows the error."""
    if not _is_ours(item) or not _marks(item).isdisjoint({*SLOW_MARKS, "smoke"}):
        return (yield)

    programs = []
    start = subprocess.Popen.__init__

    def refuse(program="a fork"):
        programs.append(program)
        raise PermissionError(f"a quick test may not start {program}")

    def start_only_queries(process, args, *others, **options):
        program = Path(str(args[0] if isinstance(args, list | tuple) else args)).name
        if program not in QUERIES:
            refuse(program)
        start(process, args, *others, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(subprocess.Popen, "__init__", start_only_queries)
        patch.setattr(os, "fork", refuse)
        try:
            return (yield)
        finally:
            if programs:
                message = f"this test starts a process ({programs[0]}), so it needs @pytest.mark.slow"
                raise pytest.fail.Exception(message, pytrace=False) from None
