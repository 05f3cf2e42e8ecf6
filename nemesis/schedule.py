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
    HOLD_SYNC,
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
# {name: nemesis}: a run's user-defined faults, and the built-in ones as configured for its system.
# The caller passes them in, so that reading a schedule never loads code.
Known = Mapping[str, Nemesis]
# The name of the schedule's file in a run directory.
FILE = "schedule.json"
# Within this time after a cut, two heartbeats have been held back.
PROOF_S = 0.4
_FIELDS = ("number", "at_s", "nemesis", "action", "target", "options")
_OPTIONAL_FIELDS = ("when", "aim")
_FOLLOWS = "follows"
# Options that are times which must fit how long the system takes to fail over.
_PACED_OPTIONS = ("after_ms", "for_ms", "while_ms", "before_ms", "late_ms", "down_ms", "timeout_ms")


class ScheduleError(ValueError):
    """A schedule that cannot be carried out. The message is one line."""

    # The message without the step's location in front, if the error is about one step.
    step_problem: str | None = None


def _step_error(where: str, problem: str) -> ScheduleError:
    """Return an error about the step at the location `where`."""
    error = ScheduleError(f"{where}: {problem}")
    error.step_problem = problem
    return error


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
    for spec in dict.fromkeys(names):
        name, aim = Aimed.parse(spec)
        nemesis = _resolve(name, known)
        setting = Setting(
            nodes=nodes if nemesis.on == "nodes" else workers,
            time_limit_s=time_limit_s,
            can=CAPABILITIES if capabilities is None else capabilities,
            fail_over=spec in fail_over,
        )
        first_number = len(steps) // 2  # each fault has two steps
        new_steps = nemesis.plan(Random(f"{seed}/nemesis/{spec}"), setting, first_number)
        if aim:
            new_steps = [replace(step, aim=aim) for step in new_steps]
        steps += new_steps
    if "swarm" not in names:  # The faults of a swarm need no proof of each partition.
        steps = _delay_outages_after_cuts(steps)
    return in_order(steps)


def paced(schedule: Sequence[Step], pace: float) -> Schedule:
    """Stretch a schedule by the factor `pace`, for a system whose failover takes `pace` times as long as usual."""

    def stretched(step: Step) -> Step:
        choices = NEMESES[step.nemesis].options if step.nemesis in NEMESES else {}
        options = dict(step.options)
        for name, value in step.options.items():
            if name in _PACED_OPTIONS:
                # The stretched time must stay within the option's range, if it has one.
                max_value = getattr(choices.get(name), "high", math.inf)
                options[name] = min(int(value * pace), max_value)
        return replace(step, at_s=round(step.at_s * pace, 3), options=options)

    if pace == 1.0:
        return tuple(schedule)
    return tuple(map(stretched, schedule))


def _delay_outages_after_cuts(steps: Sequence[Step]) -> list[Step]:
    """Delay each outage, such as a kill or a pause, that would begin less than PROOF_S after a partition begins.

    A partition is proven by the bytes that it holds back. Nodes that are down send none, so they must run for a moment
    under the partition first.
    """
    injects = [step for step in steps if step.action == "inject"]
    cut_times = [step.at_s for step in injects if step.nemesis == "partition"]
    outage_names = [name for name in having("outage") if NEMESES[name].on == "nodes"]
    delays_s = {}  # by step number, so that the heal is delayed too
    for step in injects:
        if step.nemesis not in outage_names:
            continue
        for cut_s in cut_times:
            if cut_s <= step.at_s < cut_s + PROOF_S:
                delays_s[step.number] = cut_s + PROOF_S - step.at_s
    return [replace(step, at_s=round(step.at_s + delays_s.get(step.number, 0.0), 3)) for step in steps]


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
        process_count = len(nodes if nemesis.on == "nodes" else workers)
        if process_count < nemesis.min_nodes:
            process_kind = "control-plane nodes" if nemesis.on == "nodes" else "workers"
            raise ScheduleError(
                f"nemesis {name} needs at least {nemesis.min_nodes} {process_kind}; the cluster has {process_count}"
            )
        # A length that was multiplied and divided by a system's pace may have lost its last digit.
        if time_limit_s < nemesis.min_time_s and not math.isclose(time_limit_s, nemesis.min_time_s):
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
    return sorted(
        needs - set((*CAPABILITIES, *FURTHER_CUTS, HOLD_SYNC) if capabilities is None else capabilities)
    )


def offers(capabilities: Sequence[str]) -> str:
    """Describe a cluster's capabilities in words, such as "supports kill, pause and has gateway"."""
    features = ", ".join(name for name in capabilities if name not in SERVICES)
    services = ", ".join(name for name in capabilities if name in SERVICES)
    phrases = []
    if features:
        phrases.append(f"supports {features}")
    if services:
        phrases.append(f"has {services}")
    return " and ".join(phrases)


def to_json(schedule: Sequence[Step]) -> list[dict[str, Any]]:
    """Return the schedule as a list of JSON objects, one per step. Empty `when`, `aim` and `follows` are omitted."""
    return [_step_to_json(step) for step in schedule]


def _step_to_json(step: Step) -> dict[str, Any]:
    data = {field: getattr(step, field) for field in _FIELDS}
    data["options"] = dict(step.options)
    for field in _OPTIONAL_FIELDS:
        if value := getattr(step, field):
            data[field] = value
    if step.follows:
        data[_FOLLOWS] = step.follows._asdict()
    return data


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
        raise ScheduleError(f"a schedule is a list of steps, not {_type_name(data)}")
    steps = [_parse_step(position, item, known) for position, item in enumerate(data)]
    _check_pairs(steps)
    for step in steps:
        if missing := lacking(_resolve(step.nemesis, known), capabilities, step.target):
            raise _step_error(
                f"schedule step {step.number}",
                f"{step.nemesis} {step.target} needs a cluster that {offers(missing)}; this one does not",
            )
    return in_order(steps)


