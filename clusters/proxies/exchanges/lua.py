"""Describes Redis scripts in a few words, since callers mostly send only a script's hash."""

from __future__ import annotations

import hashlib
import re

from crosswind.clusters.proxies.exchanges.exchange import joined
from crosswind.clusters.proxies.exchanges.names import masked
from crosswind.clusters.proxies.exchanges.stream import store

# How much of a script is read. BullMQ's longest has about 50 KB.
SOURCE_BYTES = 128 * 1024
# After its prefix, a key may hold any value, such as a user's name. So only these words are shown.
_KNOWN_SUFFIX = re.compile(
    r"active|archived|completed|dead|delayed|failed|jobs|leases?|locks?|pending|processed|processing|queues?"
    r"|reserved|retry|scheduled?|stalled|wait(ing)?"
)
_COMMENT = re.compile(rb"\s*(?:#!.*+\s*+)?--(?:\[=*\[)?[-\s]*([A-Za-z][A-Za-z ,'-]{2,70})(?![A-Za-z])")
_CALL = re.compile(rb"""(?:\.p?call|\brcall)\(\s*["']([A-Za-z]{2,20})["']""")
# {a script's hash: what it does}. All connections share it, since a pool sends a script through only one.
_SUMMARIES: dict[bytes, str] = {}


def key_pattern(keys: list[bytes]) -> str:
    """Summarise Redis keys by their prefixes and well-known suffixes, as in "asynq: pending, active" or "stock:*"."""
    suffixes_by_prefix: dict[str, list[str]] = {}
    for key in keys:
        *leading_parts, suffix = key.decode("latin-1").split(":")
        # "*" stands for a prefix that is missing or is an id. Braces around a prefix are Redis Cluster's hash tag.
        prefix = masked(leading_parts[0].strip("{}")) if leading_parts else "*"
        suffixes = suffixes_by_prefix.setdefault(prefix, [])
        if _KNOWN_SUFFIX.fullmatch(suffix):
            suffixes.append(suffix)

    patterns = []
    for prefix, suffixes in suffixes_by_prefix.items():
        listed = ", ".join(dict.fromkeys(suffixes))
        if prefix != "*":
            patterns.append(f"{prefix}: {listed}" if listed else f"{prefix}:*")
        elif listed:  # Without a usable prefix, only the suffixes say anything.
            patterns.append(listed)
    return joined(sorted(patterns))


def learn(source: bytes) -> str:
    """Return a script's summary, and cache it by the script's hash.

    The summary is the script's first comment or, if there is none, the commands that the script calls.
    """
    comment = _COMMENT.match(source)
    if comment:
        summary = comment[1].decode().strip(" ,-")
    else:
        commands = [command.decode() for command in _CALL.findall(source)]
        summary = joined(commands).upper()
    sha = hashlib.sha1(source, usedforsecurity=False).hexdigest().encode()
    store(_SUMMARIES, sha, summary)
    return summary


def note(sha: bytes) -> str:
    """Return the summary of a script, or "" if its text has not passed the proxy.

    Whether the text is sent depends on the server's cache, so the summary is not part of an exchange's name.
    """
    summary = _SUMMARIES.get(sha)
    return f"script: {summary}" if summary else ""
