"""Load the inputs of a saved run, such as its plan and schedule, in order to replay or shrink it."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

from crosswind.clusters.orchestrator.simulation import knobs
from crosswind.clusters.orchestrator.simulation.knobs import Tuning
from crosswind.harness.errors import PlanError
from crosswind.harness.judging.own_checks import expect_loadable
from crosswind.harness.planning.plan import SIMULATOR, Plan, full_name
from crosswind.nemesis.schedule import Schedule, ScheduleError, from_json, to_json
from crosswind.reports.stored.record import RecordError
from crosswind.reports.stored.record import load as load_run
from crosswind.system import ORCHESTRATOR

FORMAT = "crosswind-replay"
VERSION = 1


@dataclass(frozen=True, slots=True)
class Saved:
    """The inputs that fully determine a simulated run. For a run on real processes, only the repeatable inputs.

    tuning: None for a run on real processes. kinds: the kinds of its violations. trace_hash: "" if not known
    """

    plan: Plan
    schedule: Schedule
    tuning: Tuning | None
    trace_hash: str
    kinds: tuple[str, ...]

    def to_json(self) -> dict[str, Any]:
        assert self.tuning is not None, "only the simulator's runs are written down like this"
        return {
            "format": FORMAT,
            "version": VERSION,
            "plan": self.plan.to_json(),
            "schedule": to_json(self.schedule),
            "tuning": {"knobs": self.tuning.knobs.to_json(), "workers": self.tuning.workers},
            "trace_hash": self.trace_hash,
            "kinds": list(self.kinds),
        }


def of_run(path: Path, *, simulated: bool = True) -> Saved:
    """Read a run directory. Raises RecordError unless it holds a run of this version.

    simulated: if true, also raise RecordError for a run on real processes
    """
    run = load_run(path)
    expect_loadable(run)
    facts = run.history.facts
    said = {
        "plan": run.meta.get("plan"),
        "schedule": run.meta.get("schedule"),
        "tuning": facts.get("tuning"),
        "trace_hash": facts.get("trace_hash"),
        "kinds": [anomaly.kind for verdict in run.verdicts or () for anomaly in verdict.anomalies],
    }
    return _checked(said, str(path / "run.json"), simulated=simulated)


def of_json(text: str, where: str) -> Saved:
    """Read what Saved.to_json wrote. `where` names it in errors. Raises RecordError."""
    try:
        said = json.loads(text)
    except ValueError as error:
        raise RecordError(f"{where}: not JSON, or cut short ({error})") from None
    if not isinstance(said, dict) or (said.get("format"), said.get("version")) != (FORMAT, VERSION):
        raise RecordError(f"{where}: expected {FORMAT} version {VERSION}, as `crosswind shrink` writes it")
    return _checked(said, where)


def _checked(said: Mapping[str, Any], where: str, *, simulated: bool = True) -> Saved:
    plan = said.get("plan")
    if not isinstance(plan, dict):
        raise RecordError(f"{where}: there is no plan; the run was probably interrupted")
    if full_name(str(plan.get("cluster"))) != SIMULATOR:
        if simulated:
            raise RecordError(
                f"{where}: this run used cluster {plan.get('cluster')!r},"
                " but only the simulator repeats a run step by step; to repeat its faults,"
                f" run `pytest --schedule={Path(where).parent}`"
            )
        said = {**said, "tuning": {}, "trace_hash": ""}
    elif plan.get("system", ORCHESTRATOR) != ORCHESTRATOR:
        raise RecordError(f"{where}: the simulator runs only the orchestrator, not {plan['system']!r}")
    tuning = said.get("tuning")
    trace_hash = said.get("trace_hash")
    kinds = said.get("kinds")
    if not isinstance(tuning, dict) or not isinstance(trace_hash, str) or not isinstance(kinds, list):
        raise RecordError(f"{where}: no tuning or trace_hash; the run was probably interrupted")
    try:
        made = Plan.from_json({**plan, "schedule": None})  # its file may be gone, and is saved here
        schedule = from_json(said.get("schedule"), known=made.faults())
        tuned = Tuning(knobs.from_json(tuning["knobs"]), bool(tuning.get("workers"))) if tuning else None
    except (PlanError, ScheduleError, knobs.KnobError) as error:
        raise RecordError(f"{where}: {error}") from None
    except TypeError:
        known = ", ".join(field.name for field in fields(Plan))
        raise RecordError(
            f"{where}: the plan was saved by another version; this version expects {known}"
        ) from None
    return Saved(made, schedule, tuned, trace_hash, tuple(dict.fromkeys(map(str, kinds))))
