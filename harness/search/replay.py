"""Repeat a saved run of the simulator and compare the traces step by step."""

from __future__ import annotations

import json
from dataclasses import replace
from itertools import zip_longest
from pathlib import Path

from crosswind.harness.run import RUNS, Result, again
from crosswind.harness.search import saved
from crosswind.harness.search.probe import Probe, probe
from crosswind.reports.stored.record import RecordError

# How many seeds a regression test tries: its own, and those after it.
SEEDS = 20
WHAT = {
    1: "received a vote request",
    2: "received a vote reply",
    3: "received AppendEntries",
    4: "received an AppendEntries reply",
    5: "received a client's request",
    6: "finished a disk sync",
    7: "handled its timer",
    8: "received a snapshot",
    9: "was killed",
    10: "saved a snapshot",
}


class PartedError(Exception):
    """The replay diverged from the saved run. The message names the first step that differs."""


def replay(path: Path, runs: Path = RUNS) -> Result:
    """Repeat the run, into a run directory of its own. Raises RecordError for a run that cannot be repeated,
    PartedError if the traces differ."""
    was = saved.of_run(path)
    result = again(was.plan, runs, was.schedule, was.tuning)
    if saved.of_run(result.directory).trace_hash != was.trace_hash:
        raise PartedError(_where(path, result.directory))
    return result


def found_again(text: str, seeds: int = SEEDS) -> Probe:
    """Replay the output of `crosswind shrink` with its saved seed, and then with the following seeds.

    Several seeds are needed: after a change to the system's timing, one seed may miss a bug that still exists.
    Return the first run with the same kind of violation. If there is none, return the first run with any violation,
    or else the first run. Raises RecordError.
    """
    was = saved.of_json(text, "this schedule")
    best: Probe | None = None
    for seed in range(was.plan.seed, was.plan.seed + seeds):
        one = probe(replace(was.plan, seed=seed), schedule=was.schedule, tuning=was.tuning)
        if one.kinds & set(was.kinds):
            return one
        if best is None or (one.findings and not best.findings):
            best = one
    assert best is not None
    return best


def _where(before: Path, now: Path) -> str:
    """Describe the first step in which two traces differ."""
    traces = [_trace(path / "nodes" / "trace.jsonl") for path in (before, now)]
    for number, (then, this) in enumerate(zip_longest(*traces), start=1):
        if then != this:
            return f"step {number} differs: before, {_said(then)}; now, {_said(this)} ({now})"
    return f"the saved trace_hash does not belong to the saved trace ({now})"


def _trace(path: Path) -> list[list[int]]:
    try:
        return [json.loads(line) for line in path.read_text().splitlines()]
    except (OSError, ValueError) as error:
        raise RecordError(f"{path}: cannot be read: {error}") from None


def _said(step: list[int] | None) -> str:
    if step is None:
        return "the run had ended"
    time_ns, node, what, number = step
    return f"node {node} {WHAT.get(what, what)} ({number}) at {time_ns / 1e9:.6f} s"
