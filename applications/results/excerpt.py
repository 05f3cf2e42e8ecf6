"""Chooses the few statements of a failed trial that matter, and recognises the usual patterns in them.

All of this only explains a failure. It never decides one.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from crosswind.applications.results.finding import Rule
from crosswind.applications.results.result import DISK, Message, Trial, split_label
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.secrets import hide
from crosswind.reports.statement import BEFORE_ARRIVAL, Statement

# How many statements are shown: usually, and if the fault or the race itself needs more.
_USUAL_SHOWN = 6
_MAX_SHOWN = 8
_MAX_WRITES = 50
SQL = ("postgres", "mysql")
_CHANGES = re.compile(r"(^|, )(INSERT|UPDATE|DELETE|MERGE|COPY|REPLACE|CALL)\b")
_SENDS_JOB = re.compile(r"\b([LR]PUSH|XADD|H?PUB(LISH)?|ENQUEUE|PRODUCE)\b", re.IGNORECASE)
_SESSIONS = re.compile(r"(?i)(?:^|_)sessions?$")
_CONSTRAINTS = ("duplicate key", "foreign key violation", "check violation", "exclusion violation")


class Conflict(NamedTuple):
    """A stale read: an actor reads, misses the write of another actor, and then writes."""

    read: Statement
    missed_write: Statement
    own_write: Statement


def statements_of(trial: Trial) -> list[Statement]:
    """Return the requests of a trial in order, without handshakes, repeated polls and calls to the application."""
    # Only a trial of a race has steps. Each is an exchange (a request and its reply) that one of the actors made.
    actor_of_exchange = {step.exchange: step.actor for step in trial.steps}
    is_race = bool(actor_of_exchange)
    hit_messages = {message.exchange: message for message in trial.messages if message.fault}
    callers = {message.source for message in trial.messages}
    # {exchange: its last message}. That message is the one whose label has both the name and the outcome.
    last_messages = {message.exchange: message for message in trial.messages if message.protocol != DISK}

    statements: list[Statement] = []
    application_calls: set[str] = set()
    # Whether the client has begun to retry its call. This marks all statements from then on.
    in_retry = False
    for message in last_messages.values():
        name, outcome = split_label(message.label)
        # The test's client calls the application, which can be told from a server because it makes requests itself.
        is_application_call = message.source == CLIENT and message.target in callers
        if is_application_call:
            # In a trial without a race, the same call after a fault is the client's retry.
            if name in application_calls and not is_race and any(statement.fault for statement in statements):
                in_retry = True
            application_calls.add(name)

        # In a race, an exchange matters only if it was an actor's step. Otherwise it matters unless it repeats a poll.
        is_idle = message.exchange not in actor_of_exchange if is_race else message.is_repeat
        hit_message = hit_messages.get(message.exchange)
        if not hit_message and (is_application_call or is_idle or message.routine):
            continue
        if message.protocol in SQL:
            outcome = message.server_error or outcome.replace("empty", "no row")
        statement = Statement(
            actor=actor_of_exchange.get(message.exchange, message.source),
            name=name,
            text=hide(message.statement) or f"{message.target}: {name}",
            outcome=outcome,
            fault=_describe_fault(hit_message) if hit_message else "",
            exchange=message.exchange,
            target=message.target,
            protocol=message.protocol,
            writes=_is_write(message, name),
            in_retry=in_retry,
        )
        statements.append(statement)
    return statements


def _describe_fault(message: Message) -> str:
    return f"{message.fault}{BEFORE_ARRIVAL}" if message.side == "request" else f"{message.fault}"


def _is_write(message: Message, name: str) -> bool:
    if message.protocol in SQL:
        return bool(_CHANGES.search(name))
    return not (message.harmless or message.routine or name.startswith(("GET", "WATCH", "BRPOP", "BLPOP")))


def excerpt_of(trial: Trial) -> list[Statement]:
    """Return the statements that matter, in order. If the trial has stored them with their source lines, use those."""
    if trial.excerpt:
        return trial.excerpt
    statements = statements_of(trial)
    ranks = _ranks(trial, statements)

    # Keep at most two statements with the same actor, text and rank, so that a loop does not crowd out the rest.
    counts = Counter[object]()
    for statement in statements:
        kind = statement.actor, statement.text, ranks.get(statement)
        counts[kind] += 1
        if counts[kind] > 2:
            ranks.pop(statement, None)

    best_first = sorted(ranks, key=ranks.__getitem__)
    # Beyond the usual number, keep only the ranks 0 and 1: the fault or conflict, and what explains it.
    essential_extras = [
        statement for statement in best_first[_USUAL_SHOWN:_MAX_SHOWN] if ranks[statement] < 2
    ]
    chosen_statements = best_first[:_USUAL_SHOWN] + essential_extras
    excerpt = [statement for statement in statements if statement in chosen_statements]
    return excerpt or statements[-_USUAL_SHOWN:]


def _ranks(trial: Trial, statements: Sequence[Statement]) -> dict[Statement, int]:
    """Return {statement: its rank} for the statements that are worth showing. A lower rank matters more.

    0:      the statement that a fault hit, or one of the three statements of a conflict (see Conflict)
    1:      the statements that explain these, a write that a constraint stopped, and a job that was sent before
            its transaction committed
    2 to 4: writes to the finding's first table (2), to its other tables (3), and to any other table (4)
    4:      commits
    5:      reads of data that the trial also writes, if the trial has only a few statements
    """
    ranks = {statement: 2 + table_rank(trial, statement) for statement in statements if statement.writes}
    ranks |= {statement: 4 for statement in statements if statement.commits}
    if len(statements) <= _USUAL_SHOWN:
        for statement in statements:
            if any(statement.reads_what(other) for other in statements if other.writes):
                ranks[statement] = 5

    for index, statement in enumerate(statements):
        if statement.fault:
            ranks |= dict.fromkeys(_around_fault(statements, index), 1)
            ranks[statement] = 0
    ranks |= dict.fromkeys(early_job_in(statements), 1)

    if conflict := conflict_in(trial, statements):
        # Of the rest, keep only the commits and the writes to the finding's first table.
        ranks = {statement: rank for statement, rank in ranks.items() if rank <= 2 or statement.commits}
        ranks |= dict.fromkeys(_counterparts(conflict, statements), 1)
        ranks |= dict.fromkeys(_other_checks(conflict, statements), 1)
        # The reader may also destroy what it has missed, as when it sums rows and then deletes all.
        for later in statements[statements.index(conflict.read) :]:
            if later.writes and (later.actor, later.table) == (
                conflict.read.actor,
                conflict.missed_write.table,
            ):
                ranks.setdefault(later, 2)
        ranks |= dict.fromkeys(conflict, 0)
    for statement in filter(_is_rejected, statements):
        ranks[statement] = min(ranks.get(statement, 1), 1)
    return ranks


def _around_fault(statements: Sequence[Statement], index: int) -> list[Statement]:
    """Return the statements that explain the fault at `index`: the last write before it, and what was sent again."""
    hit_statement = statements[index]
    earlier_writes = [statement for statement in statements[:index] if statement.writes]
    previous_write = [] if hit_statement.writes else earlier_writes[-1:]
    later_statements = statements[index + 1 :]
    repeats = [
        next((later for later in later_statements if later.text == original.text), hit_statement)
        for original in (hit_statement, *previous_write)
    ]
    return previous_write + repeats


def _counterparts(conflict: Conflict, statements: Sequence[Statement]) -> list[Statement]:
    """Return, for each actor, its first statement with the same text as one of the conflict."""
    texts = [statement.text for statement in conflict]
    by_actor_and_text = {
        (statement.actor, statement.text): statement
        for statement in reversed(statements)
        if statement.text in texts
    }
    # The conflict's writes replace earlier equal ones. Its read does not, since an ORM may read again just before it
    # writes, and the first read must stay too.
    for write in (conflict.missed_write, conflict.own_write):
        by_actor_and_text[write.actor, write.text] = write
    return list(by_actor_and_text.values())


def _other_checks(conflict: Conflict, statements: Sequence[Statement]) -> list[Statement]:
    """Return the reader's earlier checks that also found no row before an insert.

    One may check that a name is free, and another that a random id is. Their texts do not show which one matters.
    """
    if not only_inserts(conflict.missed_write):
        return []
    by_text = {
        earlier.text: earlier
        for earlier in statements[: statements.index(conflict.read)]
        if earlier.actor == conflict.read.actor and earlier.text != conflict.read.text
        if earlier.outcome == "no row" and earlier.reads_what(conflict.missed_write)
    }
    return list(by_text.values())[: _MAX_SHOWN - _USUAL_SHOWN]


def table_rank(trial: Trial, statement: Statement) -> int:
    """Return 0 if a statement is about the finding's first table, 1 for another of them, and else 2."""
    names = set(re.findall(r"\w+", statement.table))
    for index, table in enumerate(_differing_tables(trial)):
        if names & set(re.findall(r"\w+", table)):
            return 0 if index == 0 else 1
    return 2


