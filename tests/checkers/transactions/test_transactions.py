"""Transactions judged under every consistency model: against an oracle, anomaly by anomaly, and at scale."""

from __future__ import annotations

import random
import re
from collections import Counter
from pathlib import Path
from typing import Any, Literal

import pytest

from crosswind.checkers.history import History, HistoryError, Op
from crosswind.checkers.linear.operations import Limits
from crosswind.checkers.transactions import ANOMALIES, MODELS, anomaly_table, transactions
from crosswind.checkers.transactions.consistency import forbids, ruled_out
from crosswind.checkers.transactions.micro_ops import to_columns
from crosswind.checkers.verdict import Validity, Verdict
from tests.checkers.transactions.transaction_histories import (
    Event,
    at_once,
    completed,
    history,
    invoked,
    one_after_another,
    serial_events,
)
from tests.checkers.transactions.transaction_oracle import compare, wrong

YES = Validity.YES
NO = Validity.NO
UNKNOWN = Validity.UNKNOWN
VACUOUS = Validity.VACUOUS


def kinds(verdict: Verdict) -> set[str]:
    return {anomaly.kind for anomaly in verdict.anomalies}


def lists(history_: History, consistency: str = "strict-serializable") -> Verdict:
    return transactions(history_, "list-append", consistency)


def registers(history_: History, consistency: str = "strict-serializable", **options: Any) -> Verdict:
    return transactions(history_, "rw-register", consistency, **options)


@pytest.mark.slow
def test_every_verdict_agrees_with_the_oracle() -> None:
    """`python -m tests.checkers.transactions.transaction_oracle 100000` compares more histories."""
    unknown = 0
    decided: Counter[tuple[str, bool]] = Counter()
    random_ = random.Random("models")
    for number in range(2000):
        for model, verdict, allowed, events, summary in compare(f"test/{number}", random_.sample(MODELS, 2)):
            assert not wrong(verdict, allowed), (model, verdict, summary, events)
            # What a list may look like where writes can be lost is not defined.
            unknown += verdict == "unknown" and "read-uncommitted" not in model
            decided[model, allowed] += 1
    assert unknown == 0
    assert min(decided[model, allowed] for model in MODELS for allowed in (True, False)) >= 10


# Of each anomaly a history that has it, and one as near to it as possible that every model allows.
ANOMALOUS: list[tuple[str, History, History]] = [
    ("garbage-read", at_once("ax1", "rx12"), at_once("ax1", "ax2", "rx12")),
    ("duplicate-elements", at_once("ax1", "ax2", "rx121"), at_once("ax1", "ax2", "rx12")),
    ("internal", at_once("ax1rx", "rx1"), at_once("ax1rx1", "rx1")),
    ("future-read", at_once("rx1ax1", "ry"), at_once("rxax1", "rx")),
    ("G0", at_once("ax1ay1", "ax2ay2", "rx12", "ry21"), at_once("ax1ay1", "ax2ay2", "rx12", "ry12")),
    ("G1a", at_once("ax1!", "rx1"), at_once("ax1?", "rx1")),
    ("G1b", at_once("ax1ax2", "rx1", "rx12"), at_once("ax1ax2", "rx12", "rx")),
    ("G1c", at_once("ax1ry1", "ay1rx1"), at_once("ax1ry", "ay1rx1")),
    (
        "incompatible-order",
        at_once("ax1", "ax2", "ax3", "rx13", "rx123"),
        at_once("ax1", "ax2", "ax3", "rx12", "rx123"),
    ),
    ("lost-update", at_once("ax0", "rx0ax1", "rx0ax2", "rx012"), at_once("ax0", "rx0ax1", "rx01ax2")),
    ("vanished-transaction", at_once("ax1ay1", "rx1ry"), at_once("ax1ay1", "rx1ry1")),
    ("fractured-read", at_once("ax1ay1", "rxry1"), at_once("ax1ay1", "rxry")),
    ("non-repeatable-read", at_once("ax1", "rxrx1"), at_once("ax1", "rx1rx1")),
    ("causality-violation", at_once("ax1", "rx1ay1", "rxry1"), at_once("ax1", "rx1ay1", "rx1ry1")),
    (
        "G-single-item",
        at_once("ax1az1", "ax2ay1", "rzry1", "rx12"),
        at_once("ax1az1", "ax2ay1", "rz1ry1", "rx12"),
    ),
    ("G-nonadjacent-item", at_once("ax1", "ay1", "rx1ry", "rxry1"), at_once("ax1", "ay1", "rx1ry", "rx1ry1")),
    ("G2-item", at_once("ax1ry", "ay1rx"), at_once("ax1ry", "ay1rx1")),
    ("G0-realtime", one_after_another("ax1", "ax2", "rx21"), at_once("ax1", "ax2", "rx21")),
    ("G1c-realtime", one_after_another("ry1", "ax1", "ay1"), at_once("ry1", "ax1", "ay1")),
    ("G-single-item-realtime", one_after_another("ax1", "rx"), one_after_another("ax1", "rx1")),
]


