"""What a hunt tells CI."""

from __future__ import annotations

from crosswind.checkers.words import count
from crosswind.reports.ci import Listed, SearchResult
from crosswind.reports.hunt.groups import failure_of
from crosswind.reports.hunt.summary import Summary, answers, describe_run, frequency, related_runs


def for_ci(summary: Summary) -> SearchResult:
    """Convert a hunt's summary to the form from which the files for CI are written."""
    findings = []
    for group in summary.findings:
        # Each finding is described by the run that is shown for its main case. `mix` is that run's configuration.
        run = group.cases[0].shown
        name = str(group.name)
        message = failure_of(run).headline
        text = [message, f"with:  {run.attempt.mix}", f"seen:  {frequency(group)}", f"again: {run.command}"]
        if nodes := answers(failure_of(run)):
            text.insert(1, f"nodes: {nodes}")
        for label, related in related_runs(group):
            text += [f"{label}: {describe_run(related)}", f"  again: {related.command}"]
        findings.append(Listed(name, "new", message, name, text, run.command))
    findings += [
        Listed(name, "known", f"in {count(runs, 'run')}", name) for name, runs in summary.excluded.items()
    ]
    validity, headline = summary.conclusion
    return SearchResult(
        title=f"crosswind hunt {summary.options.system}",
        validity=validity,
        verdict=summary.label,
        headline=headline,
        complete=summary.complete and summary.account.complete,
        seed=summary.options.seed,
        seconds=summary.spent_s,
        report=str(summary.directory / "report.html"),
        findings=findings,
        gaps=[*summary.blockers, *summary.suspicions, *summary.gaps],
    )
