"""A placement as a user might write it. The drill of the scheduler names this file in JOB_PLACEMENT."""

from collections.abc import Sequence

from crosswind.system.orchestrator.jobs.placement import Worker
from crosswind.system.orchestrator.pb import jobs_pb2 as pb


def reduce_near_store(job: pb.Job, task: pb.Task, worker: Worker, live_workers: Sequence[Worker]) -> bool:
    """Keep reduce tasks in the store's cloud. Raise for a publish task, which any worker must then get."""
    if task.phase == pb.PUBLISH:
        raise LookupError("this placement of a drill fails on purpose")
    return task.phase == pb.MAP or worker.cloud == job.store_cloud
