"""The rule `atomic`: a request that fails has done all of its work or none, or else a retry completes the work."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

from crosswind.applications.judgement.actions import Answer
from crosswind.applications.judgement.comparing import words
from crosswind.applications.judgement.comparing.comparison import Match
from crosswind.applications.judgement.comparing.findings import aliases, clause, rows_of
from crosswind.applications.judgement.comparing.messages import client_calls
from crosswind.applications.judgement.comparing.replies import answered
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.rules.evidence import FaultEvidence, Need, NeedsRetry, Retry, Verdict
from crosswind.applications.judgement.rules.refused import refusal_with_work
from crosswind.applications.judgement.rules.under_fault import (
    compare,
    finding_for,
    hits_provider,
    repair_for,
    undoes,
)
from crosswind.applications.results.finding import Guess, Rule
from crosswind.applications.stores import Difference, State
from crosswind.nemesis.nemesis import CLIENT

_AS_TWO_RUNS = "the retry repeats work that the failed request has left, but two whole runs end the same way"
_REPEAT_NOT_JUDGED = (
    "a request can fail with all its work done; whether a retry repeats that work"
    " is judged only if the fault hit a stub or a mail server"
)
_TAKEN_BACK = Guess("the failed request seems to have taken its call back", is_by_name=True, is_general=False)


def atomic(trial: FaultEvidence, expected: Expected) -> Verdict | Need | None:
    if trial.reply.answer is Answer.SUCCESS:
        return None
    if not expected.comparison.view(trial.state):
        return _judge_what_memory_keeps(trial, expected)
    done = compare(trial, expected, trial.state, expected.once.state)
    if not done.differences:
        if expected.once.replies[0].answer is not Answer.SUCCESS:
            return refusal_with_work(expected)
        # Any request without a key repeats its work after the lost reply of a COMMIT, so nearly all would show.
        if not hits_provider(trial.point, expected):
            return Verdict(notes=(_REPEAT_NOT_JUDGED,))
    return judge_retry(trial, expected, done)


def _judge_what_memory_keeps(trial: FaultEvidence, expected: Expected) -> Verdict | Need | None:
    """Judge a failure that has left the stores unchanged. A service may still remember it, and then drop its retry.

    Only a service that needs restarts is known to keep such state. Its memory may also change the values that a retry
    writes, so the retry fails the rule only if it answers success and writes nothing.
    """
    once = expected.once
    is_work = once.replies[0].answer is Answer.SUCCESS and expected.comparison.view(once.state)
    if not (is_work and expected.habits.restarted(expected.case)) or trial.reply.answer is Answer.NONE:
        return None
    retry = trial.retry
    if not retry:
        return NeedsRetry(frozenset())
    if retry.reply.answer is not Answer.SUCCESS or expected.comparison.view(retry.state):
        return None
    missing = compare(trial, expected, retry.state, once.state)
    if not missing.differences:
        return None
    start = f"{answered(trial.reply)} after {trial.point}; its retry {answered(retry.reply)}, and"
    return Verdict(finding_for(trial, expected, Rule.ATOMIC, start, missing), tuple(missing.differences))


def allowed_ends(expected: Expected) -> list[State]:
    """Return the states that a retry may leave: that of one run, and that of two if it is known."""
    return [run.state for run in (expected.once, *expected.serial[:1])]


def judge_retry(trial: FaultEvidence, expected: Expected, done: Match) -> Verdict | Need:
    """Judge the state that remains when a user retries. done: how the failed request differs from a whole run"""
    name = expected.action.name
    ends = allowed_ends(expected)
    has_more_calls = len(client_calls(trial.messages)) > len(expected.once.calls)
    if has_more_calls and not compare(trial, expected, trial.state, ends[-1]).unexplained:
        return _judge_own_retry(trial, expected, done)
    if any(not stop.differences for stop in _stops(trial, expected)):
        return Verdict(
            notes=(f"{name} can end between two of its requests, and leave the work of the first",)
        )

    retry = trial.retry
    if not retry:
        return NeedsRetry(_locks(trial, expected))
    nearest_end = min(ends, key=lambda end: compare(trial, expected, retry.state, end).distance)
    if not retry.is_final and (repair := repair_for(trial, expected, retry.state, nearest_end)):
        return repair
    verdict = _judge_retried(trial, expected, done, retry)
    return replace(verdict, notes=(*_notes(trial, expected, retry), *verdict.notes))


def _stops(trial: FaultEvidence, expected: Expected) -> list[Match]:
    """Compare the failed request's state with each state between the action's requests."""
    return [compare(trial, expected, trial.state, stop) for stop in expected.between_calls or ()]


def _locks(trial: FaultEvidence, expected: Expected) -> frozenset[str]:
    """Return the tables in which the failed request has left a key that expires, and that a whole run removes."""
    lasting = expected.comparison.view(expected.once.state)
    left = expected.comparison.view(trial.state)
    return frozenset(
        fact.table for fact in left if fact.change.expires and fact.kind == "insert" and fact not in lasting
    )


def _notes(trial: FaultEvidence, expected: Expected, retry: Retry) -> list[str]:
    notes = []
    if retry.expired:
        name = expected.action.name
        notes.append(f"{name} can leave `{min(retry.expired)}` behind, and is refused until that expires")
    for end in allowed_ends(expected):
        notes += [
            f"`{found.table}` may count a retry, since it is a rate limit:"
            " with a high count the request answers 429, and is counted too"
            for found in compare(trial, expected, retry.state, end).differences
            if _is_rate_limit(found, expected)
        ]
    return list(dict.fromkeys(notes))


def _judge_retried(trial: FaultEvidence, expected: Expected, done: Match, retry: Retry) -> Verdict:
    name = expected.action.name
    # Two runs may double the work, so the nearer of the two ends shows what has gone wrong.
    matches = [_compare_retried(trial, expected, retry, end) for end in allowed_ends(expected)]
    matches.sort(key=lambda match: match.distance)
    found = matches[0]
    was_complete = all(difference.is_renewal for difference in done.differences)
    judges_repeats = hits_provider(trial.point, expected) or not was_complete
    if judges_repeats and not found.suspects:
        found = _with_repeated_work(trial, expected, retry, found)

    if not found.differences and was_complete:
        harmless = f"{name} can fail with all its work done; a retry does not repeat it"
        return Verdict(notes=(harmless if judges_repeats else _REPEAT_NOT_JUDGED,))
    if not found.differences:
        tables = ", ".join(sorted({f"`{fact.table}`" for fact in expected.comparison.view(trial.state)}))
        return Verdict(notes=(f"{name} can fail with only {tables} changed; a retry completes the work",))

    undone = Counter[str]()
    for difference in done.differences:
        if undoes(difference, expected):
            undone[difference.table] += difference.count
    for suspect in found.suspects:
        # The failed request has made this call once, and our own retry has made it again.
        is_ours = suspect.is_surplus and suspect.wanted and suspect not in done.differences
        if is_ours and suspect.count <= undone[suspect.table]:
            found.differences[suspect] = _TAKEN_BACK
    readings = [*matches, *_stops(trial, expected)] if found.suspects else []
    sound_reading = next((match for match in readings if not match.suspects), None)
    if guess := _guess(trial, expected, retry, sound_reading):
        found = found.guessing(guess, is_by_name=True)

    start = f"{answered(trial.reply)} after {trial.point}; its retry {answered(retry.reply)}, and"
    finding = finding_for(trial, expected, Rule.ATOMIC, start, found)
    if sound_reading:
        finding.rows += rows_of(sound_reading.differences)
    # Earlier releases named such a finding after the end with the fewest suspects.
    former = min((match.suspects for match in matches), key=len)
    finding.aliases += aliases(
        replace(finding, tables=list({suspect.table for suspect in former})), expected.case
    )
    return Verdict(finding, tuple(found.differences), needs_more_runs=True)


def _guess(trial: FaultEvidence, expected: Expected, retry: Retry, sound_reading: Match | None) -> str:
    """Return why the whole trial may be harmless, or ""."""
    if sound_reading:
        return f"the state also reads as sound, except that {clause(sound_reading.differences)}"
    admits_failure = retry.reply.answer is Answer.SUCCESS and words.admits_failure(
        retry.reply, expected.once.replies[0]
    )
    if admits_failure and _locks(trial, expected):
        return "the retry seems to be refused until a lock expires"
    left = expected.comparison.view(trial.state)
    used_tokens = list(filter(words.uses_up_token, left))
    if used_tokens and all(fact.kind == "touch" or fact in used_tokens for fact in left):
        return "the user may only need a new token"
    return ""


def _compare_retried(trial: FaultEvidence, expected: Expected, retry: Retry, wanted: State) -> Match:
    """Compare the state after a retry with another one. A rate limit may have counted both attempts."""
    match = compare(trial, expected, retry.state, wanted)
    kept = {found: guess for found, guess in match.differences.items() if not _is_rate_limit(found, expected)}
    return Match(kept, match.doubted)


def _is_rate_limit(difference: Difference, expected: Expected) -> bool:
    return expected.rate_limits.get(difference.table, False) and is_raised_counter(difference)


def is_raised_counter(difference: Difference) -> bool:
    """Tell whether a key that expires differs only in that it holds a higher number."""
    got = difference.got
    wanted = difference.wanted
    if not (got and wanted and got.change.expires and difference.paths == ("string",)):
        return False
    number = dict(got.values).get("string") or ""
    usual_number = dict(wanted.values).get("string") or ""
    return number.isdecimal() and usual_number.isdecimal() and float(number) > float(usual_number)


def _with_repeated_work(trial: FaultEvidence, expected: Expected, retry: Retry, nearest: Match) -> Match:
    """Add the work that a failed request has left, and that its retry has done again.

    The result can equal that of two runs, but the user has seen only one success.
    """
    beyond_one_run = _compare_retried(trial, expected, retry, expected.once.state).guessing(_AS_TWO_RUNS)
    skipped_tables = {difference.table for difference in nearest.differences if not difference.is_renewal}
    skipped_tables |= _tables_of_finished_requests(trial, expected)
    repeated = {
        difference: guess
        for difference, guess in beyond_one_run.differences.items()
        if not difference.is_renewal and difference.table not in skipped_tables
    }
    return Match(repeated | nearest.differences)


def _tables_of_finished_requests(trial: FaultEvidence, expected: Expected) -> set[str]:
    """Return the tables that only the action's earlier requests have changed.

    Our retry sends these requests again, while a user would repeat only the one that has failed.
    """
    tables: set[str] = set()
    for stop in expected.between_calls or ():
        since_stop = compare(trial, expected, trial.state, stop).differences
        if all(found.kind in ("extra", "doubled") or found.is_renewal for found in since_stop):
            tables |= {fact.table for fact in expected.comparison.view(stop)} - {
                found.table for found in since_stop
            }
    return tables


def _judge_own_retry(trial: FaultEvidence, expected: Expected, done: Match) -> Verdict:
    """Judge an action that has retried by itself, and has left the work of two runs."""
    failed = f"{answered(trial.reply)} after {trial.point}"
    keys = Counter(
        (message.label, message.note)
        for message in trial.messages
        if (message.source, message.side) == (CLIENT, "request")
        and message.note.startswith("idempotency key")
    )
    if max(keys.values(), default=0) > 1:
        start = f"{failed}; it retried with the same idempotency key, and"
        finding = finding_for(trial, expected, Rule.ATOMIC, start, done)
    else:
        done = done.guessing("without an idempotency key, the application may be unable to recognise a retry")
        start = f"{failed}; it retried by itself, and"
        finding = finding_for(trial, expected, Rule.ATOMIC, start, done, kind="retried")
    return Verdict(finding, tuple(done.differences), needs_more_runs=True)
