"""Guesses from English words why a difference may be harmless.

A guess moves a difference from the findings to those to review, and these do not fail a search. So a name can decide
the exit code. With a baseline, both groups fail alike.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from crosswind.applications.judgement.actions import Reply
from crosswind.applications.stores import Change, Difference, Fact
from crosswind.applications.stores.masks import leaves


def _words(pattern: str) -> re.Pattern[str]:
    """Return a pattern that finds these words within a name, in snake case or in camel case."""
    return re.compile(rf"(?:(?<![A-Za-z])|(?<=[a-z])(?=[A-Z]))(?i:{pattern})(?![a-z])")


_SESSIONS = _words(r"sess|sessions?")
_OF_A_SESSION = _words(r"expir\w*|token|key|sid|data|secret|payload|user_?agent")
_LIMITS = _words(r"rate_?limit\w*|rate|rl|limiter|throttl\w*|token_?bucket")
_LOGS = _words(r"(?:audit|event|access|change)?logs?|log_?entry|history")
_HISTORIES = _words(
    r"histor(?:y|ies)|events?|activit(?:y|ies)|journals?|revisions?|versions|changes|timeline|trail|audit\w*|logs?"
)
_BY_PRODUCTS = re.compile(r"(?i)(?:^|[/._-])(?:logs?|caches?|te?mp|lock|pid|sessions?)(?:/|$)|/sess_")
_AUDITS = _words(r"audit\w*|attempts")
_AMOUNT = _words(r"amount|price|cents|cost|fee|quantity|qty|points|credits|hours")
_ATTEMPTS = _words(r"attempts?|tries|retry|retries|last_?error|locked_?by|claimed_?by|worker|deliveries")
_LAST_USE = _words(r"last|updated|modified|accessed|seen|touched|heartbeat")
_ONE_TIME = _words(r"tokens?|nonces?|otp|magic_?links?")
_GIVEN_UP = _words(
    r"(\w+_)?failed\w*|fail(ure)?|error(ed)?|cancell?ed|aborted|abandoned|rolled.back|timed.out"
)
_NEW_STATUS = _words(r"(?:new|to)_?stat(?:us|e)")
_FAILURE = _words(
    r"errors?|err|fail\w*|false|cannot|unable|wrong|sorry|busy|unavailable|exception|invalid|conflict"
)
_KEY = re.compile(r"idempot|dedup|(?<!\.x)-request-id", re.IGNORECASE)
_FLAG = re.compile(r"delet|remov|activ|enabled|subscribed|visible|hidden|stat(us|e)|^is_", re.IGNORECASE)
_EMPTY_FIELD = re.compile(r'"\w+"\s*:\s*(null|\[\]|\{\}|"")')
_DELETES = _words(r"(delete|remove|destroy|discard|log_?out|unsubscribe)\w*")
UNDOES = _words(r"refunds?|void|cancel\w*|revers\w*|rollback|release")


def is_bookkeeping(fact: Fact) -> bool:
    """Tell whether a change looks like a counter, a log, a session or a rate limit, and not like a request's work."""
    only_counts = fact.kind == "update" and all(_ATTEMPTS.search(path) for path, _ in fact.values)
    is_rate_limit = bool(_LIMITS.search(fact.table))
    return only_counts or is_rate_limit or _is_by_product(fact) or _is_log(fact) or _is_session(fact)


def guess(difference: Difference, columns: Sequence[str], *, has_other_work: bool, in_race: bool) -> str:
    """Return why a difference may be harmless, or "".

    columns:        those that differ, without renewed times
    has_other_work: whether the request does more than bookkeeping. If not, a log or a counter is its very work
    """
    other_columns = [column for column in columns if not _is_time_of_last_use(difference, column)]
    if _is_session(difference.fact):
        return "it looks like a session"
    if columns and not other_columns:
        return "it looks like the time of a last use"
    if in_race and difference.paths and uses_up_token(difference.fact):
        return "using up one token may void the next"
    if not has_other_work:
        return ""

    text = _guess_bookkeeping(difference, columns, in_race=in_race)
    if not text and other_columns and all(map(_ATTEMPTS.search, other_columns)):
        return "it looks like a count of attempts"
    return text


