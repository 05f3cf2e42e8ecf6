"""Formats the result of an exploration as text."""

from __future__ import annotations

import json
import shlex
import textwrap

from crosswind.applications.report import race_text
from crosswind.applications.report.finding_text import statement_lines
from crosswind.applications.results import coverage
from crosswind.applications.results.grouping import grouped_failures, has_other_error
from crosswind.applications.results.result import (
    AT_TIMERS,
    FAULTS,
    PAIRS,
    STATES,
    TRIAL_VARIABLE,
    Exploration,
    Outcome,
    Point,
    Trial,
)
from crosswind.checkers.verdict import Validity
from crosswind.harness.scripted.order import AT_ONCE, REPLAYS, SLOW
from crosswind.harness.scripted.pinned_steps import as_source, step_names
from crosswind.reports.account import blames_budget
from crosswind.reports.words import visible

UNCONFIRMED = "the search ended before it was repeated"
REPEAT = "unconfirmed; it repeats a confirmed failure"
_AT_REQUEST = "before the request arrives"


def headline(result: Exploration) -> str:
    """Return the verdict in one sentence."""
    flaky = result.having(Outcome.FLAKY)
    if flaky and not result.failures and all(UNCONFIRMED in trial.notes for trial in flaky):
        return f"{len(flaky)} of {len(result.trials)} trials failed, and the search ended before it could confirm that"
    return _headline_of_faults(result) if result.switches is None else race_text.headline(result)


def _headline_of_faults(result: Exploration) -> str:
    """Return the headline of an exploration of faults: what failed, or else what the scenario survived."""
    if result.failures:
        return _headline_of_failures(result)
    if result.baseline.error:
        return "the scenario fails without any fault"
    if flaky := result.having(Outcome.FLAKY):
        failed = f"{len(flaky)} of {len(result.trials)} trials failed"
        return f"{failed}, but the failure did not come back on a fresh cluster"

    faults = result.account.count(FAULTS)
    states = result.account.count(STATES)
    pairs = result.account.count(PAIRS)
    if not result.finished:
        return f"the exploration was interrupted after {faults}"
    if faults.tried + pairs.tried + result.account.count(AT_TIMERS).tried == 0:
        return "nothing was shown: the scenario's checks never ran under a fault"

    # Each count formats itself with its unit. A unit of which no case is known is left out.
    sentence = "the scenario survived " + " and ".join(
        str(count) for count in (faults, states, pairs) if count.known
    )
    if not result.complete:
        sentence += ", but the exploration is incomplete"
    late_hits = sum(trial.after_checks for trial in result.having(Outcome.OK))
    if late_hits:
        sentence += f"; {late_hits:,} hit after its checks, and show only that the next run works"
    return sentence


def _headline_of_failures(result: Exploration) -> str:
    """Return a sentence such as "2 of 40 faults broke the scenario", with the number of those that were not checked."""
    faults = result.account.count(FAULTS)
    pairs = result.account.count(PAIRS)
    failed_pairs = sum(bool(failure.point and failure.point.then) for failure in result.failures)
    sentence = f"{len(result.failures) - failed_pairs} of {faults.tried} faults"
    if pairs.tried:
        sentence += f" and {failed_pairs} of {pairs.tried} {PAIRS}"
    sentence += " broke the scenario"

    missed = faults.missed + pairs.missed
    if any(TRIAL_VARIABLE in entry.reason for entry in result.account):
        sentence += f"; no other was tried, since {TRIAL_VARIABLE} is set"
    elif missed:
        sentence += f"; {missed:,} more could not be checked or were left out"
    return sentence


def line(trial: Trial) -> str:
    """Format a trial as one line, with its outcome, fault, error and notes."""
    if trial.order or trial.variation:
        cause = trial.name
    elif trial.point:
        cause = f"{trial.point.fault:12} {trial.point.exchange}"
    else:
        cause = "without any fault"
    # This remark belongs to the fault, so it comes before the error.
    moment = f" ({_AT_REQUEST})" if _hits_request(trial) else ""
    error = f"  [{trial.error}]" if trial.error else ""
    remarks = "".join(f" ({note})" for note in trial.notes)
    return f"{trial.outcome:7} {cause}{moment}{error}{remarks}"


