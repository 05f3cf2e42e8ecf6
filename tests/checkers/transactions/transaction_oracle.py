"""What each consistency model allows, tried out: every outcome of crashed transactions and every order.

Serializability and snapshot isolation are stores that run the transactions. The weaker models are their
published definitions on every order of versions (Adya 1999, §4; Bailis et al. 2013; Cerone et al. 2015).
Only for a handful of transactions.

    python -m tests.checkers.transactions.transaction_oracle [HISTORIES] [SEED] [MODELS]

compares the judge with it on that many random histories, each under that many models (all).
"""

from __future__ import annotations

import random
import sys
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain, combinations, permutations, product
from typing import Any

from crosswind.checkers.transactions import MODELS
from crosswind.checkers.transactions.columns import Kind
from crosswind.checkers.transactions.judge import judge_columns
from crosswind.checkers.transactions.micro_ops import to_columns
from crosswind.checkers.verdict import conclude
from tests.checkers.transactions.transaction_histories import (
    Event,
    Transaction,
    history,
    random_small,
    transactions_of,
)

Key = Any
STRONG = {"strong-": "real time", "strong-session-": "sessions", "strict-": "real time"}


def allows(model: str, all_of_them: Sequence[Transaction], lists: bool) -> bool:
    """Return whether the transactions can have run under the model."""
    time = ""
    rule = model
    if model == "causal":
        time = "sessions"
    for prefix, what in STRONG.items():
        if model.startswith(prefix):
            time = what
            rule = model.removeprefix(prefix)
    surely = [t for t in all_of_them if t.kind == "ok"]
    crashed = [t for t in all_of_them if t.kind == "info"]
    some = chain.from_iterable(combinations(crashed, size) for size in range(len(crashed) + 1))
    for happened in some:
        committed = [*surely, *happened]
        if rule in ("serializable", "repeatable-read"):
            if _store(committed, time, lists, snapshots=False):
                return True
        elif rule == "snapshot-isolation":
            if _store(committed, time, lists, snapshots=True):
                return True
        elif any(_defined(rule, time, all_of_them, *versions) for versions in _versions(committed, lists)):
            return True
    return False


def before(a: Transaction, b: Transaction, time: str) -> bool:
    """Return whether a had returned when b was invoked, in the same session if `time` is "sessions"."""
    return bool(time) and a.returned < b.invoked and (time == "real time" or a.process == b.process)


# Stores that run the transactions.


def _store(committed: Sequence[Transaction], time: str, lists: bool, *, snapshots: bool) -> bool:
    """Start and commit the transactions in every possible order. Without snapshots, each commits as it
    starts."""
    everything = range(len(committed))
    dead = set()

    def go_on(
        state: dict[Key, Any], open_: dict[int, dict[Key, int]], done: frozenset[int], now: dict[Key, int]
    ) -> bool:
        if len(done) == len(committed):
            return True
        at = (
            done,
            tuple(sorted(state.items())),
            tuple((t, tuple(sorted(n.items()))) for t, n in sorted(open_.items())),
        )
        if at in dead:
            return False
        dead.add(at)
        for t in everything:
            mine = committed[t]
            if t in open_ and all(open_[t].get(key, 0) == now.get(key, 0) for key in _written(mine)):
                new = _apply(mine, state, lists)
                numbers = now | {key: now.get(key, 0) + 1 for key in _written(mine)}
                if go_on(new, {u: n for u, n in open_.items() if u != t}, done | {t}, numbers):
                    return True
            if (
                t in open_
                or t in done
                or any(before(committed[u], mine, time) for u in everything if u not in done)
            ):
                continue
            if not _sees(mine, state, lists):
                continue
            if snapshots:
                if go_on(state, open_ | {t: now}, done, now):
                    return True
            elif go_on(_apply(mine, state, lists), {}, done | {t}, now):
                return True
        return False

    return go_on({}, {}, frozenset(), {})


def _written(t: Transaction) -> set[Key]:
    return {key for f, key, _ in t.micro_ops if f != "r"}


def _apply(t: Transaction, state: dict[Key, Any], lists: bool) -> dict[Key, Any]:
    state = dict(state)
    for f, key, value in t.micro_ops:
        if f != "r":
            state[key] = (*state.get(key, ()), value) if lists else value
    return state


