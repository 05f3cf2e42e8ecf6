"""Tasks of asyncio, beside one that waits in the same driver all the time."""

import asyncio
import os

from psycopg import AsyncConnection


async def create(reader, writer):
    await reader.readuntil(b"\r\n\r\n")
    async with await AsyncConnection.connect(autocommit=True) as db:
        found = await db.execute("SELECT 1 FROM names WHERE name = 'hunter'")  # CHECK
        if not found.rowcount:
            await asyncio.wait_for(db.execute("INSERT INTO names (name) VALUES ('hunter')"), 60)  # WRITE
    writer.write(b"HTTP/1.0 %d -\r\nContent-Length: 0\r\n\r\n" % (409 if found.rowcount else 201))
    writer.close()


async def main():
    listener = await AsyncConnection.connect()
    async with await asyncio.start_server(create, os.environ["HOST"], os.environ["PORT"]):
        await anext(listener.notifies())


asyncio.run(main())