def notes(trial: Trial) -> list[str]:
    """Return the remarks to print in a trial's row, in addition to its fault and its error."""
    return [_AT_REQUEST, *trial.notes] if _hits_request(trial) else list(trial.notes)


def _hits_request(trial: Trial) -> bool:
    return trial.point is not None and trial.point.faults[-1].before


def lines_of(group: list[Trial]) -> list[str]:
    """Return the lines for a group of similar failures.

    The first failure gets a full row and the source line that raised its error. Each other failure gets a short row,
    with its error if that differs.
    """
    first, *others = group
    lines = [line(first)]
    # For a race, the source line is printed with its steps instead.
    if first.where and not first.order:
        lines.append(f"        {first.where}")
    for trial in others:
        if trial.point:
            row = f"  also  {trial.point.fault:12} {trial.point.exchange}"
            if trial.is_repeat:
                row += " (unconfirmed)"
            if has_other_error(trial, first):
                row += f"  [{trial.error}]"
            lines.append(row)
    return lines


def command(result: Exploration, trial: Trial) -> str:
    """Return the shell line that repeats one trial."""
    return f"{TRIAL_VARIABLE}={shlex.quote(trial.name)} {result.command}"


def scripted_test(result: Exploration, trial: Trial) -> str:
    """Return the source code of a test that reproduces the trial."""
    point = trial.point
    async_prefix = "async " if result.is_async else ""
    await_prefix = "await " if result.is_async else ""
    run_line = f"{await_prefix}{result.scenario}(app, crosswind.new_key())"
    is_ordered = bool(trial.order or result.baseline.order)

    # The test first runs the scenario once without a fault, unless the fault's exchange occurs only in the first run.
    body: list[str] = []
    needs_warm_up = not (point and point.first_run)
    if needs_warm_up and is_ordered:
        body = _block(f"{async_prefix}with app.in_order():  # warm up", [run_line])
    elif needs_warm_up:
        body = [f"{run_line}  # warm up"]

    # Build the run that fails from the inside out.
    failing_run = [run_line] * (point.runs if point else 1)
    if trial.saw_fault:
        failing_run = _block("try:", failing_run)
        failing_run += _block("except Exception:  # the test's own client sees the fault", ["pass"])
    if is_ordered:
        arguments = _quoted(trial.order)
        if trial.order and trial.steps:
            body += as_source(step_names(trial.steps))
            arguments += ", steps=steps"
        failing_run = _block(f"{async_prefix}with app.in_order({arguments}):", failing_run)
    if AT_ONCE in trial.order:
        loop = f"for _ in range({REPLAYS}):  # the server decides whether the statements overlap"
        failing_run = _block(loop, failing_run)
    if point:
        failing_run = _under_fault(result, point, failing_run)
    body += failing_run

    # These two failures show only after the fault: an exchange that never comes again, and a next run that fails.
    if trial.vanished:
        body += _wait_for_vanished_exchange(result, trial, run_line)
    if trial.broke_next_run:
        body.append(run_line)

    test_name = point.fault.replace("-", "_") if point else "race"
    decrypt = f", decrypt={json.dumps(result.decrypted)}" if result.decrypted else ""
    network = f', network="{result.network}"' if result.network else ""
    body = _block(f"{async_prefix}with crosswind.start({result.system}{decrypt}{network}) as app:", body)
    return "\n".join(_block(f"{async_prefix}def test_{test_name}():", body))


def _block(header: str, body: list[str]) -> list[str]:
    """Return the lines of a Python block: its header, and its indented body."""
    return [header, *(f"    {body_line}" for body_line in body)]


