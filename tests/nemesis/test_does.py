"""Faults declare what they do, and the other packages do not know them by name."""

import ast
import re
from pathlib import Path

import pytest

from crosswind.checkers.history import Declared, FaultWindow
from crosswind.checkers.released_faults import released
from crosswind.nemesis import NEMESES, having
from crosswind.nemesis.does import UNDECLARED, declared
from crosswind.nemesis.nemesis import CAPABILITIES

ROOT = Path(__file__).parents[2]
# {a file or a folder that may list names of faults: why}
MAY_LIST = {
    "checkers/released_faults.py": "the one table, for runs of earlier releases",
    "checkers/formats/": "the names in Jepsen's histories",
    "harness/defaults.py": "the faults of a run that names none",
    "harness/plugin/matrix.py": "the same, for the orchestrator",
    "harness/planning/default_tests.py": "the same, for a user's class",
    "harness/cli/fault": "the subcommands of `crosswind fault`, which uses no nemesis",
    "harness/by_hand/faults.py": "the subcommands of `crosswind cluster`, which call the cluster themselves",
}
# A fault's name is compared with a text, or looked up in a constant.
BY_NAME = re.compile(
    r"\.nemesis(\.startswith\(| (==|!=) \"| (not )?in (\(|\{|\[|_?(?!NEMESES|OF_DISKS)[A-Z]))"
)


def lists_in(source):
    """Yield the lines that list several faults. Some capabilities have the name of a fault, and may be listed."""
    for node in ast.walk(ast.parse(source)):
        items = getattr(node, "elts", None) or getattr(node, "keys", ())
        names = {item.value for item in items if isinstance(item, ast.Constant)} & set(NEMESES)
        if len(names) > 1 and names - set(CAPABILITIES):
            yield node.lineno
    yield from (source.count("\n", 0, found.start()) + 1 for found in BY_NAME.finditer(source))


@pytest.mark.parametrize(
    "source",
    ['A = ("kill", "stop")', 'A = {"rotate": 1, "pause": 2}', 'it.nemesis == "kill"', "it.nemesis in _DOWN"],
)
def test_a_list_of_names_is_noticed(source):
    assert list(lists_in(source)) == [1]


@pytest.mark.slow
def test_one_table_of_names_is_left_outside_the_package():
    files = [
        path for package in ("checkers", "reports", "harness") for path in (ROOT / package).rglob("*.py")
    ]
    found = [
        f"{name}:{line}"
        for path in files
        if not (name := str(path.relative_to(ROOT))).startswith(tuple(MAY_LIST))
        for line in lists_in(path.read_text())
    ]
    assert len(files) > 200, "declare it in nemesis/does.py, and read the declaration"
    assert not found, "declare it in nemesis/does.py, and read the declaration"


@pytest.mark.parametrize("name", NEMESES)
def test_a_declaration_fits_what_the_fault_needs(name):
    needs = NEMESES[name].needs
    does = declared(NEMESES[name])
    assert does is not UNDECLARED, "add `does` to its class"
    assert ("processes" in does.harms) == bool(needs & {"kill", "pause", "members", "trigger"})
    assert does.restarts == bool(needs & {"kill", "members", "maintenance", "trigger"})
    assert "links" in does.harms or "cut" not in needs


def test_the_table_for_earlier_runs_agrees_with_the_declarations():
    known = [name for name in NEMESES if released(name)["harms"] != ["unknown"] and name != "maintenance"]
    for name in known:
        then = released(name)
        now = vars(declared(NEMESES[name]))
        stored = Declared._field_defaults | then | {"harms": set(then["harms"])}
        assert stored == {field: now[field] for field in Declared._fields}, name
    assert set(having("deposes")) & set(known) == {"partition", "pause", "kill", "stop", "cloud"}


def test_what_a_run_has_stored_goes_before_the_name():
    window = (0, "pause", "one", ("a",), 1, 2, 3, 4, True, {})
    assert FaultWindow(*window).does.deposes
    assert not FaultWindow(*window, declared=released("latency")).does.deposes
