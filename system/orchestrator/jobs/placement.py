"""Placement: the function that decides whether a worker that asks for work gets a task.

The variable JOB_PLACEMENT names it: `any`, `nearest`, or FILE.py:FUNCTION for your own. The leader calls it on its
event loop, so it must return at once.
"""

from __future__ import annotations

import runpy
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from crosswind.system.orchestrator.pb import jobs_pb2 as pb


@dataclass(frozen=True, slots=True)
class Worker:
    id: str
    cloud: str


# Its arguments are the job, the task, the worker that asks, and all workers that the leader has heard from lately.
# It must not change the job or the task. If it returns False, the task waits for another worker.
Placement = Callable[[pb.Job, pb.Task, Worker, Sequence[Worker]], bool]


def any_worker(job: pb.Job, task: pb.Task, worker: Worker, live_workers: Sequence[Worker]) -> bool:
    """Give a task to the first worker that asks."""
    return True


def nearest_to_store(job: pb.Job, task: pb.Task, worker: Worker, live_workers: Sequence[Worker]) -> bool:
    """Keep tasks in the store's cloud, as long as a worker there is alive."""
    if worker.cloud == job.store_cloud:
        return True
    return all(other.cloud != job.store_cloud for other in live_workers)


PLACEMENTS: dict[str, Placement] = {"any": any_worker, "nearest": nearest_to_store}


def parse(text: str) -> Placement:
    """Return the placement that a setting names. Raises ValueError with what was expected."""
    if text in PLACEMENTS:
        return PLACEMENTS[text]
    file, _, name = text.rpartition(":")
    if not file.endswith(".py"):
        raise ValueError(f"expected {', '.join(PLACEMENTS)} or FILE.py:FUNCTION")
    try:
        placement: Placement | None = runpy.run_path(file).get(name)
    except Exception as error:
        raise ValueError(f"{file} cannot be loaded: {type(error).__name__}: {error}") from None
    if placement is None or not callable(placement):
        raise ValueError(f"{file} has no function {name}")
    return placement
