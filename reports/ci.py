"""The result of a search in the formats of CI: JUnit XML, JSON, and GitHub's annotations and step summary."""

from __future__ import annotations

import html
import json
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, Literal
from xml.etree.ElementTree import Element, SubElement, indent, tostring

from crosswind.checkers.verdict import Validity
from crosswind.reports.statement import Frame, Statement
from crosswind.reports.words import visible

# GitHub drops a step summary of more than 1 MiB.
_MAX_SUMMARY_BYTES = 900_000
# GitHub's runner keeps this many annotations of each level in a step, and this many characters of each.
# See _maxCountPerIssueType and _maxIssueMessageLength in ExecutionContext.cs of actions/runner.
_MAX_ANNOTATIONS = 10
_MAX_ANNOTATION_CHARACTERS = 4096
_SEE_SUMMARY = "The step summary has the details."


@dataclass(frozen=True, slots=True)
class Listed:
    """A finding. Only a new one fails the search.

    cause:  the name of the first finding with the same cause, whose `text` covers all of them
    places: the lines to change, the likeliest first
    differences: a line for each difference in the stores, in any of its trials
    rank:   "high", "medium" or "low", and `reason` says why. The findings of a hunt have none
    """

    name: str
    status: Literal["new", "review", "known"]
    message: str
    cause: str
    text: Sequence[str] = ()
    command: str = ""
    remedy: str = ""
    places: Sequence[Frame] = ()
    statements: Sequence[Statement] = ()
    differences: Sequence[str] = ()
    rank: str = ""
    reason: str = ""


@dataclass(frozen=True, slots=True)
class SearchResult:
    """What an exploration or a hunt tells CI. verdict: the word on the terminal, such as PASS"""

    title: str
    validity: Validity
    verdict: str
    headline: str
    complete: bool
    seed: int
    seconds: float
    report: str
    findings: Sequence[Listed]
    gaps: Sequence[str]

    @property
    def causes(self) -> list[Listed]:
        """Return the first finding of each cause that is not known."""
        return [
            finding
            for finding in self.findings
            if finding.cause == finding.name and finding.status != "known"
        ]


def as_json(result: SearchResult) -> str:
    def with_visible_strings(value: Any) -> Any:
        if isinstance(value, dict):
            return {key: with_visible_strings(item) for key, item in value.items()}
        if isinstance(value, list | tuple):
            return list(map(with_visible_strings, value))
        return visible(value) if isinstance(value, str) else value

    return json.dumps(with_visible_strings(asdict(result) | {"validity": result.validity.value}), indent=1)


def as_junit(result: SearchResult) -> bytes:
    """Return JUnit XML with a test case for each finding.

    One more test case stands for the search itself. It passes only if the search was complete and conclusive.
    """
    root = Element("testsuites")
    title = visible(result.title)
    suite = SubElement(root, "testsuite", name=title, time=f"{result.seconds:.3f}")

    def add_case(name: str, result_tag: str, message: str, lines: Sequence[str]) -> None:
        """Add a test case. result_tag: "failure", "error" or "skipped"; or "" for a case that has passed"""
        case = SubElement(suite, "testcase", classname=title, name=visible(name))
        if result_tag:
            SubElement(case, result_tag, message=visible(message)).text = _joined(lines)

    for finding in result.findings:
        finding_tag = "failure" if finding.status == "new" else "skipped"
        add_case(finding.name, finding_tag, f"{finding.status}: {finding.message}", finding.text)

    if result.validity in (Validity.UNKNOWN, Validity.VACUOUS):
        search_tag = "error"
    elif not result.complete:
        search_tag = "skipped"
    else:
        search_tag = ""
    add_case("the search is complete", search_tag, result.headline, result.gaps)

    # The suite's attributes count its elements. This maps each attribute to the path of its elements.
    counted_paths = {
        "tests": "testcase",
        "failures": "*/failure",
        "errors": "*/error",
        "skipped": "*/skipped",
    }
    suite.attrib |= {name: str(len(suite.findall(path))) for name, path in counted_paths.items()}
    indent(root)
    return bytes(tostring(root, encoding="utf-8", xml_declaration=True))


