"""Manages the cluster of a scripted test from start to stop, and tracks its faults, its health and its events."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.scratch import temporary
from crosswind.clusters.machine.supervisor_client import last_lines
from crosswind.clusters.user.backends.local import SystemCluster
from crosswind.clusters.user.backends.running import RunningCluster
from crosswind.clusters.user.backends.stack import StackCluster
from crosswind.clusters.user.base import POLL_S, START_TIMEOUT_S, Described
from crosswind.clusters.user.decryption import Decryption
from crosswind.clusters.user.roles import Roles
from crosswind.clusters.user.starting import LOGS
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.injection.injector import Injector
from crosswind.harness.scripted.clusters import Maker
from crosswind.harness.scripted.errors import Crashed, NoEffect
from crosswind.harness.scripted.log_checks import LogChecks
from crosswind.harness.scripted.loop import Loop
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Evidence, Nemesis, Step
from crosswind.nemesis.targets import ends_of
from crosswind.reports.secrets import known, learn

STORY_LINES = 20
_HEADING = "what Crosswind did"


class Session:
    """The cluster of a scripted test. Its coroutines run in `loop`.

    own_faults: {name: user-defined nemesis}. reviving: {fault block: the crashed node that the block is restarting}
    delaying:   {fault block: the caller that is waiting for the delayed reply}
    holding:    {fault block: a function that returns whether the reply is still held, even if the caller gave up}
    restarted_s: when the last server killed by `restart` became ready again; infinite while it is not ready
    unused:     {block or check that the test created but never started: the error message for it}
    interrupted: the functions that end the blocks which a time limit or Ctrl-C has left active
    """

    def __init__(self, system: Any, seed: int) -> None:
        self._scratch = temporary()
        learn(system)  # Register the secrets in the system's attributes, so that all output hides them.
        self.secrets = known()
        self._seed = seed
        self.directory = Path(self._scratch.name)
        self.began_s = time.monotonic()
        self.cluster: Any = None
        self.own_faults: dict[str, Nemesis] = {}
        self.active: list[Step] = []
        self.reviving: dict[object, str] = {}
        self.delaying: dict[object, str] = {}
        self.holding: dict[object, Callable[[], Awaitable[bool]]] = {}
        self.restarted_s = 0.0
        self.unused: dict[object, str] = {}
        self.interrupted: list[Callable[[], Coroutine[Any, Any, str]]] = []
        self._events: list[tuple[float, str]] = []
        self._exits_reported = 0
        # These tasks wait for the cluster to fail, and start some roles before the `with` block begins.
        self._failure: asyncio.Task[ClusterError] | None = None
        self._early: asyncio.Task[bool] | None = None
        self.loop = Loop(self._stop)

    async def start_early(self, make: Maker, roles: Sequence[str]) -> None:
        """Begin to start these roles, and return at once."""

        async def started() -> bool:
            try:
                self.cluster = make(self.directory)
                await self.cluster.start_early(roles)
            except (ClusterError, OSError):
                return False
            return True

        self._early = self.loop.spawn(started())

    async def has_started_early(self) -> bool:
        """Wait for the early start. Return whether it has succeeded, and all its nodes still run."""
        if self._early is None or not await self._early:
            return False
        self.began_s = time.monotonic()
        return bool(await self.cluster.is_intact())

    async def start(self, make: Maker) -> None:
        self.cluster = self.cluster or make(self.directory)
        self._injector = Injector((), self.cluster, Recorder(), math.inf, known=self.own_faults)
        self._log_checks = LogChecks(self.cluster)
        await self.cluster.start()
        if hasattr(self.cluster, "failure"):
            self._failure = self.loop.spawn(self.cluster.failure())
        self.tell(f"ready: {', '.join(self.cluster.nodes)}")

    async def _stop(self) -> None:
        with self._scratch:
            if self.cluster is None:
                return
            try:
                # These faults would outlive the cluster.
                if self.own_faults or isinstance(self.cluster, RunningCluster):
                    await self._injector.heal()
            finally:
                await self.cluster.stop()

    async def act(self, step: Step) -> Evidence:
        """Inject or heal a fault as a run does. Raises ClusterError if that fails."""
        errors_before = len(self._injector.errors)
        evidence = await self._injector.act(step)
        name = " ".join([step.word, *ends_of(step.links)])
        self.tell(f"{name} begins" if step.action == "inject" else f"{name} ends: {evidence.summary}")
        if len(self._injector.errors) > errors_before:
            self._exits_reported = len(self.cluster.exits)
            raise ClusterError(self.secrets.hide(f"{step.word}: {evidence.summary}"))
        return evidence

    async def recover(self) -> None:
        """Run the system's recovery step, which does what an operator would do after a fault begins or ends."""
        if isinstance(self.cluster, Described):
            await self.cluster.recover(lambda: in_force(self.cluster).silenced)

    async def check(self) -> None:
        """Raise Crashed if a node exited unexpectedly since the last check, or ClusterError if the cluster failed."""
        if self._failure is not None and self._failure.done():
            raise self._failure.result()
        exits = self.cluster.exits[self._exits_reported :]
        self._exits_reported = len(self.cluster.exits)
        if exits:
            remedy = "give its role restart=True"
            if isinstance(self.cluster, StackCluster):
                remedy = 'give its service `restart: always`, or in `services` the kind "once"'
            messages = [
                f"{node_exit['node']} ended by itself with code {node_exit['code']} (if that is expected, {remedy})"
                + self._last_lines(node_exit["node"])
                for node_exit in exits
            ]
            raise Crashed("\n".join(messages))
        await self._check_logs()

    async def _check_logs(self, *, ended: bool = False) -> None:
        if messages := await self._log_checks.matches(ended=ended):
            raise Crashed(self.secrets.hide("\n".join(messages)))

    async def finish(self) -> None:
        """Run the last checks. Raise if a node crashed, the logs show a problem, or a block or check was never used."""
        await self.hear_exits()
        await self.check()
        await self._check_logs(ended=True)
        problems = [*self.unused.values(), await self._log_checks.doubt()]
        if first_problem := next(filter(None, problems), None):
            raise NoEffect(first_problem)

    async def hear_exits(self) -> None:
        """Wait until the session has recorded every process exit that the test could already have noticed."""
        if isinstance(self.cluster, Roles):
            await self.cluster.hear_exits()

    async def starting(self) -> list[str]:
        """Return the nodes that are restarting. Raises the same errors as `check`."""
        await self.check()
        restarted: Sequence[str] = []
        # During a fault, a role may end and restart again and again, so such restarts count only between faults.
        if isinstance(self.cluster, Roles) and not self.active:
            restarted = await self.cluster.starting()
        return [*self.reviving.values(), *restarted]

    async def holds_a_reply(self) -> bool:
        """Tell whether a late reply is still to come."""
        for block, is_held in list(self.holding.items()):
            if not await is_held():
                self.holding.pop(block, None)
        return bool(self.holding)

    @property
    def decryption(self) -> Decryption | None:
        """Return the links on which the proxies end TLS, if there are any."""
        cluster = self.cluster
        return cluster.decryption if isinstance(cluster, SystemCluster) and cluster.decryption.links else None

    @property
    def start_s(self) -> float:
        """Return how long a node may take to start."""
        if isinstance(self.cluster, Described) and self.cluster.options.start_s:
            return self.cluster.options.start_s
        return START_TIMEOUT_S

    async def settle(self) -> None:
        """Wait until no node is restarting. Raises Crashed if that takes longer than `start_s`."""
        await self.hear_exits()
        deadline_s = time.monotonic() + self.start_s
        while nodes := await self.starting():
            if time.monotonic() > deadline_s:
                raise Crashed(
                    f"{nodes[0]} is still not ready after {self.start_s:g} s (start_s){self._last_lines(nodes[0])}"
                )
            await asyncio.sleep(POLL_S)

    async def output(self, node: str) -> str:
        if (self.directory / node / LOGS[0]).exists():
            return _logs(self.directory / node) + await self._log_checks.text(node)
        with TemporaryDirectory(dir=self.directory) as saved:
            await self.cluster.save_logs(Path(saved))
            return _logs(Path(saved) / node) + await self._log_checks.text(node)

    def tell(self, text: str) -> None:
        """Add an event to the story of the test."""
        self._events.append((time.monotonic(), self.secrets.hide(text)))

    def story(self) -> list[str]:
        exit_events = [
            (node_exit["time_ns"] / 1e9, f"{node_exit['node']} ended by itself with code {node_exit['code']}")
            for node_exit in (*self.cluster.exits, *getattr(self.cluster, "restarts", ()))
        ]
        return [f"{at_s - self.began_s:7.2f} s  {text}" for at_s, text in sorted(self._events + exit_events)]

    def explain(self, error: BaseException) -> None:
        """Add a note to `error` with the faults so far and the nodes' last output. Replace the previous such note."""
        lines = [f"{_HEADING} (seed {self._seed}):", *self.story()[-STORY_LINES:]]
        if not isinstance(error, (NoEffect, Crashed)):
            for node in self.cluster.nodes:
                if output := self._last_lines(node):
                    lines.append(node + output)
        try:
            if self.loop.is_open and isinstance(self.cluster, Roles):
                self.loop.do(self.cluster.expect_supervisor())
        except ClusterError as failure:
            # If the supervisor has failed, the test itself has only seen its connections end.
            lines.append(str(failure))
        other_notes = [note for note in getattr(error, "__notes__", ()) if not note.startswith(_HEADING)]
        vars(error)["__notes__"] = [*other_notes, "\n".join(lines)]

    def _last_lines(self, node: str) -> str:
        return self.secrets.hide(last_lines(*(self.directory / node / log for log in LOGS), count=3))


def _logs(directory: Path) -> str:
    return "".join(
        (directory / log).read_text(errors="replace") for log in LOGS if (directory / log).exists()
    )
