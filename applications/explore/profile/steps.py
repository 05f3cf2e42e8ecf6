"""Distinguishes the regular steps of a race from steps that a background timer adds only now and then.

The *functions* are the actors that the scenario races. Any other actor is a role that acts in the background.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from crosswind.clusters.proxies.gate import RequestReport
from crosswind.harness.scripted.schedule import NAMES, Trace

FUNCTIONS = frozenset(NAMES)
# The server and the label of a step, or a guess of the schedule.
_Kind = tuple[str, ...]
# A server, and the hash of a table or key.
_Location = tuple[str, int]


@dataclass(frozen=True, slots=True)
class SentRequest:
    """A step in which an actor has sent a request."""

    actor: str
    label: str
    report: RequestReport


@dataclass(frozen=True, slots=True)
class Footprint:
    """The tables and keys that the functions use, and those of them that they write."""

    used: frozenset[_Location] = frozenset()
    written: frozenset[_Location] = frozenset()

    def including(self, request: RequestReport) -> Footprint:
        locations = _locations(request)
        written = self.written | locations if request["writes"] else self.written
        return Footprint(self.used | locations, written)

    def conflicts_with(self, request: RequestReport) -> bool:
        """Tell whether a request uses data of a function, and one of the two writes it."""
        contested = self.used if request["writes"] else self.written
        if locations := _locations(request):
            return not contested.isdisjoint(locations)
        # A script that declares no key may use any.
        return any(server == request["target"] for server, _ in contested)

    def may_be_read_by(self, request: RequestReport) -> bool:
        """Tell whether a request reads from a server to which a function writes.

        The tables are not compared, since views, joins, scans and undeclared keys hide what a request really reads.
        """
        return not request["writes"] and any(server == request["target"] for server, _ in self.written)


@dataclass(frozen=True, slots=True)
class Steps:
    """What the runs of one race have shown about its steps.

    background: the first of each kind of step that no function has made
    regular:    the background steps and the guesses that two consecutive runs of the same order have had
    last_kinds: the background steps and the guesses of the last run, whose order was `last_order`
    """

    footprint: Footprint = field(default_factory=Footprint)
    background: Mapping[_Kind, SentRequest] = field(default_factory=dict)
    regular: frozenset[_Kind] = frozenset()
    last_order: str = ""
    last_kinds: frozenset[_Kind] = frozenset()

    def after(self, order: str, trace: Trace) -> Steps:
        """Return what is known after one more run."""
        footprint = self.footprint
        background = dict(self.background)
        kinds: set[_Kind] = {(guess,) for guess in trace.doubts}
        for step in _sent_requests(trace):
            if step.actor in FUNCTIONS:
                footprint = footprint.including(step.report)
            elif step.label:
                kind = step.report["target"], step.label
                kinds.add(kind)
                background.setdefault(kind, step)

        regular = self.regular
        if order == self.last_order:
            regular |= kinds & self.last_kinds
        return Steps(footprint, background, regular, order, frozenset(kinds))

    @property
    def is_disturbed(self) -> bool:
        """Tell whether the last run had a background step or a guess that is not yet known to be regular."""
        return not self.last_kinds <= self.regular

    @property
    def irregular(self) -> list[SentRequest]:
        """Return the background steps that did not occur again."""
        return [step for kind, step in self.background.items() if kind not in self.regular]


def _sent_requests(trace: Trace) -> Iterator[SentRequest]:
    for choice in trace.choices:
        if choice.request and choice.is_request:
            yield SentRequest(choice.actor, choice.label, choice.request.facts)


def _locations(request: RequestReport) -> set[_Location]:
    return {(request["target"], table) for table in (*request["touches"], *request.get("script_keys", ()))}