def as_annotations(result: SearchResult, workspace: Path) -> Iterator[str]:
    """Yield a GitHub annotation, as a workflow command, for each cause of findings.

    GitHub keeps only _MAX_ANNOTATIONS of each level. If there are more causes, the last annotation lists all the rest.
    """
    for status, level in (("new", "error"), ("review", "warning")):
        causes = [cause for cause in result.causes if cause.status == status]
        annotated_count = len(causes)
        if annotated_count > _MAX_ANNOTATIONS:
            annotated_count = _MAX_ANNOTATIONS - 1  # This leaves room for the annotation that lists the rest.
        for cause in causes[:annotated_count]:
            lines = cause.text
            if len(_joined(lines)) > _MAX_ANNOTATION_CHARACTERS:
                lines = [_SEE_SUMMARY, *_outline(result, [cause])]
            yield _annotation(level, _location(cause, workspace) | {"title": cause.name}, lines)
        if other_causes := causes[annotated_count:]:
            title = f"{len(other_causes)} more causes"
            yield _annotation(level, {"title": title}, [_SEE_SUMMARY, *_outline(result, other_causes)])
    if result.validity in (Validity.UNKNOWN, Validity.VACUOUS):
        yield f"::error title=Crosswind::{_escaped(visible(result.headline))}"


def _annotation(level: str, properties: dict[str, str], lines: Sequence[str]) -> str:
    property_list = ",".join(
        f"{name}={_escaped(visible(text), '[%:,]')}" for name, text in properties.items()
    )
    return f"::{level} {property_list}::{_escaped(_joined(lines))}"


def _location(finding: Listed, workspace: Path) -> dict[str, str]:
    """Return the file and the line of the likeliest place that is in the repository at `workspace`, if any is."""
    for frame in finding.places:
        path = Path(frame.file).resolve()
        if frame.is_own and path.is_relative_to(workspace):
            return {"file": str(path.relative_to(workspace)), "line": str(frame.line)}
    return {}


def _outline(result: SearchResult, causes: Sequence[Listed]) -> list[str]:
    """Return the names and the differences of all findings that have one of these causes."""
    cause_keys = {(cause.name, cause.status) for cause in causes}
    return _names_and_differences(
        finding for finding in result.findings if (finding.cause, finding.status) in cause_keys
    )


def _names_and_differences(findings: Iterable[Listed]) -> list[str]:
    lines = []
    for finding in findings:
        lines.append(finding.name)
        lines += [f"  {difference}" for difference in finding.differences]
    return lines


def step_summary(result: SearchResult) -> str:
    """Return the text for GitHub's step summary.

    GitHub renders it as Markdown. It consists of HTML blocks, so that characters such as * and _ are shown as they are.
    """

    def block(tag: str, *lines: str) -> str:
        return f"<{tag}>{html.escape(_joined(lines), quote=False)}</{tag}>\n\n"

    blocks = [block("h2", f"{result.verdict}: {result.title}"), block("p", result.headline)]
    for cause in result.causes:
        title = cause.name if cause.status == "new" else f"To review: {cause.name}"
        blocks.append(block("h3", title) + block("pre", *cause.text))
    known_lines = _names_and_differences(finding for finding in result.findings if finding.status == "known")
    lists = {"Known": known_lines, "Not covered": result.gaps}
    blocks += [block("h3", title) + block("pre", *lines) for title, lines in lists.items() if lines]

    summary = ""
    size = 0
    for text in blocks:
        size += len(text.encode())
        if size >= _MAX_SUMMARY_BYTES:
            return summary + block("p", "The rest is in the report.")
        summary += text
    return summary


def _joined(lines: Sequence[str]) -> str:
    return "\n".join(map(visible, lines))


def _escaped(text: str, special: str = "[%\r\n]") -> str:
    return re.sub(special, lambda match: f"%{ord(match[0]):02X}", text)
