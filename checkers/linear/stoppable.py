"""Runs compiled searches so that a timeout or the user's interrupt can stop them."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any

from crosswind.checkers.linear.operations import Limits


class TimeIsUp(Exception):
    pass


class MemoryIsUp(Exception):
    pass


def stoppable(
    run: Callable[..., int], arrays: tuple[Any, ...], control: Any, stop: int, limits: Limits
) -> int:
    """Call `run(*arrays)` in a separate thread, and return its result.

    When time runs out or the user interrupts, control[stop] is set to 1, and `run` must then return soon.
    `run` must release the GIL while it works.
    """
    results: list[int] = []
    thread = threading.Thread(target=lambda: results.append(int(run(*arrays))), daemon=True)
    thread.start()
    try:
        # The limit is in CPU time, which may pass more slowly than real time. So ask again after each wait.
        left_s = limits.left_s()
        while thread.is_alive() and left_s > 0:
            thread.join(left_s)
            left_s = limits.left_s()
    finally:
        # If `run` has returned already, this does no harm. The flag is cleared so that the search can be resumed.
        control[stop] = 1
        thread.join()
        control[stop] = 0
    return results[0]
