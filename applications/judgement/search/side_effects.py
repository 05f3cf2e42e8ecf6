"""The calls that the programs of an app.toml have made to servers that are no roles."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from crosswind.applications.results.result import BLIND_SPOTS
from crosswind.reports.account import Account, Effect


@dataclass(frozen=True, slots=True)
class SideEffects:
    """The side effects since the last look.

    refusals: a sentence for each refused call, with its effect on the verdict
    reached:  (role, address) for each outside server that a service has called with the user's consent
    """

    refusals: Sequence[tuple[str, Effect]] = ()
    reached: Sequence[tuple[str, str]] = ()

    def enter(self, account: Account, subject: str) -> list[str]:
        """Enter the refusals as gaps, and return a line for each. subject: what has just run"""
        gaps = {
            f"{subject}: {it}" if effect is Effect.UNKNOWN else it: effect for it, effect in self.refusals
        }
        for sentence, effect in gaps.items():
            account.leave_out(BLIND_SPOTS, sentence, sentence, effect)
        return [*gaps]


# It needs no running cluster, and also tells of the clusters of other jobs.
Watch = Callable[[], SideEffects]