def _sees(t: Transaction, state: dict[Key, Any], lists: bool) -> bool:
    """Return whether the reads see this state and the transaction's own writes."""
    for f, key, value in t.micro_ops if t.kind == "ok" else ():
        if f != "r":
            state = state | {key: (*state.get(key, ()), value) if lists else value}
        elif (tuple(value or ()) if lists else value) != state.get(key, () if lists else None):
            return False
    return True


# Definitions on an order of versions.

# A read of others' writes: the transaction, its micro-operation's number, the key, and how many versions of
# the key there were when it read.
Seen = tuple[int, int, Key, int]


def _versions(
    committed: Sequence[Transaction], lists: bool
) -> Iterator[tuple[Sequence[Transaction], dict[Key, Sequence[int]], bool]]:
    keys = sorted({key for t in committed for key in _written(t)})
    writers = [[n for n, t in enumerate(committed) if key in _written(t)] for key in keys]
    for orders in product(*map(permutations, writers)):
        yield committed, dict(zip(keys, orders, strict=True)), lists


def _defined(
    rule: str,
    time: str,
    all_of_them: Sequence[Transaction],
    committed: Sequence[Transaction],
    order: dict[Key, Sequence[int]],
    lists: bool,
) -> bool:
    everything = range(len(committed))
    earlier = {(a, b) for writers in order.values() for a, b in combinations(writers, 2)}
    earlier |= {(a, b) for a in everything for b in everything if before(committed[a], committed[b], time)}
    if rule == "read-uncommitted":
        return _acyclic(earlier) and all(_dirty(n, all_of_them, committed, order, lists) for n in everything)
    for seen in product(*(_explained(n, committed, order, lists) for n in everything)):
        reads = [read for of_one in seen for read in of_one]
        read_from = {(order[key][count - 1], t) for t, _, key, count in reads if count}
        leads = _closure(earlier | read_from)
        if any((n, n) in leads for n in everything):
            continue
        if rule == "causal":
            if _causal(reads, committed, order, lists):
                return True
        elif all(_fits(rule, read, reads, committed, order, leads) for read in reads):
            return True
    return False


def _causal(reads, committed, order, lists) -> bool:
    """Return whether each transaction reads one state of each key, with all writes that causally precede it."""
    everything = range(len(committed))
    causes = {
        (a, b) for a in everything for b in everything if before(committed[a], committed[b], "sessions")
    }
    causes |= {(w, t) for t, _, key, n in reads if n for w in order[key][0 if lists else n - 1 : n]}
    precedes = _closure(causes)
    return len({(t, key, n) for t, _, key, n in reads}) == len(
        {(t, key) for t, _, key, _ in reads}
    ) and not any((missed, t) in precedes for t, _, key, n in reads for missed in order.get(key, ())[n:])


def _fits(
    rule: str,
    read: Seen,
    reads: Sequence[Seen],
    committed: Sequence[Transaction],
    order: dict[Key, Sequence[int]],
    leads: set[tuple[int, int]],
) -> bool:
    t, at, key, count = read
    missed = {n for n in order.get(key, ())[count:] if n != t}
    mine = [other for other in reads if other[0] == t]
    if rule == "read-committed":
        return True
    if rule == "cursor-stability":
        after = [f for f, k, _ in committed[t].micro_ops[at + 1 :] if k == key]
        if not after or after[0] == "r":
            return True
        writers = order[key]
        return writers.index(t) == count
    if rule == "monotonic-atomic-view":
        return not any(order[k][n - 1] in missed for _, i, k, n in mine if n and i < at)
    if rule == "read-atomic":
        return not any(order[k][n - 1] in missed for _, _, k, n in mine if n) and not any(
            k == key and n != count for _, _, k, n in mine
        )
    assert rule in ("consistent-view", "parallel-snapshot-isolation"), rule
    return not any((n, t) in leads for n in missed)


def _explained(
    n: int, committed: Sequence[Transaction], order: dict[Key, Sequence[int]], lists: bool
) -> list[list[Seen]]:
    """Return every way in which a transaction's reads can have seen committed versions."""
    t = committed[n]
    ways: list[list[Seen]] = [[]]
    own: dict[Key, list[Any]] = {}
    for at, (f, key, value) in enumerate(t.micro_ops if t.kind == "ok" else ()):
        if f != "r":
            own.setdefault(key, []).append(value)
            continue
        states: list[list[Any]] = [[]]
        for writer in order.get(key, ()):
            states.append(
                [*states[-1], *(v for g, k, v in committed[writer].micro_ops if g != "r" and k == key)]
            )
        counts = []
        for count, state in enumerate(states):
            if count and order[key][count - 1] == n:
                continue  # its own writes are no other's
            if lists and key in own and count != order[key].index(n):
                continue  # it appended to the version before its own
            if lists and [*state, *own.get(key, [])] == list(value or ()):
                counts.append(count)
            if not lists and key not in own and value == (state[-1] if state else None):
                counts.append(count)
        if not lists and key in own:
            if value != own[key][-1]:
                return []
            continue
        ways = [[*way, (n, at, key, count)] for way in ways for count in counts]
    return ways


