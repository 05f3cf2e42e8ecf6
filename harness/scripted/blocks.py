"""Faults as context managers. `with` or `async with` injects a fault, and the exit checks that it took effect."""

from __future__ import annotations

import asyncio
import contextlib
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Self

from crosswind.clusters.errors import ClusterError
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted.errors import NoEffect
from crosswind.harness.scripted.session import Session
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Evidence, Step


class Block(ABC):
    """A fault that is active during a `with` block.

    hit: what the fault hit, or None; read it after the block. error: the transient error that `error-reply` injected
    waited: whether the caller kept waiting for a delayed reply, so that the fault only slowed the call
    """

    def __init__(self, session: Session, name: str) -> None:
        self._session = session
        self._name = name
        self.hit: str | None = None
        self.error = ""
        self.waited = False
        session.unused[self] = f"{name} never began; a fault is a block: `with app.…:`"

    @abstractmethod
    async def begin(self) -> None: ...

    @abstractmethod
    async def end(self, *, failed: bool) -> str:
        """End the fault, and return why it is not proven, or "". failed: whether the block has raised"""

    def release(self) -> None:  # noqa: B027
        """Reset the connection that the fault has left hanging, or deliver the reply that it still holds."""

    def is_silent(self) -> bool:
        """Return whether the fault is still withholding a reply on an open connection."""
        return False

    def __enter__(self) -> Self:
        __tracebackhide__ = True
        self._session.unused.pop(self, None)
        self._session.loop.do(self._session.check())
        self._session.loop.do(self.begin())
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        __tracebackhide__ = True
        if isinstance(error, KeyboardInterrupt):
            # The cluster usually stops next, so do not end the fault now.
            self._session.interrupted.append(partial(self.end, failed=True))
            return
        why_unproven = self._session.loop.do(self.end(failed=error is not None))
        if error is not None:
            self._session.explain(error)
            return
        self._session.loop.do(self._session.check())
        if why_unproven:
            raise NoEffect(f"{self._name} had no effect: {self._session.secrets.hide(why_unproven)}")

    async def __aenter__(self) -> Self:
        entering = asyncio.ensure_future(asyncio.to_thread(self.__enter__))
        try:
            return await asyncio.shield(entering)
        except asyncio.CancelledError as error:
            await entering
            await self.__aexit__(None, error, None)
            raise

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        await asyncio.to_thread(self.__exit__, kind, error, trace)


class OfSteps(Block):
    """A `with` block that executes the steps of a nemesis, in the same way as a run does.

    evidence: for each step, the proof that it took effect. It is available after the block
    """

    def __init__(self, session: Session, name: str, steps: Sequence[Step]) -> None:
        super().__init__(session, name)
        self._steps = steps
        self.evidence: list[Evidence] = []

    async def begin(self) -> None:
        await self._session.settle()
        for step in self._steps:
            self._expect_free(step)
        self._session.active += self._steps
        try:
            await self._run_concurrently(self._steps)
        except ClusterError:
            with contextlib.suppress(ClusterError):
                await self.end(failed=True)
            raise

    def _expect_free(self, step: Step) -> None:
        """Raise PlanError if an active fault already holds the step's node or links. A paused node may be killed."""
        state = in_force(self._session.cluster).silenced.get(step.aim)
        if state and (state, step.nemesis) != ("paused", "kill"):
            raise PlanError(
                f"{self._name}: {step.aim} is {state} already; first end the `with` block of the earlier fault"
            )
        if any(
            other.nemesis == step.nemesis and set(other.links) & set(step.links)
            for other in self._session.active
        ):
            raise PlanError(
                f"{self._name}: these links already have this fault; first end the `with` block of the earlier"
                " fault"
            )

    async def end(self, *, failed: bool) -> str:
        roles = self._session.cluster.roles
        self.evidence = []
        for step in self._steps:
            self._session.active.remove(step)
        # Heal the roles in the order in which they start. None stands for the steps that aim at no node.
        for role in dict.fromkeys([*roles.values(), None]):
            heals = [replace(step, action="heal") for step in self._steps if roles.get(step.aim) == role]
            self.evidence += await self._run_concurrently(heals)
        why_unproven = "; ".join(evidence.summary for evidence in self.evidence if not evidence.took_effect)
        self.hit = None if why_unproven else "; ".join(evidence.summary for evidence in self.evidence)
        return why_unproven

    async def _run_concurrently(self, steps: Sequence[Step]) -> list[Evidence]:
        """Run the steps concurrently, since a replica may become ready only when the other replicas run too."""
        tasks = [self._session.loop.spawn(self._session.act(step)) for step in steps]
        await asyncio.gather(*tasks, return_exceptions=True)
        evidence = [task.result() for task in tasks]
        if steps:
            await self._session.recover()
        return evidence
