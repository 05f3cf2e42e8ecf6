"""Executors for a sweep's seeds: this process, a pool of processes, or the workers of a Dask cluster.

Each is a context manager that yields (executor, number of tasks to keep in flight).
"""

from __future__ import annotations

import gc
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future, ProcessPoolExecutor
from contextlib import contextmanager
from typing import Any

from crosswind.harness.errors import ExecutorError

# The scheduler must answer within this time.
CONNECT_S = 10.0


class _Here(Executor):
    """Runs each task at once, in this process."""

    def submit(self, fn: Callable[..., Any], /, *args: Any, **named: Any) -> Future[Any]:
        done: Future[Any] = Future()
        try:
            done.set_result(fn(*args, **named))
        except Exception as error:
            done.set_exception(error)
        return done


def pool(jobs: int) -> ProcessPoolExecutor:
    """Return a pool of so many processes, which do not finalize what this one has left behind: gRPC's objects would
    wait for a thread that only this process has."""
    return ProcessPoolExecutor(jobs, initializer=gc.freeze)


@contextmanager
def processes(jobs: int) -> Iterator[tuple[Executor, int]]:
    """Yield a pool of so many processes; for one job, this process itself."""
    if jobs == 1:
        yield _Here(), 1
        return
    workers = pool(jobs)
    try:
        yield workers, 2 * jobs
    finally:
        workers.shutdown(cancel_futures=True)


@contextmanager
def on_dask(address: str) -> Iterator[tuple[Executor, int]]:
    """Yield the workers of a Dask scheduler, such as tcp://10.0.0.1:8786. Raises ExecutorError."""
    try:
        import distributed
    except ImportError:
        raise ExecutorError("--dask needs Dask: pip install distributed") from None
    try:
        connect: Any = distributed.Client
        client = connect(address, timeout=CONNECT_S)
    except (OSError, ValueError) as error:
        said = str(error).splitlines()[0]
        raise ExecutorError(
            f"--dask={address}: no Dask scheduler answers ({said}); start one with `dask scheduler`, and"
            " workers with `dask worker ADDRESS` on machines that have crosswind installed"
        ) from None
    with client:
        cores = sum(client.ncores().values())
        if not cores:
            start = f"`dask worker {address}`"
            raise ExecutorError(f"--dask={address}: the scheduler has no workers; start some with {start}")
        # If a worker dies, the scheduler gives its tasks to others.
        yield client.get_executor(pure=False), 4 * cores
