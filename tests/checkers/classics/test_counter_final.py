"""The judge of counters that converge, against all sums of what may have happened."""

from itertools import product
from random import Random

import pytest

from crosswind.checkers.judging import judge
from tests.checkers.client_ops import (
    NO,
    UNKNOWN,
    VACUOUS,
    YES,
    add,
    crashed,
    happened,
    refused,
    seen,
    with_final_reads,
)


def test_a_final_read_is_the_acknowledged_sum_plus_some_crashed_additions():
    rng = Random(1)
    for _ in range(300):
        scale = rng.choice([0, 10**12])
        amounts = [rng.choice([-3, 0, 2, 2, 2, 7 + scale]) for _ in range(rng.randrange(8))]
        sums = {5 + sum(some) for some in product(*((0, amount) for amount in amounts))}
        value = rng.choice(sorted(sums)) + rng.choice([0, 0, -1, 1, 2])
        adds = [add(5, 1), refused("add", 1, 1), *(crashed("add", amount, 2) for amount in amounts)]
        history = with_final_reads(2, *adds, seen("read", 99, 3), seen("read", value, 4), seen("read", 5, 5))
        verdict = judge(history, "counter-final")
        assert verdict.valid is (YES if value in sums else NO), (amounts, value)
        assert any("disagree" in warning for warning in verdict.warnings) == (value in sums - {5})


def test_without_marks_the_reads_after_all_additions_are_final():
    begun = (add(1, 1), seen("read", 0, 2), add(2, 3))
    assert judge(happened(*begun), "counter-final").valid is VACUOUS
    assert judge(happened(*begun, seen("read", 3, 4)), "counter-final").valid is YES
    behind = judge(happened(*begun, seen("read", 2, 4, node="n1"), seen("read", 3, 5)), "counter-final")
    assert "at n1) returned 2, but the additions acknowledged before it started sum to 3" in behind.summary


@pytest.mark.slow
def test_a_sum_that_is_too_hard_to_find_is_unknown():
    rng = Random(1)
    adds = [crashed("add", rng.getrandbits(60), 2) for _ in range(60)]
    assert judge(happened(add(1, 1), *adds, seen("read", 1 << 64, 3)), "counter-final").valid is UNKNOWN
