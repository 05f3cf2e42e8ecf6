"""What a hunt tells CI."""

from __future__ import annotations

from crosswind.checkers.words import count
from crosswind.reports.ci import Listed, SearchResult
from crosswind.reports.hunt.groups import failure_of
from crosswind.reports.hunt.summary import Summary, describe_run, frequency, related_runs
from crosswind.reports.words import OUTCOME


def for_ci(summary: Summary) -> SearchResult:
    findings = []
    for group in summary.findings:
        run = group.cases[0].shown
        name = str(group.name)
        message = failure_of(run).headline
        text = [message, f"with:  {run.attempt.mix}", f"seen:  {frequency(group)}", f"again: {run.command}"]
        for label, related in related_runs(group):
            text += [f"{label}: {describe_run(related)}", f"  again: {related.command}"]
        findings.append(Listed(name, "new", message, name, text, run.command))
    findings += [
        Listed(name, "known", f"in {count(runs, 'run')}", name) for name, runs in summary.excluded.items()
    ]
    validity, headline = summary.conclusion
    return SearchResult(
        f"crosswind hunt {summary.options.system}", validity, OUTCOME[validity], headline,
        summary.complete and summary.account.complete, summary.options.seed, summary.spent_s,
        str(summary.directory / "report.html"), findings, [*summary.blockers, *summary.suspicions, *summary.gaps],
    )  # fmt: skip
