"""Guesses from English words why a difference may be harmless.

A guess only moves a difference from the findings to those to review. With a baseline, both groups fail alike.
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
_DELETES = _words(r"(delete|remove|destroy|discard|log_?out|unsubscribe)\w*")
UNDOES = _words(r"refunds?|void|cancel\w*|revers\w*|rollback|release")


def is_bookkeeping(fact: Fact) -> bool:
    only_counts = fact.kind == "update" and all(_ATTEMPTS.search(path) for path, _ in fact.values)
    return (
        only_counts
        or _is_by_product(fact)
        or _is_log(fact)
        or _is_session(fact)
        or bool(_LIMITS.search(fact.table))
    )


def guess(difference: Difference, columns: Sequence[str], *, has_other_work: bool, in_race: bool) -> str:
    """Return why a difference may be harmless, or "". columns: those that differ, without renewed times"""
    fact, wanted = difference.fact, dict(difference.wanted.values) if difference.wanted else {}
    values, is_surplus = dict(fact.values), difference.is_surplus
    others = [
        it for it in columns if not (_LAST_USE.search(it) and "<time>" in (values.get(it), wanted.get(it)))
    ]
    is_raced = in_race and fact.kind == "insert" and bool(difference.got)
    olds = {it for it in values if it.startswith("old") and f"new{it[3:]}" in values}
    news = {it for it in columns if _NEW_STATUS.fullmatch(it) and wanted.get(it) is None}
    guesses: dict[str, object] = {
        "it looks like a session": _is_session(fact),
        "it looks like the time of a last use": columns and not others,
        "using up one token may void the next": in_race and difference.paths and uses_up_token(fact),
    }
    if has_other_work:
        guesses |= {
            "it looks like a log, a cache or a temporary file": _is_by_product(fact),
            "it looks like a rate limit": _LIMITS.search(fact.table)
            and (fact.change.expires or "bucket" in fact.table),
            "it looks like a log, which tells of each attempt": (is_surplus or is_raced) and _is_log(fact),
            "both requests may only have recorded the same change": is_raced
            and (olds or news)
            and {*columns} <= {*olds, *news, "title", "summary", "message"},
            "the row looks like a failed attempt": is_surplus
            and not wanted
            and any(_GIVEN_UP.fullmatch(it or "") for it in values.values()),
            "it looks like a count of attempts": others and all(map(_ATTEMPTS.search, others)),
        }
    return next((text for text, holds in guesses.items() if holds), "")


def shared_key(calls: Sequence[Change]) -> str:
    """Return the header or field that looks like an idempotency key and is the same in all these calls, or ""."""
    shared = set.intersection(*({*leaves(it.new)} for it in calls))
    return min((path.rpartition(".")[2] for path, leaf in shared if leaf and _KEY.search(path)), default="")


def uses_up_token(fact: Fact) -> bool:
    """Tell whether a change only uses up a token that works once, such as that of a login link."""
    if fact.kind == "delete":
        return bool(_ONE_TIME.search(fact.table))
    return fact.kind == "update" and all(_ONE_TIME.search(path) and not leaf for path, leaf in fact.values)


def admits_failure(reply: Reply, usual: Reply) -> bool:
    """Tell whether a success has a word for failure that the usual reply lacks, as {"ok": false} does."""
    texts = (re.sub(r'"\w+"\s*:\s*(null|\[\]|\{\}|"")', "", it.text) for it in (reply, usual))
    now, before = ({*_FAILURE.findall(it)} for it in texts)
    return reply.status != "202" and bool(now - before)


def only_delete(requests: Sequence[str], facts: Sequence[Fact]) -> bool:
    """Tell whether all requests ask to delete something. Reducing a stock does not count."""
    counts = [
        it.values and all((leaf or "")[-1:].isdigit() and not _FLAG.search(path) for path, leaf in it.values)
        for it in facts
        if it.kind in ("update", "delete")
    ]
    return not (counts and all(counts)) and all(map(_DELETES.search, requests))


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
