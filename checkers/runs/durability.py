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
    is_fresh = any(forbids(model, "G-single-item-realtime") for model in names)
    return not is_fresh and any(forbids(model, "G1a") for model in names)


class Commits:
    """Tracks the values that final reads must show or lack, in every order of commits that the models allow."""

    def __init__(self, consistency: str = "serializable") -> None:
        models = split_names(consistency)
        self._orders_by_time = any(forbids(model, "G0-realtime") for model in models)
        self._orders_by_process = any(forbids(model, "G0-process") for model in models)
        # {register: {a value that nothing has replaced yet: (its writer's process, the index of its completion)}}
        self._written: defaultdict[Any, dict[Any, tuple[int, int]]] = defaultdict(dict)
        # {key: {value: (whether a read must show it or must not, the transaction)}}. A row is its own key.
        self._expected: defaultdict[Any, dict[Any, tuple[bool, int]]] = defaultdict(dict)

    def note(self, index: int, micro_ops: Any, process: int, completion: int) -> None:
        """Add a committed transaction, whose micro-operations have the form (f, key, value).

        index, completion: the indices of its invocation and of its completion in the history
        """
        for position, (f, key, value) in enumerate(micro_ops):
            if f == "append":
                self._expected[key][value] = True, index
            elif f == "w":
                # After a write, a final read must not show the values that it replaced: the initial one (None), those
                # that a model orders before it, and those that its own transaction has read or written earlier.
                ordered_before = self._ordered_before(key, index, process)
                seen_values = [seen for _, other_key, seen in micro_ops[:position] if other_key == key]
                for replaced in (None, *ordered_before, *seen_values):
                    self._expected[key][replaced] = False, index
                    self._written[key].pop(replaced, None)
                if self._orders_by_time or self._orders_by_process:
                    self._written[key][value] = process, completion
            elif f != "r":
                # An insert, delete or move of a row. A move goes from the row `key` to the row `value`.
                row_exists = f == "insert"
                self._expected[key][key] = row_exists, index
                if f == "move":
                    self._expected[value][value] = True, index

    def _ordered_before(self, key: Any, index: int, process: int) -> list[Any]:
        """Return the register's values whose writers the models order before the transaction `index` of `process`."""
        return [
            value
            for value, (writer, completion) in self._written[key].items()
            if (self._orders_by_time and completion < index)
            or (self._orders_by_process and writer == process)
        ]

    def doubt(self, micro_ops: Any) -> None:
        """Forget the rows that a transaction with an unknown outcome may have removed."""
        for f, key, _ in micro_ops:
            if f in ("delete", "move"):
                self._expected.pop(key, None)

    def missed_by(self, read: Any) -> dict[str, Any] | None:
        """Check the result of a final read, which has one micro-operation, against the committed transactions.

        Return None if the read reflects them all. Otherwise return a dict such as
        {"writer": 12, "what": "lacks 3 in x"}, where "writer" is the index of a transaction that the read misses.
        """
        # The target is a key, or the bounds [low, high] of a range of rows.
        ((_, target, result),) = read
        returned = set(result) if isinstance(result, list) else {result}
        is_range = isinstance(target, list)
        keys = range(target[0], target[1] + 1) if is_range else [target]
        for key in keys:
            for value, (must_show, writer) in self._expected.get(key, {}).items():
                if (value in returned) == must_show:
                    continue
                value_name = "no value" if value is None else value
                what = f"row {value}" if is_range else f"{value_name} in {key}"
                return {"writer": writer, "what": f"{'lacks' if must_show else 'has'} {what}"}
        return None


def lost_commits(history: History) -> list[Verdict]:
    """Return a failing verdict if the harness has recorded final reads that lack a commit."""
    anomalies = [
        Anomaly(
            "lost-transaction",
            f"#{loss['writer']} committed, but the final read #{loss['read']} still {loss['what']}"
            f" after {history.facts['roll_call']['catch_up_s']:g} s (catch_up_s)",
            (loss["writer"], loss["read"]),
        )
        for loss in history.facts.get("final_reads", {}).get("lost", ())
    ]
    return [conclude(NAME, "", anomalies=anomalies)] if anomalies else []