def _dirty(
    n: int,
    all_of_them: Sequence[Transaction],
    committed: Sequence[Transaction],
    order: dict[Key, Sequence[int]],
    lists: bool,
) -> bool:
    """Return whether a transaction's reads may have seen what they saw if nothing was isolated: whatever was
    written by then, committed or not."""
    t = committed[n]
    own: dict[Key, list[Any]] = {}
    for f, key, value in t.micro_ops if t.kind == "ok" else ():
        if f != "r":
            own.setdefault(key, []).append(value)
            continue
        written = [v for u in all_of_them if u is not t for g, k, v in u.micro_ops if g != "r" and k == key]
        mine = own.get(key, [])
        if not lists:
            if value != mine[-1] if mine else value is not None and value not in written:
                return False
            continue
        if not set(value or ()) <= {*written, *mine}:
            return False
        whole = [
            v
            for writer in order.get(key, ())
            for g, k, v in committed[writer].micro_ops
            if g != "r" and k == key
        ]
        seen = [v for v in value or () if v in whole]
        if seen != whole[: len(seen)] or seen[len(seen) - len(mine) :] != mine:
            return False
    return True


def _closure(edges: set[tuple[int, int]]) -> set[tuple[int, int]]:
    leads = set(edges)
    while more := {(a, d) for a, b in leads for c, d in leads if b == c} - leads:
        leads |= more
    return leads


def _acyclic(edges: set[tuple[int, int]]) -> bool:
    return all(a != b for a, b in _closure(edges))


# The comparison.


def compare(seed: str, models: Sequence[str] = MODELS) -> Iterator[tuple[str, str, bool, list[Event], str]]:
    """Yield, for a random history and each model: the model, the verdict, whether the model allows the
    history, the history, and the verdict's summary."""
    random_ = random.Random(seed)
    kind: Kind = random_.choice(("list-append", "rw-register"))
    events = random_small(random_, lists=kind == "list-append")
    all_of_them = transactions_of(events)
    columns = to_columns(history(events), kind)
    for model in models:
        outcome = judge_columns(columns, model)
        verdict = conclude(
            kind, "", anomalies=outcome.found, unknown=outcome.unknown, vacuous=outcome.vacuous
        )
        yield (
            model,
            verdict.valid.value,
            allows(model, all_of_them, kind == "list-append"),
            events,
            verdict.summary,
        )


def wrong(verdict: str, allowed: bool) -> bool:
    """Return whether the verdict contradicts the oracle."""
    return verdict == "no" if allowed else verdict in ("yes", "vacuous")


def main() -> int:
    histories = int(sys.argv[1]) if len(sys.argv) > 1 else 1000
    seed = sys.argv[2] if len(sys.argv) > 2 else "0"
    many = int(sys.argv[3]) if len(sys.argv) > 3 else len(MODELS)
    random_ = random.Random(seed)
    counts: Counter[tuple[str, str, bool]] = Counter()
    unknown: Counter[str] = Counter()
    disagreements = 0
    for number in range(histories):
        for model, verdict, allowed, events, summary in compare(
            f"{seed}/{number}", random_.sample(MODELS, many)
        ):
            counts[model, verdict, allowed] += 1
            if verdict == "unknown":
                unknown[summary[:60]] += 1
            if wrong(verdict, allowed):
                disagreements += 1
                if disagreements <= 10:
                    print(f"{seed}/{number} {model}: {verdict}, allowed: {allowed}: {summary}")
                    for event in events:
                        print("   ", *event)
    for model in MODELS:
        mine = {
            f"{v}{'' if a else ' (not allowed)'}": n for (m, v, a), n in sorted(counts.items()) if m == model
        }
        print(f"{model}: {', '.join(f'{n} {what}' for what, n in mine.items())}")
    for summary, often in unknown.most_common(5):
        print(f"unknown {often} times: {summary} …")
    print(f"{histories} histories, {many} models each: {disagreements} disagreements")
    return disagreements > 0


if __name__ == "__main__":
    sys.exit(main())
