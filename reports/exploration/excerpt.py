"""Chooses the few statements of a failed trial that matter, and recognises the usual patterns in them.

All of this only explains a failure. It never decides one.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence

from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.exploration.finding import Finding, Rule
from crosswind.reports.exploration.result import DISK, Trial
from crosswind.reports.exploration.statement import Statement
from crosswind.reports.secrets import hide

# How many statements are shown: usually, and if the fault or the race itself needs more.
_FEW = 6
_MOST = 8
_SQL = ("postgres", "mysql")
_CHANGES = re.compile(r"(^|, )(INSERT|UPDATE|DELETE|MERGE|COPY|REPLACE|CALL)\b")
_SENDS_JOB = re.compile(r"\b([LR]PUSH|XADD|H?PUB(LISH)?|ENQUEUE|PRODUCE)\b", re.IGNORECASE)
_ADDS = re.compile(r"""(\w+)["`]? ?= ?(?!(?i:"?excluded|values))[\w.("`]*\b\1\b""")

CHECK_THEN_WRITE = (
    "Both checked before either wrote. A unique index, or a lock before the check, usually mends this."
)
STALE_CHECK = (
    "One request checked, and wrote after the other had changed what it checked."
    " A constraint, or a lock before the check, usually mends this."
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


def statements_of(trial: Trial) -> list[Statement]:
    """Return the requests of a trial in order, without handshakes, repeated polls and calls to the application."""
    actors = {step.exchange: step.actor for step in trial.steps}
    faults = {message.exchange: message for message in trial.messages if message.fault}
    callers = {message.source for message in trial.messages}
    found = list[Statement]()
    calls = set[str]()
    is_retry = False
    for it in {message.exchange: message for message in trial.messages if message.protocol != DISK}.values():
        is_call = it.source == CLIENT and it.target in callers
        name, _, outcome = it.label.partition(" -> ")
        if is_call:
            is_retry |= name in calls and not actors and any(each.fault for each in found)
            calls.add(name)
        is_idle = it.routine or (it.exchange not in actors if actors else it.is_repeat)
        hit = faults.get(it.exchange)
        if not hit and (is_call or is_idle):
            continue
        if it.protocol in _SQL:
            writes = bool(_CHANGES.search(name))
            outcome = it.server_error or outcome.replace("empty", "no row")
        else:
            writes = not (it.harmless or it.routine or name.startswith(("GET", "WATCH", "BRPOP", "BLPOP")))
        fault = f"{hit.fault}{', before it arrived' if hit.side == 'request' else ''}" if hit else ""
        text = hide(it.statement) or f"{it.target}: {name}"
        actor = actors.get(it.exchange, it.source)
        found.append(
            Statement(
                actor, name, text, outcome, fault, it.exchange, it.target, it.protocol, writes, is_retry
            )
        )
    return found


def excerpt_of(trial: Trial) -> list[Statement]:
    """Return the statements that matter, in order. They have their lines if those were looked for."""
    if trial.excerpt:
        return trial.excerpt
    statements = statements_of(trial)
    ranks = _ranks(trial, statements)
    seen = Counter[object]()
    for statement in statements:  # a loop must not crowd out the rest
        seen[kind := (statement.actor, statement.text, ranks.get(statement))] += 1
        if seen[kind] > 2:
            ranks.pop(statement, None)
    chosen = sorted(ranks, key=ranks.__getitem__)
    chosen = chosen[:_FEW] + [it for it in chosen[_FEW:_MOST] if ranks[it] < 2]
    return [it for it in statements if it in chosen] or statements[-_FEW:]


def _ranks(trial: Trial, statements: Sequence[Statement]) -> dict[Statement, int]:
    """Return {statement: its rank}, where 0 is the most telling."""
    ranks = {statement: 2 + _table_rank(trial, statement) for statement in statements if statement.writes}
    ranks |= {statement: 4 for statement in statements if statement.commits}
    if len(statements) <= _FEW:
        ranks |= {
            statement: 5
            for statement in statements
            if any(statement.reads_what(other) for other in statements if other.writes)
        }
    for at, hit in enumerate(statements):
        if hit.fault:
            before = (
                [statement for statement in statements[:at] if statement.writes][-1:]
                if not hit.writes
                else []
            )
            texts = [it.text for it in (hit, *before)]
            again = [
                next((statement for statement in statements[at + 1 :] if statement.text == text), hit)
                for text in texts
            ]
            ranks |= dict.fromkeys([*before, *again], 1) | {hit: 0}
    ranks |= dict.fromkeys(_early_job(statements), 1)
    if conflict := _conflict(trial, statements):
        texts = [it.text for it in conflict]
        ranks = {it: rank for it, rank in ranks.items() if rank <= 2 or it.commits}
        twins = {
            (statement.actor, statement.text): statement
            for statement in reversed(statements)
            if statement.text in texts
        }
        # The first read of its kind stays too, since an ORM may read again just before it writes.
        twins |= {(it.actor, it.text): it for it in conflict[1:]}
        ranks |= dict.fromkeys(twins.values(), 1) | dict.fromkeys(conflict, 0)
    return ranks


def _table_rank(trial: Trial, statement: Statement) -> int:
    """Return 0 if a statement is about the finding's first table, 1 for another of them, and else 2."""
    names = set(re.findall(r"\w+", statement.table))
    tables = trial.finding.tables if trial.finding else []
    return next((min(at, 1) for at, it in enumerate(tables) if names & set(re.findall(r"\w+", it))), 2)


def _conflict(trial: Trial, statements: Sequence[Statement]) -> tuple[Statement, ...]:
    """Return the likeliest stale read: one actor's read, a write that it missed, and its own later write."""
    found = []
    writes = [(at, it) for at, it in enumerate(statements) if it.writes and trial.steps][:50]
    commits = [(at, it.actor, it.target) for at, it in enumerate(statements) if it.commits]
    visible_at = {
        at: next((end for end, *whose in commits if end > at and whose == [it.actor, it.target]), at)
        for at, it in writes
    }
    for other_at, other in (write for write in writes if write[1].outcome != "no row"):
        for at, read in enumerate(statements[: visible_at[other_at]]):
            if read.actor == other.actor or not read.reads_what(other):
                continue
            for own_at, own in writes:
                if own.actor == read.actor and own_at > at and visible_at[own_at] > other_at:
                    is_check = (read.outcome == "no row") == _only_inserts(other)
                    table = min(_table_rank(trial, own), _table_rank(trial, other))
                    unlike = own.table != other.table, own.name != other.name
                    rank = table, unlike, max(own_at, other_at), not is_check, read.table != other.table, -at
                    found.append((rank, (read, other, own)))
    return min(found, key=lambda it: it[0])[1] if found else ()


def _only_inserts(write: Statement) -> bool:
    return write.name.startswith("INSERT") and not re.search(r"(?i)\b(DO|KEY) UPDATE\b", write.text)


def _early_job(statements: Sequence[Statement]) -> tuple[Statement, ...]:
    """Return a job that was sent within a transaction, and its commit, if that failed or a worker came first."""
    for at, job in enumerate(statements):
        if job.protocol in _SQL or not _SENDS_JOB.search(job.name):
            continue
        before = [it for it in statements[:at] if it.actor == job.actor and (it.writes or it.commits)]
        write = next((it for it in reversed(before) if it.protocol in _SQL), None)
        if not (write and write.writes):
            continue
        early = []
        for statement in statements[at:]:
            if statement.actor != job.actor and len(statement.actor) > 1 and statement.protocol in _SQL:
                early.append(statement)
            elif statement.actor == job.actor and statement.commits:
                return (job, write, *early[:1], statement) if early or statement.fault else ()
    return ()


def retried(trial: Trial) -> Statement | None:
    """Return the write that was sent again after a fault, although it had taken effect."""
    if trial.finding and (trial.finding.rule is not Rule.ACKNOWLEDGED or trial.finding.kind == "missing"):
        return None
    excerpt = excerpt_of(trial)
    for at, hit in enumerate(excerpt):
        # Without a finding, only a write whose own reply was hit is known to be the cause.
        if hit.fault and (trial.finding or ((hit.writes or hit.commits) and "before" not in hit.fault)):
            later = {it.text for it in excerpt[at + 1 :]}
            done = [
                it for it in excerpt[at::-1] if it.writes and "before" not in it.fault and it.text in later
            ]
            if done and not hit.fault.endswith("-idle"):
                return min(done, key=lambda it: _table_rank(trial, it))
    return None


def cause_of(trial: Trial) -> tuple[str, Sequence[Statement]]:
    """Return the usual remedy, or "" if the trial shows no pattern; and the statements to change."""
    excerpt = excerpt_of(trial)
    rule = trial.finding and trial.finding.rule
    hits = [it for it in excerpt if it.fault]
    writes = [it for it in excerpt if it.writes]
    if (
        rule is Rule.ALIVE
        or trial.broke_next_run
        or any(it.outcome == "deadlock" for it in excerpt if not it.fault)
    ):
        return "", hits or writes
    if write := retried(trial):
        return RETRY, [write]
    if job := _early_job(excerpt):
        return EARLY_JOB, job[:1]
    if not hits and (conflict := _conflict(trial, excerpt)):
        read, other, own = conflict
        is_first = _only_inserts(own) or read.outcome in ("no row", "empty", "0")
        if is_first and own.name == other.name and own.protocol in _SQL:
            return CHECK_THEN_WRITE, [own, read]
        overwrites = own.table == other.table and re.search(r"(?i)\bUPDATE\b|^H?M?SET", own.text)
        return OVERWRITE if overwrites and not _ADDS.search(own.text) else STALE_CHECK, [own, read]
    return _in_parts(trial.finding, writes) if trial.finding and hits and writes else "", hits or writes


def _in_parts(finding: Finding, writes: Sequence[Statement]) -> str:
    """Return the remedy for work of which a fault has left only a part, or ""."""
    if len({write.target for write in writes}) > 1:
        return TWO_SERVERS if finding.rule in (Rule.ATOMIC, Rule.REFUSED) else ""
    # After a crash, the trace lacks the missing part, which may belong to another server.
    is_one_database = writes[0].protocol in _SQL and not any(":" in it for it in finding.tables)
    return TWO_COMMITS if finding.rule is Rule.ATOMIC and is_one_database else ""
