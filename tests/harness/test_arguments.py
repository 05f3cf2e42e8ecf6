"""The keywords of run, start and explore."""

from dataclasses import fields

import pytest

import crosswind
from crosswind.harness.planning.plan import Plan


@pytest.mark.parametrize(
    ("function", "keywords", "hint"),
    [
        ("run", {"time_limit": 5}, "time_limit; did you mean time_limit_s\\?"),
        ("run", {"nemeses": ["kill"]}, "nemeses; did you mean nemesis\\?"),
        ("run", {"zzz": 1}, "zzz; it has: system, workload, .*"),
        ("start", {"node": 1}, "node; did you mean nodes\\?"),
        ("explore", {"timeout": 5}, "timeout; did you mean timeout_s\\?"),
    ],
)
def test_a_wrong_keyword_gets_one_line_with_the_right_one(function, keywords, hint):
    with pytest.raises(TypeError, match=f"^crosswind.{function} has no keyword {hint}$") as raised:
        getattr(crosswind, function)(**keywords)
    assert isinstance(raised.value, crosswind.PlanError)


def test_a_role_may_have_a_name_that_is_close_to_a_keyword():
    assert list(crosswind.start(node=crosswind.Program("true")).system.roles) == ["node"]


@pytest.mark.parametrize("name", ["seed", "time_limit_s", "rate", "concurrency", "nodes", "client_processes"])
def test_a_text_is_no_number(name):
    with pytest.raises(crosswind.PlanError, match=f"^{name}='5': expected a number$"):
        crosswind.run("orchestrator", **{name: "5"})


def test_every_option_of_a_plan_is_a_keyword_of_run_and_reaches_the_plan(monkeypatch):
    def planned(*_, **options):
        raise LookupError(options)

    monkeypatch.setattr("crosswind.harness.api.Plan", planned)
    given = {field.name: field.name for field in fields(Plan)[3:]} | {"checks": ("a",), "tried": ({},)}
    del given["not_given"], given["turns"]  # the plan derives these
    del given["budget"], given["after_slow_start"]  # only a hunt sets these
    with pytest.raises(LookupError) as raised:
        crosswind.run(**given, seed=7)
    assert raised.value.args == (given | {"workload": "register", "nemeses": ("partition",), "seed": 7},)
