"""What the programs of an app.toml did beyond their roles: the calls that were refused, and the files that changed."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from crosswind.reports.account import Account, Effect
from crosswind.reports.exploration.result import BLIND_SPOTS

_MOST_NAMED = 5


@dataclass(frozen=True, slots=True)
class SideEffects:
    """The side effects since the last look.

    refusals: a sentence for each refused call, with its effect on the verdict
    reached:  (role, address) for each outside server that a service has called with the user's consent
    files:    the files that have changed in the private view, the most telling first
    """

    refusals: Sequence[tuple[str, Effect]] = ()
    reached: Sequence[tuple[str, str]] = ()
    files: Sequence[str] = ()

    def enter(self, account: Account, subject: str) -> list[str]:
        """Enter the refusals and the files as gaps, and return a line for each. subject: what has just run"""
        gaps = [*self.refusals]
        if self.files:
            names = ", ".join(self.files[:_MOST_NAMED])
            if len(self.files) > _MOST_NAMED:
                names += f" and {len(self.files) - _MOST_NAMED:,} more"
            sentence = (
                f"{subject} changes files that are neither judged nor reset (yours are intact): {names}"
            )
            gaps.append((sentence, Effect.INCOMPLETE))
        for sentence, effect in gaps:
            account.leave_out(BLIND_SPOTS, sentence, sentence, effect)
        return [sentence for sentence, _ in gaps]


# It needs no running cluster, and also tells of the clusters of other jobs.
Watch = Callable[[], SideEffects]
