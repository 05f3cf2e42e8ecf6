"""Redis with a client that computes for about a millisecond in each operation, as a heavy driver would."""

from __future__ import annotations

from typing import Any

from crosswind.system.redis import Redis

STEPS = 20_000


def _compute() -> int:
    return sum(step * step for step in range(STEPS))


class Costly(Redis):
    class Client(Redis.Client):
        def read(self, key: str) -> Any:
            _compute()
            return super().read(key)

        def change(self, *words: object) -> Any:
            _compute()
            return super().change(*words)
