"""Keeps a bug that needs no fault, a *shallow* bug, from hiding the bugs that faults would show.

A run ends at its first violation, so a shallow bug would end every run before its faults. There are two remedies:

- If reads are stale without any fault, later runs allow stale reads. Their checker can then still fail for
  another reason, such as a lost write.
- After any other shallow bug, later runs of that workload go on to their end, so that they still inject their faults.
"""

from __future__ import annotations

from msgspec.structs import replace

from crosswind.harness.hunt.space import CALM, Space
from crosswind.reports.hunt.journal import Failure, Mix, Outcome
from crosswind.reports.hunt.names import STALE_SYMPTOMS, Name, is_excluded, workloads_in


class ShallowBugs:
    """The shallow bugs that a hunt has seen, or that --known names."""

    def __init__(self, space: Space) -> None:
        self._class_allows_stale_reads = space.system.options.stale_reads
        self._failing_workloads: set[str] = set()
        self._has_seen_stale_read = False
        self._stale_workloads = {
            workload
            for workload, symptom in STALE_SYMPTOMS.items()
            if is_excluded(Name(symptom, CALM, workload), workload, space.options.exclude)
        }

    def learn(self, outcome: Outcome) -> None:
        for failure in outcome.failures:
            if not failure.is_fault_free or outcome.reached != "load":
                continue
            workload = outcome.workload_of(failure)
            if self._may_be_stale_read(outcome, failure):
                self._stale_workloads.add(workload)
                self._has_seen_stale_read = True
            else:
                self._failing_workloads.update(workloads_in(workload))

    def explains(self, outcome: Outcome, failure: Failure) -> bool:
        """Return whether a failure may be one of the stale reads that later runs allow."""
        is_stale = outcome.workload_of(failure) in self._stale_workloads
        return is_stale and self._may_be_stale_read(outcome, failure)

    def adapted(self, mix: Mix) -> Mix:
        """Return the mix with the remedies that its workloads need."""
        if mix.nemeses == CALM and not self._has_seen_stale_read:
            return mix  # This run shows whether a known stale read is still there.
        has_stale_reads = not self._stale_workloads.isdisjoint(mix.workloads)
        return replace(
            mix,
            stale_reads=has_stale_reads and not self._class_allows_stale_reads,
            runs_to_end=not self._failing_workloads.isdisjoint(mix.workloads),
        )

    def _may_be_stale_read(self, outcome: Outcome, failure: Failure) -> bool:
        if self._class_allows_stale_reads or outcome.attempt.mix.stale_reads:
            return False
        return STALE_SYMPTOMS.get(outcome.workload_of(failure)) == failure.name.symptom
