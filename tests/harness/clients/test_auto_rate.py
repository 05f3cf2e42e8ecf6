"""An automatic rate settles where the CPU or the system sets the limit."""

import pytest

from crosswind.harness.clients.auto_rate import MOST_RATE, SHARE, AutoRate
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.defaults import RATE


def settled(idle_cores, cores_an_operation, most_served):
    auto = AutoRate(Recorder())
    for _ in range(40):
        served = min(auto.rate, most_served)
        auto.adjust(served, 0, idle_cores + cores_an_operation * served)
    return auto.rate


def test_it_rises_until_the_run_uses_its_share_of_a_core():
    assert settled(0.1, 0.001, 10_000) == pytest.approx((SHARE - 0.1) / 0.001, rel=0.01)


def test_it_stays_near_what_a_slow_system_serves_and_does_not_rise_while_nothing_is_served():
    assert 150 <= settled(0.01, 0.0001, 150) <= 500
    assert settled(0.01, 0.0001, 0) == RATE


def test_it_stays_between_the_default_and_what_is_quick_to_judge():
    assert (settled(2.0, 0.001, 10_000), settled(0.0, 0.0, 10_000)) == (RATE, MOST_RATE)


@pytest.mark.parametrize("faults", [0, 1])
def test_timeouts_without_a_fault_lower_it_until_the_system_answers_again(faults):
    recorder = Recorder()
    recorder.faults, auto = faults, AutoRate(recorder)
    for _ in range(10):
        auto.adjust(0, min(auto.rate, 20), 2.0)
    assert auto.rate == (RATE if faults else 5)
    for _ in range(10):
        auto.adjust(auto.rate, 0, 2.0)
    assert auto.rate == RATE
