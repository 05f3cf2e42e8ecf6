"""Runs the first attempts of trials on several clusters in parallel, with one worker process for each cluster.

The workers are forked, since a scenario is often a closure over fixtures. They are forked before the first cluster
starts, so they inherit none of its threads and pipes, and nothing that the scenario has opened. Workers do not decide
that a trial failed. If a trial does not pass, the search repeats it on its own cluster while the workers are idle.
"""

from __future__ import annotations

import contextlib
import os
import signal
import sys
import threading
import time
import warnings
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from multiprocessing.connection import Connection, Pipe, wait
from typing import NoReturn

from crosswind.applications.explore.running.attempt import Attempt, Plan, TrialRunner, attempt
from crosswind.clusters.machine import scratch
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.usage import CLUSTER_BYTES, MOST_PER_CORE, read_machine
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import Crashed

MOST_JOBS = 32
MAX_AUTOMATIC_JOBS = 8
# How long a process may take to end its cluster. After that it is killed, and the cluster's supervisor cleans up.
END_S = 10.0
_POLL_S = 0.05


def count_jobs(jobs: object) -> int:
    """Return the number that the argument `jobs` stands for. Raises PlanError."""
    if jobs == "auto":
        machine = read_machine()
        cluster_count = min(MOST_PER_CORE * machine.cores, machine.free_bytes / CLUSTER_BYTES - 2)
        return max(1, min(MAX_AUTOMATIC_JOBS, int(cluster_count)))
    if type(jobs) is not int or not 1 <= jobs <= MOST_JOBS:
        raise PlanError(f'jobs={jobs!r}: expected "auto" or a whole number from 1 to {MOST_JOBS}')
    return jobs


def fork(serve: Callable[[Connection], object]) -> tuple[int, Connection]:
    """Call a function in a new process, with one end of a pipe. Return the pid and the other end."""
    parent = os.getpid()
    parent_end, child_end = Pipe()
    # Flush first, or else the child would inherit the buffered output and print it again.
    sys.stdout.flush()
    sys.stderr.flush()
    try:
        # Python warns of a fork beside other threads.
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            pid = os.fork()
        if not pid:
            serve(child_end)
    finally:
        # A SIGINT can come just as the child begins or ends. The child must not return into the test's code then,
        # where it would run the test's cleanups and remove its files.
        if os.getpid() != parent:
            os._exit(1)
    child_end.close()
    return pid, parent_end


