"""Plans with several workloads, many keys, large values or a quiet time."""

import shlex
from dataclasses import replace
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.system.description import Description
from crosswind.system.loading import word_of
from crosswind.workloads import WORKLOADS
from crosswind.workloads.padding import LEAST_BYTES, padded, unpadded
from tests.systems.shaped_store import IdsFromCounter, Sound


class Integers(Sound):
    class Client(Sound.Client):
        def write(self, key, value):
            super().write(key, int(value))


def plan(workload="register", seed=1, system=Sound, **fields):
    return Plan(workload, ("none",), seed, system=str(word_of(system)), **fields)


def first_key(name, made):
    workload = WORKLOADS[name]()
    workload.vary(made.shape)
    workload.write_of(workload.keys.live[0], Random(0))
    return workload.keys.written[0]


def test_the_command_and_the_stored_plan_keep_the_shape():
    made = plan("register+set", keys=1, first_key=0, value_bytes=64, quiet_s=1.5)
    words = {"--workload=register+set", "--keys=1", "--first-key=0", "--value-bytes=64", "--quiet-time=1.5"}
    assert words <= set(shlex.split(made.command))
    assert Plan.from_json(made.to_json()) == made


@pytest.mark.parametrize("name", [name for name, workload in WORKLOADS.items() if workload.has_keys])
def test_names_of_keys_come_from_the_seed_and_keep_their_form(name):
    keys = [first_key(name, plan(seed=seed)) for seed in (1, 2, 3, 1)]
    assert keys[0] == keys[3]
    assert len(set(keys)) == 3
    assert all(key[0].isalpha() and 0 < int(key[1:]) < 2**15 for key in keys)


def test_a_plan_of_an_earlier_release_keeps_its_keys():
    stored = {name: value for name, value in plan().to_json().items() if name != "first_key"}
    assert first_key("register", Plan.from_json(stored)) == "r0"
    assert Plan.from_json(stored | {"workload": "set"}).first_key is None


def test_each_workload_gets_four_clients_and_their_share_of_the_default_rate():
    made = plan("register+append+set+counter+unique-ids")
    assert (made.concurrency, made.least_rate) == (20, 133)
    assert replace(made, rate=10).least_rate == 10
    assert replace(made, rate=80, not_given=()).least_rate == 80


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"workload": "register+register"}, "name each workload once"),
        ({"workload": "register+sett"}, "did you mean set"),
        ({"workload": "register+queue"}, "Client has no method dequeue"),
        ({"workload": "register+shop.py:Pay"}, "your own workload cannot share a run"),
        ({"workload": "set", "keys": 3}, "only these workloads have this option: append, register"),
        ({"workload": "append", "value_bytes": 64}, "only these workloads have this option: register$"),
        ({"keys": 0}, "--keys=0: expected a whole number from 1"),
        ({"keys": 1.5}, "expected a whole number"),
        ({"quiet_s": "5s"}, "--quiet-time=5s: expected a number"),
        ({"value_bytes": 100_001}, "Client.max_value_bytes is 100000"),
        ({"value_bytes": 64, "system": Integers}, "Client.max_value_bytes is 0"),
        ({"workload": "register+append", "system": "orchestrator"}, "use --workload=register,append"),
        ({"keys": 1, "system": "orchestrator"}, "only a --system with a Client"),
    ],
)
def test_a_shape_that_cannot_be_is_refused(fields, said):
    with pytest.raises(PlanError, match=said):
        plan(**fields)


def test_a_client_inherits_large_values_only_with_the_methods():
    assert Description.of(IdsFromCounter).max_value_bytes == 100_000
    assert Description.of(Integers).max_value_bytes == 0


@pytest.mark.slow
@settings(max_examples=30, deadline=None, derandomize=True, database=None)
@given(st.integers(1, 10**12), st.integers(LEAST_BYTES, 2000), st.data())
def test_only_the_whole_text_of_a_number_reads_as_that_number(number, most, data):
    text = padded(number, most)
    assert most // 2 <= len(text) <= most
    assert unpadded(text, most) == number
    at = data.draw(st.integers(0, len(text) - 1))
    for damaged in (text[:at], f"{text[:at]}-{text[at + 1 :]}", f"{text}0"):
        assert isinstance(unpadded(damaged, most), str)
