"""Runs the shaper until its stdin ends."""

import asyncio
import os
import resource
from typing import Any

from crosswind.clusters.machine.pipe import serve, standard_streams
from crosswind.clusters.netns.shaper.verbs import Shaper


def _crash(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Print an unhandled error and exit at once. A shaper that kept running could cut links unnoticed."""
    os.write(2, f"{context.get('exception') or context['message']!r}\n".encode())
    os._exit(1)


async def main(kind: type[Shaper] = Shaper) -> None:
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    asyncio.get_running_loop().set_exception_handler(_crash)
    requests, send = await standard_streams()
    await serve(requests, kind(), send)


if __name__ == "__main__":
    asyncio.run(main())
