"""Load the inputs of a saved run, such as its plan and schedule, in order to replay or shrink it."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, fields
from pathlib import Path
from typing import Any

from crosswind.checkers.raft.guarantees import RENAMED_KINDS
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
    stored = {
        "plan": run.meta.get("plan"),
        "schedule": run.meta.get("schedule"),
        "tuning": facts.get("tuning"),
        "trace_hash": facts.get("trace_hash"),
        "kinds": [anomaly.kind for verdict in run.verdicts or () for anomaly in verdict.anomalies],
    }
    return _parse(stored, str(path / "run.json"), simulated=simulated)


def of_json(text: str, where: str) -> Saved:
    """Read what Saved.to_json wrote. `where` names it in errors. Raises RecordError."""
    try:
        stored = json.loads(text)
    except ValueError as error:
        raise RecordError(f"{where}: not JSON, or cut short ({error})") from None
    if not isinstance(stored, dict) or (stored.get("format"), stored.get("version")) != (FORMAT, VERSION):
        raise RecordError(f"{where}: expected {FORMAT} version {VERSION}, as `crosswind shrink` writes it")
    return _parse(stored, where)


def _parse(stored: Mapping[str, Any], where: str, *, simulated: bool = True) -> Saved:
    """Check and convert the stored inputs of a run. `where` names their source in errors. Raises RecordError."""
    plan_json = stored.get("plan")
    if not isinstance(plan_json, dict):
        raise RecordError(f"{where}: there is no plan; the run was probably interrupted")

    if full_name(str(plan_json.get("cluster"))) != SIMULATOR:
        if simulated:
            raise RecordError(
                f"{where}: this run used cluster {plan_json.get('cluster')!r},"
                " but only the simulator repeats a run step by step; to repeat its faults,"
                f" run `pytest --schedule={Path(where).parent}`"
            )
        stored = {**stored, "tuning": {}, "trace_hash": ""}  # A run on real processes has neither.
    elif plan_json.get("system", ORCHESTRATOR) != ORCHESTRATOR:
        raise RecordError(f"{where}: the simulator runs only the orchestrator, not {plan_json['system']!r}")

    tuning_json = stored.get("tuning")
    trace_hash = stored.get("trace_hash")
    kinds = stored.get("kinds")
    if not isinstance(tuning_json, dict) or not isinstance(trace_hash, str) or not isinstance(kinds, list):
        raise RecordError(f"{where}: no tuning or trace_hash; the run was probably interrupted")

    try:
        # The schedule's file may be gone, so the steps are taken from the stored copy.
        plan = Plan.from_json({**plan_json, "schedule": None})
        schedule = from_json(stored.get("schedule"), known=plan.faults())
        tuning = None
        if tuning_json:
            tuning = Tuning(knobs.from_json(tuning_json["knobs"]), bool(tuning_json.get("workers")))
    except (PlanError, ScheduleError, knobs.KnobError) as error:
        raise RecordError(f"{where}: {error}") from None
    except TypeError:
        field_names = ", ".join(field.name for field in fields(Plan))
        raise RecordError(
            f"{where}: the plan was saved by another version; this version expects {field_names}"
        ) from None
    kinds = [RENAMED_KINDS.get(kind, kind) for kind in map(str, kinds)]
    return Saved(plan, schedule, tuning, trace_hash, tuple(dict.fromkeys(kinds)))
