"""Which runs count as a repetition of a finding's steps."""

from dataclasses import replace

import pytest

from crosswind import PlanError
from crosswind.harness.scripted.order import RaceStep
from crosswind.harness.scripted.pinned_steps import as_source, check_names, deviation, step_names
from crosswind.harness.scripted.schedule import Trace

READ = RaceStep("A", "SELECT t", "api -> db", "ok")
OTHER = RaceStep("B", "UPDATE t", "api -> db", "ok")
WRITE = RaceStep("A", "UPDATE t", "api -> db", "ok")
FINDING = step_names([READ, OTHER, WRITE])


@pytest.mark.parametrize(
    "steps",
    [
        [READ, OTHER, replace(WRITE, outcome="empty")],
        [READ, OTHER, WRITE, READ],
        [READ, replace(READ, is_repeated_poll=True), OTHER, replace(READ, is_wake=True), WRITE],
    ],
)
def test_replies_polls_and_later_steps_may_differ(steps):
    assert deviation(FINDING, Trace(steps=steps)) is None


@pytest.mark.parametrize(
    ("steps", "message"),
    [
        ([READ, WRITE, OTHER], "step 2 was `A -> db: UPDATE t`"),
        ([READ, replace(OTHER, link="api -> archive"), WRITE], "step 2 was `B -> archive: UPDATE t`"),
        ([READ, OTHER], "step 3 never came"),
    ],
)
def test_the_first_difference_is_named(steps, message):
    assert deviation(FINDING, Trace(steps=steps)).startswith(message)


@pytest.mark.parametrize(("turn", "passes"), [((1, "B"), True), ((2, "B"), False), ((1, "C"), False)])
def test_a_lock_explains_only_the_turn_that_it_has_prevented(turn, passes):
    trace = Trace(steps=[READ, WRITE, OTHER], locked_out={turn})
    assert (deviation(FINDING, trace) is None) == passes


def test_what_follows_two_steps_at_once_is_not_pinned():
    assert step_names([replace(READ, at_once=True), OTHER, WRITE]) == FINDING[:2]


def test_the_printed_steps_are_python():
    names = ['A -> db: SELECT "größe\\"'] * 9
    variables = {}
    exec("\n".join(as_source(names)), variables)
    assert variables["steps"] == names


@pytest.mark.parametrize("steps", ["A -> db: GET", [], [1], 3])
def test_steps_are_a_list_of_names(steps):
    with pytest.raises(PlanError, match="expected a list such as"):
        check_names(steps)
