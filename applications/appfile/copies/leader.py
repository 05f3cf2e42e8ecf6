"""Forks the followers, wakes them when they are needed, and collects their results."""

from __future__ import annotations

import contextlib
import math
import os
import signal
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial
from multiprocessing.connection import Connection, wait
from pathlib import Path

import psutil

from crosswind.applications.appfile.copies.claims import LEADER, Claims
from crosswind.applications.appfile.copies.demand import Situation, further_copies
from crosswind.applications.appfile.copies.follower import (
    Announcement,
    Assignment,
    Ended,
    Follower,
    LessonsWanted,
    Original,
    TrialEnded,
    follow,
)
from crosswind.applications.appfile.copies.lessons import Inbox, SharedLessons
from crosswind.applications.appfile.copies.merging import merge, note_failure
from crosswind.applications.explore.search.jobs import END_S, fork
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.explore.search.stopping import AT_CTRL_C, note_stop
from crosswind.applications.judgement.actions import Case
from crosswind.applications.judgement.model.lessons import Excluded
from crosswind.applications.judgement.search.team import Team
from crosswind.applications.report.judgement_text import case_line
from crosswind.applications.results.judgement import Judgement
from crosswind.checkers.words import count
from crosswind.clusters.machine import scratch
from crosswind.clusters.machine.process_tree import INDEPENDENT_CHILDREN
from crosswind.clusters.machine.usage import CLUSTER_BYTES, Reading, read_machine

_LOOK_S = 1.0
# The load is the average over so many looks. A search is often idle for a second or two.
_LOOKS_FOR_LOAD = 5


@dataclass(slots=True)
class _Process:
    """A follower's process.

    result, problem: the latest result that it has sent, and why that is not its whole result
    """

    number: int
    pid: int
    pipe: Connection
    has_ended: threading.Event
    result: Judgement | None = None
    problem: str | None = "it did not end in time"
    is_interrupted: bool = False

    def send(self, message: Assignment | Excluded) -> None:
        with contextlib.suppress(OSError):  # `_read` finds that it has died.
            self.pipe.send(message)

    def interrupt(self) -> None:
        """Ask the process to end. A second signal would cut its cleanup short."""
        if not self.is_interrupted:
            self.is_interrupted = True
            os.kill(self.pid, signal.SIGINT)


