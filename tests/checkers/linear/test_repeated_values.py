"""Histories whose values repeat are decided soon, and rightly."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Sequence

import pytest

from crosswind.checkers.linear.brute_force import brute_force
from crosswind.checkers.linear.certificate import verify
from crosswind.checkers.linear.elements import ElementSearch
from crosswind.checkers.linear.fifo_search import search_fifo
from crosswind.checkers.linear.lifo_search import Stack, search_lifo
from crosswind.checkers.linear.operations import Decision, Limits, Model, Operation
from crosswind.checkers.linear.search import search
from crosswind.checkers.linear.turns import MOST_CONFIGURATIONS
from crosswind.checkers.linear.wing_gong import WingGong
from crosswind.checkers.models import LINEAR_MODELS
from crosswind.checkers.verdict import Validity
from tests.checkers.linear.random_histories import simulated, small

Way = Callable[[Sequence[Operation], Limits], Decision | None]


def agrees(model: Model, operations: list[Operation], decision: Decision | None) -> bool:
    """Check a decision against brute force, and return it."""
    valid = brute_force(model, operations)
    assert decision is not None, operations
    assert decision.validity is (Validity.YES if valid else Validity.NO), operations
    assert not valid or verify(model, operations, decision.order or ()) is None, operations
    return valid


@pytest.mark.parametrize(("name", "way"), [("queue", search_fifo), ("stack", search_lifo)])
def test_the_search_from_element_to_element_agrees_with_brute_force(name: str, way: Way) -> None:
    rng = random.Random(name)
    model = LINEAR_MODELS[name]
    said = Counter[bool]()
    for _ in range(1500):
        operations = small(rng, model)
        said[agrees(model, operations, way(operations, Limits()))] += 1
    assert min(said.values()) > 200


@pytest.mark.parametrize("name", LINEAR_MODELS)
def test_a_search_in_another_order_agrees_with_brute_force(name: str) -> None:
    rng = random.Random(name)
    model = LINEAR_MODELS[name]
    said = Counter[bool]()
    for _ in range(150):
        operations = small(rng, model)
        said[
            agrees(model, operations, WingGong(model, operations, rng).run(Limits(), MOST_CONFIGURATIONS))
        ] += 1
    assert min(said.values()) >= 5


@pytest.mark.slow
@pytest.mark.parametrize("name", ["stack", "kv", "set"])
def test_a_valid_history_is_found_valid_in_whatever_order_it_is_searched(name: str) -> None:
    rng = random.Random(name)
    model = LINEAR_MODELS[name]
    for _ in range(1000):
        operations = simulated(rng, model, 8, 16, unique=False, reads=0.6)
        varied = (
            ElementSearch(Stack(operations, rng)) if name == "stack" else WingGong(model, operations, rng)
        )
        assert varied.run(Limits(), MOST_CONFIGURATIONS).validity is Validity.YES, operations


@pytest.mark.parametrize(
    ("name", "most"), [("queue", 500), ("stack", 1_000), ("cas-register", 1_000), ("kv", 2_000)]
)
def test_300_operations_of_three_values_need_few_configurations(name: str, most: int) -> None:
    """The target is half a second, which is some thousand configurations."""
    model = LINEAR_MODELS[name]
    for seed in range(4):
        operations = simulated(random.Random(f"{name}10{seed}"), model, 10, 300, unique=False)
        decision = search(model, operations, Limits())
        assert decision.validity is Validity.YES
        assert decision.configurations < most


def test_crashed_pops_are_kept_for_when_the_stack_must_be_empty() -> None:
    """Without a look ahead, the search took them too early, and found no order in 12,000 configurations."""
    operations = simulated(random.Random("stack101x"), LINEAR_MODELS["stack"], 10, 300, unique=False)
    decision = search(LINEAR_MODELS["stack"], operations, Limits())
    assert decision.validity is Validity.YES
    assert decision.configurations < 1_000
