"""Sums up the threads of the nodes that a finding suspects."""

from __future__ import annotations

import itertools
import os
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import msgspec

from crosswind._threads import THREADS_FILE, THREADS_TEXT, Frame, Thread, ThreadDump
from crosswind.checkers.history import History
from crosswind.checkers.verdict import Anomaly
from crosswind.checkers.words import count
from crosswind.reports import words
from crosswind.reports.findings import RunFinding
from crosswind.reports.stored.record import Run

_MAX_CALLS = 4
_MAX_CODE_LENGTH = 50


class Stack(NamedTuple):
    """Threads that are at the same lines of the user's code. `calls` has these lines, the innermost first."""

    threads: int
    activity: str
    calls: tuple[str, ...]


@dataclass(frozen=True)
class NodeThreads:
    """A node's stacks, the most telling first. `file` has all frames, and is relative to the run's directory."""

    node: str
    stacks: list[Stack]
    notes: list[str]
    file: str


def threads_of(run: Run, finding: RunFinding) -> list[NodeThreads]:
    """Return the saved threads of the nodes that a finding or its consequences suspect."""
    anomalies = [finding.anomaly, *(effect.anomaly for effect in finding.consequences)]
    suspects = dict.fromkeys(node for anomaly in anomalies for node in _suspects(run.history, anomaly))
    return saved_threads(run, suspects)


def saved_threads(run: Run, nodes: Iterable[str]) -> list[NodeThreads]:
    """Return the threads of those of the nodes that seemed stuck at the end of the run."""
    summaries = []
    for node in nodes:
        path = run.path / "nodes" / node / THREADS_FILE
        if path.exists():
            summaries.append(summarize(node, _read(path)))
    return summaries


def _suspects(history: History, anomaly: Anomaly) -> Iterator[str]:
    for event in anomaly.events:
        if event.get("event") != "suspect":
            continue
        if not _restarted_since(history, event["node"], max(event["time_ns"], anomaly.time_ns or 0)):
            yield event["node"]
    if anomaly.kind == "node-stuck":
        for facts in (history.facts, *history.facts.get("workloads", {}).values()):
            yield from facts.get("roll_call", {}).get("stuck", ())


def _restarted_since(history: History, node: str, time_ns: int) -> bool:
    """Return whether the threads at the end of the run belong to a later process than the suspected one."""
    return any(
        fault.does.restarts and not fault.does.is_scenario and node in fault.nodes
        for fault in history.faults()
        if fault.inject_ns > time_ns
    )


def _read(path: Path) -> ThreadDump:
    try:
        return msgspec.json.decode(path.read_bytes(), type=ThreadDump)
    except (OSError, msgspec.DecodeError) as error:
        return ThreadDump(problems=[f"{THREADS_FILE} cannot be read ({error})"])


def summarize(node: str, dump: ThreadDump) -> NodeThreads:
    """Merge the threads that are at the same lines of the user's code."""
    threads = [thread for thread in dump.threads if _user_frames(thread)]
    files = [frame.file for thread in threads for frame in _user_frames(thread)]
    folder, slash, _ = os.path.commonprefix(files).rpartition("/")  # noqa: RUF071

    # Many threads wait for a lock, and one holds it. That one has gone on from where the others wait, so it is deeper.
    counts = Counter((thread.blocks, _activity(thread), _user_frames(thread)) for thread in threads)
    ranked = sorted(
        ((-blocks, copies, -len(frames)), Stack(copies, activity, _calls(frames, folder + slash)))
        for (blocks, activity, frames), copies in counts.items()
    )
    notes = list(map(words.visible, dict.fromkeys(dump.problems)))
    if other_count := len(dump.threads) - len(threads):
        notes.append(f"{count(other_count, 'thread')} without a frame of your code")
    return NodeThreads(node, [stack for _, stack in ranked], notes, f"nodes/{node}/{THREADS_TEXT}")


def _user_frames(thread: Thread) -> tuple[Frame, ...]:
    return tuple(frame for frame in thread.frames if frame.is_users)


def _activity(thread: Thread) -> str:
    """Say what a thread waits for: by its state or the function that the user's code has called, and by its line."""
    callees = list(itertools.takewhile(lambda frame: not frame.is_users, thread.frames))
    parts = []
    if thread.state:
        parts.append(thread.state)
    # Go's runtime implements the statements that the state has named.
    if callees and not (thread.state and callees[-1].function.startswith("runtime.")):
        parts.append(f"in {callees[-1].function}")
    if code := _user_frames(thread)[0].code:
        # A secret that is cut in half could no longer be hidden.
        parts.append(f"at `{words.shorten(words.visible(code), _MAX_CODE_LENGTH)}`")
    if thread.blocks:
        parts.append(f"holds a lock that blocks {count(thread.blocks, 'thread')}")
    return words.visible(", ".join(parts)) or "in your code"


def _calls(frames: tuple[Frame, ...], folder: str) -> tuple[str, ...]:
    calls = [
        words.visible(
            f"{frame.file.removeprefix(folder)}:{frame.line} {frame.function.removeprefix('main.')}"
        )
        for frame in frames[:_MAX_CALLS]
    ]
    return (*calls, "…") if len(frames) > _MAX_CALLS else tuple(calls)
