"""The process of a further copy of the application, and its messages to and from the leader."""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from multiprocessing.connection import Connection
from pathlib import Path

from crosswind.applications.appfile.copies.claims import Claims
from crosswind.applications.appfile.copies.lessons import Inbox
from crosswind.applications.appfile.copies.transcript import Transcript
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.judgement.actions import Case
from crosswind.applications.judgement.model.lessons import Excluded
from crosswind.applications.judgement.search.team import Team
from crosswind.applications.results.judgement import Judgement
from crosswind.applications.sandbox.confinement.connections import local_servers
from crosswind.clusters.machine import namespaces
from crosswind.clusters.machine.isolation import isolate
from crosswind.reports.secrets import hide


@dataclass(frozen=True, slots=True, repr=False)
class Original:
    """What a follower must know of the leader's application, to make a copy of it.

    ports:   {endpoint: the recorder's port}. The requests have it in their headers, so a copy uses the same
    folders: the folders of the project
    """

    transcript: Transcript
    ports: Mapping[str, int]
    folders: Sequence[Path]


@dataclass(frozen=True, slots=True, repr=False)
class Assignment:
    """The message that wakes a follower. cases: {a title: whether the case belongs to the first round}"""

    number: int
    original: Original
    cases: Mapping[str, bool]
    claims: Claims
    began_s: float


@dataclass(frozen=True, slots=True)
class TrialEnded:
    """The message after each trial.

    news:   the line that announces its finding
    result: after such a trial, the result so far, so that the finding is not lost if the follower dies
    """

    news: str | None
    result: Judgement | None


@dataclass(frozen=True, slots=True)
class Announcement:
    """The message with a line for the leader's terminal."""

    line: str


@dataclass(frozen=True, slots=True)
class LessonsWanted:
    """The message that a follower now reads the other searches' lessons. Earlier, they could fill its pipe."""


@dataclass(frozen=True, slots=True)
class Ended:
    """The last message of a follower. problem: the error that has ended its search"""

    result: Judgement | None
    problem: str | None


class Follower(Team):
    """The team as a follower's search sees it. hidden_servers: the user's servers, which its isolation hides"""

    is_leader = False

    def __init__(self, pipe: Connection, assignment: Assignment, hidden_servers: Sequence[str]) -> None:
        self.hidden_servers = hidden_servers
        self.place = f" on copy {assignment.number + 1}"
        self._pipe = pipe
        self._inbox = Inbox()
        self._assignment = assignment
        self.original = assignment.original
        self.began_s = assignment.began_s
        self.result: Judgement | None = None

    def shared_cases(self, cases: Sequence[Case], repeated: Transcript) -> list[Case]:
        """Return those cases of this copy's recording that equal the leader's, in the leader's order and rounds."""
        # The name of a lookup with its write ends with the name of that write.
        differing_names = tuple(self.original.transcript.differing_names(repeated))
        by_title = {
            case.title: case
            for case in cases
            if not any(action.name.endswith(differing_names) for action in case.actions)
        }
        return [
            replace(by_title[title], is_likely=is_likely)
            for title, is_likely in self._assignment.cases.items()
            if title in by_title
        ]

    def begin(self, cases: Sequence[Case], progress: Progress) -> None:
        threading.Thread(target=self._read_lessons, name="lessons", daemon=True).start()
        self._pipe.send(LessonsWanted())

    def _read_lessons(self) -> None:
        with suppress(EOFError, OSError):  # This process ends with the leader.
            while True:
                self._inbox.put(self._pipe.recv())

    def claim(self, case: Case) -> bool:
        return self._assignment.claims.claim(case.title, self._assignment.number)

    def is_taken(self, case: Case) -> bool:
        return self._assignment.claims.owner(case.title) not in (None, self._assignment.number)

    def size(self) -> int:
        return self._assignment.claims.count_owners()

    def note_trial(self, result: Judgement, news: str | None) -> None:
        self._pipe.send(TrialEnded(news, result if news else None))

    def announce(self, line: str) -> None:
        self._pipe.send(Announcement(line))

    def share(self, lesson: Excluded) -> None:
        self._pipe.send(lesson)

    def take_lessons(self) -> list[Excluded]:
        return self._inbox.take_all()

    def finish(self, result: Judgement) -> None:
        self.result = result


def follow(pipe: Connection, leader_pid: int, search: Callable[[Follower], object]) -> None:
    """Wait in a forked process for an assignment, search, and send the result."""
    os.setsid()  # Ctrl-C is for the leader, which passes it on once.
    namespaces.end_with(leader_pid)
    signal.set_wakeup_fd(-1)
    signal.signal(signal.SIGINT, signal.default_int_handler)
    _leave_terminal()

    # The servers are listed now, before those of the leader's application are among them.
    hidden_servers = local_servers()
    follower = Follower(pipe, pipe.recv(), hidden_servers)
    problem = None
    try:
        isolate(follower.original.folders)
        search(follower)
    except KeyboardInterrupt:
        pass  # The result says that it is unfinished.
    except Exception as error:
        problem = hide(str(error)).partition("\n")[0] or type(error).__name__
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    pipe.send(Ended(follower.result, problem))


def _leave_terminal() -> None:
    """Discard this process's output, which would repeat the leader's."""
    nothing = Path(os.devnull).open("r+", encoding="utf-8", errors="replace")  # noqa: SIM115 - open until the exit
    for descriptor in (0, 1, 2):
        os.dup2(nothing.fileno(), descriptor)
    sys.stdout = nothing
    sys.stderr = nothing
