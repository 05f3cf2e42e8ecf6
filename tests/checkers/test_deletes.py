"""Deletes and removes, also with unknown outcomes, against an oracle that tries every order."""

from collections import Counter
from dataclasses import replace
from random import Random

from crosswind.checkers.classics.set_full import set_full
from crosswind.checkers.linearizability import linearizability
from crosswind.checkers.online.keys import Keys
from crosswind.checkers.runs.deletes import about_deletes
from crosswind.checkers.runs.refused_cas import NOT_REPLACED, with_refused_cas
from crosswind.reports.rules import rule_of
from tests.checkers.client_ops import NO, UNKNOWN, YES, add, did, happened, kinds, seen, with_final_reads

REMOVING = {"deletes": {"set": {"method": "remove"}}}
IMPOSSIBLE = object()


def has_order(left, state, step):
    """Try each operation first that no acknowledged one precedes. Those with unknown outcomes may be left out."""
    left = [it for it in left if it.type != "fail"]
    return all(it.type == "info" for it in left) or any(
        (after := step(state, it)) is not IMPOSSIBLE
        and has_order([other for other in left if other is not it], after, step)
        for it in left
        if not any(other.type == "ok" and other.end_ms < it.start_ms for other in left)
    )


def register(state, op):
    what = op.value[1]
    if op.f == "read":
        return state if op.result[1] == state else IMPOSSIBLE
    if op.f == "miss":
        return state if state != what[0] else IMPOSSIBLE
    return (what[1] if state == what[0] else IMPOSSIBLE) if op.f == "cas" else what


def element(is_there, op):
    return op.f == "add" if op.f != "read" else is_there if bool(op.result) == is_there else IMPOSSIBLE


def span(rng, first=0, last=20):
    start_ms = rng.uniform(first, last)
    return start_ms, start_ms + rng.uniform(0.1, 4)


def on_a_register(rng):
    def outcome():
        return rng.choice(["ok", "ok", "ok", "info", "fail"])

    return [
        did("write", ["r", 1], *span(rng), type=outcome()),
        did("cas", ["r", [rng.choice([None, 1]), 2]], *span(rng), type=outcome()),
        *(did("delete", ["r", None], *span(rng), type=outcome()) for _ in range(rng.randint(1, 2))),
        *(did("read", ["r", None], *span(rng), result=["r", rng.choice([None, None, 1, 2])]) for _ in "ab"),
    ]


def test_a_register_with_deletes_is_judged_as_by_all_orders_whole_and_on_the_way():
    rng = Random(1)
    verdicts = Counter()
    for _ in range(150):
        ops = on_a_register(rng)
        history = happened(*ops)
        expected = YES if has_order(ops, None, register) else NO
        calls = {call.invoke.index: call for call in history.calls()}
        keys = Keys(lambda pairs, calls=calls: [calls[index] for index, _ in pairs])
        keys.add(list(calls.values()), ())
        assert linearizability(history).valid is keys.conclude()[0].valid is expected, ops
        verdicts[expected] += 1
    assert min(verdicts[YES], verdicts[NO]) > 20


def test_a_false_for_nil_is_wrong_only_if_no_order_has_a_value_there():
    rng = Random(2)
    blamed = 0
    for _ in range(300):
        miss = did("miss", ["r", [None, 3]], *span(rng))
        ops = [it for it in on_a_register(rng) if it.f != "read"]
        ops += [did("read", ["r", None], *span(rng, last=30), result=["r", None]) for _ in "ab"]
        if has_order(ops, None, register):
            history = happened(*ops, replace(miss, f="cas", type="fail", error=NOT_REPLACED), system="kv.py")
            verdict = with_refused_cas(linearizability(history), history)
            if verdict.anomalies or verdict.warnings:
                assert not has_order([*ops, miss], None, register), (ops, miss)
                blamed += 1
    assert blamed > 10


def test_a_cas_must_find_a_deleted_key_empty():
    history = happened(
        did("write", ["r", 1], 0, 1),
        did("delete", ["r", None], 2, 3),
        did("cas", ["r", [None, 2]], 4, 5, type="fail", error=NOT_REPLACED),
        did("read", ["r", None], 6, 7, result=["r", None]),
        system="kv.py",
    )
    assert kinds(with_refused_cas(linearizability(history), history)) == ["refused-cas"]


def test_a_removed_element_is_judged_as_by_all_orders():
    """Where reads may be late, only the final read counts."""
    rng = Random(3)
    verdicts = Counter()
    for _ in range(300):
        ops = [add(1, 0, 1), did("remove", 1, *span(rng, 2), type=rng.choice(["ok", "info", "fail"]))]
        reads = [seen("read", rng.choice([[], [1]]), *span(rng, 1.5)) for _ in range(3)]
        final = seen("read", rng.choice([[], [1]]), 30)
        # Another element keeps the history from being vacuous.
        both = [replace(it, result=[*it.result, 2]) for it in (*reads, final)]
        history = with_final_reads(1, add(2, 0, 1), *ops, *both, **REMOVING)
        for linearizable, counted in ((True, [*reads, final]), (False, [final])):
            expected = YES if has_order([*ops, *counted], False, element) else NO
            assert set_full(history, linearizable=linearizable).valid is expected, (linearizable, ops, reads)
            verdicts[linearizable, expected] += 1
    assert len(verdicts) == 4


def test_an_element_that_comes_back_is_told_with_the_read_that_lacked_it():
    ops = add(1, 0), did("remove", 1, 2, 3), seen("read", [], 4), seen("read", [1], 6)
    verdict = set_full(happened(*ops, **REMOVING))
    assert verdict.anomalies[0].message == (
        "remove #2 of element 1 was acknowledged (#3) before read #6 (process 3) started,"
        " but this read shows it, although read #4 did not"
    )
    assert rule_of(verdict, verdict.anomalies[0]) == "A removed element stays removed"
    assert set_full(happened(*ops)).valid is UNKNOWN  # the removes of other tools may have come too early


def test_a_violation_without_faults_says_how_delete_was_understood():
    history = happened(
        did("write", ["r", 1], 0, 1),
        did("delete", ["r", None], 2, 3),
        did("read", ["r", None], 4, 5, result=["r", 1]),
        deletes={"register": {"method": "delete"}},
    )
    (warning,) = about_deletes(history, [linearizability(history)])
    assert "`delete = None`" in warning
    assert not list(about_deletes(history, []))
