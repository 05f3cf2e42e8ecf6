"""Decides, before the first operation, whether a workload uses delete operations.

A client may have a `delete` or `remove` method for another purpose, such as sending an HTTP request. Using that method
as a delete would make a correct system look broken. So the method is tested first, before there is any recorded data
that it could destroy. The test calls are not recorded. If the method works on any node, it is used on all nodes.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import TypeVar

from crosswind.checkers.run_facts import Deletes
from crosswind.clusters.user.clients.client import describe
from crosswind.harness.clients.load import PAUSE_S, Load
from crosswind.harness.clock import now_s
from crosswind.harness.protocols import Client
from crosswind.system.interface import Fail
from crosswind.workloads.deleting import Deleting

# Reads may be late, so a delete has this long to show at one node.
SHOWS_WITHIN_S = 2.0

_T = TypeVar("_T")


class _NoDelete(Exception):
    """The method did not act as a delete at one node. The message says what it did."""


async def decide_deletes(
    load: Load, workload: Deleting, methods: frozenset[str], nodes: Sequence[str], deadline_s: float
) -> Deletes:
    """Enable the workload's deletes if the client has a working delete method.

    Return an entry for the run's facts, with the method's name and, if deletes stay off, the reason.
    """
    method = workload.delete_method
    if method not in methods:
        return {"method": method, "why_not": f"Client has no method {method}"}
    if load.plan.checks:
        return {"method": method, "why_not": "the run has checks of your own, which may not expect them"}

    until_s = now_s() + deadline_s
    reason = ""
    for node in nodes:
        client = load.unrecorded_client(node)
        try:
            await _test_delete_method(workload, client, until_s)
        except _NoDelete as error:
            reason = reason or str(error)
        except Exception as error:
            # The client may be correct apart from this method. If it is not, the rehearsal will show that.
            reason = f"a test call raised {describe(error)}"
            break
        else:
            workload.deletes = True
            return {"method": method}
        finally:
            await client.close()
    return {
        "method": method,
        "why_not": f"Client.{method} does not work as a delete: {reason}",
        "unfit": True,
    }


async def _test_delete_method(workload: Deleting, client: Client, until_s: float) -> None:
    """Write three spare values, delete them in turn, and check by reads. Raises _NoDelete or the client's errors.

    A spare value is one that the load never uses.
    """
    delete = getattr(client, workload.delete_method)
    write = partial(workload.write_spare, client)
    # The test deletes `deleted`, and `kept` must survive that. It also deletes `unread`. That value is not read before
    # its deletion, so no cache can hold it.
    unread, deleted, kept = [await _retry(client, write, until_s) for _ in range(3)]

    async def expect(spare: object, *, present: bool, complaint: str, by_s: float) -> None:
        """Read until the spare value is present or absent, as expected. Raise _NoDelete if it is not by `by_s`."""
        while await _retry(client, partial(workload.has_spare, client, spare), by_s) != present:
            if now_s() >= by_s:
                raise _NoDelete(complaint)
            await asyncio.sleep(PAUSE_S)

    for spare in (deleted, kept):
        await expect(
            spare, present=True, complaint=f"reads did not find {spare} before it was called", by_s=until_s
        )

    # The method must remove the value that it is given, and no other.
    for spare in (deleted, unread):
        await _retry(client, partial(delete, spare), now_s() + SHOWS_WITHIN_S)
    try:
        complaint = f"reads still found {deleted} afterwards"
        await expect(deleted, present=False, complaint=complaint, by_s=now_s() + SHOWS_WITHIN_S)
    except _NoDelete as error:
        # Reads still find `deleted`. But if `unread` is gone, the method does delete, and the system only has a stale
        # cache. Otherwise, this raises the same complaint again.
        await expect(unread, present=False, complaint=str(error), by_s=now_s())
    complaint = f"called for {deleted}, it also deleted {kept}"
    await expect(kept, present=True, complaint=complaint, by_s=now_s() + SHOWS_WITHIN_S)

    # Clean up `kept`. Then delete `deleted` a second time, because the load will also delete values that are not
    # there. The system may refuse that. Any other error propagates, because during the load it would end the run.
    for spare in (kept, deleted):
        with contextlib.suppress(_NoDelete):
            await _retry(client, partial(delete, spare), now_s())


async def _retry(client: Client, call: Callable[[], Awaitable[_T]], until_s: float) -> _T:
    """Repeat a call until it is answered. Raises _NoDelete when the time is up."""
    retryable: tuple[type[Exception], ...] = (Fail, *client.uncertain)
    while True:
        try:
            return await call()
        except retryable as error:
            if now_s() >= until_s:
                raise _NoDelete(f"a test call raised {describe(error)}") from None
        await client.close()
        await asyncio.sleep(PAUSE_S)
