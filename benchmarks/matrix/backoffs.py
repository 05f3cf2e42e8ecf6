"""A backoff between reconnections that is never reset, as in redpanda#11342, with and without a cap.

The simulator replaces the transport, so only real runs can show these bugs.

    pytest -m nemesis -k liveness-quick --mutant=benchmarks/matrix/backoffs.py:uncapped
"""

from __future__ import annotations

import asyncio
import math

from crosswind.system.orchestrator.control_plane.transport import RECONNECT_PAUSE_S, _Link
from crosswind.system.orchestrator.mutants import Mutant, Place

CAP_S = 5.0


def _never_reset(number: int, name: str, cap_s: float) -> Mutant:
    async def keep_streaming(link: _Link) -> None:
        pause_s = RECONNECT_PAUSE_S
        while True:
            await link._stream()
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, cap_s)

    return Mutant(
        f"T{number:02}",
        name,
        "the pause before a new stream to a peer doubles, and is not reset after a success",
        ("redpanda#11342",),
        Place(
            "crosswind.system.orchestrator.control_plane.transport:_Link", "_keep_streaming", keep_streaming
        ),
    )


uncapped = _never_reset(1, "uncapped-backoff", math.inf)
capped = _never_reset(2, "capped-backoff", CAP_S)
