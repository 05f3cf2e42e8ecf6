"""Writes an exploration's report."""

from __future__ import annotations

import json
import re
import uuid
from dataclasses import asdict
from datetime import UTC, datetime
from pathlib import Path

from markupsafe import Markup, escape

from crosswind.applications.report import overview, race_text, text
from crosswind.applications.report.diagram import diagram
from crosswind.applications.report.for_ci import by_status
from crosswind.applications.report.judgement_text import advice
from crosswind.applications.results import coverage, excerpt, judgement, remedies
from crosswind.applications.results.grouping import grouped_failures
from crosswind.applications.results.result import ASSUMED, ASSUMPTIONS, BLIND_SPOTS, Exploration, Outcome
from crosswind.checkers.words import count
from crosswind.reports.page.template import page_of
from crosswind.reports.words import visible

EXPLORATIONS = Path("reports/explorations")
MOST_LISTED = 300
_UNCOUNTED = (BLIND_SPOTS, ASSUMPTIONS)
_BADGES = {Outcome.OK: "yes", Outcome.FAIL: "no", Outcome.FLAKY: "unknown"}


def write_report(result: Exploration, parent: Path) -> Path:
    """Write report.html and exploration.json into a new directory, and return the page's path."""
    name = re.sub(r"\W+", "-", result.scenario)[:60]
    directory = parent / f"{datetime.now(UTC):%Y%m%dT%H%M%S}-{name}-{uuid.uuid4().hex[:4]}"
    directory.mkdir(parents=True)
    groups = grouped_failures(result)
    failed = [trial for group in groups for trial in group]

    # `account` is the coverage. Each entry counts, for one unit such as faults, how many cases exist and were tried.
    untried = [entry for entry in result.account if entry.tried < entry.size and entry.unit not in _UNCOUNTED]
    # The search skips some cases because it assumes that they repeat others (the unit ASSUMED). Such a case may also
    # have an entry under another unit, which is dropped here unless it is a gap.
    assumed_cases = {entry.case for entry in result.account if entry.unit == ASSUMED}
    untried = [
        entry for entry in untried if entry.is_gap or entry.unit == ASSUMED or entry.case not in assumed_cases
    ]
    page = page_of(
        "judgement.html" if isinstance(result, judgement.Judgement) else "exploration.html",
        package="crosswind.applications.report",
        result=result,
        failed=failed,
        groups=groups,
        untried=sorted(untried, key=lambda entry: not entry.is_gap),
        most=MOST_LISTED,
        uncounted=(*_UNCOUNTED, ASSUMED),
        last_round=coverage.last_round(result),
        assumptions=[entry.case for entry in result.account if entry.unit == ASSUMPTIONS],
        text=text,
        verdict=judgement.verdict,
        advice=advice,
        count=count,
        race_text=race_text,
        diagram=diagram,
        excerpt=excerpt,
        remedies=remedies,
        overview=overview,
        by_status=by_status,
        with_code=_with_code,
        times=coverage.times(result),
        badges=_BADGES,
    )
    path = directory / "report.html"
    path.write_text(page, encoding="utf-8")

    verdict = {"validity": result.validity.value, "complete": result.complete, "gaps": result.gaps}
    record = verdict | asdict(result) | {"report": path.name, "account": list(map(asdict, result.account))}
    if isinstance(result, judgement.Judgement):
        record["findings"] = [{"name": finding.name} | asdict(finding) for finding in result.findings]
        record["to_review"] = [{"name": finding.name} | asdict(finding) for finding in result.to_review]
    (directory / "exploration.json").write_text(json.dumps(record, indent=1), encoding="utf-8")
    return path


def _with_code(sentence: str) -> Markup:
    """Show the parts of a sentence that are in backticks as code."""
    return Markup(re.sub(r"`([^`]+)`", r"<code>\1</code>", str(escape(visible(sentence)))))
