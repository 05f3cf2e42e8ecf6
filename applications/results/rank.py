"""Ranks findings by the harm that their trials have shown, and says why.

A rank only orders and labels, unless the user gives --fail-on. It rests on the replies, and on what the application's
statements do with a table. A table's name can support that evidence, but it never makes a rank low by itself.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum

from crosswind.applications.results.finding import Evidence, Finding, Part, Rule
from crosswind.applications.results.table_use import TableUse

_DATABASES = ("postgres", "mysql", "mongodb", "sqlite")
_OUTSIDE = ("stub", "smtp")
_WITHOUT_FAULTS = (Rule.REDELIVERY, Rule.REORDERING, Rule.INSTANCES, Rule.TIMER)
_SURPLUS = ("doubled", "extra")
# A history gets rows from most requests. Two are too few to tell, since "create" and "copy" both add real work.
_WRITERS_OF_A_HISTORY = 3


class Rank(StrEnum):
    HIGH = "high"
    MEDIUM = "medium"
    LOW = "low"

    def reaches(self, other: Rank) -> bool:
        """Tell whether this rank is at least as high as another."""
        ranks = list(Rank)
        return ranks.index(self) <= ranks.index(other)


class Harm(StrEnum):
    """What a difference means for the application's users, in the words of the first screen. The worst comes first."""

    WRONG_DATA = "wrong despite success"
    WORKS_TWICE = "works twice"
    REPEATED_CALL = "repeated call"
    HALF_DONE = "half done"
    OUTAGE = "outage"
    WRONG_REPLY = "wrong reply"
    PERHAPS_HISTORY = "perhaps only history"
    PERHAPS_HARMLESS = "may be harmless"
    HISTORY = "only history"
    ERROR_REPLY = "data is right"
    LIKELY_HARMLESS = "likely harmless"


_RANKS = {
    **dict.fromkeys(Harm, Rank.MEDIUM),
    **dict.fromkeys((Harm.WRONG_DATA, Harm.WORKS_TWICE, Harm.REPEATED_CALL), Rank.HIGH),
    **dict.fromkeys((Harm.HISTORY, Harm.ERROR_REPLY, Harm.LIKELY_HARMLESS), Rank.LOW),
}


@dataclass(frozen=True, slots=True)
class Ranking:
    """The harm of one difference. reason: the evidence, as a clause that can follow "because" """

    part: Part
    harm: Harm
    reason: str

    @property
    def rank(self) -> Rank:
        return _RANKS[self.harm]

    @property
    def order(self) -> tuple[int, bool]:
        """Return a key that sorts the worst first. Among equals, a table that is named like a history comes last."""
        evidence = self.part.evidence
        return list(Harm).index(self.harm), bool(evidence and evidence.is_named_like_history)

    @property
    def is_history(self) -> bool:
        return self.harm in (Harm.HISTORY, Harm.PERHAPS_HISTORY)


def ranking_of(finding: Finding, table_use: TableUse, parts: list[Part] | None = None) -> Ranking:
    """Return the ranking of a finding's worst difference. parts: the differences that count, by default all"""
    rankings = [_rank_part(part, finding, table_use) for part in parts or finding.parts]
    return min(rankings, key=lambda ranking: ranking.order)


def _rank_part(part: Part, finding: Finding, table_use: TableUse) -> Ranking:
    if part.evidence:
        harm, reason = _harm_to_history(part.evidence, finding, table_use) or _harm_to_data(
            part, part.evidence
        )
    else:
        harm, reason = _harm_without_rows(part)
    if not part.guess or _RANKS[harm] is Rank.LOW:
        return Ranking(part, harm, reason)

    # A guess from words may be wrong, and so may one about a single trial. Neither makes a rank low.
    is_likely = part.guess.is_general and not part.guess.is_by_name
    harm = Harm.LIKELY_HARMLESS if is_likely else Harm.PERHAPS_HARMLESS
    return Ranking(part, harm, f"it may be harmless: {part.guess.text}")


def _harm_to_data(part: Part, evidence: Evidence) -> tuple[Harm, str]:
    if part.rule in _WITHOUT_FAULTS:
        return Harm.WRONG_DATA, "the data goes wrong without any fault"
    is_surplus = evidence.effect in _SURPLUS
    if not evidence.after_failure:
        if is_surplus:
            damage = "work is doubled"
        elif evidence.effect in ("missing", "lost"):
            damage = "data is lost"
        else:
            damage = "data is wrong"
        return Harm.WRONG_DATA, f"all replies were successes, but {damage}"
    if is_surplus and evidence.store in _OUTSIDE and part.rule is not Rule.REFUSED:
        return Harm.REPEATED_CALL, "a call to the outside is made twice, and no rollback takes it back"
    if part.rule is Rule.REFUSED:
        return Harm.HALF_DONE, "the client was refused, but the work is done"
    return Harm.HALF_DONE, "a request failed, and left its work half done"


def _harm_to_history(evidence: Evidence, finding: Finding, table_use: TableUse) -> tuple[Harm, str] | None:
    """Return the harm if a difference seems to be in a record of the work, and not in the work itself."""
    table = evidence.table
    is_lost_row = evidence.effect == "missing" and evidence.only_whole_rows
    if evidence.store not in _DATABASES or evidence.has_amount or not (evidence.only_new_rows or is_lost_row):
        return None
    # A request that looks into a table before it adds a row decides by that table, as when a name must be free.
    if table_use.is_checked(finding.subject, table) or not table_use.has_other_work(finding.subject, table):
        return None

    signs = []
    only_grows = table_use.only_grows(table)
    if only_grows and not table_use.is_read(table):
        signs.append("no request reads it")
    writer_count = table_use.count_writers(table)
    if writer_count >= _WRITERS_OF_A_HISTORY:
        signs.append(f"{writer_count} different requests add to it")
    is_supported_by_name = evidence.is_named_like_history and bool(signs or only_grows)
    if is_supported_by_name:
        signs.append("it is named like one")
    if not signs:
        return None

    # A single sign also fits an order that no recorded request happens to read. A lost row is never of low rank.
    is_certain = len(signs) > 1 and not is_lost_row
    if only_grows:
        signs.insert(0, "rows are only added")
    if is_certain:
        return Harm.HISTORY, f"`{table}` looks like a history: {', '.join(signs)}"
    return Harm.PERHAPS_HISTORY, f"`{table}` may be only a history: {', '.join(signs)}"


def _harm_without_rows(part: Part) -> tuple[Harm, str]:
    """Return the harm of a difference that is in no store."""
    if part.rule is Rule.ALIVE:
        return Harm.OUTAGE, "the application stops working"
    if part.kind == "replies:both-won":
        return Harm.WORKS_TWICE, "both requests succeeded, although only one should"
    if part.kind == "replies:refused":
        return Harm.HALF_DONE, "the client was refused, but the work is done"
    if part.is_error_reply:
        return Harm.ERROR_REPLY, "a request failed, but the data is right"
    return Harm.WRONG_REPLY, "a reply does not fit the data"
