"""Lets the copies of a Compose file take turns if it fixes a subnet, which only one of them can have at a time."""

from __future__ import annotations

import contextlib
import fcntl
from collections.abc import AsyncIterator
from functools import partial
from typing import TextIO

from crosswind._polling import until
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.scratch import own_directory
from crosswind.clusters.machine.slots import LOCKS

# All other tests of a suite may get their turn first.
TURN_WITHIN_S = 3600.0
_POLL_S = 0.2


@contextlib.asynccontextmanager
async def reserved(file: Facts) -> AsyncIterator[None]:
    """Wait until no other copy has the file's fixed subnets, and keep them for the block. Raises ClusterError."""
    pools = [
        pool
        for network in file.get("networks", {}).values()
        for pool in network.get("ipam", {}).get("config", ())
    ]
    with contextlib.ExitStack() as locks:
        for subnet in sorted({pool["subnet"] for pool in pools if "subnet" in pool}):
            lock = locks.enter_context((own_directory(LOCKS) / subnet.replace("/", "-")).open("w"))
            what = f"another run to free the subnet {subnet}"
            is_ours: bool = await until(partial(_try_to_lock, lock), TURN_WITHIN_S, _POLL_S, what=what)
            if not is_ours:
                raise ClusterError(
                    f"another run still has the subnet {subnet}; end it, or remove `subnet` from the file"
                )
        yield


def _try_to_lock(lock: TextIO) -> bool:
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