@pytest.mark.parametrize(("kind", "bad", "good"), ANOMALOUS, ids=[case[0] for case in ANOMALOUS])
@pytest.mark.slow
def test_an_anomaly_breaks_just_the_models_that_the_table_says(
    kind: str, bad: History, good: History
) -> None:
    for model in MODELS:
        verdict = lists(bad, model)
        assert (verdict.valid is NO) is forbids(model, kind), (model, verdict.summary)
        assert lists(good, model).valid is YES
    assert kind in kinds(lists(bad, ruled_out([kind])[0]))


PAGE = Path(__file__).parents[3] / "docs/reference/judging.md"


def test_the_page_shows_the_table_of_anomalies() -> None:
    rows = [f"| `{name}` | {meaning} | {models} |" for name, meaning, models in anomaly_table()]
    rows = [row for row in rows if " closes |" not in row]  # the page explains these suffixes once
    table = "\n".join(
        ["| anomaly | what it is | the weakest models that it rules out |", "|---|---|---|", *rows]
    )
    shown = PAGE.read_text("utf-8").split("<!-- anomalies -->\n")[1].split("\n<!-- end of anomalies -->")[0]
    assert shown == table, f"replace the table in {PAGE.name} with:\n{table}"
    assert [name for name, _, _ in anomaly_table()] == list(ANOMALIES)


# Registers, whose versions no read puts in order.


@pytest.mark.parametrize(
    ("bad", "good"),
    [
        (["wx1", "wx2", "rx1"], ["wx1", "wx2", "rx2"]),
        (["wx1wy1", "wx2wy2", "rx1ry2"], ["wx1wy1", "wx2wy2", "rx2ry2"]),
        (["wx1", "rx1", "rx"], ["wx1", "rx1", "rx1"]),
        (["wx1", "rx1wx2", "rx1wx3"], ["wx1", "rx1wx2", "rx2wx3"]),
        (["wx1?", "rx1", "rx"], ["wx1?", "rx", "rx1"]),
    ],
)
def test_registers_one_after_another(bad: list[str], good: list[str]) -> None:
    assert registers(one_after_another(*bad, write="w")).valid is NO
    assert registers(one_after_another(*good, write="w")).valid is YES


def test_a_value_that_no_transaction_wrote_can_be_the_initial_one() -> None:
    found = at_once("rx0", "rx0wx1", "rx1", write="w")
    assert kinds(registers(found)) == {"garbage-read"}
    assert registers(found, initial=0).valid is YES
    assert registers(at_once("rx0", "rx", write="w"), initial=0).valid is NO


