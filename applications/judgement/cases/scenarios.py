"""Converts Python scenario functions into cases."""

from __future__ import annotations

import asyncio
import inspect
import json
from collections.abc import Callable, Sequence

from crosswind.applications.explore.faults.points import fault_names
from crosswind.applications.explore.running.evidence import FAILURES
from crosswind.applications.explore.running.scenario import expect_function
from crosswind.applications.judgement.actions import Action, Answer, Case, Reply
from crosswind.applications.judgement.cases.pairs import Repeats
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import App
from crosswind.harness.scripted.order import RACE

# Each run starts from the same state, so all get the same key. It has the form of those of `new_key`.
KEY = "k0000aaaaaaaa"
Function = Callable[..., object]


def cases_of(scenario: Function | Sequence[Function], faults: str | Sequence[str] | None) -> list[Case]:
    """Return the cases for one scenario, or the races of a pair of scenarios. Raises PlanError."""
    if isinstance(scenario, Sequence):
        if len(scenario) != 2 or faults not in (None, RACE):
            raise PlanError(
                "a tuple of scenarios is one race: expected exactly two functions,"
                f' with `faults` left out or set to "{RACE}"'
            )
        first, second = map(_action, scenario)
        if scenario[0] is scenario[1]:
            return _races(first, first)
        return _races(
            first, Action(second.name + "2", second.perform) if first.name == second.name else second
        )
    action = _action(scenario)
    has_race = faults is None or RACE in fault_names(faults)
    return [Case((action,)), *(_races(action, action) if has_race else [])]


def _races(first: Action, second: Action) -> list[Case]:
    race = Case((first, second))
    return [race, *Repeats(first).variants(race)]


def _action(scenario: Function) -> Action:
    expect_function("scenario", scenario, "two", "app", "key")

    def perform(app: App) -> Reply:
        try:
            returned = scenario(app, KEY)
            returned = asyncio.run(returned) if inspect.iscoroutine(returned) else returned
        except PlanError:
            raise
        except FAILURES as error:
            return Reply(Answer.ERROR, type(error).__name__, str(error))
        if returned is False:
            return Reply(Answer.REFUSAL)
        return Reply(Answer.SUCCESS, text=returned if isinstance(returned, str) else _text(returned))

    return Action(getattr(scenario, "__name__", "scenario"), perform)


def _text(value: object) -> str:
    try:
        return json.dumps(value, default=str)
    except (TypeError, ValueError):
        return repr(value)