def _guess_bookkeeping(difference: Difference, columns: Sequence[str], *, in_race: bool) -> str:
    fact = difference.fact
    is_raced_insert = in_race and fact.kind == "insert" and bool(difference.got)
    if _is_by_product(fact):
        return "it looks like a log, a cache or a temporary file"
    if _LIMITS.search(fact.table) and (fact.change.expires or "bucket" in fact.table):
        return "it looks like a rate limit"
    if (difference.is_surplus or is_raced_insert) and _is_log(fact):
        return "it looks like a log, which tells of each attempt"
    if is_raced_insert and _records_a_change(difference, columns):
        return "both requests may only have recorded the same change"
    if _is_failed_attempt(difference):
        return "the row looks like a failed attempt"
    return ""


def _wanted_values(difference: Difference) -> dict[str, str | None]:
    return dict(difference.wanted.values) if difference.wanted else {}


def _is_time_of_last_use(difference: Difference, column: str) -> bool:
    both_values = dict(difference.fact.values).get(column), _wanted_values(difference).get(column)
    return bool(_LAST_USE.search(column)) and "<time>" in both_values


def _records_a_change(difference: Difference, columns: Sequence[str]) -> bool:
    """Tell whether a row differs only in columns such as `old_value` and `new_status`, and in the text about them."""
    values = dict(difference.fact.values)
    wanted = _wanted_values(difference)
    old_columns = {
        column
        for column in values
        if column.startswith("old") and f"new{column.removeprefix('old')}" in values
    }
    new_columns = {
        column for column in columns if _NEW_STATUS.fullmatch(column) and wanted.get(column) is None
    }
    if not (old_columns or new_columns):
        return False
    return set(columns) <= old_columns | new_columns | {"title", "summary", "message"}


def _is_failed_attempt(difference: Difference) -> bool:
    if not difference.is_surplus or _wanted_values(difference):
        return False
    return any(_GIVEN_UP.fullmatch(leaf or "") for leaf in dict(difference.fact.values).values())


def shared_key(calls: Sequence[Change]) -> str:
    """Return the header or field that looks like an idempotency key and is the same in all these calls, or ""."""
    fields_of_calls = [set(leaves(call.new)) for call in calls]
    shared_fields = set.intersection(*fields_of_calls)
    keys = [path.rpartition(".")[2] for path, leaf in shared_fields if leaf and _KEY.search(path)]
    return min(keys, default="")


def uses_up_token(fact: Fact) -> bool:
    """Tell whether a change only uses up a token that works once, such as that of a login link."""
    if fact.kind == "delete":
        return bool(_ONE_TIME.search(fact.table))
    return fact.kind == "update" and all(_ONE_TIME.search(path) and not leaf for path, leaf in fact.values)


def admits_failure(reply: Reply, usual: Reply) -> bool:
    """Tell whether a success has a word for failure that the usual reply lacks, as {"ok": false} does."""
    new_words = _failure_words(reply) - _failure_words(usual)
    return reply.status != "202" and bool(new_words)


def _failure_words(reply: Reply) -> set[str]:
    # An empty field, such as "errors": [], admits nothing.
    return set(_FAILURE.findall(_EMPTY_FIELD.sub("", reply.text)))


def only_delete(requests: Sequence[str], facts: Sequence[Fact]) -> bool:
    """Tell whether all requests ask to delete something. Reducing a stock does not count."""
    changed_rows = [fact for fact in facts if fact.kind in ("update", "delete")]
    if changed_rows and all(map(_changes_only_numbers, changed_rows)):
        return False
    return all(map(_DELETES.search, requests))


def _changes_only_numbers(fact: Fact) -> bool:
    """Tell whether each value ends in a digit, and is no flag such as `is_deleted = 1`."""
    if not fact.values:
        return False
    return all((leaf or "")[-1:].isdigit() and not _FLAG.search(path) for path, leaf in fact.values)


def has_amount(fact: Fact) -> bool:
    return any(value and _AMOUNT.search(name) for name, value in (fact.change.new or {}).items())


def is_named_like_history(table: str) -> bool:
    return bool(_HISTORIES.search(table) or _LOGS.search(table))


def _is_by_product(fact: Fact) -> bool:
    return fact.change.store == "file" and bool(_BY_PRODUCTS.search(f"{fact.table}/{fact.change.key}"))


def _is_log(fact: Fact) -> bool:
    return bool(_AUDITS.search(fact.table) or (_LOGS.search(fact.table) and not has_amount(fact)))


def _is_session(fact: Fact) -> bool:
    row = fact.change.new or fact.change.old or {}
    return bool(_SESSIONS.search(fact.table)) and any(map(_OF_A_SESSION.search, row)) and not has_amount(fact)
