"""The findings of an exploration that is judged by the contents of the system's stores."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from enum import StrEnum

from crosswind.reports.secrets import hide_for_name


class Rule(StrEnum):
    ACKNOWLEDGED = "acknowledged"
    REFUSED = "refused"
    ATOMIC = "atomic"
    SERIAL = "serial"
    ALIVE = "alive"
    REDELIVERY = "redelivery"
    REORDERING = "reordering"
    INSTANCES = "instances"
    TIMER = "timer"


@dataclass(frozen=True, slots=True)
class Row:
    """A row with unexpected contents, together with the expected row. Secrets are hidden in both."""

    said: str
    found: str
    expected: str


@dataclass(frozen=True, slots=True)
class Guess:
    """Why a difference may be harmless.

    is_by_name: whether words suggest it. is_general: whether it holds for the table, whichever action writes there
    """

    text: str
    is_by_name: bool = False
    is_general: bool = True


@dataclass(frozen=True, slots=True)
class Evidence:
    """What a trial has shown about a difference in a store.

    after_failure: whether a reply was an error or a refusal, so that the client knows of a problem
    only_new_rows: whether only rows that the trial has added are wrong, and none is missing
    has_amount:    whether a column of these rows is named like money or a quantity
    effect:        such as "doubled" or "missing"
    only_whole_rows: whether only inserts differ, and no update or delete
    """

    table: str
    store: str
    after_failure: bool = False
    only_new_rows: bool = False
    has_amount: bool = False
    effect: str = ""
    only_whole_rows: bool = False
    is_named_like_history: bool = False


@dataclass(frozen=True, slots=True)
class Part:
    """One kind of difference in one table. This is what an entry of a baseline accepts.

    name: the name of its finding. kind: such as "charges:doubled". columns: those that differ, or the route of a call
    trial, command: the first trial that has shown it, and the shell command that repeats this trial
    evidence: None if the difference is not in a store, as with a wrong reply
    previous_name: what `name` was in an earlier release, if that differs
    """

    name: str
    kind: str
    sentence: str
    columns: tuple[str, ...] = ()
    guess: Guess | None = None
    rows: tuple[Row, ...] = ()
    trial: str = field(default="", compare=False)
    command: str = field(default="", compare=False)
    evidence: Evidence | None = field(default=None, compare=False)
    previous_name: str = field(default="", compare=False)

    @property
    def names(self) -> set[str]:
        """Return the names under which a baseline may have its finding."""
        return {self.name, self.previous_name or self.name}

    @property
    def rule(self) -> Rule:
        """Return the rule that it breaks. One trial can break several, so this may not be the rule of its finding."""
        return Rule(self.name.partition(":")[0])

    @property
    def is_error_reply(self) -> bool:
        """Tell whether it is a 5xx or a deadlock in a race."""
        return self.rule is Rule.SERIAL and not self.evidence and self.kind.endswith((":error", ":deadlock"))

    @property
    def follows_failure(self) -> bool:
        return bool(self.evidence and self.evidence.after_failure)

    @property
    def entry(self) -> str:
        return f"{self.kind}({', '.join(self.columns)})" if self.columns else self.kind


@dataclass(slots=True)
class Finding:
    """A violation of a rule. It is only "to review" if it has a guess why it may be harmless.

    subject: the name of the case. For the rule `alive`, the name of the link
    tables:  the tables with unexpected contents
    kind:    distinguishes defects that have the same rule and tables, such as "missing" and "doubled"
    trials:  the names of the trials that show the defect
    command: the shell command that repeats the first of these, which has shown the worst harm
    parts:   all its differences, also those that look harmless
    aliases: further names that match in `known`, such as those of earlier releases
    gap:     why the trial could not be judged after all
    is_unasked: whether app.toml has not declared that its trial can happen. It then fails nothing, even with a baseline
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
    parts: list[Part] = field(default_factory=list)
    aliases: list[str] = field(default_factory=list)
    gap: str = ""
    is_unasked: bool = False

    def __post_init__(self) -> None:
        names = map(self.name_in, self.tables or [""])
        self.parts = self.parts or [
            Part(name, name, f"{self.subject} breaks the rule `{self.rule}`") for name in names
        ]

    def name_in(self, table: str) -> str:
        return ":".join(filter(None, (self.rule, self.subject, hide_for_name(table), self.kind)))

    @property
    def guess(self) -> str:
        """Return why all its differences may be harmless, or "" if one of them has no such guess."""
        texts = [part.guess.text if part.guess else "" for part in self.parts]
        return "; ".join(dict.fromkeys(texts)) if all(texts) else ""

    @property
    def parts_of_other_trials(self) -> list[Part]:
        """Return the differences that the first trial does not show. The sentence and the rows omit them."""
        return [part for part in self.parts if part.trial in self.trials[1:] and part.trial != self.trials[0]]

    @property
    def differences(self) -> list[str]:
        """Return a line for each difference in all trials, with the name that it has in a baseline."""
        return list(dict.fromkeys(f"{part.entry}: {part.sentence}" for part in self.parts))

    @property
    def is_general(self) -> bool:
        """Tell whether it looks harmless whichever action causes it."""
        return all(part.guess and part.guess.is_general for part in self.parts)

    @property
    def names(self) -> list[str]:
        """Return a name for each table with unexpected contents, and a longer one for each kind of difference.

        The user can mark the finding as known by any of these names. Which table comes first depends on the trials.
        """
        names = list(map(self.name_in, self.tables or [""]))
        names += [f"{part.name} {part.entry}" for part in self.parts if part.name != part.entry]
        return [f"{name} (gap)" for name in names] if self.gap else names

    @property
    def name(self) -> str:
        return self.parts[0].entry if self.is_general else self.names[0]

    def note_renaming(self, subject: str, previous_subject: str) -> None:
        """Make it match in `known` and in baselines that have an earlier name of its case."""
        self.parts = [
            replace(part, previous_name=part.name.replace(f":{subject}", f":{previous_subject}", 1))
            for part in self.parts
        ]
        self.aliases = self.aliases + [f"{part.previous_name} {part.entry}" for part in self.parts]

    def beside(self, other: Finding | None) -> Finding:
        """Return this finding with the differences of another one of the same trial."""
        if not other or other.gap:
            return self
        first, second = (self, other) if other.guess else (other, self)
        sentence = f"{first.sentence}; also, {second.sentence}"
        return replace(
            first, sentence=sentence, parts=first.parts + second.parts, rows=first.rows + second.rows
        )

    def is_like(self, other: Finding) -> bool:
        """Return whether two findings are the same defect, which is when they share a name.

        Faults at different steps of one defect leave different sets of tables wrong, but these sets overlap.
        """
        if (bool(self.guess), self.gap) != (bool(other.guess), other.gap):
            return False
        return (
            any(self.name_in(table) in other.names for table in self.tables or [""])
            or self.name == other.name
        )
