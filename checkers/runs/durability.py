"""Checks that the final reads show the committed transactions, where the consistency model does not demand it.

Most models allow a read of any age, even serializability. By those, a database that has lost all its data is only
late. So the harness repeats a final read that lacks a commit, and records what it still lacks after `catch_up_s`.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Any

from crosswind.checkers.history import History
from crosswind.checkers.transactions.consistency import DEFAULT, forbids, split_names
from crosswind.checkers.verdict import Anomaly, Verdict, conclude

NAME = "durability"


def hides_losses(consistency: str | None) -> bool:
    """Return whether the models allow stale reads. Below read committed, not even an append has to last."""
    names = split_names(consistency or DEFAULT)
    is_fresh = any(forbids(it, "G-single-item-realtime") for it in names)
    return not is_fresh and any(forbids(it, "G1a") for it in names)


class Commits:
    """Tracks the values that final reads must show or lack, in every order of commits that the models allow."""

    def __init__(self, consistency: str = "serializable") -> None:
        self._by_time, self._by_process = (
            any(forbids(it, cycle) for it in split_names(consistency))
            for cycle in ("G0-realtime", "G0-process")
        )
        # {register: {a value that nothing has replaced yet: (its writer's process, the index of its completion)}}
        self._written: defaultdict[Any, dict[Any, tuple[int, int]]] = defaultdict(dict)
        # {key: {value: (whether a read must show it or must not, the transaction)}}. A row is its own key.
        self._expected: defaultdict[Any, dict[Any, tuple[bool, int]]] = defaultdict(dict)

    def note(self, index: int, micros: Any, process: int, completion: int) -> None:
        """Add a committed transaction. index, completion: the indexes of its invocation and of its completion"""
        for at, (f, key, value) in enumerate(micros):
            if f == "append":
                self._expected[key][value] = True, index
            elif f == "w":
                # A write replaces the initial value, what its transaction has seen, and what a model orders before it.
                earlier = [
                    old
                    for old, (writer, ended) in self._written[key].items()
                    if (self._by_time and ended < index) or (self._by_process and writer == process)
                ]
                for old in (None, *earlier, *(seen for _, other, seen in micros[:at] if other == key)):
                    self._expected[key][old] = False, index
                    self._written[key].pop(old, None)
                if self._by_time or self._by_process:
                    self._written[key][value] = process, completion
            elif f != "r":
                self._expected[key][key] = f == "insert", index
                if f == "move":
                    self._expected[value][value] = True, index

    def doubt(self, micros: Any) -> None:
        """Forget the rows that a transaction with an unknown outcome may have removed."""
        for f, key, _ in micros:
            if f in ("delete", "move"):
                self._expected.pop(key, None)

    def missed_by(self, read: Any) -> dict[str, Any] | None:
        """Return a "writer" that the result of a final read does not show, and "what" is wrong; or None."""
        ((_, where, result),) = read
        shown = set(result) if isinstance(result, list) else {result}
        is_range = isinstance(where, list)
        for key in range(where[0], where[1] + 1) if is_range else [where]:
            for value, (is_there, writer) in self._expected.get(key, {}).items():
                if (value in shown) != is_there:
                    what = (
                        f"row {value}" if is_range else f"{'no value' if value is None else value} in {key}"
                    )
                    return {"writer": writer, "what": f"{'lacks' if is_there else 'has'} {what}"}
        return None


def lost_commits(history: History) -> list[Verdict]:
    """Return a failing verdict if the harness has recorded final reads that lack a commit."""
    anomalies = [
        Anomaly(
            "lost-transaction",
            f"#{it['writer']} committed, but the final read #{it['read']} still {it['what']}"
            f" after {history.facts['roll_call']['catch_up_s']:g} s (catch_up_s)",
            (it["writer"], it["read"]),
        )
        for it in history.facts.get("final_reads", {}).get("lost", ())
    ]
    return [conclude(NAME, "", anomalies=anomalies)] if anomalies else []
