"""A plugin that shortens the collection of tests, which each of xdist's workers repeats in full."""

import ast
import re
from collections.abc import Generator
from pathlib import Path

import pytest

TESTS = Path(__file__).parent
# {a file or folder below TESTS: its position in its folder, in pytest's own order}
POSITIONS = pytest.StashKey[dict[Path, int]]()


def excluded_markers(expression: str) -> set[str]:
    """Return the markers of a `-m` expression such as "not slow and not long". Any other form gives none."""
    if not re.fullmatch(r"not \w+( and not \w+)*", expression):
        return set()
    return set(re.findall(r"not (\w+)", expression))


def module_markers(source: str) -> set[str]:
    """Return the markers that a module gives to all its tests without a condition."""
    if source.count("pytestmark") != 1:
        return set()
    for statement in ast.parse(source).body:
        match statement:
            case ast.Assign(targets=[ast.Name("pytestmark")], value=value):
                marks = value.elts if isinstance(value, ast.List) else [value]
                return {name for name in map(_marker_name, marks) if name}
    return set()


def _marker_name(expression: ast.expr) -> str | None:
    match expression:
        case ast.Call(func=marker):
            return _marker_name(marker)
        case ast.Attribute(ast.Attribute(ast.Name("pytest"), "mark"), name):
            return name
    return None


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Leave out a module if `-m` would deselect all its tests. Many such modules import large client libraries."""
    excluded = excluded_markers(config.getoption("markexpr"))
    is_ours = collection_path.match("test_*.py") and collection_path.is_relative_to(TESTS)
    if not excluded or not is_ours:
        return None
    try:
        markers = module_markers(collection_path.read_text(encoding="utf-8"))
    except SyntaxError:
        return None  # pytest reports it when it imports the module.
    return True if markers & excluded else None


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Let each worker begin at another entry of each folder.

    In a fresh clone, a worker then finds the modules that the others have compiled. In the same order, all workers
    would compile each module at the same time.
    """
    report = yield
    config = collector.config
    worker = getattr(config, "workerinput", None)
    is_our_folder = isinstance(collector, pytest.Directory) and collector.path.is_relative_to(TESTS)
    collects_all = config.args_source is config.ArgsSource.TESTPATHS
    if worker is None or not is_our_folder or not collects_all:
        return report

    children = report.result
    positions = config.stash.setdefault(POSITIONS, {})
    positions.update({child.path: position for position, child in enumerate(children)})
    worker_index = int(worker["workerid"].removeprefix("gw"))
    start = len(children) * worker_index // worker["workercount"]
    report.result = children[start:] + children[:start]
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None]:
    """Restore pytest's order before other plugins see the tests, because xdist needs one order in all workers."""
    positions = config.stash.get(POSITIONS, {})

    def position(item: pytest.Item) -> list[int]:
        nodes = [node for node in item.listchain() if isinstance(node, (pytest.Directory, pytest.File))]
        return [positions.get(node.path, 0) for node in nodes]

    if positions:
        items.sort(key=position)
    return (yield)
