"""The progress line says what a run waits for."""

import pytest

from crosswind.harness.planning.plan import Plan
from crosswind.harness.plugin.live import describe
from crosswind.harness.run import run_plan
from crosswind.system.loading import word_of
from tests.systems.shaped_store import Sound


@pytest.mark.slow
def test_a_slow_start_and_a_slow_end_are_named(tmp_path, monkeypatch):
    monkeypatch.setattr("crosswind.harness.trial._LONG_WAIT_S", 0.1)
    lines = []

    def was_shown(text):
        return any(text in line for line in lines)

    class Slow(Sound):
        def prepare(self, nodes):
            if not was_shown("for `prepare`"):
                raise ConnectionError("not yet")

        def settled(self, nodes):
            return was_shown("for `settled`")

    plan = Plan("counter", ("none",), 1, system=word_of(Slow), nodes=1, time_limit_s=3)
    run_plan(plan, tmp_path, lambda progress: lines.append(describe(progress)))
    assert was_shown("start · waiting")
    assert was_shown("for `settled`")
    assert not was_shown("load · waiting")
