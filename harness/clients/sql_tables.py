"""Gives a run of the SQL client empty tables, before its first operation."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Sequence
from typing import cast

from crosswind.clusters.user.clients.client import UserClient
from crosswind.harness.clients.load import PAUSE_S, Load
from crosswind.harness.clock import now_s
from crosswind.harness.errors import RehearsalError
from crosswind.system.interface import Fail

# A distributed database may take seconds for each table and index.
_CREATES_WITHIN_S = 120.0
_REPLICATES_WITHIN_S = 5.0


async def reset_tables(load: Load, nodes: Sequence[str], deadline_s: float) -> None:
    """Reset the tables at the first node that allows it, and wait for the others. Raises RehearsalError."""
    until_s = now_s() + deadline_s
    for node in itertools.cycle(nodes):
        result = await _call(load, node, "reset_tables", _CREATES_WITHIN_S)
        if not isinstance(result, Exception):
            break
        if now_s() >= until_s:
            raise RehearsalError(
                f"the tables crosswind_* could not be created: {str(result) or 'timeout'};"
                " check Client.connect, and the rights of its user"
            )
        await asyncio.sleep(PAUSE_S)

    # The accounts are written last, so a node that shows their balances has all tables.
    until_s = now_s() + _REPLICATES_WITHIN_S
    for node in nodes:
        while now_s() < until_s:
            result = await _call(load, node, "balances")
            if result and not isinstance(result, Exception):
                break
            await asyncio.sleep(PAUSE_S)


async def _call(load: Load, node: str, method: str, extra_s: float = 0.0) -> object:
    """Call a method of a new client. Return its result, or the error if the system refused or did not answer."""
    client = cast(UserClient, load.unrecorded_client(node))
    client.extend_timeouts(extra_s)
    try:
        return await client.operation(method)()
    except (Fail, OSError) as error:
        return error
    finally:
        await client.close()
