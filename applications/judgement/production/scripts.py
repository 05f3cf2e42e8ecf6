"""The recorded requests as rehearsals see them, and the scripts that are made of them."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field

from crosswind.applications.explore.search.queue import Round
from crosswind.applications.judgement.actions import Action, Case, Credentials
from crosswind.applications.judgement.experiments import Restart, Restore, TakeTurns
from crosswind.applications.judgement.model.habits import Habits
from crosswind.applications.judgement.model.lessons import Steps
from crosswind.applications.results.finding import Rule
from crosswind.applications.stores import Fact, Snapshot


@dataclass(frozen=True, eq=False, repr=False)
class Event:
    """A recorded request, or one run of a command.

    number:   its position in the recording, from 1
    at_reply: the state when it was answered, if its work went on afterwards
    work:     its changes, without bookkeeping
    words:    the words of its statements, which include the names of their tables
    is_late:  whether its work may go on after its reply
    writers:  the roles that have written something meanwhile
    content:  equal for two requests that say the same
    """

    action: Action
    number: int
    status: str
    before: Snapshot
    after: Snapshot
    work: Sequence[Fact] = ()
    words: frozenset[str] = frozenset()
    is_read: bool = False
    at_reply: Snapshot | None = None
    is_late: bool = False
    credentials: Credentials | None = None
    writers: frozenset[str] = frozenset()
    content: object = None

    def __str__(self) -> str:
        return f"{self.action.name} (request {self.number})"

    @property
    def may_read(self) -> bool:
        """Tell whether it may be a read, as a GET that counts its views is, and a POST that changes nothing."""
        return self.is_read or not self.work

    @property
    def tables(self) -> set[str]:
        return {fact.table for fact in self.work}

    @property
    def rows(self) -> set[tuple[str, str]]:
        return {(fact.table, fact.change.key) for fact in self.work}

    def shares_tables(self, tables: Collection[str], words: Collection[str]) -> bool:
        """Tell whether it uses a table that another actor changes, or changes one that the other's words name."""
        return (
            bool(self.tables.intersection(tables)) or _names(self.words, tables) or _names(words, self.tables)
        )


def words_of(texts: Iterable[str]) -> frozenset[str]:
    return frozenset(re.findall(r"\w+", " ".join(texts).lower()))


def _names(words: Collection[str], tables: Iterable[str]) -> bool:
    """Tell whether words name a table such as "shop.orders", or the keys of one such as "cache:cart:*"."""
    return any(words_of([table.split(":", 1)[-1].rpartition(".")[2]]).issubset(words) for table in tables)


@dataclass(frozen=True, slots=True)
class Play:
    """Send a request, and wait for its work.

    is_checked: whether the run counts only if the request answers and works as it did in the recording
    is_retried: whether it is sent again after the others if it fails, as a provider does with a webhook
    consumers:  the workers whose job is noted on its way, so that `HandOutAgain` can repeat it
    """

    event: Event
    on_second: bool = False
    is_checked: bool = False
    is_retried: bool = False
    consumers: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class HandOutAgain:
    """Restart the consumers of the noted job. has_job: whether they then find that job in its queue again"""

    has_job: bool


Move = Play | HandOutAgain | Restore | Restart | TakeTurns


@dataclass(frozen=True, slots=True)
class Script:
    """What one run does. restarts: whether it needs programs that remember nothing of earlier runs"""

    start: Snapshot | None
    moves: tuple[Move, ...]
    restarts: bool = False
    credentials: Credentials | None = None


@dataclass(frozen=True, slots=True)
class Reference:
    """A script whose result is right.

    mirror:    the same with the instances swapped. It shows which values only name an instance
    gives_way: whether an actor is left out. That is right only for a trial in which this actor has written nothing
    """

    script: Script
    mirror: Script | None = None
    gives_way: bool = False


@dataclass(frozen=True, slots=True, eq=False)
class Variation:
    """A script that must end like one of its references.

    name:      what happens in it, as a clause that can follow "when"
    subject:   the part of a finding's name that says who has it
    is_optional: whether nothing is missed if its references cannot be played
    only_doubles: whether only work that is done twice counts as a difference
    following: returns the variation that pauses an actor one step later
    """

    name: str
    subject: str
    script: Script
    references: tuple[Reference, ...]
    round: int = Round.FIRST
    is_optional: bool = False
    only_doubles: bool = False
    following: Callable[[], Variation] | None = None


@dataclass(slots=True)
class Agenda:
    """The variations of a rehearsal, and sentences on what they leave out.

    gaps make the search incomplete. A pass shows each of `untried` in full.
    """

    variations: list[Variation] = field(default_factory=list)
    gaps: list[str] = field(default_factory=list)
    untried: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True, kw_only=True)
class Rehearsal(Case):
    """A case without actions of its own. `variant` is its whole title.

    plan: returns its agenda, when its turn has come
    """

    rule: Rule
    plan: Callable[[Habits], Steps[Agenda]]

    @property
    def title(self) -> str:
        return self.variant
