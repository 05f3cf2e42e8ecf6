"""Decides at the end of a run which nodes of a Raft may be stuck, and saves the stacks of their threads."""

from __future__ import annotations

import asyncio
import mmap
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Protocol, runtime_checkable

import msgspec

from crosswind._raft_messages import (
    MESSAGES_FILE,
    AppendEntriesReply,
    End,
    Line,
    Message,
    Request,
    Setup,
    decode_line,
)
from crosswind._threads import THREADS_FILE, THREADS_TEXT, ThreadDump
from crosswind.checkers.run_facts import RunFacts
from crosswind.clusters.errors import ClusterError

# A request that is younger may still get its reply. A node that is wrongly taken for stuck costs only its dump.
_UNANSWERED_NS = 10**9


@runtime_checkable
class HasThreads(Protocol):
    async def threads(self, node: str) -> ThreadDump | None:
        """Return a node's threads, or None if it does not run. Raises ClusterError."""


def stuck_nodes(facts: RunFacts, logs: Path) -> list[str]:
    """Return the nodes whose stacks are worth saving. logs: the folder in which the cluster has saved its logs"""
    recording = logs / Path(MESSAGES_FILE).name
    if "system" in facts and not recording.exists():
        return []
    if facts.get("recovered") is False or facts.get("stalled"):
        return facts["nodes"]
    stuck = _silent_nodes(recording) if recording.exists() else set()
    for part in (facts, *facts.get("workloads", {}).values()):
        stuck.update(part.get("roll_call", {}).get("stuck", ()))
    return sorted(stuck)


def _silent_nodes(recording: Path) -> set[str]:
    """Return the nodes that have left a request unanswered, and have neither answered nor led since.

    In a healthy run, the last few lines show that there are none.
    """
    end_ns = 0
    voters: set[str] = set()
    active_ns: dict[str, int] = {}
    asked_ns: dict[str, int] = {}
    for line in _lines_backwards(recording):
        if isinstance(line, End):
            end_ns = line.time_ns
        elif isinstance(line, Setup):
            voters = set(line.voters)
        elif isinstance(line, Message):
            if not isinstance(line.body, Request):
                active_ns.setdefault(line.sender, line.seen_ns)
            elif end_ns - line.seen_ns > _UNANSWERED_NS:
                asked_ns[line.receiver] = max(line.seen_ns, asked_ns.get(line.receiver, 0))
            if isinstance(line.body, AppendEntriesReply):
                active_ns.setdefault(line.receiver, line.seen_ns)
            if voters <= active_ns.keys():
                break
    return {node for node, time_ns in asked_ns.items() if time_ns > active_ns.get(node, 0)}


def _lines_backwards(path: Path) -> Iterator[Line]:
    end = path.stat().st_size
    if not end:
        return
    with path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content:
        while end:
            start = content.rfind(b"\n", 0, end - 1) + 1
            try:
                yield decode_line(content[start:end])
            except ValueError:  # The checkers report a damaged recording.
                return
            end = start


async def save_threads(cluster: HasThreads, nodes: Sequence[str], logs: Path) -> None:
    """Write the threads of those nodes that run into their folders in `logs`."""
    from crosswind.clusters.proxies.stacks.user_code import with_user_code

    async def take(node: str) -> ThreadDump | None:
        try:
            return await cluster.threads(node)
        except ClusterError as error:
            return ThreadDump(problems=[str(error)])

    for node, dump in zip(nodes, await asyncio.gather(*map(take, nodes)), strict=True):
        if dump is None:
            continue
        dump.threads = with_user_code(dump.threads, Path.cwd())
        (logs / node).mkdir(parents=True, exist_ok=True)
        (logs / node / THREADS_FILE).write_bytes(msgspec.json.encode(dump))
        (logs / node / THREADS_TEXT).write_text(_as_text(dump), encoding="utf-8")


def _as_text(dump: ThreadDump) -> str:
    lines = list(dump.problems)
    for thread, copies in Counter(dump.threads).items():
        title = thread.name if copies == 1 else f"{copies} × {thread.name}"
        lines.append(f"{title}: {thread.state}" if thread.state else title)
        lines += [f"    {frame.function}  {frame.file}:{frame.line}" for frame in thread.frames]
        lines.append("")
    return "\n".join(lines)
