"""The checker of ranges agrees with a search of all orders."""

from collections import Counter
from itertools import count, permutations
from random import Random
from unittest.mock import patch

import pytest

from crosswind.checkers.history import History, HistoryError, Op
from crosswind.checkers.judging import judge
from crosswind.checkers.transactions import phantom


def history_of(*transactions):
    """Build a history from (start, end, outcome, micro-operations)."""
    events = []
    for process, (start, end, outcome, micros) in enumerate(transactions):
        asked = [[f, where, None if f == "r" else new] for f, where, new in micros]
        events += [
            (start, process, "invoke", asked),
            (end, process, outcome, micros if outcome == "ok" else asked),
        ]
    return History([Op(at, *event[:3], "txn", event[3]) for at, event in enumerate(sorted(events))])


def applied(rows, micros, *, checks=True):
    """Return the rows after a transaction, or None if it cannot have run on these."""
    for f, where, value in micros:
        if f == "r":
            if checks and set(value) != {row for row in rows if where[0] <= row <= where[1]}:
                return None
        elif f == "insert":
            rows = rows | {where}
        elif checks and where not in rows:
            return None
        else:
            rows = (rows | {value}) - {where, None}
    return rows


def generated(rng, *, concurrent):
    """Return transactions that each ran on a recent state of the table, with a few wrong reads."""
    states = [set()]
    unused = rng.sample(range(20), 20)
    removed = set()
    transactions = []
    for number in range(rng.randint(2, 5)):
        rows = rng.choice(states[-3:])
        micros = []
        outcome = rng.choice(["ok"] * 6 + ["fail", "info"])
        for _ in range(rng.randint(1, 3)):
            if rng.random() < 0.5:
                low, high = rng.choice([(0, 9), (10, 19), (0, 19), (0, 19)])
                seen = rng.choice(states) if rng.random() < 0.1 else rows
                micros.append(["r", [low, high], [row for row in seen if low <= row <= high]])
            elif rows - removed and outcome != "info" and rng.random() < 0.7:
                removed.add(row := rng.choice(sorted(rows - removed)))
                micros.append(rng.choice([["delete", row, None], ["move", row, unused.pop()]]))
            else:
                micros.append(["insert", unused.pop(), None])
            rows = applied(rows, micros[-1:], checks=False)
        if outcome == "ok" or rng.random() < 0.5:
            states.append(applied(states[-1], micros, checks=False))
        transactions.append(
            (10 * number, 10 * number + (99 if concurrent else rng.choice([5, 15, 35])), outcome, micros)
        )
    return transactions


def has_order(transactions, *, snapshots):
    """Try all orders of commits. With `snapshots`, a transaction may have run on any earlier state."""
    possible = [transaction for transaction in transactions if transaction[2] != "fail"]
    for order in (order for size in range(len(possible) + 1) for order in permutations(possible, size)):
        if any(it[2] == "ok" and it not in order for it in possible):
            continue
        states = [set()]
        for at, (start, _, outcome, micros) in zip(count(1), order):
            results = [
                applied(it, micros, checks=outcome == "ok") for it in (states if snapshots else states[-1:])
            ]
            if all(it is None for it in results) or any(it[2] == "ok" and it[1] < start for it in order[at:]):
                break
            states.append(applied(states[-1], micros, checks=False))
        else:
            return True
    return False


@pytest.mark.parametrize("histories", [150, pytest.param(5000, marks=pytest.mark.long)])
@pytest.mark.parametrize("model", ["serializable", "strict-serializable", "snapshot-isolation"])
def test_the_verdict_is_that_of_a_search_of_all_orders(model, histories):
    verdicts = Counter()
    for seed in range(histories):
        transactions = generated(Random(seed), concurrent=model != "strict-serializable")
        verdict = judge(history_of(*transactions), "phantom", consistency=model)
        expected = ("yes", "vacuous") if has_order(transactions, snapshots="snapshot" in model) else ("no",)
        assert verdict.valid in expected, (transactions, verdict.summary)
        verdicts[verdict.valid] += 1
    assert min(verdicts["yes"], verdicts["no"]) > histories / 30


SKEW = [(0, 9, "ok", [["r", [0, 9], []], ["insert", row, None]]) for row in (3, 4)]
CHANGED = [(0, 9, "ok", [["r", [0, 9], []], ["r", [0, 9], [3]]]), (1, 2, "ok", [["insert", 3, None]])]
GONE = [
    CHANGED[1],
    (3, 9, "ok", [["r", [0, 9], [3]], ["r", [0, 9], []]]),
    (4, 5, "ok", [["delete", 3, None]]),
]


@pytest.mark.parametrize(
    ("transactions", "model", "kinds"),
    [
        (SKEW, "serializable", ["G2"]),
        (SKEW, "snapshot-isolation,repeatable-read", []),
        (CHANGED, "snapshot-isolation", ["phantom-read"]),
        (CHANGED, "read-uncommitted,read-committed,repeatable-read,monotonic-atomic-view", []),
        (GONE, "repeatable-read", ["non-repeatable-read"]),
        (GONE, "read-committed", []),
        ([CHANGED[0], (1, 2, "fail", [["insert", 3, None]])], "read-committed", ["G1a"]),
        ([CHANGED[1], (3, 4, "ok", [["r", [0, 9], [3, 3]]])], "serializable", ["duplicate-elements"]),
        ([CHANGED[1], (3, 4, "ok", [["r", [4, 9], [3]]])], "serializable", ["garbage-read"]),
    ],
)
def test_each_model_forbids_only_its_anomalies(transactions, model, kinds):
    verdict = judge(history_of(*transactions), "phantom", consistency=model)
    assert (verdict.valid, [anomaly.kind for anomaly in verdict.anomalies]) == (
        "no" if kinds else "yes",
        kinds,
    )


def test_a_phantom_names_the_row_that_each_transaction_missed():
    assert {step.why for step in judge(history_of(*SKEW), "phantom").anomalies[0].cycle} == {
        "#0 read 0..9 and missed that #1 inserted row 4",
        "#1 read 0..9 and missed that #0 inserted row 3",
    }


def test_a_missed_write_of_its_own_is_told_in_rows():
    verdict = judge(history_of(CHANGED[1], (3, 4, "ok", [["move", 3, 4], ["r", [4, 9], []]])), "phantom")
    assert (
        verdict.anomalies[0].message
        == "#2 missed that #2 moved row 3 to 4, although it had written that before"
    )


def test_stale_reads_need_no_search():
    moves = [(10 * row, 10 * row + 1, "ok", [["move", row, row + 1]]) for row in range(3, 9)]
    reads = [(100, 101, "ok", [["r", [0, 9], rows]]) for rows in ([], [3], [5])]
    with patch.object(phantom, "judge_columns", wraps=phantom.judge_columns) as tries:
        assert (
            judge(history_of(CHANGED[1], *moves, *reads), "phantom", consistency="serializable").valid
            == "yes"
        )
    assert tries.call_count == 1


def test_reads_of_ranges_without_writes_are_vacuous():
    assert judge(history_of(CHANGED[1], (3, 4, "ok", [["r", [4, 9], []]])), "phantom").valid == "vacuous"


@pytest.mark.parametrize("micros", [[["r", "x", None]], [["move", 1, None]], [["insert", 1, None]] * 2])
def test_another_kind_of_history_is_refused(micros):
    with pytest.raises(HistoryError, match="op 0: "):
        judge(history_of((0, 1, "ok", micros)), "phantom")
