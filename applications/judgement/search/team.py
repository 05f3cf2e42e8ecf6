"""How a search shares its cases with searches on other copies of the application."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.judgement.actions import Case
from crosswind.applications.judgement.model.lessons import Excluded
from crosswind.applications.results.judgement import Judgement


class Team(Protocol):
    """One search's view of all searches that share its cases. `appfile/copies/` has the teams of a recording.

    is_leader: whether this search reports for all, and writes the baseline
    began_s:   when the time limit began, or None if it begins with this search
    place:     the words that tell its counts from those of the others in a note, such as " on copy 2"
    """

    is_leader: bool
    began_s: float | None
    place: str

    def begin(self, cases: Sequence[Case], progress: Progress) -> None:
        """Note that the search begins its trials, with these cases."""

    def claim(self, case: Case) -> bool:
        """Take a case for this search, unless another has it. Return whether this search has it now."""

    def is_taken(self, case: Case) -> bool:
        """Tell whether another search has a case."""

    def size(self) -> int:
        """Return the number of searches that have cases."""

    def note_trial(self, result: Judgement, news: str | None) -> None:
        """Count a finished trial. news: the line that announces its finding, if that is new"""

    def announce(self, line: str) -> None:
        """Have the leader print a line, if this search has no terminal."""

    def share(self, lesson: Excluded) -> None:
        """Tell the other searches what a timer or a buffer writes."""

    def take_lessons(self) -> list[Excluded]:
        """Return what the other searches have shared since the last call."""

    def finish(self, result: Judgement) -> None:
        """Complete the result of a search that has ended, for whatever reason."""


class Alone(Team):
    """The team of a search that has all its cases to itself."""

    is_leader = True
    began_s = None
    place = ""

    def begin(self, cases: Sequence[Case], progress: Progress) -> None:
        pass

    def claim(self, case: Case) -> bool:
        return True

    def is_taken(self, case: Case) -> bool:
        return False

    def size(self) -> int:
        return 1

    def note_trial(self, result: Judgement, news: str | None) -> None:
        pass

    def announce(self, line: str) -> None:
        pass

    def share(self, lesson: Excluded) -> None:
        pass

    def take_lessons(self) -> list[Excluded]:
        return []

    def finish(self, result: Judgement) -> None:
        pass
