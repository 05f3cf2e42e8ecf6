"""Starts, pauses and kills the supervisor's nodes, and detects unexpected exits.

A node consists of its command's process and all descendants, even those that change their process group, session or
parent (child.py).
"""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.process_tree import (
    ENDED,
    POLL_S,
    SIGNAL_OBEYED_S,
    Tree,
    busiest,
    is_traced,
    process_state,
    send,
    stopping,
)
from crosswind.clusters.netns.hosts.boot import Host
from crosswind.clusters.process.child import Child, ForkNode
from crosswind.clusters.process.template import Fork, Template

if TYPE_CHECKING:
    from crosswind._records import ProcessReport, ProcessReports

TERMINATE_S = 10.0


class Processes:
    """The child processes of the current process.

    on_exit(facts): called with {"node", "time_ns", "code"} when a child exits unexpectedly
    keep_fds:       file descriptors that the children inherit. For example, an inherited lock on a lease is released
        only when the last child exits
    """

    def __init__(self, on_exit: Callable[[Facts], None], keep_fds: Sequence[int]) -> None:
        self._on_exit = on_exit
        self._keep_fds = tuple(keep_fds)
        self._children: dict[str, Child] = {}
        self._pausing: dict[asyncio.Future[Facts], Sequence[str]] = {}
        self._templates: dict[str, Template] = {}

    def start_template(self, name: str, modules: Sequence[str], env: Mapping[str, str]) -> None:
        """Start a process that imports these modules, and from which nodes can be forked."""
        self._templates[name] = Template(modules, env)

    async def restart(
        self,
        name: str,
        argv: Sequence[str],
        env: Mapping[str, str],
        directory: Path,
        host: Facts | None = None,
        fork: Facts | None = None,
    ) -> Facts:
        """Start a node as `spawn` does. If its previous process was told to end, wait for that exit first.

        host: the fields of the virtual host (a set of Linux namespaces) on which the node runs, if any
        fork: the fields of a Fork, if the node can be forked from a template
        """
        fork_node = None
        if fork:
            template = self._templates[fork["template"]]
            await asyncio.wait([template.ready])
            fork_node = partial(template.fork, Fork(**fork))

        previous = self._children.get(name)
        if previous and previous.expected:  # `expected` means that it was told to end.
            await _until_gone(previous, TERMINATE_S)
        return self.spawn(name, argv, env, directory, Host(**host) if host else None, fork_node)

    def spawn(
        self,
        name: str,
        argv: Sequence[str],
        env: Mapping[str, str],
        directory: Path,
        host: Host | None = None,
        fork: ForkNode | None = None,
    ) -> Facts:
        """Start a node unless it is running. Its output is appended to stdout.log and stderr.log in `directory`.

        Return {"pid", "was_pid"}, where "was_pid" is the pid from the node's previous start, or None.
        """

        def on_exit(code: int) -> None:
            self._on_exit({"node": name, "time_ns": time.monotonic_ns(), "code": code})

        previous = self._children.get(name)
        is_running = previous is not None and previous.code is None  # It has no exit code yet.
        if not is_running:
            self._children[name] = Child(argv, env, directory, self._keep_fds, on_exit, host=host, fork=fork)
        return {"pid": self._children[name].pid, "was_pid": previous.pid if previous else None}

    async def pause(self, names: Sequence[str]) -> ProcessReports:
        """Send SIGSTOP until the kernel reports that all processes of the nodes are stopped.

        Return {name: {"pid", "state"}}. The state is "T" (stopped), or the state of a process that has not stopped.
        """
        for name in names:
            self._child(name).paused = True
        pausing = asyncio.ensure_future(self._each(names, _pause))
        self._pausing[pausing] = names
        try:
            return await pausing
        finally:
            del self._pausing[pausing]

    async def resume(self, names: Sequence[str]) -> ProcessReports:
        """Send SIGCONT. Facts: {name: {"pid", "state": "T" if any process is still stopped}}."""
        for name in names:
            self._child(name).paused = False
        return await self._each(names, _resume)

    async def kill(self, names: Sequence[str]) -> ProcessReports:
        """Send SIGKILL. Facts: {name: {"pid", "gone": whether no process is left}}."""
        await self._after_pauses(names)
        for name in names:
            self._child(name).kill()
        return await self._each(names, _until_gone)

    def kill_now(self, name: str) -> None:
        """Send SIGKILL, without waiting."""
        self._child(name).kill()

    async def terminate(self, names: Sequence[str]) -> ProcessReports:
        """Send SIGTERM, even to stopped processes, and kill the processes that are still alive after 10 s.

        Return {name: {"pid", "gone", "exit_code"}}.
        """
        await self._after_pauses(names)
        for child in map(self._child, names):
            child.expected = True
            child.paused = False
        return await self._each(names, _terminate)

    def groups(self) -> dict[int, str]:
        """Return {pid: node name} for the main process of each running node."""
        return {child.pid: name for name, child in self._children.items() if child.code is None}

    def members(self) -> dict[int, str]:
        """Return {pid: node name} for every process of every node."""
        return {pid: name for name, child in self._children.items() for pid in child.tree()}

    def is_paused(self, name: str) -> bool:
        return self._child(name).paused

    def is_free(self, name: str) -> bool:
        """Return whether a node is running, and has been neither paused nor told to end."""
        child = self._child(name)
        return child.code is None and not (child.paused or child.expected)

    def pids(self, name: str) -> Tree:
        """Return {pid: parent pid} for every process of a node."""
        return self._child(name).tree()

    def end_all(self) -> None:
        """Kill all nodes, including the paused ones, and wait until their processes are gone."""
        for child in self._children.values():
            child.kill()
        while self._templates:
            _, template = self._templates.popitem()
            template.close()
        for child in self._children.values():
            child.wait()

    def still_stopped(self) -> list[str]:
        """Return the nodes with a stopped process, according to the kernel."""
        return [f"{name} is stopped" for name, child in self._children.items() if "T" in _states(child)]

    def _child(self, name: str) -> Child:
        child = self._children.get(name)
        if child is None:
            raise ClusterError(f"there is no process {name}; there are: {', '.join(self._children)}")
        return child

    async def _after_pauses(self, names: Sequence[str]) -> None:
        """Wait for the `pause` calls that are in progress on these nodes.

        `pause` must see the processes in the stopped state to confirm the fault, and an exiting node leaves that state.
        """
        under_way = [pausing for pausing, nodes in self._pausing.items() if set(nodes) & set(names)]
        if under_way:
            await asyncio.wait(under_way)

    async def _each(
        self, names: Sequence[str], act: Callable[[Child], Awaitable[ProcessReport]]
    ) -> ProcessReports:
        children = [self._child(name) for name in names]
        return dict(zip(names, await asyncio.gather(*map(act, children))))


