"""A coupon service on PostgreSQL. `POST /CODE` redeems a coupon, and answers "yes" or "no"."""

import asyncio
import os

from aiohttp import web
from psycopg import AsyncConnection

LOCK = " FOR UPDATE" if os.environ["LOCKS"] == "True" else ""
pool: asyncio.Queue[AsyncConnection] = asyncio.Queue()


async def redeem(request: web.Request) -> web.Response:
    code = request.match_info["code"]
    db = await pool.get()
    try:
        async with db.transaction():
            unused = await db.execute("SELECT 1 FROM coupons WHERE code = %s AND NOT used" + LOCK, [code])
            is_valid = bool(unused.rowcount)
            if is_valid:
                await db.execute("UPDATE coupons SET used = true WHERE code = %s", [code])
    finally:
        pool.put_nowait(db)
    return web.Response(text="yes" if is_valid else "no")


async def service() -> web.Application:
    for _ in range(4):
        pool.put_nowait(await AsyncConnection.connect(os.environ["DATABASE"], prepare_threshold=None))
    application = web.Application()
    application.router.add_post("/{code}", redeem)
    return application


if __name__ == "__main__":
    web.run_app(service(), host=os.environ["HOST"], port=int(os.environ["PORT"]))
