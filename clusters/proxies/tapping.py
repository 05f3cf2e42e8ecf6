"""The supervisor's handlers for injecting faults into single requests and replies (taps.py)."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Literal

from crosswind.clusters.facts import Facts
from crosswind.clusters.proxies.network import CUT_SEEN_WITHIN_S
from crosswind.clusters.proxies.polls import Changes, Polls
from crosswind.clusters.proxies.taps import Taps
from crosswind.clusters.proxies.traps import LATE_S, Fate, Losing, Trap

if TYPE_CHECKING:
    from crosswind._records import CallReports


class Tapping:
    """A base class of the supervisor that handles the requests for taps and traps. A link is [caller, server]."""

    def _open_taps(self, kill: Callable[[str], None], seed: int, *, naming: bool) -> Taps:
        self._taps = Taps(kill, naming=naming)
        self._rng = Random(f"{seed}/replies")
        self._traps: list[Trap] = []
        return self._taps

    async def lose_messages(self, links: list[list[str]], fate: Fate, share: float, wait: bool) -> Facts:
        """Start to drop the fraction `share` of the messages on these links. If `wait`, wait briefly for a loss.

        fate: how a connection ends when it loses a message.
            "reset": only replies are lost. The result is {"a->b": {"lost_replies": count}}
            "close": requests are lost too. The result is {"a->b": {"closed_connections": count}}
        """
        losses = []
        for caller, server in links:
            # Several faults on one link share one entry.
            loss = self._taps.losing.setdefault((caller, server, fate), Losing(share, self._rng))
            loss.faults += 1
            losses.append(loss)

        deadline_s = time.monotonic() + CUT_SEEN_WITHIN_S
        while wait and time.monotonic() < deadline_s:
            if any(loss.lost for loss in losses):
                break
            await asyncio.sleep(0.01)
        return self._loss_counts(links, fate)

    async def keep_messages(self, links: list[list[str]], fate: Fate) -> Facts:
        facts = self._loss_counts(links, fate)
        losing = self._taps.losing
        for link in losing.keys() & {(a, b, fate) for a, b in links}:
            losing[link].faults -= 1
            if not losing[link].faults:
                del losing[link]
        return facts

    async def lose_replies(self, links: list[list[str]], share: float, wait: bool) -> CallReports:
        return await self.lose_messages(links, "reset", share, wait)

    async def keep_replies(self, links: list[list[str]]) -> CallReports:
        return await self.keep_messages(links, "reset")

    def _loss_counts(self, links: list[list[str]], fate: Fate) -> Facts:
        losing = self._taps.losing
        counter_name = "lost_replies" if fate == "reset" else "closed_connections"
        return {
            f"{caller}->{server}": {counter_name: losing[caller, server, fate].lost}
            for caller, server in links
            if (caller, server, fate) in losing
        }

    async def use_parsers(self, packed: dict[str, str]) -> None:
        """Install the user's parsers, given as {server: the packed parser for its connections}."""
        from crosswind.clusters.proxies.exchanges.packing import unpack

        self._taps.parsers = {node: unpack(text) for node, text in packed.items()}

    async def open_authority(self, dialled: dict[str, str], remote: dict[str, str]) -> Facts:
        """Prepare for `decrypt`. The arguments are those of Decryptor."""
        from crosswind.clusters.proxies.tls.decryptor import Decryptor

        self._decryptor = Decryptor(dialled, remote)
        return {"certificate": self._decryptor.authority.certificate}

    async def decrypt(self, links: list[list[str]]) -> None:
        """Terminate TLS in the proxy for new connections on these links."""
        from crosswind.clusters.proxies.tls.tap import DecryptingTap

        self._taps.makers |= {(a, b): partial(DecryptingTap, self._decryptor) for a, b in links}

    async def undecrypted(self) -> Facts:
        """Return the decryption problems as {"problem": [link, reason] or None, "doubts": [warning messages]}."""
        return {"problem": await self._decryptor.problem(), "doubts": list(self._decryptor.doubted.values())}

    async def set_trap(
        self,
        kind: str,
        links: list[list[str]],
        at: str,
        exact: bool,
        nth: int,
        distinct: bool | Literal["changed"] = False,
        before: bool = False,
        after: int | None = None,
        late_s: float = LATE_S,
    ) -> Facts:
        """Arm a trap: a fault of this `kind` that fires at the `nth` exchange on `links` that matches the text `at`.

        Return {"number": the trap's number, "since": the index of the log's next entry}.

        exact:    whether `at` must be the exchange's whole label
        distinct: if true, repeated polls do not count. If "changed", only the exchanges around a new answer count
        before:   whether to fire at the request, before the server has acted
        after:    the number of another trap, which must strike first
        late_s:   how long a late reply is held at most
        """
        number = len(self._traps)
        trap = Trap(kind, {(a, b) for a, b in links}, at, exact, nth, before=before, late_s=late_s)
        if distinct == "changed":
            trap.polls = Changes()
        elif distinct:
            trap.polls = Polls()
        trap.after = None if after is None else self._traps[after]
        self._traps.append(trap)
        self._taps.armed[number] = trap
        return {"number": number, "since": self._taps.logged}

    async def await_trap(self, number: int) -> Facts:
        """Wait until a trap fires, and return the facts of the exchange that it hit; {} if it is removed first."""
        return await asyncio.shield(self._traps[number].hit)

    async def await_caller(self, number: int) -> Facts:
        """Wait until the caller either receives the delayed reply or stops waiting for it."""
        return {"gave_up": await asyncio.shield(self._traps[number].gave_up)}

    async def is_silent(self, number: int) -> Facts:
        return {"silent": self._traps[number].is_silent}

    async def remove_trap(self, number: int) -> None:
        if trap := self._taps.armed.pop(number, None):
            trap.hit.set_result({})

    async def release_trap(self, number: int) -> None:
        self._traps[number].release()

    async def take_stacks(self, test: int) -> Facts:
        """Log the sender's stack with each request from now on. Return {"unhooked": the nodes that need a hook}."""
        from crosswind.clusters.proxies.stacks.senders import Senders

        senders = Senders(self._groups, test)
        self._taps.take_stack = senders.note
        return {"unhooked": senders.wake_hooks()}

    def _groups(self) -> dict[int, str]:
        """Return {pid: node} for the first process of each running node."""
        raise NotImplementedError

    async def exchanges(self, since: int) -> Facts:
        return {"page": self._taps.page(since), "logged": self._taps.logged}
