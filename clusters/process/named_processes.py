"""Injects faults into running processes on this machine. Only the named ones and their descendants are affected."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.process_tree import (
    ENDED,
    SIGNAL_OBEYED_S,
    Tree,
    family,
    process_state,
    stopping,
    table,
)
from crosswind.clusters.machine.syscalls import pidfd_open, pidfd_send_signal
from crosswind.clusters.process.processes import TERMINATE_S

if TYPE_CHECKING:
    from crosswind._records import ProcessReports

POLL_S = 0.01


class NamedProcesses:
    """Running processes that the user has named as targets of faults. A process that has ended cannot be restarted.

    nemesis/nemesis.py describes the methods and their results.

    words: the ids of the processes, or the names of their programs
    nodes: names such as "mydb (pid 4711)", in the order of `words`; set by `start`
    """

    nodes: tuple[str, ...] = ()

    def __init__(self, words: Sequence[str]) -> None:
        self._words = words
        self._roots: dict[str, int] = {}
        # {node: {process id: its pidfd}} of the processes that have got a signal. An id alone may have been reused.
        self._pidfds: dict[str, dict[int, int]] = {}

    async def start(self) -> None:
        """Find the processes. Raises ClusterError if one is not running, or is an ancestor of the current process."""
        # Check that the kernel has pidfds, because all signals are sent through them.
        try:
            os.close(pidfd_open(os.getpid()))
        except OSError as error:
            raise ClusterError(
                f"process faults need pidfd_open, which Linux has since 5.3 ({error.strerror});"
                " container faults work without it"
            ) from None

        parents = {pid: entry.parent for pid, entry in table().items() if process_state(pid) not in ENDED}
        for pid_or_name in self._words:
            pid = _find(pid_or_name, parents)
            if os.getpid() in family([pid]):
                raise ClusterError(
                    f"process {pid} has started this command, so the fault would also end or stop this"
                    " command; run it from another shell"
                )
            if process_state(pid) == "T":
                raise ClusterError(f"process {pid} is already stopped")
            self._roots[f"{_program(pid)} (pid {pid})"] = pid
        self.nodes = tuple(self._roots)

    async def close(self) -> None:
        for pidfd in self._all_pidfds().values():
            os.close(pidfd)

    async def still_harmed(self) -> list[str]:
        return [f"process {pid} is stopped" for pid in self._all_pidfds() if process_state(pid) == "T"]

    async def pause(self, nodes: Sequence[str]) -> ProcessReports:
        await self._stop(nodes)
        return await self._until(nodes, lambda state: state in ("T", *ENDED), SIGNAL_OBEYED_S, "state")

    async def resume(self, nodes: Sequence[str]) -> ProcessReports:
        self._signal(nodes, signal.SIGCONT)
        return await self._until(nodes, lambda state: state != "T", SIGNAL_OBEYED_S, "state")

    async def kill(self, nodes: Sequence[str]) -> ProcessReports:
        await self._end(nodes, signal.SIGKILL)
        return await self._until(nodes, lambda state: state in ENDED, SIGNAL_OBEYED_S, "gone")

    async def stop_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        await self._end(nodes, signal.SIGTERM)
        return await self._until(nodes, lambda state: state in ENDED, TERMINATE_S, "gone")

    def _all_pidfds(self) -> dict[int, int]:
        return {pid: pidfd for pidfds in self._pidfds.values() for pid, pidfd in pidfds.items()}

    async def _stop(self, nodes: Sequence[str]) -> None:
        """Stop processes and their descendants."""
        for node in nodes:
            for wait_s in stopping(partial(self._open_tree, node), self._send):
                await asyncio.sleep(wait_s)

    async def _end(self, nodes: Sequence[str], number: signal.Signals) -> None:
        """Stop the nodes' processes, send them a signal, and resume them.

        They are stopped first because the children of a process can no longer be found after it has ended.
        """
        try:
            await self._stop(nodes)
            self._signal(nodes, number)
        finally:
            self._signal(nodes, signal.SIGCONT)

    def _open_tree(self, node: str) -> Tree:
        """Return the processes of a node, and open a pidfd for each. Raises ClusterError."""
        pidfds = self._pidfds.setdefault(node, {})
        tree = family([self._roots[node], *pidfds])
        for pid in tree:
            if pid not in pidfds:
                try:
                    os.kill(pid, 0)
                    pidfds[pid] = pidfd_open(pid)
                except ProcessLookupError:  # it has ended
                    continue
                except PermissionError:
                    raise ClusterError("a target process belongs to another user: use sudo") from None
        return tree

    def _signal(self, nodes: Sequence[str], number: signal.Signals) -> None:
        """Signal children before their parents."""
        self._send([pid for node in nodes for pid in reversed(self._pidfds.get(node, {}))], number)

    def _send(self, pids: list[int], number: signal.Signals) -> None:
        pidfds = self._all_pidfds()
        for pid in pids:
            if pid in pidfds:
                with contextlib.suppress(ProcessLookupError, PermissionError):  # its state will tell
                    pidfd_send_signal(pidfds[pid], number)

    async def _until(
        self, nodes: Sequence[str], obeyed: Callable[[str], bool], within_s: float, result_key: str
    ) -> Facts:
        """Wait until `obeyed(state)` is true for every process, but at most `within_s`. Return a result for each node.

        A result has the number of the node's "processes", and one more key, which `result_key` chooses:
        "gone":  whether all of the node's processes have obeyed, and so have ended
        "state": the kernel's state of one of the processes, such as "T" (stopped)
        """
        deadline_s = time.monotonic() + within_s
        while True:
            states = {node: [process_state(pid) for pid in self._pidfds.get(node, ())] for node in nodes}
            wrong_states = {node: [state for state in states[node] if not obeyed(state)] for node in nodes}
            if not any(wrong_states.values()) or time.monotonic() > deadline_s:
                break
            await asyncio.sleep(POLL_S)

        results = {}
        for node in nodes:
            result: Facts = {"processes": len(states[node])}
            if result_key == "gone":
                result["gone"] = not wrong_states[node]
            else:
                # The state of a process that has not obeyed is the one to report.
                candidates = wrong_states[node] or states[node]
                result["state"] = candidates[0] if candidates else ""
            results[node] = result
        return results


def _find(word: str, parents: dict[int, int]) -> int:
    """Return the pid for `word`, which is a pid or a program name. If the program has forked, return the parent.

    parents: {pid: its parent's pid} for all running processes
    """
    if word.isdigit():
        if int(word) not in parents:
            raise ClusterError(f"there is no process {word}")
        return int(word)

    matching_pids = [pid for pid in parents if _program(pid) == word]
    root_pids = [pid for pid in matching_pids if parents[pid] not in matching_pids]
    if not root_pids:
        raise ClusterError(
            f"there is no process of a program named {word}; give the name of a running program, or a process id"
        )
    if len(root_pids) > 1:
        raise ClusterError(
            f"{word} is ambiguous: it may be process {' or '.join(map(str, root_pids))}; name one of them by its id"
        )
    return root_pids[0]


def _program(pid: int) -> str:
    """Return the name of the program that a process runs, or "" if it has ended or belongs to the kernel."""
    try:
        return Path(Path(f"/proc/{pid}/cmdline").read_text().partition("\0")[0]).name
    except OSError:
        return ""
