"""Kernels give the same results as plain Python and compiled, and compiling them costs no budget."""

from __future__ import annotations

import random
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from crosswind.checkers.kernels import compiled, compiler
from crosswind.checkers.kernels.compile_time import COMPILING
from crosswind.checkers.kernels.compiled import Kernel
from crosswind.checkers.linear.operations import Limits
from crosswind.checkers.linear.search import search
from crosswind.checkers.linear.stoppable import stoppable
from crosswind.checkers.models import LINEAR_MODELS
from tests.checkers.linear.random_histories import corrupted, simulated

ROOT = Path(__file__).resolve().parents[3]


def both_ways(monkeypatch: pytest.MonkeyPatch, judge: Callable[[], object]) -> None:
    """Check that a judge finds the same with kernels as plain Python and compiled."""
    with np.errstate(over="ignore"):
        monkeypatch.setattr(Kernel, "__call__", lambda kernel, *arguments: kernel.plain()(*arguments))
        expected = judge()
    monkeypatch.setattr(Kernel, "__call__", lambda kernel, *arguments: kernel.compiled(compiler)(*arguments))
    assert judge() == expected


@pytest.mark.parametrize("name", ["cas-register", "stack"])
@pytest.mark.slow
def test_kernels_for_objects_find_the_same_compiled(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    model = LINEAR_MODELS[name]
    rng = random.Random(name)
    for number in range(60):
        operations = simulated(rng, model, 5, 40, unique=number % 3 > 0)
        operations = corrupted(rng, operations) if number % 2 else operations
        for algorithm in model.algorithms:
            both_ways(monkeypatch, partial(algorithm, operations))
        if name == "cas-register":
            both_ways(monkeypatch, partial(search, model, operations, Limits.of(60)))


WITHOUT_NUMBA = """
import random, sys
sys.modules["numba"] = None
from crosswind.checkers import compiled
from crosswind.checkers.linear.operations import Limits
from crosswind.checkers.linear.search import search
from crosswind.checkers.linearizability import decide
from crosswind.checkers.models import LINEAR_MODELS
from crosswind.checkers.transactions import transactions
from tests.checkers.linear.random_histories import simulated
from tests.checkers.transactions.transaction_histories import history, serial_events
compiled.PLAIN_NUMBERS = 0
register = LINEAR_MODELS["register"]
for judge, unique in ((decide, True), (search, False)):
    operations = simulated(random.Random(1), register, 5, 300, unique=unique)
    print(judge(register, operations, Limits.of(60)).validity.value)
print(transactions(history(serial_events(100, 5, random.Random(3))), "list-append").valid.value)
"""


@pytest.mark.slow
def test_everything_is_judged_without_numba() -> None:
    program = [sys.executable, "-W", "error", "-c", WITHOUT_NUMBA]
    found = subprocess.run(program, cwd=ROOT, capture_output=True, text=True, check=True)
    assert found.stdout.split() == ["yes", "yes", "yes"]


def compiled_anew(numbers: int) -> int:
    total = 0
    for number in range(numbers):
        total += number * number
    return total


@pytest.mark.slow
def test_a_budget_outlasts_whatever_is_compiled_meanwhile() -> None:
    limits = Limits.of(0.025)
    before_s = COMPILING.spent_s()
    compiled: Any = compiler.compiled(compiled_anew, {"cache": False})
    assert compiled(3) == 5
    spent_s = COMPILING.spent_s() - before_s
    assert spent_s > 0.025, "compiling takes longer than the budget"
    now_s = time.process_time()
    assert limits.ends_s < now_s
    assert limits.left_s() == pytest.approx(limits.ends_s + spent_s - now_s, abs=0.02)


@pytest.mark.slow
def test_loading_what_was_compiled_before_costs_no_budget() -> None:
    first: Any = compiler.compiled(compiled_anew, {"cache": True})
    second: Any = compiler.compiled(compiled_anew, {"cache": True})
    assert first(3) == 5
    before_s = COMPILING.spent_s()
    began_s = time.process_time()
    assert second(3) == 5
    took_s = time.process_time() - began_s
    assert second.stats.cache_hits
    assert COMPILING.spent_s() - before_s > took_s / 2


def compute_until(moment_s: float) -> None:
    while time.process_time() < moment_s:
        pass


def test_what_is_compiled_at_the_same_time_counts_once_and_while_it_lasts() -> None:
    before_s = COMPILING.spent_s()
    began_s = time.process_time()
    COMPILING.began()
    limits = Limits.of(0.01)
    compute_until(limits.ends_s)
    COMPILING.began()
    assert limits.left_s() > 0
    COMPILING.ended()
    COMPILING.ended()
    spent_s = COMPILING.spent_s() - before_s
    lasted_s = time.process_time() - began_s
    assert 0.01 <= spent_s <= lasted_s
    assert COMPILING.spent_s() - before_s == spent_s


def test_a_search_is_not_stopped_while_it_is_compiled() -> None:
    control = [0]
    limits = Limits.of(0.01)
    compiled = threading.Event()

    def search() -> int:
        COMPILING.began()
        compute_until(limits.ends_s + 0.05)
        COMPILING.ended()
        compiled.set()
        while not control[0]:
            pass
        return 7

    assert stoppable(search, (), control, 0, limits) == 7
    assert compiled.is_set()


@pytest.mark.slow
def test_slow_tests_in_every_folder_of_the_checkers_compile_at_once():
    assert compiled.PLAIN_NUMBERS == 0
