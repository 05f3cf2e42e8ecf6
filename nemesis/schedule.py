"""Generates, saves and loads schedules. A schedule is the list of a run's fault steps, generated from a seed."""

from __future__ import annotations

import json
import math
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

from crosswind.nemesis import NEMESES, having, resolve
from crosswind.nemesis.nemesis import (
    CAPABILITIES,
    FURTHER_CUTS,
    SERVICES,
    Aimed,
    Choices,
    Follows,
    IgnoresOptions,
    Nemesis,
    Range,
    Setting,
    Step,
    Text,
)
from crosswind.nemesis.pairs import AFTER, DURING, OTHERS, SAME
from crosswind.nemesis.states import STATES

Schedule = tuple[Step, ...]
# {name: nemesis}: a run's own faults, and ours as its system has them. Reading a schedule never loads code.
Known = Mapping[str, Nemesis]
# Its name in a run directory.
FILE = "schedule.json"
# Within this time after a cut, two heartbeats have been held back.
PROOF_S = 0.4
_FIELDS = ("number", "at_s", "nemesis", "action", "target", "options")
_OPTIONAL = ("when", "aim")
_FOLLOWS = "follows"
# Options that are times which must fit how long the system takes to fail over.
_PACED = ("after_ms", "for_ms", "while_ms", "before_ms", "late_ms", "down_ms")


class ScheduleError(ValueError):
    """A schedule that cannot be carried out. The message is one line."""


