"""If reads may be stale, lost writes and values that nobody wrote still fail."""

from itertools import permutations
from random import Random

import pytest

from crosswind.checkers.history import History
from crosswind.checkers.linearizability import linearizability
from crosswind.checkers.runs.stale_reads import rejects_final_reads, with_stale_reads
from tests.checkers.build import MS, Did, append, cas, ops, read, write

FINAL_MS = 100
REGISTER = (write(1, "k", 1, 0, 1), write(1, "k", 2, 2, 3))
LIST = (append(1, "k", 1, 0, 1), append(1, "k", 2, 2, 3))
COUNTER = (Did(1, "add", 1, 0, 1), Did(1, "add", 2, 2, 3))


def history(*did):
    """Return a history in which the reads from FINAL_MS on are the final reads."""
    operations = ops(*did)
    final = [op.index for op in operations if op.type == "invoke" and op.time_ns >= FINAL_MS * MS]
    return History(operations, facts={"stale_reads": True, "final_reads": {"ops": final}})


def final(result, process=9):
    return read(process, "k", result, FINAL_MS, FINAL_MS + 1)


def total(result, start_ms):
    return Did(2, "read", None, start_ms, start_ms + 1, result=result)


@pytest.mark.parametrize(
    "did",
    [
        (*REGISTER, read(1, "k", 2, 4, 5), read(1, "k", 1, 6, 7), read(1, "k", None, 8, 9), final(2)),
        (*LIST, read(1, "k", [1, 2], 4, 5), read(1, "k", [1], 6, 7), read(1, "k", [], 8, 9), final([1, 2])),
    ],
)
def test_a_stale_read_passes_only_where_it_is_allowed(did):
    verdict = with_stale_reads("linearizability", history(*did))
    assert (verdict.checker, verdict.valid) == ("linearizable-writes", "yes")
    assert linearizability(history(*did)).valid == "no"


@pytest.mark.parametrize(
    ("did", "kind"),
    [
        ((*REGISTER, final(1)), "lost-write"),
        ((*REGISTER, final(None)), "lost-write"),
        ((*REGISTER, final(2), final(1, process=8)), "lost-write"),
        ((*REGISTER, Did(1, "delete", ["k", None], 4, 5), final(2)), "lost-write"),
        ((*LIST, final([1])), "lost-write"),
        ((*REGISTER, read(2, "k", 7, 4, 5), final(2)), "never-written"),
        ((*REGISTER, final(7)), "never-written"),
        ((*REGISTER, write(1, "k", 7, 4, 5, type="fail"), read(2, "k", 7, 6, 7), final(2)), "never-written"),
        ((*REGISTER, read(2, "k", 2, 0, 1), final(2)), "read-before-write"),
        ((*REGISTER, cas(1, "k", (1, 3), 4, 5), final(3)), "impossible-cas"),
        ((*LIST, read(2, "k", [1, 7], 4, 5), final([1, 2])), "never-appended"),
    ],
)
def test_what_no_delay_explains_still_fails(did, kind):
    verdict = with_stale_reads("linearizability", history(*did))
    assert [anomaly.kind for anomaly in verdict.anomalies] == [kind]


@pytest.mark.parametrize(
    ("early", "last", "kinds"), [(0, 3, []), (0, 1, ["lost-write"]), (4, 3, ["above-bounds"])]
)
def test_a_counter_may_lag_until_its_final_read(early, last, kinds):
    verdict = with_stale_reads("counter-bounds", history(*COUNTER, total(early, 4), total(last, FINAL_MS)))
    assert [anomaly.kind for anomaly in verdict.anomalies] == kinds


def test_an_anomaly_has_the_real_time_and_process_of_its_read():
    (anomaly,) = with_stale_reads("linearizability", history(*REGISTER, read(5, "k", 7, 40, 41))).anomalies
    assert anomaly.time_ns == 40 * MS
    assert "process 5" in anomaly.message


@pytest.mark.parametrize("did", [(), (*REGISTER, read(2, "k", 1, 4, 5))])
def test_without_final_reads_nothing_was_tested(did):
    assert with_stale_reads("linearizability", history(*did)).valid == "vacuous"


@pytest.mark.parametrize(("last", "is_rejected"), [(1, True), (2, False)])
def test_only_a_violation_of_the_final_reads_is_worth_another_round(last, is_rejected):
    invented = read(2, "other", 7, 4, 5)
    assert rejects_final_reads("linearizability", history(*REGISTER, invented, final(last))) == is_rejected


def is_explained(writes, reads, last):
    """Try each order of the writes. Each takes effect as early as that order allows."""
    for order in permutations(writes):
        effect_ms = {None: -1}
        for one in order:
            effect_ms[one.value[1]] = max(one.start_ms, *effect_ms.values())
        fits_time = all(effect_ms[one.value[1]] <= one.end_ms for one in order)
        fits_reads = all(effect_ms[one.result[1]] <= one.end_ms for one in reads)
        if fits_time and fits_reads and order[-1].value[1] == last:
            return True
    return False


def test_the_verdict_agrees_with_trying_all_orders():
    rng = Random(1)
    verdicts = set()
    for _ in range(300):
        spans = [sorted(rng.sample(range(30), 2)) for _ in range(6)]
        writes = [write(value, "k", value, *spans[value]) for value in range(3)]
        reads = [read(process, "k", rng.choice([None, 0, 1, 2]), *spans[process]) for process in range(3, 6)]
        last = rng.randrange(3)
        verdict = with_stale_reads("linearizability", history(*writes, *reads, final(last)))
        assert (verdict.valid == "yes") == is_explained(writes, reads, last)
        verdicts.add(verdict.valid)
    assert verdicts == {"yes", "no"}
