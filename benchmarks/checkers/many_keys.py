"""How the time to judge grows with the number of keys, for every model.

python -m benchmarks.checkers.many_keys [--plain] [--keys N …] [--models NAME …]
"""

from __future__ import annotations

import argparse
import sys
import time
from typing import Any

from crosswind.checkers.history import History, Op
from crosswind.checkers.judging import JUDGES, judge

# Each key gets so many pairs of a change and a look, and so many keys are in use at a time.
ROUNDS = 30
AT_ONCE = 7
# The name, the value of the invocation, and that of the completion.
Step = tuple[str, Any, Any]


def _round(model: str, key: int, n: int) -> list[Step]:
    """Return the nth change of a key, from 1, and an operation that observes it."""

    def change(f: str, value: Any) -> Step:
        return f, [key, value], [key, value]

    def look(f: str, answer: Any) -> Step:
        return f, [key, None], [key, answer]

    def txn(*steps: Step) -> Step:
        return "txn", [[f, *asked] for f, asked, _ in steps], [[f, *done] for f, _, done in steps]

    so_far = list(range(1, n + 1))
    fresh = (key * ROUNDS + n) // 2 * 2
    fork = [("r", [fresh + i, None], [fresh + i, 1 if i <= n % 2 and fresh + i else None]) for i in (0, 1)]
    at = (key // AT_ONCE * ROUNDS + n) * AT_ONCE + key % AT_ONCE  # a position that grows with time
    rounds: dict[str, list[Step]] = {
        "register": [change("write", n), look("read", n)],
        "cas-register": [change("cas", [(n - 1) % 3 if n > 1 else None, n % 3]), look("read", n % 3)],
        "kv": [change("put", n), look("get", n)],
        "append": [change("append", n), look("read", so_far)],
        "counter counter-bounds counter-final": [change("add", 1), look("read", n)],
        "fetch-add": [("fetch-add", [key, 1], [key, [1, n - 1]]), look("read", n)],
        "set set-final set-full": [change("add", n), look("read", so_far)],
        "queue total-queue": [change("enqueue", n), look("dequeue", n)],
        "stack": [change("push", n), look("pop", n)],
        "mutex reentrant-mutex semaphore": [change("acquire", None), change("release", None)],
        "fenced-mutex": [look("acquire", n), change("release", None)],
        "list-append": [txn(change("append", n)), txn(look("r", so_far))],
        "rw-register": [txn(change("w", n)), txn(look("r", n))],
        "phantom": [txn(("insert", [at, None], [at, None])), txn(("r", [[at, at], None], [[at, at], [at]]))],
        "log": [txn(("send", [key, n], [key, [n, n]])), txn(("poll", [], [{key: [[n, n]]}]))],
        "unique-ids": [look("generate", n), look("generate", -n)],
        "watch": [("publish", at, at), ("poll", None, [{"from": at, "events": [[at, at]]}])],
        "bank": [change("transfer", {"from": 0, "to": 1, "amount": 1}), look("read", [ROUNDS - n, n])],
        "long-fork": [txn(("w", [fresh + n % 2, 1], [fresh + n % 2, 1])), txn(*fork)],
    }
    return next(steps for names, steps in rounds.items() if model in names.split())


def history_of(model: str, keys: int) -> History:
    """Return a valid history in which operations on different keys overlap."""
    ops: list[Op] = []
    for first in range(0, keys, AT_ONCE):
        for n in range(1, ROUNDS + 1):
            for steps in zip(
                *(_round(model, key, n) for key in range(keys)[first : first + AT_ONCE]), strict=True
            ):
                for process, (f, value, _) in enumerate(steps):
                    ops.append(Op(len(ops), len(ops), process, "invoke", f, value))
                for process, (f, _, value) in enumerate(steps):
                    ops.append(Op(len(ops), len(ops), process, "ok", f, value))
    return History(ops)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--plain", action="store_true", help="judge as if numba were not installed")
    parser.add_argument("--keys", type=int, nargs="+", default=[165, 660])
    parser.add_argument("--models", nargs="+", choices=JUDGES, default=list(JUDGES))
    options = parser.parse_args()
    if options.plain:
        sys.modules["numba"] = None  # type: ignore[assignment]
    print(f"{'operations':16}" + "".join(f"{2 * ROUNDS * keys:16,}" for keys in options.keys))
    for model in options.models:
        row = f"{model:16}"
        for keys in options.keys:
            history = history_of(model, keys)
            began_s = time.process_time()
            verdict = judge(history, model)
            row += f"{verdict.valid.value:>8}{time.process_time() - began_s:6.2f} s"
        print(row, flush=True)


if __name__ == "__main__":
    main()
