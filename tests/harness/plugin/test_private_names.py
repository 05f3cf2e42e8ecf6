"""The plugin's few uses of pytest's private names, and the expressions of `-m` that it reads without them."""

import ast
from pathlib import Path

import pytest

from crosswind.harness import plugin
from crosswind.harness.plugin import sharing
from crosswind.harness.plugin.marker import asks_for_runs


def test_the_plugin_uses_only_these_private_names_and_pytest_has_them(pytestconfig):
    used = {
        node.attr
        for file in Path(plugin.__file__).parent.glob("*.py")
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, ast.Attribute) and node.attr.startswith("_") and not node.attr.endswith("__")
        if ast.unparse(node.value) != "self"
    }
    assert used == {"_anonymous", "_groups", "_tmp_path_factory"}
    assert "--maxfail" in sharing.defined_flags(pytestconfig._parser)
    # Only a test that moves into network namespaces needs this one.
    assert isinstance(pytestconfig._tmp_path_factory, pytest.TempPathFactory)


@pytest.mark.slow
def test_a_project_keeps_its_tests_and_flags_if_pytest_hides_its_list_of_flags(pytester, monkeypatch):
    defined_flags = sharing.defined_flags
    monkeypatch.setattr(sharing, "defined_flags", lambda parser: defined_flags(object()))
    pytester.makeconftest("def pytest_addoption(parser): parser.addoption('--seed')")
    pytester.makepyfile("def test_it(pytestconfig): assert pytestconfig.option.seed == 'theirs'")
    pytester.runpytest_inprocess("--seed=theirs").assert_outcomes(passed=1)
    assert pytester.runpytest_inprocess("--help").ret == pytest.ExitCode.OK


@pytest.mark.parametrize(
    "expression",
    [
        "nemesis",
        " (nemesis)",
        "nemesis or not slow",
        "nemesis and not 3d-print",
        "host(n=1) or not(not nemesis)",
    ],
)
def test_an_expression_that_selects_the_marker_asks_for_runs(expression):
    assert asks_for_runs(expression)


@pytest.mark.parametrize(
    "expression",
    ["", "not slow", "not nemesis", "nemesis2", "nemesis and slow", "not (nemesis and slow)", "nemesis or"],
)
def test_any_other_expression_does_not(expression):
    assert not asks_for_runs(expression)
