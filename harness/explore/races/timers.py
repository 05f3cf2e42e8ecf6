"""Distinguishes the regular steps of an order from steps that a background timer adds only now and then.

New orders are derived by switching actors at a step of an earlier run. If a timer caused that step, the new order
cannot be reproduced. The timer's step also hides the orders that would otherwise have been derived at that position.
"""

from __future__ import annotations

from collections.abc import Iterator

from crosswind.clusters.proxies.gate import RequestReport
from crosswind.harness.scripted.schedule import NAMES, Choice, Trace
from crosswind.reports.account import Effect

# The link and the label of a step, or a doubt.
_Kind = tuple[str, ...]


class Timers:
    """Detects steps caused by background timers. A step is regular once it occurs in two runs of the same order."""

    def __init__(self) -> None:
        self._regular_kinds: set[_Kind] = set()
        self._last_order = ""
        self._last_kinds: set[_Kind] = set()
        # The steps that no function made, and {(server, table or key): whether a function writes it}.
        self._background: dict[_Kind, Choice] = {}
        self._touched: dict[tuple[str, int], bool] = {}

    def has_disturbed(self, order: str, trace: Trace) -> bool:
        """Record a run, and return whether a background timer may have disturbed it.

        A run counts as disturbed if it has a background step or a scheduling guess that is not yet known to be regular.
        To be regular, a step or guess must occur in two consecutive runs of the same order.
        """
        kinds: set[_Kind] = {(warning,) for warning in trace.doubts}
        for choice in trace.choices:
            if choice.request is None or not choice.is_request:
                continue
            facts = choice.request.facts
            # NAMES are the names of the scenario's functions. Any other actor is a role that acts in the background.
            if choice.actor in set(NAMES):
                for location in _locations(facts):
                    self._touched[location] = self._touched.get(location, False) or facts["writes"]
            elif choice.label:
                kind = facts["target"], choice.label
                kinds.add(kind)
                self._background.setdefault(kind, choice)

        if order == self._last_order:
            self._regular_kinds |= kinds & self._last_kinds
        self._last_order = order
        self._last_kinds = kinds
        return not kinds <= self._regular_kinds

    def conflicts(self, facts: RequestReport) -> bool:
        """Tell whether a request uses data of a function, and one of the two writes it."""
        if _locations(facts):
            shared = _locations(facts) & self._touched.keys()
        else:  # a script that declares no key may use any
            shared = {(server, table) for server, table in self._touched if server == facts["target"]}
        return any(facts["writes"] or self._touched[location] for location in shared)

    def may_see(self, facts: RequestReport) -> bool:
        """Tell whether a request reads from a server to which a function writes.

        The tables are not compared, since views, joins, scans and undeclared keys hide what a request really reads.
        """
        written_servers = {server for (server, _), writes in self._touched.items() if writes}
        return not facts["writes"] and facts["target"] in written_servers

    def left_out(self) -> Iterator[tuple[str, Effect]]:
        """Yield (sentence, effect on coverage) for each background step that did not occur again.

        The step is a gap in coverage only if it conflicts with a step of one of the scenario's functions.
        """
        for kind, choice in self._background.items():
            if kind in self._regular_kinds or choice.request is None:
                continue
            conflicts = self.conflicts(choice.request.facts)
            reason = "did not come again, as from a timer or a first run, so its orders were not tried"
            yield (
                f"{choice.label} of {choice.actor} {reason}",
                Effect.INCOMPLETE if conflicts else Effect.NONE,
            )


def _locations(facts: RequestReport) -> set[tuple[str, int]]:
    """Return the server and each table or key that a request uses."""
    return {(facts["target"], table) for table in (*facts["touches"], *facts.get("script_keys", ()))}
