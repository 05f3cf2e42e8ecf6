"""An option that is given counts, even if its value is the usual one."""

from dataclasses import replace

import pytest

from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.system.example import Store
from crosswind.system.loading import word_of


class SlowToFailOver(Store):
    failover_s = 2
    network = "proxies"


class Pair(SlowToFailOver):
    nodes = ("a", "b")


def plan(system=SlowToFailOver, **options):
    return Plan("register", ("kill",), 1, system=word_of(system), **options)


def test_the_usual_time_is_a_limit_if_it_is_given():
    given = plan(time_limit_s=12)
    usual = plan(time_limit_s=None)
    assert (given.length_s, round(usual.length_s, 1), usual.time_limit_s) == (12, 26.7, 12)
    assert "time-limit=12" in given.command
    assert "time-limit" not in usual.command
    for made in (given, usual):
        assert Plan.from_json(made.to_json()) == made
        assert replace(made, seed=2).length_s == made.length_s
    assert replace(usual, time_limit_s=13).length_s == 13


def test_in_a_plan_of_an_earlier_release_a_usual_value_was_not_given():
    for seconds in (None, 13):
        stored = plan(time_limit_s=seconds).to_json()
        del stored["not_given"]
        assert Plan.from_json(stored) == plan(time_limit_s=seconds)


def test_three_nodes_are_refused_if_the_system_has_two():
    assert replace(plan(Pair), seed=2).nodes == 2
    with pytest.raises(PlanError, match="the system has 2 nodes"):
        plan(Pair, nodes=3)