def _differing_tables(trial: Trial) -> list[str]:
    """Return the finding's tables. One that is named after its replies has none, so those of its parts count."""
    finding = trial.finding
    if not finding:
        return []
    tables_of_parts = [part.evidence.table for part in finding.parts if part.evidence]
    if tables_of_parts and set(tables_of_parts).isdisjoint(finding.tables):
        return tables_of_parts
    return finding.tables


def conflict_in(trial: Trial, statements: Sequence[Statement]) -> Conflict | None:
    """Return the likeliest stale read of a race, or None.

    A read is stale if it came before another actor's write of the same data became visible, and if the reader then
    made a write of its own, which became visible only after the other actor had written.
    """
    # The steps of a sequence that is spread over two instances do not overlap.
    if not trial.steps or (trial.finding and trial.finding.rule is Rule.INSTANCES):
        return None
    writes = [
        (index, statement)
        for index, statement in enumerate(statements)
        if statement.writes and not _only_saves_session(trial, statement)
    ]
    wrong_data_writes = {index for index, write in writes if table_rank(trial, write) < 2}
    # The search below is cubic, so it looks only at the first writes, and prefers those to the data that differs.
    writes.sort(key=lambda write: write[0] not in wrong_data_writes)
    writes = sorted(writes[:_MAX_WRITES], key=lambda write: write[0])
    # All times here are positions in `statements`. A write becomes visible to others at its commit.
    visible_at = {index: _visible_at(statements, index) for index, _ in writes}

    ranked_conflicts = []
    for missed_at, missed_write in writes:
        # A write that matched no row has changed nothing, so no read can have missed it.
        if missed_write.outcome == "no row":
            continue
        for read_at, read in enumerate(statements[: visible_at[missed_at]]):
            if read.actor == missed_write.actor or not read.reads_what(missed_write):
                continue
            for own_at, own_write in writes:
                # Requests also race for caches and counters. That explains nothing if other data differs.
                if wrong_data_writes and wrong_data_writes.isdisjoint((missed_at, own_at)):
                    continue
                if own_write.actor == read.actor and own_at > read_at and visible_at[own_at] > missed_at:
                    conflict = Conflict(read, missed_write, own_write)
                    rank = _conflict_rank(trial, conflict, read_at, last_write_at=max(own_at, missed_at))
                    ranked_conflicts.append((rank, conflict))
    if not ranked_conflicts:
        return None
    _, likeliest_conflict = min(ranked_conflicts, key=lambda ranked: ranked[0])
    return likeliest_conflict


