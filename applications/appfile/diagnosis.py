"""Explains why `prepare` or a recording has failed, from the replies that it got."""

from __future__ import annotations

import re
from collections.abc import Iterator

from crosswind.applications.appfile.file import AppFile
from crosswind.applications.appfile.recorder import Outcome, Recording
from crosswind.applications.appfile.replay import visible as text_of_page
from crosswind.applications.explore.running.evidence import log_lines
from crosswind.harness.scripted import App
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.secrets import hide
from crosswind.reports.words import shorten, visible

_BODY_CHARACTERS = 300
_OUTPUT_LINES = 5
_UNAVAILABLE = "503"
# Frameworks name the check that has refused a request: DisallowedHost, "Blocked hosts", "Invalid origin".
_OWN_ADDRESS_CHECK = re.compile(r"(?i)\borigin\b|(?:allowed|blocked|invalid|trusted)[ _]?host|HTTP_HOST")


def problem_of(recording: Recording, exit_code: int | None) -> str | None:
    """Return what is wrong with a recording and how to mend it, or None. Reports store this, so it has no body."""
    last = recording.last_outcome
    if exit_code:
        moment = (
            f"after {last.request.name()} -> {last.status}" if last else "before it sent a request to $URL"
        )
        return f"the recorded command exited with {exit_code} {moment}; make it pass without faults"
    if not recording.seen:
        return "no request arrived; send them to $URL, and put single quotes around it on the command line"
    if not recording.writes:
        return "no request changed the stores; check that the application uses the roles, and that you log in"
    return None


def evidence_of(recording: Recording, app: App) -> Iterator[str]:
    """Yield lines with the last request of a failed recording, and the first that has failed."""
    last = recording.last_outcome
    failure = recording.first_failure
    if failure and failure is not last:
        yield from _lines_of("the first request that failed", failure)
    if last:
        yield from _lines_of("the last request", last)

    failures = [outcome for outcome in (failure, last) if outcome and outcome.has_failed]
    if any(_OWN_ADDRESS_CHECK.search(_excerpt(outcome)) for outcome in failures):
        yield "If the application checks the host or the origin, give it $URL as its own address."
    if failure and failure.status == _UNAVAILABLE:
        yield _ready_advice(failure.request.role)
    # The body of a server's error seldom names its cause.
    for role in {outcome.request.role for outcome in failures if outcome.status >= "500"}:
        if output_lines := log_lines(app.output(role).strip(), hide)[-_OUTPUT_LINES:]:
            yield f"the last lines of {role}:"
            yield from (f"  {shorten(line, _BODY_CHARACTERS)}" for line in output_lines)


def advice_on_prepare(file: AppFile, app: App) -> str | None:
    """Return advice if a request of `prepare` has got a 503, and no better reply when it was sent again."""
    last_statuses = {}
    for message in app.exchanges():
        if message.source == CLIENT and message.side == "reply":
            # The label of a reply is "REQUEST -> OUTCOME".
            request, _, status = message.label.rpartition(" -> ")
            last_statuses[app.roles[message.target], request] = status
    for (role, request), status in last_statuses.items():
        if status == _UNAVAILABLE and role in file.services:
            advice = "Give it a `healthcheck`." if file.compose else _ready_advice(role)
            return f"`prepare` got a 503 from {role} for {visible(request)}. {advice}"
    return None


def _ready_advice(role: str) -> str:
    return (
        f"If {role} was still starting, set roles.{role}.ready to a text that it prints once it works,"
        ' or to a URL such as "http://$HOST:$PORT/health".'
    )


def _lines_of(title: str, outcome: Outcome) -> Iterator[str]:
    yield f"{title}: {outcome.request.name()} -> {outcome.status}"
    yield f"  {_excerpt(outcome) or '(its reply has no body)'}"


def _excerpt(outcome: Outcome) -> str:
    """Return the start of a reply's body, on one line and without secrets."""
    text = outcome.body.decode(errors="replace").strip()
    if "\0" in text:
        return "(its reply is not text)"
    if text.startswith("<"):
        text = text_of_page(text) or text
    return shorten(text, _BODY_CHARACTERS)
