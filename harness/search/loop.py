"""The loop of sweeps and hunts: it keeps an executor busy, and hands each result to the search."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import FIRST_COMPLETED, BrokenExecutor, CancelledError, Executor, Future, wait
from typing import Protocol, TypeVar

from crosswind.harness.errors import ExecutorError

Task = TypeVar("Task")
Result_contra = TypeVar("Result_contra", contravariant=True)

TICK_S = 0.5


class TaskSource(Protocol[Task, Result_contra]):
    """Decides what runs next, and collects the results."""

    def next_task(self) -> Task | None:
        """Return a task, or None if there is nothing to start now."""

    def take(self, task: Task, result: Result_contra) -> None:
        """Record the result of a task."""

    def tick(self) -> bool:
        """Show the progress. Return False to end at once, without the tasks in flight."""

    def lost(self, tasks: list[Task]) -> str:
        """Return the message for an executor that failed with these tasks in flight."""


def drive(
    search: TaskSource[Task, Result_contra],
    work: Callable[[Task], Result_contra],
    executor: Executor,
    at_a_time: int,
) -> None:
    """Run the search's tasks until it has no more and none is in flight. Raises ExecutorError."""
    running: dict[Future[Result_contra], Task] = {}
    while True:
        while len(running) < at_a_time:
            task = search.next_task()
            if task is None:
                break
            running[executor.submit(work, task)] = task
        if not running:
            return

        wait(running, TICK_S, FIRST_COMPLETED)
        finished = [future for future in running if future.done()]
        for future in finished:
            try:
                result = future.result()
            except (BrokenExecutor, CancelledError):
                raise ExecutorError(search.lost(list(running.values()))) from None
            search.take(running.pop(future), result)
        # `tick` lets the search act between results. It returns False if the search must end at once.
        if not search.tick():
            return
