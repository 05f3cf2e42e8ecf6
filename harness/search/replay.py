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
# {the code of an event in the simulator's trace: what the node did}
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
    """Repeat the run, into a run directory of its own.

    Raises RecordError for a run that cannot be repeated, and PartedError if the traces differ.
    """
    original = saved.of_run(path)
    result = again(original.plan, runs, original.schedule, original.tuning)
    if saved.of_run(result.directory).trace_hash != original.trace_hash:
        raise PartedError(_first_difference(path, result.directory))
    return result


def found_again(text: str, seeds: int = SEEDS) -> Probe:
    """Replay the output of `crosswind shrink` with its saved seed, and then with the following seeds.

    Several seeds are needed: after a change to the system's timing, one seed may miss a bug that still exists.
    Return the first run with the same kind of violation. If there is none, return the first run with any violation,
    or else the first run. Raises RecordError.
    """
    original = saved.of_json(text, "this schedule")
    best: Probe | None = None
    for seed in range(original.plan.seed, original.plan.seed + seeds):
        result = probe(replace(original.plan, seed=seed), schedule=original.schedule, tuning=original.tuning)
        if result.kinds & set(original.kinds):
            return result
        if best is None or (result.findings and not best.findings):
            best = result
    assert best is not None
    return best


def _first_difference(original: Path, repetition: Path) -> str:
    """Describe the first step in which two traces differ."""
    traces = [_trace(path / "nodes" / "trace.jsonl") for path in (original, repetition)]
    for number, (original_step, repeated_step) in enumerate(zip_longest(*traces), start=1):
        if original_step != repeated_step:
            before = _describe_step(original_step)
            now = _describe_step(repeated_step)
            return f"step {number} differs: before, {before}; now, {now} ({repetition})"
    return f"the saved trace_hash does not belong to the saved trace ({repetition})"


def _trace(path: Path) -> list[list[int]]:
    try:
        return [json.loads(line) for line in path.read_text().splitlines()]
    except (OSError, ValueError) as error:
        raise RecordError(f"{path}: cannot be read: {error}") from None


def _describe_step(step: list[int] | None) -> str:
    if step is None:
        return "the run had ended"
    time_ns, node, event, number = step
    return f"node {node} {WHAT.get(event, event)} ({number}) at {time_ns / 1e9:.6f} s"
