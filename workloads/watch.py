"""Subscriptions to a log of events, which are resumed from a position after a reconnect."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any

from crosswind.checkers.classics.watch import CATCH_UP, REPLAY
from crosswind.system.interface import Compacted, Fail
from crosswind.workloads.answers import number, wrong_shape
from crosswind.workloads.workload import Unfinished, Value, Workload

PUBLISHES = 0.6
# The share of polls that subscribe anew, at one of the last RECENT acknowledged positions or just after it.
JUMPS = 0.1
RECENT = 40
# Further clients see only the newest events, so that the history does not grow with events times clients.
MOST_WATCHERS = 16
PAUSE_S = 0.02
NO_EVENT = "no new event"

# The batches of one poll, as checkers/classics/watch.py describes them.
Batches = list[dict[str, Any]]


@dataclass(slots=True)
class _Watcher:
    """One client's subscription. `position` is the position of the next expected event."""

    position: int
    subscribed: bool = False
    may_jump: bool = False


class Watches(Workload):
    """A workload that publishes events and receives them through subscriptions.

    Operations: publish element -> position; poll null, "catch-up" or "replay" -> batches of events.

    catch_up_s: at the end of the run, how long to wait for a subscription to deliver the next missing event
    """

    name = "watch"
    use = "watches, change feeds and subscriptions"
    finds = "events that are skipped, repeated or reordered, and subscriptions that stall"
    proves = "all watchers got the same events, once and in order, or were told of a compaction"
    methods = frozenset({"publish", "watch", "poll"})
    answers = ("publish", "poll")
    declines = (NO_EVENT,)
    write = "publish"
    operations = ("publish", "poll")
    model = "watch"
    catch_up_s = 15.0

    def __init__(self, keys: int | None = None, without: Collection[str] = ()) -> None:
        self._elements = 0
        self._newest = -1
        self._recent: deque[int] = deque(maxlen=RECENT)
        self._watchers: dict[Any, _Watcher] = {}  # by client
        self._broken_off: deque[int] = (
            deque()
        )  # positions that the next clients resume from, at their own nodes

    def draw(self, rng: Random, *, reads_only: bool = False) -> tuple[str, Value]:
        if reads_only or rng.random() >= PUBLISHES:
            return "poll", rng.random() if rng.random() < JUMPS else None
        self._elements += 1
        return "publish", self._elements

    def recorded(self, value: Value) -> Value:
        return None if isinstance(value, float) else value  # the answer shows where a jump led

    async def call(self, client: Any, f: str, value: Value) -> Value:
        batches: Batches = []
        errors: tuple[type[Exception], ...] = (Fail, *client.uncertain)
        try:
            if f == "publish":
                return await self._publish(client, value)
            if value == REPLAY:
                await self._follow(client, _Watcher(0), batches)
            elif value == CATCH_UP:
                await self._catch_up(client, self._watchers.pop(client), batches)
            else:
                await self._poll(client, self._watcher(client, value), batches)
        except errors as error:  # the connection is closed, and the subscription with it
            if watcher := self._watchers.pop(client, None):
                self._broken_off.append(watcher.position)
            if any(batch["events"] for batch in batches):
                raise Unfinished(str(error) or type(error).__name__, batches) from None
            raise
        if value != REPLAY and not any(map(_has_news, batches)):
            raise Fail(NO_EVENT)  # silence must not count as service
        return batches

    def last(self, client: Any) -> tuple[str, Value] | None:
        return ("poll", CATCH_UP) if client in self._watchers else None

    def final_reads(self) -> Sequence[tuple[str, Value]]:
        return [("poll", REPLAY)]

    def probe(self) -> tuple[str, Value]:
        return "poll", None

    async def _publish(self, client: Any, element: int) -> int:
        answer = await client.publish(element)
        position = number(answer)
        if type(position) is not int or position < 0:
            raise wrong_shape("publish", answer, "the event's position, a whole number from 0")
        self._recent.append(position)
        self._newest = max(self._newest, position)
        if client in self._watchers:  # clients that only read keep their subscription, so that a stall shows
            self._watchers[client].may_jump = True
        return position

    def _watcher(self, client: Any, jump: float | None) -> _Watcher:
        if client not in self._watchers:
            if len(self._watchers) >= MOST_WATCHERS:
                return _Watcher(max(0, self._newest))
            start = self._broken_off.popleft() if self._broken_off else max(0, self._newest)
            self._watchers[client] = _Watcher(start)
        elif jump is not None and self._watchers[client].may_jump:
            starts = [self._newest + 1, *reversed(self._recent)]
            self._watchers[client] = _Watcher(starts[int(jump**2 * len(starts))])
        return self._watchers[client]

    async def _poll(self, client: Any, watcher: _Watcher, batches: Batches) -> list[list[Any]]:
        """Poll once, and return the events. Also add them to the last batch in `batches`.

        If the client is not subscribed, subscribe first and start a new batch.
        """
        if not (batches and watcher.subscribed):
            batches.append({"from": watcher.position, "events": []})
        try:
            if not watcher.subscribed:
                await client.watch(watcher.position)
                watcher.subscribed = True
            events = _events(await client.poll())
        except Compacted as refusal:
            if refusal.oldest <= watcher.position:
                raise Fail(
                    f"position {watcher.position} was refused as compacted, although only {refusal}"
                ) from None
            watcher.position = refusal.oldest
            watcher.subscribed = False
            batches[-1]["compacted"] = refusal.oldest
            return []
        batches[-1]["events"] += events
        for position, _ in events:
            watcher.position = max(watcher.position, position + 1)
            self._newest = max(self._newest, position)
        return events

    async def _follow(self, client: Any, watcher: _Watcher, batches: Batches) -> bool:
        """Poll until the newest known event arrives. Return False after `catch_up_s` seconds without any event."""
        now_s = asyncio.get_running_loop().time
        newest = self._newest
        heard_s = now_s()
        while watcher.position <= newest:
            before = watcher.position
            asked_s = now_s()
            events = await self._poll(client, watcher, batches)
            if watcher.position > before:
                heard_s = now_s()
            elif events:  # only repeated ones, of which there may be no end
                break
            elif asked_s - heard_s >= self.catch_up_s:
                batches[-1]["silent_s"] = self.catch_up_s
                return False
            else:
                await asyncio.sleep(PAUSE_S)
        return True

    async def _catch_up(self, client: Any, watcher: _Watcher, batches: Batches) -> None:
        """Poll a subscription up to the newest known event.

        If the subscription stops delivering events, open a new one at the same position. The new subscription shows
        whether the node has the missing events.
        """
        if not await self._follow(client, watcher, batches):
            await self._follow(client, _Watcher(watcher.position), batches)


def _has_news(batch: dict[str, Any]) -> bool:
    return bool(batch["events"]) or "compacted" in batch or "silent_s" in batch


def _events(answer: Any) -> list[list[Any]]:
    try:
        events = [[number(position), number(element)] for position, element in answer or ()]
        if all(type(position) is int for position, _ in events):
            return events
    except (TypeError, ValueError):
        pass
    raise wrong_shape("poll", answer, "a list of (position, element), with whole numbers as positions")
