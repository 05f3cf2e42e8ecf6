"""Client operations for any store that can update several keys at once, on condition that none has changed."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any

Values = dict[str, Any]
# The accounts of `bank`, with their first balances.
ACCOUNTS: Values = {f"account-{number}": 100 for number in range(5)}


class Updates:
    """A base class that builds the workloads' operations from `read` and `update`, which a subclass implements."""

    def read(self, key: str) -> Any:
        """Return a key's value, or None."""
        raise NotImplementedError

    def update(self, keys: Collection[str], change: Callable[[Values], Values]) -> Values:
        """Apply `change` to the keys' values and write the result. Return the old values.

        Retry if another client writes one of the keys first.
        """
        raise NotImplementedError

    def append(self, key: str, element: int) -> None:
        self.txn([["append", key, element]])

    def read_list(self, key: str) -> Any:
        return self.read(key)

    def txn(self, operations: list[list[Any]]) -> list[list[Any]]:
        def change(old: Values) -> Values:
            _, changed_lists = apply_operations(operations, old)
            return changed_lists

        old = self.update({key for _, key, _ in operations}, change)
        results, _ = apply_operations(operations, old)
        return results

    def increment(self, amount: int) -> None:
        self.update(["total"], lambda old: {"total": (old["total"] or 0) + amount})

    def total(self) -> Any:
        return self.read("total") or 0

    def transfer(self, source: int, target: int, amount: int) -> bool:
        payer = f"account-{source}"
        payee = f"account-{target}"

        def change(old: Values) -> Values:
            has_enough = old[payer] >= amount
            return {payer: old[payer] - amount, payee: old[payee] + amount} if has_enough else {}

        old = self.update([payer, payee], change)
        return bool(old[payer] >= amount)


def apply_operations(operations: list[list[Any]], old: Values) -> tuple[list[list[Any]], Values]:
    """Apply a transaction's appends and reads to the lists in `old`.

    Return the operations with their read results filled in, and the new value of each changed list.
    """
    results: list[list[Any]] = []
    changed_lists: Values = {}
    for kind, key, element in operations:
        # A key that was never written has the value None in `old`, and counts as an empty list.
        elements = changed_lists[key] if key in changed_lists else (old[key] or [])
        if kind == "append":
            changed_lists[key] = [*elements, element]
            results.append([kind, key, element])
        else:
            results.append([kind, key, elements])
    return results, changed_lists