def test_values_that_repeat() -> None:
    """Who wrote what was read is tried out. Of lists, only a yes is certain then."""
    assert registers(one_after_another("wx1", "wx2", "wx1", "rx1", write="w")).valid is YES
    assert registers(one_after_another("wx1", "wx1", "wx2", "rx1", write="w")).valid is NO
    assert registers(one_after_another("wx1", "wx_", "rx", write="w")).valid is YES
    many = [*["wx1", "rx1"] * 20, "wx1rx7"]
    assert kinds(registers(one_after_another(*many, write="w"))) == {"internal"}
    assert lists(at_once("ax1", "ax1!", "rx1")).valid is YES
    assert lists(at_once("ax1", "ax1", "rx1")).valid is YES
    assert lists(one_after_another("ax1", "ax1", "rx11")).valid is YES
    verdict = lists(one_after_another("ax1", "ax1", "rx1"))
    assert verdict.valid is UNKNOWN
    assert verdict.summary.startswith("1 was appended to a list more than once")


def test_a_value_that_several_wrote_may_come_from_any_of_them() -> None:
    failed_too = one_after_another("wx1wx2!", "rx1wx1", write="w")
    assert registers(failed_too, "read-uncommitted").valid is YES
    assert kinds(registers(failed_too, "read-committed")) == {"G1a"}


def test_a_read_of_a_later_write_is_a_cycle() -> None:
    """And not a read of a write that failed."""
    assert kinds(registers(one_after_another("rx1", "wx1", write="w"))) == {"G1c-realtime"}


def test_a_long_search_ends_in_unknown() -> None:
    """Without real time, each of these writes may come before any other."""
    events = [event for n in range(60) for event in at_once(f"wx{n}wy{n}", f"rx{n}ry{n}", write="w").ops]
    columns = History(
        [Op(at, at, at, "ok", "txn", op.value) for at, op in enumerate(events) if op.type == "ok"]
    )
    assert registers(columns, "serializable").valid is YES
    assert registers(columns, "serializable", limits=Limits.of(-1)).valid is UNKNOWN


# What a verdict says.


def test_every_step_of_a_cycle_is_explained() -> None:
    verdict = registers(one_after_another("wa1", "wa2", "ra1", write="w"))
    assert verdict.anomalies[0].ops == (4, 2)
    assert verdict.summary == (
        "G-single-item-realtime: T1 (#4) comes before T2 (#2): T1 read a = 1, before T2"
        " wrote a = 2 (no other order is possible: #0 returned (#1) before #2 was invoked); but T2"
        " comes before T1: T2 returned (#3) before T1 was invoked. No order has both"
    )


def test_a_yes_carries_its_order() -> None:
    def certificate(model: str, *texts: str) -> Any:
        verdict = lists(one_after_another(*texts), model)
        assert verdict.valid is YES, verdict.summary
        return verdict.evidence["certificate"]

    assert certificate("strict-serializable", "ax1", "ax2?", "ax3?", "rx13", "ry") == {
        "verified": True,
        "serial_order": [0, 4, 6, 8],
    }
    skew = certificate("snapshot-isolation", "ax1ry", "ay1rx")["starts_and_commits"]
    assert {tuple(event) for event in skew[:2]} == {("start", 0), ("start", 2)}
    assert certificate("read-committed", "ax1", "ax2", "rx12")["version_order"] == [["x", [1, 2]]]


def test_vacuous() -> None:
    assert lists(at_once("ax1", "ax2")).valid is VACUOUS
    assert lists(at_once("rx", "ry")).valid is VACUOUS
    assert lists(history([])).valid is VACUOUS
    assert registers(at_once("wx1", "wx2", write="w")).valid is VACUOUS


def test_limits() -> None:
    good = one_after_another("ax1ay1", "rx1")
    assert transactions(good, limits=Limits.of(-1.0)).valid is UNKNOWN
    little = transactions(good, limits=Limits(memory_bytes=100)).summary
    (needed,) = re.findall(r"^2 transactions need up to ([\d,]+) bytes; the limit is 100$", little)
    enough = Limits(memory_bytes=int(needed.replace(",", "")))
    assert transactions(good, limits=enough).valid is YES


