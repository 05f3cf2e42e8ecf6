"""Recognises the usual bugs in the statements of a failed trial, and names their remedies.

All of this only explains a failure. It never decides one.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from crosswind.applications.results.excerpt import (
    SQL,
    Conflict,
    conflict_in,
    early_job_in,
    excerpt_of,
    only_inserts,
    rejected_write,
    statements_of,
    table_rank,
)
from crosswind.applications.results.finding import Finding, Rule
from crosswind.applications.results.result import Trial
from crosswind.reports.statement import Frame, Statement

_IGNORES_CONFLICT = re.compile(r"(?i)^INSERT IGNORE\b|\bON CONFLICT\b.*\bDO NOTHING\b")
# Matches an assignment that uses the column's old value, such as `n = n + 1`.
_INCREMENTS = re.compile(r"""(\w+)["`]? ?= ?(?!(?i:"?excluded|values))[\w.("`]*\b\1\b""")

CHECK_THEN_WRITE = (
    "Both checked before either wrote. A unique index, or a lock before the check, usually mends this."
)
STALE_CHECK = (
    "One request checked, and wrote after the other had changed what it checked."
    " One atomic step, a constraint, or a lock before the check usually mends this."
)
OVERWRITE = (
    "One request read, and wrote over what the other had changed since."
    " One statement that both checks and changes, or a lock at the read, usually mends this."
)
RETRY = (
    "It was sent again, although the first attempt had taken effect."
    " A unique key that all attempts share, such as an idempotency key, usually mends this."
)
TWO_COMMITS = "The work is committed in parts. One transaction around all of it usually mends this."
TWO_SERVERS = (
    "The work is committed on two servers. An outbox row in the same transaction, which is sent until it succeeds,"
    " usually mends this."
)
EARLY_JOB = (
    "The job was sent before its transaction committed. Sending it after the commit usually mends this."
)
DUPLICATE_KEY = (
    "The database has rejected the second row, as it should, but the request does not expect that."
    " Catch the duplicate key, and answer 409 or use the row that exists."
)
BROKEN_CONSTRAINT = (
    "A constraint has rejected the write, because the other request had changed the data."
    " Catch that error and answer 409, or lock the row at the check."
)
WORK_BESIDE_CONSTRAINT = (
    "The database has kept one write out, but the rest of that request's work stays."
    " Put all of it into one transaction, and roll that back if the write does not happen."
)
SWALLOWED_ERROR = (
    "The statement failed, and the work went on without it. Pass the error on, or retry the statement."
)


def retried(trial: Trial) -> Statement | None:
    """Return the write that was sent again after a fault, although it had taken effect."""
    # A repeated write leaves too much data. So it can explain only a finding of the rule `acknowledged`, and not one in
    # which data is missing.
    if trial.finding and (trial.finding.rule is not Rule.ACKNOWLEDGED or trial.finding.kind == "missing"):
        return None
    excerpt = excerpt_of(trial)
    for index, hit_statement in enumerate(excerpt):
        # A fault such as "close-idle" hits a connection between requests, so it causes no request to be sent again.
        if not hit_statement.fault or hit_statement.fault.endswith("-idle"):
            continue
        # Without a finding, blame a retry only if the fault hit the reply of a write or a commit.
        was_reply_of_write = (hit_statement.writes or hit_statement.commits) and hit_statement.has_arrived
        if not trial.finding and not was_reply_of_write:
            continue
        later_texts = {statement.text for statement in excerpt[index + 1 :]}
        repeated_writes = [
            statement
            for statement in reversed(excerpt[: index + 1])
            if statement.writes and statement.has_arrived and statement.text in later_texts
        ]
        if repeated_writes:
            return min(repeated_writes, key=lambda write: table_rank(trial, write))
    return None


def cause_of(trial: Trial) -> tuple[str, Sequence[Statement]]:
    """Return the usual remedy, or "" if the trial shows no pattern; and the statements to change."""
    excerpt = excerpt_of(trial)
    hit_statements = [statement for statement in excerpt if statement.fault]
    writes = [statement for statement in excerpt if statement.writes]
    has_died = trial.finding is not None and trial.finding.rule is Rule.ALIVE
    has_deadlock = any(statement.outcome == "deadlock" for statement in excerpt if not statement.fault)
    # None of the usual patterns explains these failures, so no remedy is suggested.
    if has_died or has_deadlock or trial.broke_next_run:
        return "", hit_statements or writes

    rejected = rejected_write(trial)
    retried_write = retried(trial)
    # A key that has rejected the second attempt needs no recommendation.
    if retried_write and not (rejected and rejected.text == retried_write.text):
        return RETRY, [retried_write]
    if early_job := early_job_in(excerpt):
        return EARLY_JOB, early_job[:1]
    if not hit_statements:
        return _cause_of_race(trial, excerpt)
    if trial.finding and writes:
        return _remedy_for_partial_work(trial.finding, writes, hit_statements[0]), hit_statements
    return "", hit_statements


def _cause_of_race(trial: Trial, excerpt: Sequence[Statement]) -> tuple[str, Sequence[Statement]]:
    conflict = conflict_in(trial, excerpt)
    rejected = rejected_write(trial)
    # The application may expect a rejection in one table, and have its race in another.
    if conflict and not (rejected and rejected.table == conflict.own_write.table):
        # The reader's next write may only fill a cache. Its read is then the statement on the data that differs.
        statements = sorted(
            (conflict.own_write, conflict.read), key=lambda statement: table_rank(trial, statement) == 2
        )
        return _remedy_for_conflict(trial, conflict), statements
    if rejected and trial.steps:
        return _remedy_for_rejection(trial, rejected), [rejected, *([conflict.read] if conflict else [])]
    return "", [statement for statement in excerpt if statement.writes]


def failed_statement(trial: Trial) -> Statement | None:
    """Return the statement that the database has answered with an error, without any fault."""
    failed_exchanges = {
        message.exchange for message in trial.messages if message.server_error and not message.fault
    }
    failed = (statement for statement in statements_of(trial) if statement.exchange in failed_exchanges)
    return rejected_write(trial) or next(failed, None)


def places_to_change(trial: Trial) -> list[Frame]:
    """Return the lines of a trial's statements, the likeliest to need a change first."""
    _, statements_to_change = cause_of(trial)
    excerpt = excerpt_of(trial)
    # A COMMIT has no line, so the writes stand in for it.
    writes = sorted((write for write in excerpt if write.writes), key=lambda write: table_rank(trial, write))
    statements = (*statements_to_change, *writes, *excerpt)
    return list(dict.fromkeys(statement.place for statement in statements if statement.place))


def _remedy_for_rejection(trial: Trial, rejected: Statement) -> str:
    """Return the remedy for a race in which a constraint has done its job."""
    if trial.finding and any(part.evidence and not part.guess for part in trial.finding.parts):
        return WORK_BESIDE_CONSTRAINT
    return DUPLICATE_KEY if rejected.outcome == "duplicate key" else BROKEN_CONSTRAINT


def _remedy_for_conflict(trial: Trial, conflict: Conflict) -> str:
    read, missed_write, own_write = conflict
    kinds = {part.kind for part in trial.finding.parts} if trial.finding else set()
    has_both_rows = not kinds.isdisjoint({f"{own_write.table}:extra", f"{own_write.table}:doubled"})
    if _IGNORES_CONFLICT.search(own_write.text) and not has_both_rows:
        return WORK_BESIDE_CONSTRAINT
    expects_to_be_first = only_inserts(own_write) or read.outcome in ("no row", "empty", "0")
    if expects_to_be_first and own_write.name == missed_write.name and own_write.protocol in SQL:
        return CHECK_THEN_WRITE
    updates_same_table = own_write.table == missed_write.table and re.search(
        r"(?i)\bUPDATE\b|^H?M?SET", own_write.text
    )
    if updates_same_table and not _INCREMENTS.search(own_write.text):
        return OVERWRITE
    return STALE_CHECK


def _remedy_for_partial_work(finding: Finding, writes: Sequence[Statement], hit: Statement) -> str:
    """Return the remedy for work of which a fault has left only a part, or ""."""
    is_lost_in_silence = finding.rule is Rule.ACKNOWLEDGED and finding.kind == "missing"
    if is_lost_in_silence and hit.fault.startswith(("lose-request", "error-reply")):
        return SWALLOWED_ERROR
    if len({write.target for write in writes}) > 1:
        return TWO_SERVERS if finding.rule in (Rule.ATOMIC, Rule.REFUSED) else ""
    # After a crash, the trace lacks the missing part, which may belong to another server.
    is_one_database = writes[0].protocol in SQL and not any(":" in table for table in finding.tables)
    return TWO_COMMITS if finding.rule is Rule.ATOMIC and is_one_database else ""
