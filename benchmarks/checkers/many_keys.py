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

# Each key gets this many pairs of a change and an observation, and this many keys are in use at a time.
ROUNDS = 30
CONCURRENT_KEYS = 7
# The name, the value of the invocation, and that of the completion.
CallSpec = tuple[str, Any, Any]


def _round(model: str, key: int, n: int) -> list[CallSpec]:
    """Return the calls of round `n` (from 1) on a key: a change, and an operation that observes it.

    Each call is (its name, the value of its invocation, the value of its completion).
    """

    def change(f: str, value: Any) -> CallSpec:
        return f, [key, value], [key, value]

    def observe(f: str, answer: Any) -> CallSpec:
        return f, [key, None], [key, answer]

    def txn(*steps: CallSpec) -> CallSpec:
        return "txn", [[f, *argument] for f, argument, _ in steps], [[f, *result] for f, _, result in steps]

    so_far = list(range(1, n + 1))

    # For long-fork, two rounds share a pair of fresh keys. The even round writes the first key, and the odd round
    # writes the second. Each round then reads both keys, and `fork` holds these two reads.
    pair_start = (key * ROUNDS + n) // 2 * 2
    fork: list[CallSpec] = []
    for offset in (0, 1):
        fork_key = pair_start + offset
        # The key 0 is never written, because there is no round 0.
        is_written = offset <= n % 2 and fork_key != 0
        fork.append(("r", [fork_key, None], [fork_key, 1 if is_written else None]))

    # Some models need a position that is unique among all keys and grows with time. CONCURRENT_KEYS keys run at once.
    batch_number, lane = divmod(key, CONCURRENT_KEYS)
    position = (batch_number * ROUNDS + n) * CONCURRENT_KEYS + lane
    job: dict[str, Any] = {"job": f"j{position}"}

    # Models that have the same operations share an entry.
    rounds: dict[str, list[CallSpec]] = {
        "register": [change("write", n), observe("read", n)],
        "cas-register": [change("cas", [(n - 1) % 3 if n > 1 else None, n % 3]), observe("read", n % 3)],
        "kv": [change("put", n), observe("get", n)],
        "append": [change("append", n), observe("read", so_far)],
        "counter counter-bounds counter-final": [change("add", 1), observe("read", n)],
        "fetch-add": [("fetch-add", [key, 1], [key, [1, n - 1]]), observe("read", n)],
        "set set-final set-full": [change("add", n), observe("read", so_far)],
        "queue total-queue": [change("enqueue", n), observe("dequeue", n)],
        "stack": [change("push", n), observe("pop", n)],
        "mutex reentrant-mutex semaphore": [change("acquire", None), change("release", None)],
        "fenced-mutex": [observe("acquire", n), change("release", None)],
        "list-append": [txn(change("append", n)), txn(observe("r", so_far))],
        "rw-register": [txn(change("w", n)), txn(observe("r", n))],
        "phantom": [
            txn(("insert", [position, None], [position, None])),
            txn(("r", [[position, position], None], [[position, position], [position]])),
        ],
        "log": [txn(("send", [key, n], [key, [n, n]])), txn(("poll", [], [{key: [[n, n]]}]))],
        "unique-ids": [observe("generate", n), observe("generate", -n)],
        "watch": [
            ("publish", position, position),
            ("poll", None, [{"from": position, "events": [[position, position]]}]),
        ],
        "jobs": [
            ("submit", job | {"records": [position]}, job | {"records": [position]}),
            ("state", job, job | {"state": "succeeded"}),
            ("output", job, job | {"records": [position]}),
        ],
        "bank": [change("transfer", {"from": 0, "to": 1, "amount": 1}), observe("read", [ROUNDS - n, n])],
        "long-fork": [txn(("w", [pair_start + n % 2, 1], [pair_start + n % 2, 1])), txn(*fork)],
    }
    return next(steps for names, steps in rounds.items() if model in names.split())


def history_of(model: str, keys: int) -> History:
    """Return a valid history in which operations on different keys overlap."""
    ops: list[Op] = []
    for first_key in range(0, keys, CONCURRENT_KEYS):
        concurrent_keys = range(keys)[first_key : first_key + CONCURRENT_KEYS]
        for n in range(1, ROUNDS + 1):
            rounds = [_round(model, key, n) for key in concurrent_keys]
            # Each key has a process. All processes invoke their step before any of them completes.
            for steps in zip(*rounds, strict=True):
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
        # This makes `import numba` raise ImportError.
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