class Jobs:
    """The worker processes of one exploration. With a single job there are none.

    runners:  the runners of the search by their numbers. They share one cluster
    problems: the reasons why processes have ended early
    """

    def __init__(self, runners: Sequence[TrialRunner]) -> None:
        self._runners = runners
        self._pids: dict[Connection, int] = {}
        self._idle: list[Connection] = []
        self._busy: dict[Connection, Plan] = {}
        self.problems: list[str] = []

    @contextlib.contextmanager
    def running(self, count: int, warnings: list[str]) -> Iterator[Jobs]:
        """Keep the processes during a search, and add their problems to its warnings."""
        try:
            self.start(count)
            yield self
            self.finish()
        finally:
            self.close()
            warnings += [f"a job has ended early: {problem}" for problem in dict.fromkeys(self.problems)]

    def start(self, count: int) -> None:
        """Start the processes. Each starts its cluster when it gets its first trial."""
        if count <= 1:
            return
        serve = partial(_serve, self._runners, parent=os.getpid())
        for _ in range(count):
            pid, pipe = fork(serve)
            self._pids[pipe] = pid
            self._idle.append(pipe)

    @property
    def has_room(self) -> bool:
        return bool(self._idle)

    @property
    def are_busy(self) -> bool:
        return bool(self._busy)

    def begin(self, plan: Plan) -> None:
        """Give a trial to an idle process."""
        pipe = self._idle.pop()
        self._busy[pipe] = plan
        with contextlib.suppress(OSError):  # `collect` finds that it has ended
            pipe.send((self._runners[plan.runner].knowledge, plan))

    def collect(self) -> list[tuple[Plan, Attempt | None]]:
        """Wait briefly, and return the finished attempts. An attempt is None if its process failed and has ended."""
        ready_pipes = wait(list(self._busy), _POLL_S)
        results = list[tuple[Plan, Attempt | None]]()
        for pipe in [pipe for pipe in self._busy if pipe in ready_pipes]:
            try:
                # A job answers with its attempt and the calls to unknown servers that it has seen, or with an error.
                reply: tuple[Attempt, dict[Pair, None]] | str = pipe.recv()
            except (EOFError, OSError):
                reply = "its process has died"
            if isinstance(reply, str):  # the reason why the process has ended
                self.problems.append(reply)
                results.append((self._busy.pop(pipe), None))
                continue
            job_attempt, strangers = reply
            job_attempt.is_crowded = True
            # The jobs run side by side, so each attempt costs the search only a share of its duration.
            job_attempt.seconds = job_attempt.seconds / len(self._pids)
            # All runners share one cluster object, so the first stands for all.
            self._runners[0].cluster.strangers |= strangers
            self._idle.append(pipe)
            results.append((self._busy.pop(pipe), job_attempt))
        return results

    def finish(self) -> None:
        """Let the idle processes stop their clusters. That may reveal a call to an unknown server. Raises Crashed."""
        for pipe in self._idle:
            with contextlib.suppress(OSError):
                pipe.send(None)
        while self._idle:
            with contextlib.suppress(EOFError, OSError):
                reply = self._idle.pop().recv()
                if isinstance(reply, str):
                    self.problems.append(reply)
                elif isinstance(reply, Crashed):
                    raise reply
                else:
                    self._runners[0].cluster.strangers |= reply

    def close(self) -> None:
        """End all processes and their clusters."""
        until_s = time.monotonic() + END_S
        for pid in self._pids.values():
            os.kill(pid, signal.SIGINT)
        for pipe, pid in self._pids.items():
            # The pipe closes when the process ends. Read and discard until then, or until the time is up.
            with pipe, contextlib.suppress(EOFError, OSError):
                while pipe.poll(max(0, until_s - time.monotonic())):
                    pipe.recv_bytes()
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
        # A job that had to be killed has left its scratch directories behind.
        if self._pids:
            scratch.clear()
        self._pids = {}


def _serve(runners: Sequence[TrialRunner], pipe: Connection, parent: int) -> NoReturn:
    """Run the trials that the search sends to this forked process. Never return into the parent's code."""
    is_ending = False
    try:
        os.setsid()  # Ctrl-C is for the search, which passes it on once
        # Do not report this process's signals to an event loop that was inherited from the parent.
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGINT, signal.default_int_handler)
        threading.Thread(target=_end_with, args=(parent,), daemon=True).start()
        # All runners share one cluster, so closing the first one ends it. The task None means that the search is over.
        with contextlib.closing(runners[0]):
            while task := pipe.recv():
                knowledge, plan = task
                runner = runners[plan.runner]
                runner.knowledge = knowledge
                pipe.send((attempt(runner, plan), runner.cluster.strangers))
            is_ending = True
        pipe.send(runners[0].cluster.strangers)
    except BaseException as error:
        # Usually only the error's first line is sent, and the search repeats the trial itself. But if a role crashes
        # as the cluster ends, no trial is left to repeat. That error is sent whole, and fails the search.
        is_late_crash = is_ending and isinstance(error, Crashed)
        if is_late_crash:
            pipe.send(error)
        else:
            pipe.send(str(error).partition("\n")[0] or type(error).__name__)
    finally:
        with contextlib.suppress(BaseException):
            sys.stdout.flush()
        os._exit(0)


def _end_with(parent: int) -> None:
    """Kill this process, and those that the scenario has started, once the search has been killed."""
    while os.getppid() == parent:
        time.sleep(4 * _POLL_S)
    os.killpg(0, signal.SIGKILL)