def test_the_evidence_names_the_models_that_are_ruled_out() -> None:
    verdict = lists(at_once("ax1", "ay1", "rx1ry", "rxry1"), "serializable")
    assert verdict.evidence["consistency"] == "serializable"
    assert verdict.evidence["not"] == ["snapshot-isolation", "repeatable-read"]


# Large histories.


@pytest.mark.parametrize("size", [600, 5000])
@pytest.mark.slow
def test_a_serial_store_passes_and_a_planted_fault_does_not(size: int) -> None:
    random_ = random.Random(f"large/{size}")
    events = serial_events(size, 8, random_)
    for model in ("strict-serializable", "read-committed"):
        verdict = lists(history(events), model)
        assert verdict.valid is YES, verdict.summary
        assert verdict.evidence["certificate"]["verified"]
    reads = [
        (at, number)
        for at, (_, kind, value) in enumerate(events)
        for number, (f, _, seen) in enumerate(value)
        if kind == "ok" and f == "r" and len(seen) > 8
    ]
    at, number = random_.choice(reads)
    value = [list(micro_op) for micro_op in events[at][2]]
    key = value[number][1]
    seen = value[number][2]
    faults = (seen[:-6], [*seen[:-2], seen[-1], seen[-2]], [*seen, seen[0]], [*seen[:-1], -1])
    for fault in faults if size < 1000 else faults[:1]:
        value[number] = ["r", key, fault]
        broken = lists(history([*events[:at], (events[at][0], "ok", value), *events[at + 1 :]]))
        assert broken.valid is NO


def test_registers_of_a_serial_store() -> None:
    events = [
        (process, kind, [["w" if f == "append" else f, key, _last(value)] for f, key, value in micro_ops])
        for process, kind, micro_ops in serial_events(600, 8, random.Random("registers"))
    ]
    for model in ("strict-serializable", "snapshot-isolation", "serializable"):
        verdict = registers(history(events), model)
        assert verdict.valid is YES, verdict.summary


def test_registers_of_a_serial_store_whose_values_repeat() -> None:
    """There are too many ways to tell who wrote what was read, but the store's own order is soon found."""
    events = [
        (
            process,
            kind,
            [["w" if f == "append" else f, key, _few(_last(value))] for f, key, value in micro_ops],
        )
        for process, kind, micro_ops in serial_events(200, 8, random.Random("repeated"))
    ]
    for model in ("strict-serializable", "snapshot-isolation", "serializable"):
        assert registers(history(events), model).valid is YES


def _few(value: Any) -> Any:
    return value if value is None else value % 10


def _last(value: Any) -> Any:
    return (value[-1] if value else None) if isinstance(value, list) else value


def test_the_shortest_cycle_is_shown() -> None:
    # The last transaction misses the first one's write, and everything between is on a cycle with both.
    events = serial_events(600, 4, random.Random("cycle"))
    first: list[list[Any]] = [["append", "marker", 1]]
    last: list[list[Any]] = [["r", "marker", None]]
    seen: list[list[Any]] = [["r", "marker", [1]]]
    events = [(50, "invoke", first), (50, "ok", first), *events, (51, "invoke", last), (51, "ok", last)]
    events += [(52, "invoke", invoked(seen)), (52, "ok", seen)]
    verdict = lists(history(events))
    assert [(one.kind, one.ops) for one in verdict.anomalies] == [
        ("G-single-item-realtime", (len(events) - 4, 0))
    ]


