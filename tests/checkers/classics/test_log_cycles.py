"""Transactions on logs that polled what was not committed."""

import random
from collections import Counter
from itertools import permutations

import pytest

from crosswind.checkers.history import History, Op
from crosswind.checkers.judging import judge
from crosswind.reports.rules import rule_of
from crosswind.reports.words import describe_call


def transactions(polls, times=None, ends=None):
    """Transaction t sends one record to log t, and polls those of polls[t]. By default all overlap and succeed."""
    events = []
    for t, seen in enumerate(polls):
        began, ended = times[t] if times else (t, len(polls) + t)
        kind = (ends or {}).get(t, "ok")
        asked = [["send", t, "v"], ["poll"]]
        answered = [["send", t, [0, "v"]], ["poll", {key: [[0, "v"]] for key in seen}]]
        events += [(began, t, "invoke", asked), (ended, t, kind, answered if seen or kind == "ok" else asked)]
    return History(
        [Op(at, at, t, kind, "txn", value) for at, (_, t, kind, value) in enumerate(sorted(events))]
    )


def kinds(history):
    return {anomaly.kind for anomaly in judge(history, "log").anomalies}


@pytest.mark.parametrize("length", [2, 3, 40, pytest.param(1500, marks=pytest.mark.slow)])
def test_a_cycle_of_any_length_is_found(length):
    chain = [[t - 1] for t in range(1, length)]
    (anomaly,) = judge(transactions([[length - 1], *chain]), "log").anomalies
    assert (anomaly.kind, len(anomaly.ops), len(anomaly.cycle)) == ("G1c", length, length)
    assert len(anomaly.message) < 2000
    assert judge(transactions([[], *chain]), "log").valid == "yes"


def test_a_crashed_transaction_counts_only_with_what_is_known_of_it():
    assert kinds(transactions([[1], [0]], ends={0: "info"})) == {"G1c"}
    assert kinds(transactions([[], [0]], ends={0: "info"})) == set()
    assert kinds(transactions([[1], [0]], ends={0: "info", 1: "info"})) == set()
    assert kinds(transactions([[1], []], ends={0: "fail"})) == set()
    assert kinds(transactions([[1], [0]], ends={0: "fail"})) == {"unexpected"}


def test_a_report_names_the_rule_and_the_transactions():
    history = transactions([[1], [0]])
    verdict = judge(history, "log")
    assert rule_of(verdict, verdict.anomalies[0]) == "A poll returns only committed records"
    assert describe_call(next(history.calls())).startswith("txn [[send, 0, v], [poll]]")


def test_sends_of_open_transactions_may_interleave():
    def sends(*records):
        return [["send", key, record] for key, record in zip("ab", records, strict=True)]

    polled = ["poll", {"a": [[0, 1], [1, 2]], "b": [[0, 2], [1, 1]]}]
    events = [
        (0, "invoke", sends(1, 1)),
        (1, "invoke", sends(2, 2)),
        (0, "ok", sends([0, 1], [1, 1])),
        (1, "ok", sends([1, 2], [0, 2])),
        (2, "invoke", [["poll"]]),
        (2, "ok", [polled]),
    ]
    history = History(
        [Op(at, at, process, kind, "txn", value) for at, (process, kind, value) in enumerate(events)]
    )
    assert judge(history, "log").valid == "yes"


def test_the_verdict_is_no_exactly_if_no_order_of_commits_explains_the_polls():
    rng = random.Random("log")
    found = Counter()
    for _ in range(300):
        all_of_them = range(rng.randint(2, 5))
        moments = rng.sample(range(100), 2 * len(all_of_them))
        times = [sorted(moments[2 * t : 2 * t + 2]) for t in all_of_them]
        polls = [
            [u for u in all_of_them if times[u][0] < times[t][1] and rng.random() < (0.02 if u == t else 0.3)]
            for t in all_of_them
        ]
        before = [
            (u, t) for t in all_of_them for u in all_of_them if u in polls[t] or times[u][1] < times[t][0]
        ]
        possible = any(all(at[u] < at[t] for u, t in before) for at in permutations(all_of_them))
        anomalies = kinds(transactions(polls, times))
        assert bool(anomalies) != possible, (polls, times)
        found.update(anomalies or ["none"])
    assert found.keys() == {"none", "G1c", "G1c-realtime", "precommitted-read"}


def test_a_send_without_a_real_offset_is_judged_although_its_log_was_never_polled():
    """Kafka acknowledges a send at offset -1 if the producer has acks=0."""
    sent = [
        Op(0, 0, 0, "invoke", "txn", [["send", 7, "v"]]),
        Op(1, 1, 0, "ok", "txn", [["send", 7, [-1, "v"]]]),
    ]
    assert kinds(History(sent)) == set()
