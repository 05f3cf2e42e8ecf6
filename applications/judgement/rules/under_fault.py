"""What the rules for faults share: how they compare states, and how they word a finding."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from crosswind.applications.judgement.comparing import words
from crosswind.applications.judgement.comparing.comparison import Match, call_of
from crosswind.applications.judgement.comparing.findings import clause, finding_of, leading
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.rules.evidence import FaultEvidence, NeedsRepair
from crosswind.applications.results.finding import Finding, Rule
from crosswind.applications.results.result import Point
from crosswind.applications.stores import Change, Difference, State
from crosswind.applications.stores.differences import column_names
from crosswind.applications.stores.masks import seconds_of, written

# A time that lies further ahead is rather an expiry, or the present in another time zone, than that of a retry.
_LATEST_RETRY_S = 3000


def hits_provider(point: Point, expected: Expected) -> bool:
    """Tell whether a fault is aimed at a call to a stub or a mail server."""
    return any(fault.target in expected.habits.layout.providers for fault in point.faults)


def compare(trial: FaultEvidence, expected: Expected, state: State, wanted: State) -> Match:
    """Compare two states. A refund or the like does not look harmless if the work stays, and was done only once."""
    found = expected.comparison.match(state, wanted).differences
    match = Match(
        {difference: guess for difference, guess in found.items() if not trial.routine.hides(difference)}
    )
    if wanted and not any(difference.kind in ("doubled", "offset") for difference in match.differences):
        # A call that was lost on its way to a stub may be cancelled to be safe, and then be made again.
        hit_tables = f"{trial.point.target}:"
        match.doubted = [
            difference
            for difference in match.differences
            if undoes(difference, expected) and not difference.table.startswith(hit_tables)
        ]
    return match


def undoes(difference: Difference, expected: Expected) -> bool:
    name = call_of(difference.fact) or difference.table
    return expected.comparison.is_unusual(difference) and bool(words.UNDOES.search(name))


def repair_for(trial: FaultEvidence, expected: Expected, state: State, wanted: State) -> NeedsRepair | None:
    """Ask for a wait if a state is wrong in tables that the application may repair by itself."""
    if not trial.repairable:
        return None
    tables = repairable_tables(compare(trial, expected, state, wanted).differences) & trial.repairable
    return NeedsRepair(frozenset(tables), wanted) if tables else None


def repairable_tables(differences: Iterable[Difference]) -> set[str]:
    """Return the tables that differ in a way that can be undone. Nothing takes back a call or a mail."""
    tables = set()
    for difference in differences:
        was_sent = difference.got is not None and difference.fact.change.store in ("stub", "smtp")
        if not (was_sent or difference.is_renewal):
            tables.add(difference.table)
    return tables


def finding_for(
    trial: FaultEvidence,
    expected: Expected,
    rule: Rule,
    start: str,
    match: Match,
    end: str = "",
    kind: str = "",
) -> Finding:
    """Return the finding for some differences. Its sentence names them between `start` and `end`."""
    first = leading(match, [trial.point.label, *(message.label for message in expected.once.messages)])
    sentence = f"{expected.action.name} {start} {clause(first)}{end}"
    finding = finding_of(rule, expected.case, sentence, match, first, kind)
    if match.doubted:
        finding.hint = "The work stays, although the application seems to have taken it back."

    kinds = {difference.kind for difference in match.unexplained}
    waits = expected.waits
    if waits.is_late and kinds & {"missing", "different"}:
        wait = f"{waits.within_s:g} s"
        finding.hint = f"If a worker mends this later than after {wait}, raise within_s."
        is_lacking = "missing" in kinds and "doubled" not in kinds
        if is_lacking and _is_retrying(trial, expected, list(match.differences)):
            finding.gap = f"a worker was still retrying after {wait}; raise within_s, or shorten its backoff"
    return finding


def _is_retrying(trial: FaultEvidence, expected: Expected, found: Sequence[Difference]) -> bool:
    """Tell whether a worker keeps repeating a write, or has stored a time for its next try."""
    changes = [difference.got.change for difference in found if difference.got]
    return trial.keeps_retrying or bool(
        _due(changes, trial.clock_s) - _due(expected.once.state, trial.clock_s)
    )


def _due(changes: Iterable[Change], now_s: float) -> set[tuple[str, str]]:
    """Return the tables and paths that have got a time in the near future."""
    return {
        (change.table, column_names([path])[0])
        for change in changes
        for path, leaf in written(change)[1].items()
        if 0 < (seconds_of(leaf) or 0) - now_s < _LATEST_RETRY_S
    }
