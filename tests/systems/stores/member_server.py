"""A node of the small store (server.py) whose list of members is among its keys."""

import asyncio
import json
import sys
import zlib
from pathlib import Path
from types import SimpleNamespace

sys.path.insert(0, str(Path(__file__).parent))
from server import Node


def key_of(name):
    return zlib.crc32(f"member {name}".encode())


class Member(Node):
    async def members(self):
        names = [self.settings.name, *self.settings.links]
        if self.bug == "keeps-old-members" and self.settings.name == "node-3":
            return names
        if self.bug == "expels-alone":
            return names
        return [name for name in names if await self.read(key_of(name)) != 0]

    async def admit(self, name):
        await self.write(key_of(name), 1)

    async def expel(self, name):
        settings = self.settings
        if self.bug != "expels-alone":
            await self.write(key_of(name), 0)
        elif name in settings.links:  # it does not wait for a majority of the old members
            settings.data.remove(settings.links.pop(name))
            settings.reads = settings.writes = (len(settings.data) + 1) // 2 + 1


if __name__ == "__main__":
    asyncio.run(Member(SimpleNamespace(**json.loads(sys.argv[1]))).run())
