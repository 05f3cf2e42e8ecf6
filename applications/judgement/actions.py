"""Defines the actions that are explored without assertions, their replies, and the options of the rules."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from typing import Any, Protocol

from crosswind.checkers.verdict import Validity
from crosswind.harness.scripted import App
from crosswind.reports.account import Effect


class Answer(StrEnum):
    SUCCESS = "success"
    # The application said that it did not do the work, as with a status of 4xx.
    REFUSAL = "refusal"
    # The reply leaves open whether the work was done, as a status of 5xx or a broken connection does.
    ERROR = "error"
    # No reply came within the time limit.
    NONE = "no answer"


@dataclass(frozen=True, slots=True)
class Reply:
    """The result of an action.

    status:   a text such as "200" or "302 to /orders/*". It is compared exactly, and shown as in "pay answered 200"
    text:     the response body or the output. Comparisons parse JSON, and ignore values that vary between runs
    is_prose: whether the text comes from a web page. Page text varies, so a difference in it is reported only as a note
    """

    answer: Answer
    status: str = ""
    text: str = ""
    is_prose: bool = False


@dataclass(frozen=True, slots=True)
class Action:
    """One thing that a user does, such as a shell command or a recorded request.

    perform: a function that performs the action once. Two threads may call it at the same time.
        If there is no reply within `Rules.timeout_s`, it returns `Answer.NONE`
    former_names: what earlier releases called the action, so that their names in `known` still match
    previous_name: the one of these that a baseline may have
    is_task: whether nobody waits for its work, so that it may leave that to a concurrent or a later run
    """

    name: str
    perform: Callable[[App], Reply]
    former_names: tuple[str, ...] = ()
    previous_name: str = ""
    is_task: bool = False


class Credentials(Protocol):
    """The tokens and cookies of recorded requests, which can be renewed."""

    def expire(self, *, were_refused: bool = True) -> bool:
        """Take the credentials for expired. Return False if new ones cannot help.

        were_refused: whether a request has just failed with them, so that their age shows how long they last
        """

    def refresh(self, site: Any, start: Any) -> Any:
        """Log in again at a `LoginSite` if that is due, and return the snapshot `start` with the new session."""


@dataclass(frozen=True, slots=True)
class Case:
    """A test case: either one action to inject faults into, or two actions to race against each other.

    start:    the snapshot of the stores that each trial starts from. None: the state after `prepare`
    sessions: the tables that are known to hold sessions, regardless of their names
    is_named: whether the user selected this case from a recording
    is_likely: whether the first round of the search includes the case
    locate:   a function that replays actions to find the state from which the case starts. It gets the `Bench` when
              the case is due, and returns the case to try, with the same name. It may raise `LeftOut`
    variant:  tells apart cases of the same actions, such as "after one run". The names of findings do not have it
    recorded_statements: (route, statement) for all requests of its recording. They show how tables are used
    declaration: if the user has not asked for the case, the line of app.toml that does (`production/unasked.py`)
    """

    actions: tuple[Action, ...]
    start: Any = None
    sessions: frozenset[str] = frozenset()
    is_named: bool = False
    is_likely: bool = True
    locate: Callable[[Any], Case] | None = None
    variant: str = ""
    credentials: Credentials | None = None
    recorded_statements: frozenset[tuple[str, str]] = frozenset()
    declaration: str = ""

    @property
    def name(self) -> str:
        return "+".join(it.name for it in self.actions)

    @property
    def title(self) -> str:
        return f"{self.name}, {self.variant}" if self.variant else self.name


class CaseProblem(Exception):
    """A case gets no trials, or no more. The message says why.

    symptom:   how its run has failed, such as "answered 401", if a recovery may cure that
    incurable: the symptom, if all recoveries have been tried in vain
    """

    def __init__(self, message: str, symptom: str = "", incurable: str = "") -> None:
        super().__init__(message)
        self.symptom = symptom
        self.incurable = incurable


class NotJudged(CaseProblem):
    """A case cannot be judged."""

    def __init__(
        self, message: str, validity: Validity = Validity.UNKNOWN, symptom: str = "", *, incurable: str = ""
    ) -> None:
        super().__init__(message, symptom, incurable)
        self.validity = validity


class Postponed(CaseProblem):
    """A case has turned out to be slow before its first control. It begins anew after the cheaper cases."""


class LeftOut(CaseProblem):
    """A case has no start from which it works. `effect` says what that means for the verdict.

    Without a symptom of its own, the reason stands for it, so that cases with the same reason share their cures.
    """

    def __init__(
        self, reason: str, effect: Effect = Effect.INCOMPLETE, *, symptom: str = "", incurable: str = ""
    ) -> None:
        super().__init__(reason, symptom or reason, incurable)
        self.effect = effect


@dataclass(frozen=True, slots=True, kw_only=True)
class Rules:
    """The options of a judgement by the stores, with which a scenario needs no assertions.

        rules = crosswind.Rules(prepare=add_an_order, ignore=["audit_log"])
        crosswind.explore(Shop, pay, judge=rules)

    prepare:   a function of `app` that fills the stores. It runs once for each copy of the system
    ignore:    regular expressions for what is not compared. Each matches a part of a table's name, a column,
               or table.column
    cache:     regular expressions for the tables and keys that are caches. Their rows may be missing, but not wrong
    restart:   the roles to restart at each reset, because they keep state in memory
    quiet_s:   how long the stores must stay unchanged before the work counts as finished. By default it is measured
    within_s:  how long work may be late after a fault. The default is 5 s, if work continues after the reply
    late_watch_s: how long to watch for late work after a fault. The default is the environment variable
               CROSSWIND_LATE_WATCH_S, or else 20 s. 0 turns the watch off
    timeout_s: how long a request may wait for its reply
    known:     the names of the findings that do not fail the exploration
    baseline:  the file of accepted differences. Every other difference fails. A missing file counts as empty
    accept:    whether to add the differences of this exploration to `baseline`
    fail_on:   the lowest rank that fails the exploration: "high", "medium" or "low". By default every rank does
    """

    prepare: Callable[[App], object] | None = None
    ignore: Sequence[str] = ()
    cache: Sequence[str] = ()
    restart: Sequence[str] = ()
    quiet_s: float | None = None
    within_s: float | None = None
    timeout_s: float = 10.0
    known: Sequence[str] = ()
    baseline: str | Path | None = None
    accept: bool = False
    late_watch_s: float | None = None
    fail_on: str | None = None


def folder(app: App) -> Path:
    """Return the directory for the files of `prepare` and the actions, such as cookie jars. Each reset restores it."""
    path = app.directory / "_files"
    path.mkdir(exist_ok=True)
    return path
