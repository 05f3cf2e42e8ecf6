"""A web application on PostgreSQL with all that makes a recording hard. Unless FIXED, a rename undoes a star."""

import asyncio
import os
import secrets
import time

import psycopg
from aiohttp import web

OWN = f"http://{os.environ['HOST']}:{os.environ['PORT']}"
FIXED = os.environ.get("FIXED") == "yes"
SCHEMA = """
CREATE TABLE IF NOT EXISTS visitors (ticket text PRIMARY KEY, seen timestamptz DEFAULT now());
CREATE TABLE IF NOT EXISTS notes (slug text PRIMARY KEY, title text, starred bool DEFAULT false);
CREATE TABLE IF NOT EXISTS events (id serial PRIMARY KEY, what text)
"""
routes = web.RouteTableDef()
nonces = {"once"}


async def sql(statement, *values):
    async with await psycopg.AsyncConnection.connect(os.environ["DB_URL"], autocommit=True) as db:
        cursor = await db.execute(statement, values or None)
        return await cursor.fetchall() if cursor.description else None


@web.middleware
async def logged_in(request, handler):
    if request.method == "POST" and request.headers.get("Origin") not in (None, f"http://{request.host}"):
        raise web.HTTPForbidden
    ticket = request.cookies.get("ticket")
    if request.path.startswith("/notes") and not await sql(
        "UPDATE visitors SET seen = now() WHERE ticket = %s RETURNING 1", ticket
    ):
        raise web.HTTPUnauthorized
    return await handler(request)


def form(action, **fields):
    inputs = "".join(f'<input name="{name}" value="{value}">' for name, value in fields.items())
    return f'<form method="post" action="{OWN}{action}">{inputs}<button id="{action.split("/")[-1]}">go</button></form>'


@routes.get("/")
async def home(request):
    return web.Response(text=form("/login", password="hunter2-hunter2"), content_type="text/html")


@routes.post("/login")
async def login(request):
    await sql("INSERT INTO visitors VALUES (%s)", ticket := secrets.token_hex(16))
    return web.Response(status=303, headers={"Location": f"{OWN}/notes", "Set-Cookie": f"ticket={ticket}"})


@routes.get("/notes")
async def listing(request):
    page = f"<p>{time.time()}</p>" + form("/notes", slug="alice")
    for (slug,) in await sql("SELECT slug FROM notes"):
        page += form(f"/notes/{slug}/star") + form(f"/notes/{slug}/rename", title="new")
    response = web.Response(text=page, content_type="text/html")
    response.enable_compression()
    return response


@routes.post("/notes")
async def add(request):
    await sql("INSERT INTO notes VALUES (%s, 'old') ON CONFLICT DO NOTHING", (await request.post())["slug"])
    raise web.HTTPSeeOther("/notes")


@routes.post("/notes/{slug}/star")
async def star(request):
    await sql("UPDATE notes SET starred = true WHERE slug = %s", request.match_info["slug"])
    raise web.HTTPSeeOther("/notes")


@routes.post("/notes/{slug}/rename")
async def rename(request):
    slug = request.match_info["slug"]
    title = (await request.post())["title"]
    for (starred,) in await sql("SELECT starred FROM notes WHERE slug = %s", slug):
        kept = None if FIXED else starred
        await sql(
            "UPDATE notes SET title = %s, starred = coalesce(%s, starred) WHERE slug = %s", title, kept, slug
        )
    raise web.HTTPSeeOther("/notes")


@routes.route("*", "/event/{what}")
async def event(request):
    what = request.match_info["what"]
    if what == "nonce":
        if not nonces:
            raise web.HTTPGone
        nonces.clear()
    await asyncio.sleep(float(request.query.get("takes_s", 0)))
    if what != "nothing":
        await sql("INSERT INTO events (what) VALUES (%s)", f"{what} of {len(await request.read())} bytes")
    return web.Response(status=429 if what == "limited" else 200)


@routes.get("/stream")
async def stream(request):
    response = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
    await response.prepare(request)
    await response.write(b"data: hello\n\n")
    await asyncio.Event().wait()


@routes.get("/poll")
async def poll(request):
    await asyncio.Event().wait()


@routes.get("/socket")
async def echo(request):
    socket = web.WebSocketResponse()
    await socket.prepare(request)
    async for message in socket:
        await socket.send_str(message.data.upper())
    return socket


if __name__ == "__main__":
    asyncio.run(sql(SCHEMA))
    app = web.Application(middlewares=[logged_in])
    app.add_routes(routes)
    web.run_app(app, host=os.environ["HOST"], port=int(os.environ["PORT"]))