class Leader(Team):
    """The team as the leader's search sees it. Make it before any cluster, whose threads a fork would not inherit.

    search:       what a follower does
    is_automatic: whether followers are woken only if they are needed. Otherwise all are
    known:        the names of the findings that the user has accepted
    """

    is_leader = True
    began_s = None
    place = ""

    def __init__(
        self,
        follower_count: int,
        search: Callable[[Follower], object],
        known: Collection[str],
        *,
        is_automatic: bool,
    ) -> None:
        self._known = known
        self._is_automatic = is_automatic
        serve = partial(follow, leader_pid=os.getpid(), search=search)
        self._processes = [
            _Process(number, *fork(serve), threading.Event()) for number in range(1, follower_count + 1)
        ]
        INDEPENDENT_CHILDREN.update(process.pid for process in self._processes)
        self._woken: list[_Process] = []
        self._folder = scratch.temporary()
        self._claims = Claims(Path(self._folder.name), ())
        self._lessons = SharedLessons()
        self._inbox = Inbox()
        self._lessons.subscribe(LEADER, self._inbox.put)
        self._cases: Sequence[Case] = ()
        self._original: Original | None = None
        self._progress: Progress | None = None
        # The lock keeps the thread from waking followers after the search has ended.
        self._lock = threading.Lock()
        self._is_over = threading.Event()

    def offer(self, original: Original) -> None:
        """Allow copies of the application. Without this call, no follower is woken."""
        self._original = original

    def decline(self, reason: str) -> None:
        """Say why no copies can be made, if the user has asked for them."""
        if not self._is_automatic:
            print(f"--jobs has no effect: {reason}", flush=True)

    def begin(self, cases: Sequence[Case], progress: Progress) -> None:
        self._cases = cases
        self._progress = progress
        self._claims = Claims(Path(self._folder.name), (case.title for case in cases))
        if self._original:
            arguments = (self._original, progress)
            threading.Thread(target=self._lead, args=arguments, name="leader", daemon=True).start()

    def claim(self, case: Case) -> bool:
        return self._claims.claim(case.title, LEADER)

    def is_taken(self, case: Case) -> bool:
        return bool(self._woken) and self._claims.owner(case.title) not in (None, LEADER)

    def size(self) -> int:
        return self._claims.count_owners()

    def note_trial(self, result: Judgement, news: str | None) -> None:
        pass

    def announce(self, line: str) -> None:
        pass

    def share(self, lesson: Excluded) -> None:
        self._lessons.add(LEADER, lesson)

    def take_lessons(self) -> list[Excluded]:
        return self._inbox.take_all()

    def _lead(self, original: Original, progress: Progress) -> None:
        """Wake followers whenever they are needed. A search that is busy at first may later spend its time waiting."""
        if not self._is_automatic:
            self._wake(len(self._processes), original, progress)
            return
        began_s = time.monotonic()
        copy_bytes = _memory_of_children()
        readings = deque([read_machine()], maxlen=_LOOKS_FOR_LOAD + 1)
        while len(self._woken) < len(self._processes) and not self._is_over.wait(_LOOK_S):
            # A copy that has no case yet does not show the load and the memory that it will need.
            if not all(self._claims.owned_by(process.number) for process in self._woken):
                readings.clear()
            readings.append(read_machine())
            if len(readings) <= _LOOKS_FOR_LOAD:
                continue
            situation = self._situation(progress, began_s, readings, copy_bytes)
            if situation.is_too_late:
                return
            if wanted := further_copies(situation):
                self._wake(wanted, original, progress)
                readings.clear()

    def _wake(self, wanted: int, original: Original, progress: Progress) -> None:
        """Wake so many further followers, or all that are left."""
        cases = {case.title: case.is_likely for case in self._cases}
        with self._lock:
            if self._is_over.is_set():
                return
            processes = self._processes[len(self._woken) :][:wanted]
            self._woken = [*self._woken, *processes]
            for process in processes:
                assignment = Assignment(
                    process.number, original, cases, self._claims, progress.limits.began_s
                )
                process.send(assignment)
        _announce(progress, f"starting {_copies(len(processes))} of the application, to share the cases")
        arguments = (processes, progress, self._lessons)
        threading.Thread(target=_listen, args=arguments, name="listener", daemon=True).start()

    def _situation(
        self, progress: Progress, began_s: float, readings: Sequence[Reading], copy_bytes: float
    ) -> Situation:
        earlier, now = readings[0], readings[-1]
        waiting_count = sum(self._claims.owner(case.title) is None for case in self._cases)
        return Situation(
            ready_s=began_s - progress.limits.began_s,
            searched_s=now.at_s - began_s,
            left_s=progress.limits.left_s,
            begun_cases=len(self._cases) - waiting_count,
            waiting_cases=waiting_count,
            copies=1 + len(self._woken),
            cores=now.cores,
            busy_cores=(now.busy_s - earlier.busy_s) / (now.at_s - earlier.at_s),
            free_bytes=now.free_bytes,
            copy_bytes=copy_bytes,
        )

    def finish(self, result: Judgement) -> None:
        """Wait for the followers, and add their results. After Ctrl-C or an error, end their searches first."""
        with self._lock:
            self._is_over.set()
        if not self._woken:
            return
        # No follower may begin a case from now on. One that is still starting can then be ended at once.
        for case in self._cases:
            self.claim(case)
        working = [process for process in self._woken if self._claims.owned_by(process.number)]
        for process in self._woken:
            if process not in working:
                if process.has_ended.is_set():
                    reason = process.problem or "no case was left that it could repeat exactly"
                    result.note(f"another copy of the application was not used: {reason}")
                process.interrupt()

        assert self._progress
        try:
            if result.finished:
                self._progress.show("waiting for the other copies of the application")
                _wait_for(working, self._progress.limits.left_for_lines_s + END_S)
        except KeyboardInterrupt:
            result.finished = False
            note_stop(result, AT_CTRL_C)
            raise
        finally:
            with contextlib.suppress(KeyboardInterrupt):  # A second Ctrl-C only ends the wait.
                _end(working)
            own_case_count = len(result.cases)
            self._add_results(working, result)
        for case_result in result.cases[own_case_count:]:
            self._progress.add_to_log(case_line(case_result))

    def _add_results(self, working: Sequence[_Process], result: Judgement) -> None:
        case_count = 0
        for process in working:
            titles = self._claims.owned_by(process.number)
            case_count += len(titles)
            if process.result:
                merge(result, process.result, titles, self._known)
            if process.problem or not process.result:
                note_failure(result, titles, process.problem or "it was interrupted")
        if working:
            result.note(f"{_copies(len(working))} of the application explored {count(case_count, 'case')}")

    def close(self) -> None:
        """End all followers and their clusters."""
        with self._lock:
            self._is_over.set()
        try:
            _end(self._woken)
        finally:
            for process in self._processes:
                os.kill(process.pid, signal.SIGKILL)
                os.waitpid(process.pid, 0)
                INDEPENDENT_CHILDREN.remove(process.pid)
            self._folder.cleanup()
            scratch.clear()  # A follower that had to be killed has left its directories behind.


def _listen(processes: Sequence[_Process], progress: Progress, lessons: SharedLessons) -> None:
    """Read the messages of some followers until all have ended."""
    while running := [process for process in processes if not process.has_ended.is_set()]:
        ready_pipes = wait([process.pipe for process in running])
        for process in running:
            if process.pipe in ready_pipes:
                _read(process, progress, lessons)


def _read(process: _Process, progress: Progress, lessons: SharedLessons) -> None:
    try:
        message = process.pipe.recv()
    except (EOFError, OSError):
        message = Ended(None, "its process has died")
    match message:
        case Ended(result, problem):
            process.result = result or process.result
            process.problem = problem
            process.has_ended.set()
        case TrialEnded(news, result):
            process.result = result or process.result
            progress.trials_elsewhere += 1
            if news:
                _announce(progress, news)
        case Announcement(line):
            _announce(progress, line)
        case Excluded():
            lessons.add(process.number, message)
        case LessonsWanted():
            lessons.subscribe(process.number, process.send)


def _announce(progress: Progress, line: str) -> None:
    with contextlib.suppress(OSError, ValueError):  # The search reports a closed pipe.
        progress.announce(line)


def _wait_for(processes: Sequence[_Process], within_s: float) -> None:
    until_s = time.monotonic() + within_s
    for process in processes:
        process.has_ended.wait(None if math.isinf(until_s) else until_s - time.monotonic())


def _end(processes: Sequence[_Process]) -> None:
    for process in processes:
        process.interrupt()
    _wait_for(processes, END_S)


def _memory_of_children() -> float:
    """Return the memory of the leader's cluster. Pages that its processes share count several times."""
    total_bytes = 0
    for child in psutil.Process().children(recursive=True):
        if child.pid not in INDEPENDENT_CHILDREN:
            with contextlib.suppress(psutil.Error):
                total_bytes += child.memory_info().rss
    return max(total_bytes, CLUSTER_BYTES)


def _copies(number: int) -> str:
    return "1 more copy" if number == 1 else f"{number} more copies"
