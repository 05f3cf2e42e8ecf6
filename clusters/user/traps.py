"""Sets traps in a cluster's proxies, and reads the proxies' log of exchanges (proxies/tapping.py).

A trap injects a fault into a single exchange (a request and its reply).
"""

from __future__ import annotations

import math
import os
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Literal, cast

from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.process_tree import INDEPENDENT_CHILDREN
from crosswind.clusters.proxies.gate import AdvanceReport, RequestReport
from crosswind.clusters.proxies.traps import LATE_S


class Traps:
    """The traps of one cluster. ask: a function that sends a request to the cluster's supervisor"""

    def __init__(self, ask: Callable[..., Awaitable[Facts]]) -> None:
        self._ask = ask
        self.takes_stacks_of_test = False

    async def set(
        self,
        kind: str,
        links: Sequence[Pair],
        at: str,
        *,
        exact: bool,
        nth: int,
        distinct: bool | Literal["changed"] = False,
        before: bool = False,
        after: int | None = None,
        late_s: float = LATE_S,
    ) -> tuple[int, int]:
        """Arm a trap, and return its number and the index of the log's next entry.

        kind:     the fault that the trap injects
        at:       a text to look for in an exchange, or in its label, such as `GET cart:7`
        exact:    whether `at` must be the whole label
        nth:      which of the matching exchanges is hit
        distinct: whether repeated polls are left out of that count
        before:   whether to fire at the request, before the server has acted
        after:    the number of another trap, which must fire first
        late_s:   how long a delayed reply is held back
        """
        target = {
            "at": at,
            "exact": exact,
            "nth": nth,
            "distinct": distinct,
            "before": before,
            "after": after,
        }
        reply = await self._ask("set_trap", kind=kind, links=list(links), late_s=late_s, **target)
        return reply["number"], reply["since"]

    async def hit(self, number: int) -> Facts:
        """Wait until a trap fires, and return {"label", "source", "target", "error"}; {} if it is removed first."""
        return await self._ask("await_trap", timeout_s=math.inf, number=number)

    async def remove(self, number: int) -> None:
        await self._ask("remove_trap", number=number)

    async def release(self, number: int) -> None:
        """Reset the connection on which the trap fired, or deliver the reply that the trap has delayed."""
        await self._ask("release_trap", number=number)

    async def gave_up(self, number: int) -> bool:
        """Wait until the caller either stops waiting for a delayed reply (return True) or receives it (False)."""
        return bool((await self._ask("await_caller", timeout_s=math.inf, number=number))["gave_up"])

    async def is_silent(self, number: int) -> bool:
        """Return whether the connection on which the trap fired is still open and waiting for its reply."""
        return bool((await self._ask("is_silent", number=number))["silent"])

    async def hold_steps(self, workers: Sequence[str], servers: Mapping[str, tuple[str, int]]) -> None:
        """Make the proxies hold every request from now on, so that requests can be released step by step.

        Between two steps, the proxies also wait for the threads of this process to become idle.
        """
        await self._ask(
            "hold_steps",
            workers=list(workers),
            servers=dict(servers),
            pid=os.getpid(),
            unwatched=list(INDEPENDENT_CHILDREN),
        )

    async def advance(
        self, number: int | list[int] | None, *, keep_reply: bool, wait_s: float
    ) -> AdvanceReport:
        """Release held requests, wait for the system to become idle, and return the state of all requests."""
        report = await self._ask(
            "advance", timeout_s=60.0, number=number, keep_reply=keep_reply, wait_s=wait_s
        )
        return cast(AdvanceReport, report)

    async def unasked(self, nodes: Sequence[str]) -> list[RequestReport]:
        """Return the requests that these nodes have sent by themselves; see `Gate.unasked`."""
        return list((await self._ask("unasked", nodes=list(nodes)))["requests"])

    async def steer_pushes(self, action: str, node: str) -> None:
        """Delay what servers push, or end that; see `Gate.steer`."""
        await self._ask("steer_pushes", timeout_s=60.0, action=action, node=node)

    async def free_steps(self) -> int:
        """Let all requests pass again. Return the index of the log's next entry."""
        return int((await self._ask("free_steps"))["since"])

    async def strangers(self, *, closely: bool) -> list[Pair]:
        """Return (node, address) for each call outside the cluster (see proxies/socket_watch/outside_calls.py)."""
        return [(node, address) for node, address in (await self._ask("strangers", closely=closely))["calls"]]

    async def take_stacks(self, *, of_test: bool) -> list[str]:
        """Log the sender's stack with each request from now on. Return the nodes that need a hook for that."""
        self.takes_stacks_of_test = of_test
        return list((await self._ask("take_stacks", test=os.getpid() if of_test else 0))["unhooked"])

    async def log(self, since: int) -> list[Facts]:
        """Return the requests and replies that are still in the log, starting at index `since`."""
        first_reply = await self._ask("exchanges", since=since)
        entries: list[Facts] = first_reply["page"]
        # The log arrives in pages. Stop at the length that it had at the first request.
        while entries:
            next_index = entries[-1]["index"] + 1
            if next_index >= first_reply["logged"]:
                break
            entries += (await self._ask("exchanges", since=next_index))["page"]
        return entries