def test_a_long_cycle_is_shown_in_part() -> None:
    size = 2000
    events: list[Event] = [(0, "ok", [["append", "x", n]]) for n in range(1, size - 1)]
    events += [
        (0, "ok", [["append", "x", size - 1], ["append", "y", 1]]),
        (0, "ok", [["r", "x", list(range(size))]]),
    ]
    # Where the chain's first saw what its last wrote, there is one cycle through all of it.
    verdict = lists(history([*events, (0, "ok", [["append", "x", 0], ["r", "y", [1]]])]), "serializable")
    assert [(one.kind, len(one.ops)) for one in verdict.anomalies] == [("G1c", size)]
    assert len(verdict.anomalies[0].message) < 10_000
    free = lists(history([*events, (0, "ok", [["append", "x", 0], ["r", "y", None]])]), "serializable")
    assert free.valid is YES


# What is no history of transactions.


@pytest.mark.parametrize(
    ("asked", "answered", "kind", "complaint"),
    [
        (None, 3, "list-append", "op 1: value 3; expected a list of micro-operations such as"),
        (None, [3], "list-append", 'op 1: micro-operation 3; expected ["append", key, value] or'),
        (
            None,
            [["w", "x", 1]],
            "list-append",
            'op 1: micro-operation "w"; list-append supports only "r" and "append"',
        ),
        (None, [["append", "x", 1]], "rw-register", 'op 1: micro-operation "append"; rw-register supports'),
        (None, [["r", "x", 1]], "list-append", "op 1: read 1; expected the list's elements, or nil"),
        (None, [["r"]], "list-append", 'op 1: micro-operation ["r"]; expected'),
        (
            [["r", "x", None], ["w", "x", 1]],
            [["r", "x", None]],
            "rw-register",
            "op 1: the answer has 1 micro-operations; expected 2, as op 0 asked for",
        ),
        (
            [["w", "x", 1]],
            [["w", "x", 2]],
            "rw-register",
            'op 1: micro-operation 1 is ["w", "x", 2]; expected ["w", "x", 1], as op 0 asked for',
        ),
        (
            [["r", "x", None]],
            [["r", "y", 2]],
            "rw-register",
            'op 1: micro-operation 1 is ["r", "y", 2]; expected',
        ),
        (
            [["r", 1, None]],
            [["r", True, 2]],
            "rw-register",
            'op 1: micro-operation 1 is ["r", true, 2]; expected',
        ),
    ],
)
def test_bad_transactions(
    asked: Any, answered: Any, kind: Literal["list-append", "rw-register"], complaint: str
) -> None:
    ops = [Op(0, 0, 0, "invoke", "txn", asked), Op(1, 1, 0, "ok", "txn", answered)]
    with pytest.raises(HistoryError) as error:
        transactions(History(ops), kind)
    assert str(error.value).startswith(complaint)


def test_bad_histories() -> None:
    begun: Event = (0, "invoke", [])
    with pytest.raises(
        HistoryError, match="op 1: process 0 invoked a transaction while its op 0 was still open"
    ):
        lists(history([begun, begun]))
    with pytest.raises(HistoryError, match="op 1: process 1 completed a transaction that it had not invoked"):
        lists(history([begun, (1, "ok", [])]))
    with pytest.raises(
        HistoryError, match="'sets' is not a kind of transaction; expected one of list-append"
    ):
        transactions(history([]), "sets")  # type: ignore[arg-type]
    with pytest.raises(HistoryError, match="no consistency model 'eventual'; expected one of"):
        lists(history([]), "eventual")
    deep: Any = 1
    for _ in range(100_000):
        deep = [deep]
    with pytest.raises(HistoryError, match="nested too deeply"):
        lists(history([(0, "ok", [["append", deep, 1]])]))


def test_values_of_other_types_are_other_values() -> None:
    events: list[Event] = [(0, "ok", [["append", "x", 1]]), (1, "ok", [["append", "x", True]])]
    assert lists(history([*events, (2, "ok", [["r", "x", [1, True]]])])).valid is YES
    assert kinds(lists(history([*events, (2, "ok", [["r", "x", [1.0]]])]))) == {"garbage-read"}
    assert to_columns(completed("rx12", "rx123"), "list-append").elements.tolist() == [0, 1, 0, 1, 2]