def draw(
    names: Sequence[str],
    seed: int,
    nodes: Sequence[str],
    workers: Sequence[str],
    time_limit_s: float,
    *,
    capabilities: Collection[str] | None = None,
    known: Known = NEMESES,
    fail_over: Collection[str] = (),
) -> Schedule:
    """Draw a schedule for the named nemeses. Its steps are sorted by time, and all faults heal before the time limit.

    Each nemesis has its own random generator, so that omitting one nemesis does not change the draws of the others.
    capabilities: what the cluster supports; None: everything
    fail_over: the nemeses whose first fault should force a failover, if they support that (Does.begins_with_leader)
    Raises ScheduleError if a nemesis cannot run on this cluster or within the time limit.
    """
    check_fit(names, nodes, workers, time_limit_s, capabilities=capabilities, known=known)
    steps: list[Step] = []
    for word in dict.fromkeys(names):
        name, aim = Aimed.parse(word)
        nemesis = _resolve(name, known)
        on = nodes if nemesis.on == "nodes" else workers
        can = CAPABILITIES if capabilities is None else capabilities
        setting = Setting(on, time_limit_s, can, fail_over=word in fail_over)
        drawn = nemesis.plan(Random(f"{seed}/nemesis/{word}"), setting, len(steps) // 2)
        steps += [replace(step, aim=aim) for step in drawn] if aim else drawn
    return in_order(steps if "swarm" in names else _apart(steps))


def paced(schedule: Sequence[Step], pace: float) -> Schedule:
    """Stretch a schedule by the factor `pace`, for a system whose failover takes `pace` times as long as usual."""

    def slower(step: Step) -> Step:
        limits = NEMESES[step.nemesis].options if step.nemesis in NEMESES else {}
        options = {
            name: min(int(value * pace), getattr(limits[name], "high", value)) if name in _PACED else value
            for name, value in step.options.items()
        }
        return replace(step, at_s=round(step.at_s * pace, 3), options=options)

    return tuple(map(slower, schedule)) if pace != 1.0 else tuple(schedule)


def _apart(steps: Sequence[Step]) -> list[Step]:
    """Delay each outage that would begin less than PROOF_S after a partition begins.

    Nodes that are down send nothing that the partition could hold back, so the partition could not be proven.
    The faults of a swarm do not need such proof.
    """
    cuts_s = [step.at_s for step in steps if step.nemesis == "partition" and step.action == "inject"]
    outages = [name for name in having("outage") if NEMESES[name].on == "nodes"]
    later_s = {
        step.number: cut_s + PROOF_S - step.at_s
        for step in steps
        for cut_s in cuts_s
        if step.nemesis in outages and step.action == "inject" and cut_s <= step.at_s < cut_s + PROOF_S
    }
    return [replace(step, at_s=round(step.at_s + later_s.get(step.number, 0.0), 3)) for step in steps]


def check_fit(
    names: Sequence[str],
    nodes: Sequence[str],
    workers: Sequence[str],
    time_limit_s: float,
    *,
    capabilities: Collection[str] | None = None,
    known: Known = NEMESES,
) -> None:
    """Raise ScheduleError if a nemesis is unknown, or needs more processes, time or capabilities than the run has.

    capabilities: what the cluster supports; None: everything
    """
    for name in names:
        nemesis = _resolve(Aimed.parse(name).name, known)
        have = len(nodes if nemesis.on == "nodes" else workers)
        if have < nemesis.min_nodes:
            what = "control-plane nodes" if nemesis.on == "nodes" else "workers"
            raise ScheduleError(
                f"nemesis {name} needs at least {nemesis.min_nodes} {what}; the cluster has {have}"
            )
        if time_limit_s < nemesis.min_time_s:
            raise ScheduleError(
                f"nemesis {name} needs a run of at least {nemesis.min_time_s:g} s, not {time_limit_s:g} s"
            )
        if missing := lacking(nemesis, capabilities):
            raise ScheduleError(f"nemesis {name} needs a cluster that {offers(missing)}; this one does not")


def lacking(nemesis: Nemesis, capabilities: Collection[str] | None, target: str | None = None) -> list[str]:
    """Return the capabilities that the nemesis, or one of its targets, needs but the cluster lacks.

    capabilities: what the cluster supports; None: everything
    """
    needs = nemesis.needs | nemesis.target_needs.get(target or "", frozenset())
    return sorted(needs - set(CAPABILITIES + FURTHER_CUTS if capabilities is None else capabilities))


def offers(capabilities: Sequence[str]) -> str:
    """Describe a cluster's capabilities in words, such as "supports kill, pause and has gateway"."""
    verbs = ", ".join(word for word in capabilities if word not in SERVICES)
    has = ", ".join(word for word in capabilities if word in SERVICES)
    return " and ".join([*([f"supports {verbs}"] if verbs else []), *([f"has {has}"] if has else [])])


def to_json(schedule: Sequence[Step]) -> list[dict[str, Any]]:
    """Return the schedule as a list of JSON objects, one per step. Empty `when`, `aim` and `follows` are omitted."""
    return [
        {field: getattr(step, field) for field in _FIELDS}
        | {"options": dict(step.options)}
        | {field: getattr(step, field) for field in _OPTIONAL if getattr(step, field)}
        | ({_FOLLOWS: step.follows._asdict()} if step.follows else {})
        for step in schedule
    ]


def write(schedule: Sequence[Step], path: Path) -> None:
    """Write a schedule to a file, with one step per line so that it is easy to edit. `read` loads the file."""
    lines = ",\n".join(f" {json.dumps(step)}" for step in to_json(schedule))
    path.write_text(f"[\n{lines}\n]\n", encoding="utf-8")


def read(path: Path, known: Known = NEMESES) -> Schedule:
    """Read a schedule from a schedule file or from a run directory. Raises ScheduleError."""
    file = path / FILE if path.is_dir() else path
    if file.exists() and not file.is_file():
        raise ScheduleError(f"{file}: not an ordinary file")
    try:
        data = json.loads(file.read_text(encoding="utf-8"))
    except OSError as error:
        raise ScheduleError(f"{file}: cannot be read: {error.strerror}") from None
    except (ValueError, RecursionError) as error:
        raise ScheduleError(f"{file}: not JSON: {error}") from None
    try:
        schedule = from_json(data, known=known)
    except ScheduleError as error:
        raise ScheduleError(f"{file}: {error}") from None
    if not schedule:
        raise ScheduleError(f"{file}: the schedule has no faults")
    return schedule


def from_json(data: Any, *, capabilities: Collection[str] | None = None, known: Known = NEMESES) -> Schedule:
    """Parse a schedule in the format of `to_json`. The user may have edited it.

    Raises ScheduleError if the schedule is invalid, or if a step needs a capability that is not in `capabilities`.
    With capabilities=None, all steps are supported.
    """
    if not isinstance(data, list):
        raise ScheduleError(f"a schedule is a list of steps, not {_kind(data)}")
    steps = [_step(position, item, known) for position, item in enumerate(data)]
    _check_pairs(steps)
    for step in steps:
        if missing := lacking(_resolve(step.nemesis, known), capabilities, step.target):
            raise ScheduleError(
                f"schedule step {step.number}: {step.nemesis} {step.target} needs a cluster that"
                f" {offers(missing)}; this one does not"
            )
    return in_order(steps)


def repeated(steps: Sequence[Step], times: int, gap_s: float) -> Schedule:
    """Return the schedule repeated `times` times. Each repetition gets new step numbers, offset by `stride`."""
    size = stride(step.number for step in steps)
    period_s = steps[-1].at_s - steps[0].at_s + gap_s if steps else 0.0

    def later(step: Step, turn: int) -> Step:
        offset = turn * size
        follows = step.follows and step.follows._replace(step=step.follows.step + offset)
        at_s = round(step.at_s + turn * period_s, 3)
        return replace(step, number=step.number + offset, at_s=at_s, follows=follows)

    return tuple(later(step, turn) for turn in range(times) for step in steps)


def stride(numbers: Iterable[int]) -> int:
    return 1 + max(numbers, default=0)


def in_order(steps: Sequence[Step]) -> Schedule:
    """Sort steps by time. If a heal and an inject have the same time, the heal comes first."""
    return tuple(sorted(steps, key=lambda step: (step.at_s, step.action == "inject", step.number)))


def _step(position: int, data: Any, known: Known) -> Step:
    where = f"schedule step at position {position}"
    if not isinstance(data, dict):
        raise ScheduleError(f"{where}: expected an object, not {_kind(data)}")
    for field in _FIELDS:
        if field not in data:
            raise ScheduleError(f"{where}: '{field}' is missing")
    for field in data:
        if field not in (*_FIELDS, *_OPTIONAL, _FOLLOWS):
            raise ScheduleError(
                f"{where}: unknown field '{field}'; a step has {', '.join(_FIELDS)}, when, aim, {_FOLLOWS}"
            )
    number = data["number"]
    at_s = data["at_s"]
    action = data["action"]
    options = data["options"]
    if not isinstance(number, int) or isinstance(number, bool) or number < 0:
        raise ScheduleError(f"{where}: number is {number!r}, expected a whole number, 0 or more")
    if not _is_number(at_s) or at_s < 0:
        raise ScheduleError(f"{where}: at_s is {at_s!r}, expected a number of seconds, 0 or more")
    if action not in ("inject", "heal"):
        raise ScheduleError(f"{where}: action is {action!r}, expected inject or heal")
    nemesis = _resolve(data["nemesis"], known, where)
    if data["target"] not in nemesis.targets:
        targets = ", ".join(nemesis.targets) or "none"
        raise ScheduleError(f"{where}: {nemesis.name} has no target {data['target']!r}; it has {targets}")
    if isinstance(options, Mapping):
        options = {**_defaults(nemesis, data["target"]), **options}
    _check_options(where, nemesis, options)
    when = data.get("when", "")
    if when and when not in STATES:
        raise ScheduleError(f"{where}: when is {when!r}, expected {' or '.join(STATES)}")
    step = Step(number, at_s, nemesis.name, action, data["target"], options, when, str(data.get("aim", "")))
    return replace(step, follows=_follows(where, data[_FOLLOWS])) if _FOLLOWS in data else step


def _follows(where: str, data: Any) -> Follows:
    match data:
        case {"step": int(step), "when": when, "on": on} if when in (DURING, AFTER) and on in (
            SAME,
            OTHERS,
            "",
        ):
            return Follows(step, when, on)
    raise ScheduleError(
        f'{where}: {_FOLLOWS} is {data!r}, expected an object such as {{"step": 0, "when": "{DURING}", "on":'
        f' "{SAME}"}}; "when" may also be "{AFTER}", and "on" may also be "{OTHERS}"'
    )


def _defaults(nemesis: Nemesis, target: str) -> dict[str, Any]:
    """Return the default of each option that a step may leave out. The default is the option's first or lowest value.

    A step may leave out `pick`, boolean options, and options that have no effect on its target.
    """
    optional = ("pick", *(nemesis.ignored(target) if isinstance(nemesis, IgnoresOptions) else ()))
    return {
        name: choices.low if isinstance(choices, Range) else choices[0]
        for name, choices in nemesis.options.items()
        if not isinstance(choices, Text)
        and (name in optional or (not isinstance(choices, Range) and choices[0] is False))
    }


def _check_options(where: str, nemesis: Nemesis, options: Any) -> None:
    if isinstance(options, Mapping) and set(options) < set(nemesis.options):
        name = next(name for name in nemesis.options if name not in options)
        raise ScheduleError(
            f"{where}: option {name} of {nemesis.name} is missing; add it: {_describe(nemesis.options[name])}"
        )
    if not isinstance(options, Mapping) or sorted(options) != sorted(nemesis.options):
        said = f"{', '.join(sorted(options))}" if isinstance(options, Mapping) else _kind(options)
        raise ScheduleError(
            f"{where}: options of {nemesis.name} are {', '.join(nemesis.options)}, not {said or 'none'}"
        )
    for name, choices in nemesis.options.items():
        if not _fits(options[name], choices):
            raise ScheduleError(f"{where}: option {name} is {options[name]!r}, expected {_describe(choices)}")


def _fits(value: Any, choices: Choices) -> bool:
    if isinstance(choices, Range):
        return _is_number(value) and choices.low <= value <= choices.high
    if isinstance(choices, Text):
        return value in choices
    return any(type(value) is type(choice) and value == choice for choice in choices)


def _describe(choices: Choices) -> str:
    if isinstance(choices, Range):
        return f"a number from {choices.low:g} to {choices.high:g}"
    if isinstance(choices, Text):
        return f"a text such as {choices.example!r}"
    return " or ".join(repr(choice) for choice in choices)


def _check_pairs(steps: Sequence[Step]) -> None:
    """Raise ScheduleError unless each number has one inject and one later heal of the same fault."""
    pairs: dict[int, dict[str, Step]] = {}
    for step in steps:
        pair = pairs.setdefault(step.number, {})
        if step.action in pair:
            raise ScheduleError(f"schedule: step {step.number} has two {step.action}s")
        pair[step.action] = step
    for number, pair in pairs.items():
        if len(pair) < 2:
            missing = "heal" if "inject" in pair else "inject"
            raise ScheduleError(f"schedule: step {number} has no {missing}")
        inject = pair["inject"]
        heal = pair["heal"]
        if (inject.word, inject.target, inject.options) != (heal.word, heal.target, heal.options):
            raise ScheduleError(f"schedule: step {number} injects one fault and heals another")
        if heal.at_s <= inject.at_s:
            raise ScheduleError(f"schedule: step {number} heals at {heal.at_s:g} s, not after its inject")


def _resolve(name: Any, known: Known, where: str = "") -> Nemesis:
    try:
        return known.get(str(name)) or resolve(str(name))
    except LookupError as error:
        raise ScheduleError(
            f"{where}: {error}; for a fault of your own, add --nemesis=FILE.py:Name" if where else str(error)
        ) from None


def _is_number(value: Any) -> bool:
    return isinstance(value, (int, float)) and not isinstance(value, bool) and math.isfinite(value)


def _kind(value: Any) -> str:
    return type(value).__name__
