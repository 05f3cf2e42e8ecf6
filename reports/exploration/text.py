"""Formats the result of an exploration as text."""

from __future__ import annotations

import json
import shlex
import textwrap

from crosswind.checkers.verdict import Validity
from crosswind.reports.exploration import coverage, race_text
from crosswind.reports.exploration.finding_text import statement_lines
from crosswind.reports.exploration.grouping import grouped_failures, has_other_error
from crosswind.reports.exploration.order import AT_ONCE, REPLAYS, SLOW
from crosswind.reports.exploration.result import (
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
from crosswind.reports.words import visible

UNCONFIRMED = "the search ended before it was repeated"
REPEAT = "unconfirmed; it repeats a confirmed failure"


def headline(result: Exploration) -> str:
    """Return the verdict in one sentence."""
    flaky = result.having(Outcome.FLAKY)
    if flaky and not result.failures and all(UNCONFIRMED in it.notes for it in flaky):
        return f"{len(flaky)} of {len(result.trials)} trials failed, and the search ended before it could confirm that"
    return _of_faults(result) if result.switches is None else race_text.headline(result)


def _of_faults(result: Exploration) -> str:
    faults = result.account.count(FAULTS)
    states = result.account.count(STATES)
    pairs = result.account.count(PAIRS)
    if result.failures:
        missed = faults.missed + pairs.missed
        in_pairs = sum(bool(failure.point and failure.point.then) for failure in result.failures)
        untried = f"; {missed:,} more could not be checked or were left out" if missed else ""
        if any(TRIAL_VARIABLE in it.reason for it in result.account):
            untried = f"; no other was tried, since {TRIAL_VARIABLE} is set"
        both = f" and {in_pairs} of {pairs.tried} {PAIRS}" if pairs.tried else ""
        return f"{len(result.failures) - in_pairs} of {faults.tried} faults{both} broke the scenario{untried}"
    if result.baseline.error:
        return "the scenario fails without any fault"
    if flaky := result.having(Outcome.FLAKY):
        failed = f"{len(flaky)} of {len(result.trials)} trials failed"
        return f"{failed}, but the failure did not come back on a fresh cluster"
    if not result.finished:
        return f"the exploration was interrupted after {faults}"
    if not faults.tried + pairs.tried + result.account.count(AT_TIMERS).tried:
        return "nothing was shown: the scenario's checks never ran under a fault"
    incomplete = "" if result.complete else ", but the exploration is incomplete"
    survived = " and ".join(str(it) for it in (faults, states, pairs) if it.known)
    late = sum(it.after_checks for it in result.having(Outcome.OK))
    apart = f"; {late:,} hit after its checks, and show only that the next run works" if late else ""
    return f"the scenario survived {survived}{incomplete}{apart}"


def line(trial: Trial) -> str:
    """Format a trial as one line, with its outcome, fault, error and notes."""
    point = f"{trial.point.fault:12} {trial.point.exchange}" if trial.point else "without any fault"
    point = trial.name if trial.order else point
    error = f"  [{trial.error}]" if trial.error else ""
    said = [f" ({note})" for note in notes(trial)]
    moment = (
        said.pop(0) if len(said) > len(trial.notes) else ""
    )  # it belongs to the fault, and not to the error
    return f"{trial.outcome:7} {point}{moment}{error}{''.join(said)}"


def notes(trial: Trial) -> list[str]:
    """Return the remarks to print in a trial's row, in addition to its fault and its error."""
    is_before = trial.point is not None and trial.point.faults[-1].before
    return ["before the request arrives"] * is_before + trial.notes


def lines_of(group: list[Trial]) -> list[str]:
    """Return the lines for a group of similar failures.

    The first failure gets a full row and the source line that raised its error. Each other failure gets a short row,
    with its error if that differs.
    """
    first = group[0]
    return [
        line(first),
        *(
            [f"        {first.where}"] if first.where and not first.order else []
        ),  # a race's stands with its steps
        *(
            f"  also  {it.point.fault:12} {it.point.exchange}{' (unconfirmed)' if it.is_repeat else ''}"
            + (f"  [{it.error}]" if has_other_error(it, first) else "")
            for it in group[1:]
            if it.point
        ),
    ]


def command(result: Exploration, trial: Trial) -> str:
    """Return the shell line that repeats one trial."""
    return f"{TRIAL_VARIABLE}={shlex.quote(trial.name)} {result.command}"


def scripted_test(result: Exploration, trial: Trial) -> str:
    """Return the source code of a test that reproduces the trial."""
    point = trial.point
    async_, await_ = ("async ", "await ") if result.is_async else ("", "")
    run = f"{await_}{result.scenario}(app, crosswind.new_key())"
    body = [f"{run}  # warm up"] if not (point and point.first_run) else []
    faulted = [run] * (point.runs if point else 1)
    if trial.saw_fault:
        faulted = [
            "try:",
            *(f"    {it}" for it in faulted),
            "except Exception:  # the test's own client sees the fault",
            "    pass",
        ]
    if trial.order or result.baseline.order:
        body = [f"{async_}with app.in_order():  # warm up", f"    {run}"] if body else []
        faulted = [f"{async_}with app.in_order({_quoted(trial.order)}):", *(f"    {it}" for it in faulted)]
    if AT_ONCE in trial.order:
        loop = f"for _ in range({REPLAYS}):  # the server decides whether the statements overlap"
        faulted = [loop, *(f"    {it}" for it in faulted)]
    if point and point.then:
        faulted = [f"with {_call(result, point.then, ', after=first')}:", *(f"    {it}" for it in faulted)]
    if point:
        faulted = [
            f"with {_call(result, point)}{(' as first' if point.then else '')}:",
            *(f"    {it}" for it in faulted),
        ]
    if point and point.later:
        faulted = [
            "for _ in range(1000):  # only some runs have this exchange",
            "    try:",
            *(f"        {it}" for it in faulted),
            "        break",
            "    except crosswind.NoEffect:",
            "        pass",
            "else:",
            '    raise crosswind.NoEffect("no run had the exchange")',
        ]
    body += faulted
    if trial.vanished:
        source, target, label = map(_quoted, trial.vanished[0])
        seen = '(app.roles.get(it.source, it.source), app.roles[it.target], it.label.partition(" of ")[0])'
        body += [
            "since = app.exchanges()[-1].index + 1",
            run,
            f"calls = lambda: [{seen} for it in app.exchanges(since)]",
            f"app.eventually(lambda: ({source}, {target}, {label}) in calls(), within_s={result.recover_s:g})",
        ]
    decrypt = f", decrypt={json.dumps(result.decrypted)}" if result.decrypted else ""
    network = f', network="{result.network}"' if result.network else ""
    lines = [
        f"{async_}def test_{point.fault.replace('-', '_') if point else 'race'}():",
        f"    {async_}with crosswind.start({result.system}{decrypt}{network}) as app:",
        *(f"        {it}" for it in body + [run] * trial.broke_next_run),
    ]
    return "\n".join(lines)


def _call(result: Exploration, point: Point, more: str = "") -> str:
    fault, source, target, at = map(_quoted, (point.fault, point.source, point.target, point.label))
    options = f", nth={point.nth}" if point.nth > 1 else ""
    options += f", distinct={point.distinct!r}" if point.distinct else ""
    options += ", before=True" * point.before + ", wait_s=0.1" * point.later
    options += f", late_s={result.late_s:g}" if point.fault == "late-reply" else ""
    return f"app.fault({fault}, {source}, {target}, at={at}, exact=True{options}{more})"


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False)


