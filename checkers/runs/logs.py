"""Logs: no node wrote a line that matches one of its `log_patterns` (clusters/logs/follower.py)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from crosswind._records import LogMatch, LogReport
from crosswind.checkers.history import History
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count, listed

NAME = "logs"
KIND = "log-pattern"


def logs(history: History) -> Verdict:
    return judge_logs(history.facts.get("logs") or {})


def judge_logs(nodes: Mapping[str, LogReport]) -> Verdict:
    """Check that no node logged a line that matches one of its `log_patterns`.

    `nodes` maps each node's name to the data collected about its logs. An unreadable log makes the verdict unknown only
    if the node has patterns.
    """
    searched_nodes = {node for node, log in nodes.items() if log["patterns"]}
    patterns = list(dict.fromkeys(pattern for log in nodes.values() for pattern in log["patterns"]))
    # The summary counts the lines that were searched, or all lines if no node has patterns.
    counted_nodes = searched_nodes or nodes.keys()
    lines = sum(nodes[node]["lines"] for node in counted_nodes)
    if patterns:
        alternatives = " or ".join(f"`{pattern}`" for pattern in patterns)
        summary = f"none of {count(lines, 'line')} matches {alternatives}"
    else:
        summary = f"{count(lines, 'line')} of log files saved; there are no log_patterns to look for"

    anomalies = [_anomaly(node, match) for node, log in nodes.items() for match in log["matches"]]
    anomalies.sort(key=lambda anomaly: anomaly.time_ns or 0)

    unknown = []
    warnings = []
    readable_logs = {}
    for node, log in nodes.items():
        why_unreadable = log["unread"]
        if not why_unreadable:
            readable_logs[node] = log
            continue
        message = f"the logs of {node} cannot be read: {why_unreadable}"
        if node in searched_nodes:
            unknown.append(message)
        else:
            warnings.append(message)

    vacuous = [] if nodes else ["no logs were saved"]
    missing_files = list(_missing(readable_logs))
    for message, is_serious in missing_files:
        if is_serious:
            vacuous.append(message)
        else:
            warnings.append(message)
    warnings += _vanished(nodes)
    if not lines and not missing_files:
        warnings.append("the nodes wrote no line; if they log to files, name these in log_files")

    return conclude(
        NAME,
        summary,
        anomalies=anomalies,
        unknown=unknown,
        vacuous=vacuous,
        warnings=warnings,
        evidence={"lines": lines, "patterns": patterns},
    )


def _anomaly(node: str, match: LogMatch) -> Anomaly:
    more = f", the first of {match['count']} such lines" if match["count"] > 1 else ""
    location = f"{match['file']}, line {match['line']}{more}"
    return Anomaly(
        KIND, f"{node} logged `{match['pattern']}` ({location}): {match['text']}", time_ns=match["time_ns"]
    )


def pattern_in(anomaly: Anomaly) -> str:
    """Return the pattern whose match an anomaly of this checker reports.

    A stored anomaly has no field for it, so this is the one reader of the message that `_anomaly` writes.
    """
    _, _, after_backtick = anomaly.message.partition("`")
    pattern, _, _ = after_backtick.partition("` (")
    return pattern


def _missing(nodes: Mapping[str, LogReport]) -> Iterator[tuple[str, bool]]:
    """Yield (message, is_serious) for each log file that never existed on at least one node.

    `is_serious` is true if the file existed on no node, although there were patterns to search for in it.
    """
    for file in dict.fromkeys(file for log in nodes.values() for file in log["files"]):
        expecting_nodes = {node: log for node, log in nodes.items() if file in log["files"]}
        lacking_nodes = [node for node, log in expecting_nodes.items() if not log["files"][file]]
        if len(lacking_nodes) == len(expecting_nodes):
            message = f"no node ever had the log file {file}; correct log_files"
            yield message, any(log["patterns"] for log in expecting_nodes.values())
        elif lacking_nodes:
            yield f"{listed(lacking_nodes)} never had the log file {file}", False


def _vanished(nodes: Mapping[str, LogReport]) -> Iterator[str]:
    if files := [f"{file} of {node}" for node, log in nodes.items() for file in log["vanished"]]:
        yield (
            f"the last lines of {listed(files)} may be missing: a running node deleted, renamed or overwrote the"
            " file; let log_files match the rotated files too"
        )