def repeated(steps: Sequence[Step], times: int, gap_s: float) -> Schedule:
    """Return the schedule repeated `times` times. Each repetition gets new step numbers, offset by `stride`."""
    number_stride = stride(step.number for step in steps)
    period_s = steps[-1].at_s - steps[0].at_s + gap_s if steps else 0.0

    def shifted(step: Step, turn: int) -> Step:
        offset = turn * number_stride
        follows = step.follows
        if follows:
            follows = follows._replace(step=follows.step + offset)
        at_s = round(step.at_s + turn * period_s, 3)
        return replace(step, number=step.number + offset, at_s=at_s, follows=follows)

    return tuple(shifted(step, turn) for turn in range(times) for step in steps)


def stride(numbers: Iterable[int]) -> int:
    return 1 + max(numbers, default=0)


def in_order(steps: Sequence[Step]) -> Schedule:
    """Sort steps by time. If a heal and an inject have the same time, the heal comes first."""
    return tuple(sorted(steps, key=lambda step: (step.at_s, step.action == "inject", step.number)))


def _parse_step(position: int, data: Any, known: Known) -> Step:
    """Validate the JSON object of one step, and return the step. Raises ScheduleError."""
    where = f"schedule step at position {position}"
    if not isinstance(data, dict):
        raise _step_error(where, f"expected an object, not {_type_name(data)}")
    for field in _FIELDS:
        if field not in data:
            raise _step_error(where, f"'{field}' is missing")
    for field in data:
        if field not in (*_FIELDS, *_OPTIONAL_FIELDS, _FOLLOWS):
            raise _step_error(
                where, f"unknown field '{field}'; a step has {', '.join(_FIELDS)}, when, aim, {_FOLLOWS}"
            )

    number = data["number"]
    at_s = data["at_s"]
    action = data["action"]
    options = data["options"]
    if not isinstance(number, int) or isinstance(number, bool) or number < 0:
        raise _step_error(where, f"number is {number!r}, expected a whole number, 0 or more")
    if not _is_number(at_s) or at_s < 0:
        raise _step_error(where, f"at_s is {at_s!r}, expected a number of seconds, 0 or more")
    if action not in ("inject", "heal"):
        raise _step_error(where, f"action is {action!r}, expected inject or heal")

    nemesis = _resolve(data["nemesis"], known, where)
    if data["target"] not in nemesis.targets:
        targets = ", ".join(nemesis.targets) or "none"
        raise _step_error(where, f"{nemesis.name} has no target {data['target']!r}; it has {targets}")
    if isinstance(options, Mapping):
        options = {**_defaults(nemesis, data["target"]), **options}
    _check_options(where, nemesis, options)

    when = data.get("when", "")
    if when and when not in STATES:
        raise _step_error(where, f"when is {when!r}, expected {' or '.join(STATES)}")
    step = Step(number, at_s, nemesis.name, action, data["target"], options, when, str(data.get("aim", "")))
    if _FOLLOWS in data:
        step = replace(step, follows=_parse_follows(where, data[_FOLLOWS]))
    return step


def _parse_follows(where: str, data: Any) -> Follows:
    match data:
        case {"step": int(step), "when": when, "on": on}:
            if when in (DURING, AFTER) and on in (SAME, OTHERS, ""):
                return Follows(step, when, on)
    raise _step_error(
        where,
        f'{_FOLLOWS} is {data!r}, expected an object such as {{"step": 0, "when": "{DURING}", "on":'
        f' "{SAME}"}}; "when" may also be "{AFTER}", and "on" may also be "{OTHERS}"',
    )


def _defaults(nemesis: Nemesis, target: str) -> dict[str, Any]:
    """Return the default of each option that a step may leave out. The default is the option's first or lowest value.

    A step may leave out `pick`, boolean options, and options that have no effect on its target.
    """
    optional_names = {"pick"}
    if isinstance(nemesis, IgnoresOptions):
        optional_names.update(nemesis.ignored(target))
    defaults: dict[str, Any] = {}
    for name, choices in nemesis.options.items():
        if isinstance(choices, Text):
            continue
        if isinstance(choices, Range):
            if name in optional_names:
                defaults[name] = choices.low
        elif name in optional_names or choices[0] is False:
            # The choices of a boolean option begin with False.
            defaults[name] = choices[0]
    return defaults


def _check_options(where: str, nemesis: Nemesis, options: Any) -> None:
    if isinstance(options, Mapping) and set(options) < set(nemesis.options):
        name = next(name for name in nemesis.options if name not in options)
        raise _step_error(
            where, f"option {name} of {nemesis.name} is missing; add it: {_describe(nemesis.options[name])}"
        )
    if not isinstance(options, Mapping) or sorted(options) != sorted(nemesis.options):
        actual = ", ".join(sorted(options)) if isinstance(options, Mapping) else _type_name(options)
        raise _step_error(
            where, f"options of {nemesis.name} are {', '.join(nemesis.options)}, not {actual or 'none'}"
        )
    for name, choices in nemesis.options.items():
        if not _fits(options[name], choices):
            raise _step_error(where, f"option {name} is {options[name]!r}, expected {_describe(choices)}")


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


def _type_name(value: Any) -> str:
    return type(value).__name__
