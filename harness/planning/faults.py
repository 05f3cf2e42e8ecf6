"""Loads and checks the faults that --nemesis names, and translates their names.

A user-defined fault has two names. A plan has the reference from which it is loaded, such as "mydb.py:Flush".
Schedules and histories have its attribute `name`, such as "flush".
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from crosswind.harness.errors import PlanError, known
from crosswind.nemesis import AIMABLE, NEMESES
from crosswind.nemesis.nemesis import Aimed, Nemesis, Step
from crosswind.nemesis.own import OwnFault
from crosswind.nemesis.pairs import OTHERS, Pair, is_aimed, ways, why_not
from crosswind.nemesis.raft.fault import Scenarios
from crosswind.nemesis.raft.scenario import marked
from crosswind.system.loading import FAULT, LoadError, instance, is_own, load, name_of


def check_nemeses(nemeses: Sequence[str]) -> None:
    """Check that each fault exists, and that the faults can be combined."""
    for fault in nemeses:
        name = Aimed.parse(fault).name
        if is_own(fault):
            continue
        known("nemesis", name, NEMESES)
        has_aim = fault != name
        if has_aim and name not in AIMABLE:
            raise PlanError.about(
                f"--nemesis={fault}",
                f"{name} cannot be aimed at a role or node; these faults can: {', '.join(AIMABLE)}",
            )

    option = f"--nemesis={','.join(nemeses)}"
    user_references = [fault for fault in nemeses if is_own(fault)]
    if len(load_user_faults(nemeses)) < len(user_references):
        raise PlanError.about(option, "two faults have the same name; give each a different attribute `name`")
    # No fault may be named twice.
    if not nemeses or len(nemeses) != len(set(names_in_history(nemeses))):
        raise PlanError.about(option, "name one nemesis or several different ones")
    if "none" in nemeses and len(nemeses) > 1:
        raise PlanError.about(
            option, "'none' cannot be combined with another nemesis; remove 'none' or the others"
        )


def check_aims(aimed_faults: Mapping[str, Aimed], roles: Mapping[str, str]) -> None:
    """Check that each fault such as "kill:api" names an existing role or node. roles: {node: role}"""
    roles_and_nodes = dict.fromkeys([*roles.values(), *roles])
    for fault, (name, aim) in aimed_faults.items():
        has_aim = fault != name
        if has_aim and aim not in roles_and_nodes:
            raise PlanError.about(
                f"--nemesis={fault}", f"no such role or node; there are: {', '.join(roles_and_nodes)}"
            )


def check_pairs(
    turns: Sequence[str], nemeses: Sequence[str], faults: Mapping[str, Nemesis], roles: Mapping[str, str]
) -> None:
    """Check that each pair of faults can be placed on these nodes in some way. roles: {node: role}"""
    for as_given, turn in zip(turns, turns_in_history(turns, nemeses), strict=True):
        pair = Pair.parse(turn)
        if not pair or ways(pair, faults, roles):
            continue
        # The pair cannot run. If the user did not say which node the second fault hits (`on`), let the error
        # explain why it cannot hit the other nodes.
        can_hit_others = len(roles) > 1 and is_aimed(faults[Aimed.parse(pair.second).name])
        if not pair.on and can_hit_others:
            pair = pair._replace(on=OTHERS)
        raise PlanError.about(f"--nemesis={as_given}", why_not(pair, faults, roles))


def names_in_history(nemeses: Sequence[str]) -> list[str]:
    """Return each fault's name with its aim, such as "kill" or "kill:api"."""
    return [_load_user_fault(fault).name_with_aim if is_own(fault) else fault for fault in nemeses]


def turns_in_history(turns: Sequence[str], nemeses: Sequence[str]) -> list[str]:
    """Return the history's name for each turn, which is one of `nemeses` or a pair of them."""
    history_names = dict(zip(nemeses, names_in_history(nemeses), strict=True))
    renamed_turns = []
    for turn in turns:
        pair = Pair.parse(turn)
        renamed_turns.append(str(pair.renamed(history_names)) if pair else history_names[turn])
    return renamed_turns


def nemeses_of_steps(steps: Sequence[Step], nemeses: Sequence[str]) -> tuple[str, ...]:
    """Return the faults of the steps as --nemesis names them. `nemeses` supplies the user-defined ones."""
    # A step has the name of a user-defined fault, but `nemeses` needs the reference from which it is loaded.
    references = {_load_user_fault(fault).nemesis.name: fault for fault in nemeses if is_own(fault)}
    names = dict.fromkeys(step.nemesis if step.nemesis in references else step.word for step in steps)
    return tuple(references.get(name, name) for name in names) or ("none",)


def load_user_faults(nemeses: Sequence[str]) -> dict[str, Nemesis]:
    """Return {name: nemesis} for the user-defined faults among `nemeses`. Raises PlanError."""
    loaded = [_load_user_fault(reference) for reference in nemeses if is_own(reference)]
    return {user_fault.nemesis.name: user_fault.nemesis for user_fault in loaded}


class _UserFault(NamedTuple):
    nemesis: Nemesis
    name_with_aim: str  # As schedules write it, such as "flush" or "flush:api".


def _load_user_fault(reference: str) -> _UserFault:
    """Load a user-defined fault. Raises PlanError."""
    try:
        user_object = instance(load(reference, FAULT))
        fault: Nemesis
        if scenario := marked(user_object):
            fault = Scenarios(scenario.name, [scenario])
        else:
            fault = OwnFault(str(getattr(user_object, "name", name_of(reference))), user_object)
    except (LoadError, TypeError) as error:
        raise PlanError(str(error)) from None

    if fault.name in NEMESES or not re.fullmatch(r"[\w -]+", fault.name):
        raise PlanError.about(
            f"--nemesis={reference}",
            f"the name {fault.name!r} belongs to a built-in fault or is invalid;"
            " give the fault another `name` of letters, digits, spaces, - and _",
        )
    aim = getattr(user_object, "aim", "")
    return _UserFault(fault, f"{fault.name}:{aim}" if aim else fault.name)