def _only_saves_session(trial: Trial, write: Statement) -> bool:
    """Tell whether a write saves a session that is not wrong. Nearly every race has a stale read of its session."""
    return bool(trial.finding and _SESSIONS.search(write.table)) and table_rank(trial, write) == 2


def _visible_at(statements: Sequence[Statement], write_at: int) -> int:
    """Return the index from which others see a write: that of its commit, or its own if no commit follows."""
    write = statements[write_at]
    for index in range(write_at + 1, len(statements)):
        later = statements[index]
        if later.commits and later.actor == write.actor and later.target == write.target:
            return index
    return write_at


def _conflict_rank(trial: Trial, conflict: Conflict, read_at: int, last_write_at: int) -> tuple[int, ...]:
    """Return a sort key by which the likeliest cause of the finding comes first."""
    read, missed_write, own_write = conflict
    # A check finds no row before an insert, and finds one before any other write.
    is_check = (read.outcome == "no row") == only_inserts(missed_write)
    return (
        # An error reply has no table of its own. The write that the database has rejected explains it.
        _is_error_reply(trial) and not _is_rejected(own_write),
        min(table_rank(trial, own_write), table_rank(trial, missed_write)),
        own_write.table != missed_write.table,
        own_write.name != missed_write.name,
        last_write_at,
        not is_check,
        read.table != missed_write.table,
        -read_at,
    )


def _is_error_reply(trial: Trial) -> bool:
    return bool(trial.finding and all(part.is_error_reply for part in trial.finding.parts))


def only_inserts(write: Statement) -> bool:
    return write.name.startswith("INSERT") and not re.search(r"(?i)\b(DO|KEY) UPDATE\b", write.text)


def early_job_in(statements: Sequence[Statement]) -> tuple[Statement, ...]:
    """Find a job that was sent to a queue before the sender's transaction had committed.

    That matters only if a fault hit the commit, or if a worker queried the database before the commit. In these cases,
    return the statement that sent the job, the transaction's last write before it, the worker's first statement if
    there is one, and the commit. Otherwise return ().
    """
    for index, job in enumerate(statements):
        if job.protocol in SQL or not _SENDS_JOB.search(job.name):
            continue
        # The sender is within a transaction if its last change in SQL is a write, and not a commit.
        sql_changes = [
            earlier
            for earlier in statements[:index]
            if earlier.actor == job.actor and earlier.protocol in SQL and (earlier.writes or earlier.commits)
        ]
        if not sql_changes or not sql_changes[-1].writes:
            continue

        worker_statements = []
        for later in statements[index:]:
            # The requests of the test have names of one letter. Any other actor is taken to be a worker.
            is_by_worker = later.actor != job.actor and len(later.actor) > 1
            if is_by_worker and later.protocol in SQL:
                worker_statements.append(later)
            elif later.actor == job.actor and later.commits:
                if not worker_statements and not later.fault:
                    return ()
                return (job, sql_changes[-1], *worker_statements[:1], later)
    return ()


def rejected_write(trial: Trial) -> Statement | None:
    """Return the write that a constraint of the database has stopped, if there is one."""
    return next(filter(_is_rejected, excerpt_of(trial)), None)


def _is_rejected(statement: Statement) -> bool:
    return statement.outcome in _CONSTRAINTS and not statement.fault
