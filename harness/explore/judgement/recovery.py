"""Brings an application back when a reset of its stores is not enough, as with tokens, rate limits and caches."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from enum import StrEnum

from crosswind.harness.explore.judgement.actions import Case
from crosswind.harness.explore.judgement.successes import RecentSuccesses

# If a case needs a restart again within so many resets, it is cheaper to restart with each of them.
_SOON = 3
# The symptom of a trial that must wait long, while the timers of earlier trials may still fire.
TIMERS_PENDING = "may get late work of an earlier trial"


class Step(StrEnum):
    RESET = "another reset"
    LOGIN = "new credentials"
    RESTART = "a restart"


class Spoiled(Exception):
    """A trial does not count, since the application had stopped doing its work. The message is the symptom."""


class Recovery:
    """Tries the cheapest steps first, and remembers which one has cured each symptom, such as "answered 429".

    forgetful: the names of the cases and actions whose services are restarted with each reset
    worn:      the symptoms that were seen to appear in freshly started services, without any fault
    resets:    the number of resets since the last restart
    successes: the requests whose timers a reset does not end
    has_failed: whether no step has helped. The caller clears it
    """

    def __init__(self, restart: Callable[[], None]) -> None:
        self._restart, self._began_s = restart, time.monotonic()
        self.cures: dict[str, Step] = {}
        self.forgetful: set[str] = set()
        self.worn: set[str] = set()
        self.resets, self.has_failed = 0, False
        self._incurable: dict[str, float] = {}
        self._restarted_for = ""
        self.successes = RecentSuccesses()

    def steps(self, case: Case, symptom: str, *, has_worked: bool = False) -> Iterator[Step]:
        """Take one step after another, and yield after each. The caller stops, and calls `cured`, if it has helped."""
        since_s = time.monotonic() - self._began_s
        for step in sorted(Step, key=lambda it: it is not self.cures.get(symptom)):
            # A restart may take a minute, and many cases that never work may share a symptom.
            is_futile = step is Step.RESTART and symptom in self._incurable and symptom not in self.cures
            if (has_worked or not is_futile) and self.take(case, step, symptom):
                yield step
        self._incurable.setdefault(symptom, since_s)
        self.has_failed = True

    def take(self, case: Case, step: Step, symptom: str = "") -> bool:
        """Take a step, and return whether it applies to the case."""
        if step is Step.RESTART:
            if self.cures.get(symptom) is step and self._restarted_for == case.name and self.resets <= _SOON:
                self.forgetful.add(case.name)
            self._restart()
            self._restarted_for = case.name
        has_expired = step is not Step.RESET and case.credentials and case.credentials.expire()
        return step is not Step.LOGIN or bool(has_expired)

    def end_timers(self, case: Case) -> bool:
        """Restart the programs if late work of an earlier trial may be due. Return whether that was needed."""
        return bool(self.successes.current()) and self.take(case, Step.RESTART)

    def cured(self, symptom: str, step: Step) -> None:
        self.cures[symptom] = step

    def remedy(self, symptom: str) -> str:
        return (
            f"since {self._incurable[symptom]:.0f} s, and a restart does not help."
            " If a token has expired or a limit is used up, raise it in the application's settings"
        )

    @property
    def notes(self) -> list[str]:
        notes = [f"a run without faults {symptom}, and {step} helped" for symptom, step in self.cures.items()]
        return notes + [
            f"{it} needs a restart with each reset, which is slow" for it in sorted(self.forgetful)
        ]