def summary(result: Exploration) -> str:
    """Return the verdict, the failures, what was not covered, and what to do next."""
    failed = result.failed
    lines = [headline(result), *(it for group in grouped_failures(result) for it in lines_of(group))]
    if result.baseline.error:
        lines += [line(result.baseline), f"        {result.baseline.where}"]
    if result.switches is not None:
        lines += race_text.details(result)
    for trial in (it for it in failed if any(each.place for each in it.excerpt)):
        lines += ["", f"In the code, at {trial.name}:"]
        lines += [f"    {visible(it)}".rstrip() for it in statement_lines(trial)]
    lines += [f"warning: {warning}" for warning in result.warnings]
    if result.gaps:
        lines += ["", "Not covered:", *(f"    {gap}" for gap in result.gaps)]
    if any("budget_s=" in gap for gap in result.gaps):
        lines.append("To try more, raise budget_s.")
    if result.switches is not None and any(f"{SLOW}," in gap or f"{SLOW} " in gap for gap in result.gaps):
        lines.append(
            f"A:3 means three steps of actor A, and A:3{SLOW} that the reply to the last of them is slow."
        )
    lines += [f"{it}." for it in coverage.last_round(result)]
    if failed:
        lines += ["", "Repeat one trial:", f"    {command(result, failed[0])}"]
        if not result.on_disk:
            lines += ["As a scripted test:", textwrap.indent(scripted_test(result, failed[0]), "    ")]
    elif result.finished and result.validity is Validity.UNKNOWN and result.blind_spots:
        if links := result.blocking_links:
            lines.append(
                f"To accept the gaps of single links, pass allow_gaps={json.dumps(result.allowed_links + links)}."
            )
        lines.append(f"To accept {'all' if links else 'these'} gaps, pass allow_gaps=True.")
    if result.report:
        lines.append(f"Report: {result.report}")
    return "\n".join(lines)
