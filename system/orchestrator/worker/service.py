"""The worker's gRPC service, which runs tasks."""

from __future__ import annotations

import logging
from collections.abc import Mapping

import grpc

from crosswind.system.orchestrator.pb import worker_pb2
from crosswind.system.orchestrator.pb.worker_pb2_grpc import TaskServiceServicer
from crosswind.system.orchestrator.worker.storage import (
    NoSuchObject,
    ObjectStore,
    StoreError,
    StoreUnavailable,
)
from crosswind.system.orchestrator.worker.tasks import TASKS, Task

log = logging.getLogger(__name__)

Context = grpc.aio.ServicerContext[worker_pb2.RunTaskRequest, worker_pb2.RunTaskResponse]


class TaskService(TaskServiceServicer):
    """Runs a task for each call.

    Errors: INVALID_ARGUMENT if there is no such task or an argument is wrong, NOT_FOUND if there is no such
    object or bucket, UNAVAILABLE if the store does not answer, FAILED_PRECONDITION if it refuses.
    """

    def __init__(self, cluster_id: str, store: ObjectStore, tasks: Mapping[str, Task] = TASKS) -> None:
        self._cluster_id = cluster_id
        self._store = store
        self._tasks = tasks

    async def RunTask(  # noqa: N802 - gRPC's name
        self, request: worker_pb2.RunTaskRequest, context: Context
    ) -> worker_pb2.RunTaskResponse:
        """Run a task on the object store and return its result. An error aborts the call with a gRPC status."""
        if problem := self._why_invalid(request):
            await context.abort(grpc.StatusCode.INVALID_ARGUMENT, problem)
        task = self._tasks[request.task]
        arguments = dict(request.arguments)
        log.info("Task started", extra={"task": task.name, "arguments": arguments})
        try:
            result = await task.run(self._store, arguments)
        except StoreError as error:
            log.warning("Task failed: %s", error, extra={"task": task.name, "arguments": arguments})
            await context.abort(_status(error), str(error))
        except Exception:
            log.exception("Task crashed", extra={"task": task.name, "arguments": arguments})
            await context.abort(
                grpc.StatusCode.INTERNAL,
                f"task {task.name} failed with an internal error; see the worker's log",
            )
        log.info("Task done", extra={"task": task.name, "arguments": arguments, "result": result})
        return worker_pb2.RunTaskResponse(result=result)

    def _why_invalid(self, request: worker_pb2.RunTaskRequest) -> str | None:
        """Return why the request is invalid, or None."""
        if request.cluster_id != self._cluster_id:
            return f"this node is not of cluster {request.cluster_id!r}"
        task = self._tasks.get(request.task)
        if task is None:
            return f"there is no task {request.task!r}; expected one of: {', '.join(self._tasks)}"
        parameters = (*task.arguments, *task.optional)
        if missing := [name for name in task.arguments if not request.arguments.get(name)]:
            return f"task {task.name} needs {', '.join(missing)}; it takes {', '.join(parameters)}"
        if unknown := sorted(name for name in request.arguments if name not in parameters):
            return f"task {task.name} does not take {', '.join(unknown)}; it takes {', '.join(parameters)}"
        return None


def _status(error: StoreError) -> grpc.StatusCode:
    if isinstance(error, NoSuchObject):
        return grpc.StatusCode.NOT_FOUND
    if isinstance(error, StoreUnavailable):
        return grpc.StatusCode.UNAVAILABLE
    return grpc.StatusCode.FAILED_PRECONDITION
