"""What faults between namespaces need of a shell that can enter them."""

from __future__ import annotations

from typing import Protocol


class Shell(Protocol):
    async def run(self, script: str) -> str: ...
    async def close(self) -> None: ...
