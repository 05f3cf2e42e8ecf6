"""Executors for sweeps and hunts: this process, a pool of processes or threads, or the workers of a Dask cluster.

Each is a context manager that yields (executor, number of tasks to keep in flight).
"""

from __future__ import annotations

import gc
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future, ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import contextmanager
from importlib.util import find_spec
from typing import Any

from crosswind.harness.errors import ExecutorError

# The scheduler must answer within this time.
CONNECT_S = 10.0
_THREAD = threading.local()


class _InlineExecutor(Executor):
    """Runs each task at once, in this process."""

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        future: Future[Any] = Future()
        try:
            future.set_result(fn(*args, **kwargs))
        except Exception as error:
            future.set_exception(error)
        return future


def pool(jobs: int) -> ProcessPoolExecutor:
    """Return a pool of `jobs` processes that do not finalize the objects which they inherit from this one.

    gRPC's finalizers would wait for a thread that only this process has.
    """
    return ProcessPoolExecutor(jobs, initializer=gc.freeze)


@contextmanager
def processes(jobs: int) -> Iterator[tuple[Executor, int]]:
    """Yield a pool of `jobs` processes. For a single job, yield an executor that runs tasks in this process."""
    if jobs == 1:
        yield _InlineExecutor(), 1
        return
    workers = pool(jobs)
    try:
        yield workers, 2 * jobs
    finally:
        workers.shutdown(cancel_futures=True)


@contextmanager
def threads(jobs: int) -> Iterator[tuple[Executor, int]]:
    """Yield a thread pool. It is meant for tasks that wait for a subprocess and regularly check `is_abandoned`."""
    closed = threading.Event()
    with ThreadPoolExecutor(jobs, initializer=lambda: setattr(_THREAD, "closed", closed)) as workers:
        try:
            yield workers, jobs
        finally:
            closed.set()


def is_abandoned() -> bool:
    """Return whether the calling task's result is no longer wanted. For tasks of `threads` and `on_dask`."""
    if hasattr(_THREAD, "closed"):
        return bool(_THREAD.closed.is_set())
    from distributed import get_worker

    worker = get_worker()  # the scheduler cancels the tasks of a client that has gone
    task = worker.state.tasks.get(worker.get_current_task())
    return task is None or task.state == "cancelled"


@contextmanager
def on_dask(address: str, per_thread: int = 4) -> Iterator[tuple[Executor, int]]:
    """Yield the workers of a Dask scheduler, such as tcp://10.0.0.1:8786. Raises ExecutorError.

    per_thread: tasks to keep in flight for each thread of a worker
    """
    try:
        import distributed
    except ImportError:
        raise ExecutorError("--dask needs Dask: pip install distributed") from None

    try:
        connect: Any = distributed.Client
        client = connect(address, timeout=CONNECT_S)
    except (OSError, ValueError) as error:
        reason = str(error).splitlines()[0]
        raise ExecutorError(
            f"--dask={address}: no Dask scheduler answers ({reason}); start one with `dask scheduler`, and"
            " workers with `dask worker ADDRESS` on machines that have crosswind installed"
        ) from None

    with client:
        cores = sum(client.ncores().values())
        if not cores:
            command = f"`dask worker {address}`"
            raise ExecutorError(f"--dask={address}: the scheduler has no workers; start some with {command}")
        for worker, lacks_crosswind in client.run(lambda: find_spec("crosswind") is None).items():
            if lacks_crosswind:
                raise ExecutorError(f"--dask={address}: install crosswind for the worker {worker}")
        # If a worker dies, the scheduler gives its tasks to others. It gives up on a task that kills several.
        try:
            # With pure=False, Dask runs each task, instead of reusing the result of an equal one.
            yield client.get_executor(pure=False), per_thread * cores
        except distributed.KilledWorker:
            raise ExecutorError(
                f"--dask={address}: several workers died while running the same task; see their logs"
            ) from None
