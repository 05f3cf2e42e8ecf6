"""Waits for a state that has no event to wait for. Every package may import this."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TypeVar

from crosswind._log import waiting_for

T = TypeVar("T")


async def until(
    ask: Callable[[], Awaitable[T] | T],
    within_s: float,
    every_s: float,
    is_done: Callable[[T], object] = bool,
    *,
    what: str,
) -> T:
    """Call `ask` until `is_done` accepts its answer, or the time is up. Return the last answer.

    `ask` may be a plain function or a coroutine function. It is called every `every_s` seconds, for up to `within_s`.
    The time is that of the running loop, so that it is virtual in the simulator.

    what: a description of what is waited for, for the log
    """
    now_s = asyncio.get_running_loop().time
    deadline_s = now_s() + within_s
    with waiting_for(what):
        while True:
            result = ask()
            answer: T = await result if isinstance(result, Awaitable) else result
            if is_done(answer) or now_s() >= deadline_s:
                return answer
            await asyncio.sleep(every_s)
