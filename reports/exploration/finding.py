"""The findings of an exploration that is judged by the contents of the system's stores."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum


class Rule(StrEnum):
    ACKNOWLEDGED = "acknowledged"
    REFUSED = "refused"
    ATOMIC = "atomic"
    SERIAL = "serial"
    ALIVE = "alive"


@dataclass(frozen=True, slots=True)
class Row:
    """A row with unexpected contents, together with the expected row. Secrets are hidden in both."""

    said: str
    found: str
    expected: str


@dataclass(slots=True)
class Finding:
    """A violation of a rule.

    subject: the name of the case. For the rule `alive`, the name of the link
    tables:  the tables with unexpected contents
    kind:    distinguishes defects that have the same rule and tables, such as "missing" and "doubled"
    trials:  the names of the trials that show the defect
    command: the shell command that repeats the first trial
    """

    rule: Rule
    subject: str
    sentence: str
    tables: list[str] = field(default_factory=list)
    kind: str = ""
    rows: list[Row] = field(default_factory=list)
    hint: str = ""
    trials: list[str] = field(default_factory=list)
    command: str = ""
    is_known: bool = False

    @property
    def names(self) -> list[str]:
        """Return the names of the finding, one for each table with unexpected contents.

        The user can mark the finding as known by any of these names. Which table comes first depends on the trials.
        """
        return [
            ":".join(filter(None, (self.rule, self.subject, table, self.kind)))
            for table in self.tables or [""]
        ]

    @property
    def name(self) -> str:
        return self.names[0]

    def is_like(self, other: Finding) -> bool:
        """Return whether two findings are the same defect, which is when they share a name.

        Faults at different steps of one defect leave different sets of tables wrong, but these sets overlap.
        """
        return bool({*self.names} & {*other.names})
