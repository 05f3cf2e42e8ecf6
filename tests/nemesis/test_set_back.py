"""The first partition under a wrong clock meets a leader whose leases have not ended by its own clock."""

import pytest

from crosswind.nemesis import NEMESES
from crosswind.nemesis.pairs import Pair
from crosswind.nemesis.schedule import draw
from crosswind.nemesis.turns import DRAFT_S, Turns


@pytest.mark.parametrize("seed", range(10))
def test_the_leader_is_set_back_first(seed):
    pair = Pair.parse("partition-during-clock@same")
    turns = Turns([str(pair)], seed, lambda word, seed, _: draw([word], seed, "abc", (), DRAFT_S), 1.0)
    clock, _ = turns.next_pair(pair, [NEMESES[it] for it in pair[:2]], long=[False, False])
    assert clock.inject.target == "jump-leader"
    assert clock.inject.options["jump_ms"] < 0