def _under_fault(result: Exploration, point: Point, body: list[str]) -> list[str]:
    """Return lines of code that run `body` under a fault, or under a pair of faults."""
    if point.then:
        body = _block(f"with {_fault_call(result, point.then, ', after=first')}:", body)
        body = _block(f"with {_fault_call(result, point)} as first:", body)
    else:
        body = _block(f"with {_fault_call(result, point)}:", body)
    if not point.later:
        return body
    attempt = _block("try:", [*body, "break"]) + _block("except crosswind.NoEffect:", ["pass"])
    loop = _block("for _ in range(1000):  # only some runs have this exchange", attempt)
    return loop + _block("else:", ['raise crosswind.NoEffect("no run had the exchange")'])


def _wait_for_vanished_exchange(result: Exploration, trial: Trial, run_line: str) -> list[str]:
    """Return lines of code that run the scenario again, and wait for the exchange that the fault has made stop."""
    source, target, label = map(_quoted, trial.vanished[0])
    call = '(app.roles.get(it.source, it.source), app.roles[it.target], it.label.partition(" of ")[0])'
    return [
        "since = app.exchanges()[-1].index + 1",
        run_line,
        f"calls = lambda: [{call} for it in app.exchanges(since)]",
        f"app.eventually(lambda: ({source}, {target}, {label}) in calls(), within_s={result.recover_s:g})",
    ]


def _fault_call(result: Exploration, point: Point, extra_options: str = "") -> str:
    """Return the source code of the call of `app.fault` that injects a fault."""
    fault, source, target, at = map(_quoted, (point.fault, point.source, point.target, point.label))
    options = ""
    if point.nth > 1:
        options += f", nth={point.nth}"
    if point.distinct:
        options += f", distinct={point.distinct!r}"
    if point.before:
        options += ", before=True"
    if point.later:
        # Only some runs have this exchange, so the test loops (see `_under_fault`), and each attempt waits briefly.
        options += ", wait_s=0.1"
    if point.fault == "late-reply":
        options += f", late_s={result.late_s:g}"
    return f"app.fault({fault}, {source}, {target}, at={at}, exact=True{options}{extra_options})"


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


def summary(result: Exploration) -> str:
    """Return the verdict, the failures, what was not covered, and what to do next."""
    failed_trials = result.failed
    lines = [headline(result)]
    for group in grouped_failures(result):
        lines += lines_of(group)
    if result.baseline.error:
        lines += [line(result.baseline), f"        {result.baseline.where}"]
    if result.switches is not None:
        lines += race_text.details(result)
    for trial in failed_trials:
        if any(statement.place for statement in trial.excerpt):
            lines += ["", f"In the code, at {trial.name}:"]
            lines += [f"    {visible(text)}".rstrip() for text in statement_lines(trial)]
    lines += [f"warning: {warning}" for warning in result.warnings]
    lines += _coverage_lines(result)
    lines += _next_steps(result)
    if result.report:
        lines.append(f"Report: {result.report}")
    return "\n".join(lines)


def _coverage_lines(result: Exploration) -> list[str]:
    lines = []
    if result.gaps:
        lines += ["", "Not covered:", *(f"    {gap}" for gap in result.gaps)]
    if any(blames_budget(gap) for gap in result.gaps):
        lines.append("To try more, raise budget_s.")
    if result.switches is not None and any(f"{SLOW}," in gap or f"{SLOW} " in gap for gap in result.gaps):
        lines.append(
            f"A:3 means three steps of actor A, and A:3{SLOW} that the reply to the last of them is slow."
        )
    lines += [f"{sentence}." for sentence in coverage.last_round(result)]
    return lines


def _next_steps(result: Exploration) -> list[str]:
    """Return how to repeat the first failure, or else how to accept the gaps that prevent a pass."""
    lines = []
    if failed_trials := result.failed:
        lines += ["", "Repeat one trial:", f"    {command(result, failed_trials[0])}"]
        if not result.on_disk:
            lines += ["As a scripted test:", textwrap.indent(scripted_test(result, failed_trials[0]), "    ")]
    elif result.finished and result.validity is Validity.UNKNOWN and result.blind_spots:
        if links := result.blocking_links:
            lines.append(
                f"To accept the gaps of single links, pass allow_gaps={json.dumps(result.allowed_links + links)}."
            )
        lines.append(f"To accept {'all' if links else 'these'} gaps, pass allow_gaps=True.")
    return lines
