"""Measures how soon three machines are ready: `python -m benchmarks.ssh [MACHINES]`.

Without a list such as n1,n2,n3 it simulates machines, which needs root and openssh-server. The exit code is 1 if the
target is missed.
"""

from __future__ import annotations

import asyncio
import os
import sys
import time
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median

from crosswind.clusters.machine.scratch import temporary
from crosswind.clusters.ssh import bundle
from crosswind.clusters.ssh.machine import machines
from crosswind.clusters.user.backends.machines import SshCluster
from crosswind.system.program import Program
from tests.systems.ssh.bed import Bed, refusal

STARTS = 9
READY_WITHIN_S = 3.0


class Idle:
    roles = {"node": Program("sh -c 'echo up; exec sleep 600'", port=7000, ready="up", count=3)}


async def start_s(ssh: str) -> float:
    """Return the time from nothing until each machine runs a node, and can cut its links."""
    bundle.code.cache_clear()
    with temporary() as scratch:
        began_s = time.perf_counter()
        cluster = SshCluster(Idle, 1, (), machines=machines(ssh), needs={"cut"}, data_dir=Path(scratch))
        await cluster.start()
        took_s = time.perf_counter() - began_s
        await cluster.stop()
    return took_s


def main(ssh: str = "") -> int:
    """Time the start of three machines over SSH. Return 1 if the median misses the target.

    ssh: the machines to use. By default, a test bed of three is set up on this machine
    """
    with ExitStack() as stack:
        if not ssh:
            if reason := refusal():
                sys.exit(reason)
            scratch = Path(stack.enter_context(temporary()))
            bed = stack.enter_context(closing(Bed(scratch)))
            ssh = bed.names(3)
            os.environ["CROSSWIND_SSH"] = bed.command
            stack.enter_context(bed.entered())
        times_s = [asyncio.run(start_s(ssh)) for _ in range(STARTS)]
    print(
        f"three machines are ready after {median(times_s):.1f} s (median of {STARTS}; from {min(times_s):.1f} to"
        f" {max(times_s):.1f} s; target {READY_WITHIN_S:g} s)"
    )
    return int(median(times_s) > READY_WITHIN_S)


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
