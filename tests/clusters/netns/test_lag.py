"""A shaper that gets no CPU delays all packets, so its stalls count as the host's lag."""

import asyncio
import json
import os
import signal

import pytest

from crosswind._polling import until
from crosswind.clusters.netns.network import Network


@pytest.mark.slow
def test_a_stall_of_the_shaper_is_logged(tmp_path):
    log = tmp_path / "lag.jsonl"

    def has_stall():
        return any(json.loads(line)[1] > 200_000_000 for line in log.read_text().splitlines())

    async def stall():
        network = await Network.start(1)
        try:
            await network.log_lag(log)
            os.kill(network.pid, signal.SIGSTOP)
            await asyncio.sleep(0.3)
            os.kill(network.pid, signal.SIGCONT)
            return await until(has_stall, 30, 0.05, what="the stall in the log")
        finally:
            await network.close()

    assert asyncio.run(stall())
