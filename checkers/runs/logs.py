"""Logs: no node wrote a line that matches one of its `log_patterns` (clusters/logs/follower.py)."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from crosswind.checkers.history import History
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count, listed

NAME = "logs"
KIND = "log-pattern"


def logs(history: History) -> Verdict:
    return judge_logs(history.facts.get("logs") or {})


def judge_logs(nodes: Mapping[str, Mapping[str, Any]]) -> Verdict:
    """Check that no node logged a line that matches one of its `log_patterns`.

    `nodes` maps each node's name to the data collected about its logs. An unreadable log makes the verdict unknown only
    if the node has patterns.
    """
    searched = {node for node, said in nodes.items() if said["patterns"]}
    patterns = list(dict.fromkeys(pattern for said in nodes.values() for pattern in said["patterns"]))
    lines = sum(said["lines"] for node, said in nodes.items() if node in searched or not searched)
    matches = [(node, match) for node, said in nodes.items() for match in said["matches"]]
    unread = {
        node: f"the logs of {node} cannot be read: {it['unread']}"
        for node, it in nodes.items()
        if it["unread"]
    }
    missing = list(_missing({node: said for node, said in nodes.items() if node not in unread}))
    return conclude(
        NAME,
        f"none of {count(lines, 'line')} matches {' or '.join(f'`{it}`' for it in patterns)}"
        if patterns
        else f"{count(lines, 'line')} of log files saved; there are no log_patterns to look for",
        anomalies=[_anomaly(*it) for it in sorted(matches, key=lambda it: it[1]["time_ns"])],
        unknown=[why for node, why in unread.items() if node in searched],
        vacuous=[why for why, matters in missing if matters] if nodes else ["no logs were saved"],
        warnings=[
            *(why for node, why in unread.items() if node not in searched),
            *(why for why, matters in missing if not matters),
            *_vanished(nodes),
            *(
                ["the nodes wrote no line; if they log to files, name these in log_files"]
                * (not lines and not missing)
            ),
        ],
        evidence={"lines": lines, "patterns": patterns},
    )


def _anomaly(node: str, match: Mapping[str, Any]) -> Anomaly:
    more = f", the first of {match['count']} such lines" if match["count"] > 1 else ""
    place = f"{match['file']}, line {match['line']}{more}"
    return Anomaly(
        KIND, f"{node} logged `{match['pattern']}` ({place}): {match['text']}", time_ns=match["time_ns"]
    )


def _missing(nodes: Mapping[str, Mapping[str, Any]]) -> Iterator[tuple[str, bool]]:
    """Yield (message, is_serious) for each log file that never existed on at least one node.

    `is_serious` is true if the file existed on no node, although there were patterns to search for in it.
    """
    for file in dict.fromkeys(file for said in nodes.values() for file in said["files"]):
        named = {node: said for node, said in nodes.items() if file in said["files"]}
        lacking = [node for node, said in named.items() if not said["files"][file]]
        if len(lacking) == len(named):
            why = f"no node ever had the log file {file}; correct log_files"
            yield why, any(said["patterns"] for said in named.values())
        elif lacking:
            yield f"{listed(lacking)} never had the log file {file}", False


def _vanished(nodes: Mapping[str, Mapping[str, Any]]) -> Iterator[str]:
    if files := [f"{file} of {node}" for node, said in nodes.items() for file in said["vanished"]]:
        yield (
            f"the last lines of {listed(files)} may be missing: a running node deleted, renamed or overwrote the"
            " file; let log_files match the rotated files too"
        )