async def _pause(child: Child) -> ProcessReport:
    for wait_s in stopping(lambda: child.tree() if child.paused else {}):
        await asyncio.sleep(wait_s)
    return {"pid": child.pid, "state": busiest(_states(child)) or "gone"}


async def _resume(child: Child) -> ProcessReport:
    deadline_s = time.monotonic() + SIGNAL_OBEYED_S
    while not child.paused and time.monotonic() < deadline_s:
        send(reversed(child.tree()), signal.SIGCONT)
        if "T" not in _states(child):
            break
        await asyncio.sleep(POLL_S)
    states = _states(child)
    if "T" in states:
        return {"pid": child.pid, "state": "T"}
    return {"pid": child.pid, "state": busiest(states) or "gone"}


async def _terminate(child: Child) -> ProcessReport:
    for wait_s in stopping(child.tree):  # a process that is forked just now would miss the signal
        await asyncio.sleep(wait_s)
    tree = child.tree()
    send(tree, signal.SIGTERM)
    send(reversed(tree), signal.SIGCONT)
    await _until_gone(child, TERMINATE_S)
    child.kill()
    return await _until_gone(child) | {"exit_code": child.code}


async def _until_gone(child: Child, timeout_s: float = SIGNAL_OBEYED_S) -> ProcessReport:
    await asyncio.wait([child.gone], timeout=timeout_s)
    return {"pid": child.pid, "gone": child.gone.done()}


def _states(child: Child) -> list[str]:
    """Return the states of a node's live processes. One that has only stopped for its tracer counts as sleeping."""
    states = []
    for pid in child.tree():
        state = process_state(pid)
        if state == "T" and not child.paused and is_traced(pid):
            states.append("S")
        elif state not in ENDED:
            states.append(state)
    return states
