"""The end of a run's time stops its load and its faults, and only Ctrl-C cancels the run itself."""

import asyncio
from types import SimpleNamespace

import pytest

from crosswind.harness.trial import Trial


async def stop_in_one_turn(*, interrupt):
    """Let the stop, the faults and the load wake in one turn of the loop, as they do after a stall."""
    trial = SimpleNamespace(
        plan=SimpleNamespace(budget=None),
        clock=SimpleNamespace(virtual=False),
        recorder=SimpleNamespace(acting=False),
        facts={},
        _stop_reason="a violation",
    )
    may_go_on = asyncio.Event()
    faults = asyncio.create_task(may_go_on.wait())
    await asyncio.sleep(0)
    async with Trial._until_stopped(trial, faults):
        may_go_on.set()
        if interrupt:
            asyncio.current_task().cancel()
        await asyncio.sleep(0)
        await faults
    return trial.facts


def test_cancelled_faults_do_not_cancel_the_run():
    assert asyncio.run(stop_in_one_turn(interrupt=False)) == {"stopped_early": "a violation"}


def test_an_interruption_at_that_moment_still_does():
    with pytest.raises(asyncio.CancelledError):
        asyncio.run(stop_in_one_turn(interrupt=True))
