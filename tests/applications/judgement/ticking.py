"""A service on PostgreSQL with the timer or habit that HABIT names. With BROKEN, it has a bug."""

import contextlib
import itertools
import os
import secrets
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg

HABIT = os.environ["HABIT"]
BROKEN = os.environ["BROKEN"]
visits = []
numbers = itertools.count()
memory = {}


def sql(statement, *values):
    with psycopg.connect(os.environ["DB_URL"], autocommit=True) as db:
        cursor = db.execute(statement, values)
        return cursor.fetchall() if cursor.description else []


def count():
    if BROKEN:
        sql("update polls set votes = %s", sql("select votes from polls")[0][0] + 1)
    else:
        sql("update polls set votes = votes + 1")


def flush():
    while visits:
        sql("insert into visits (page) values (%s)", visits.pop())


def work():
    for (number,) in sql("select id from jobs"):
        sql(f"insert into letters values (%s) {'' if BROKEN else 'on conflict do nothing'}", number)
        sql("delete from jobs where id = %s", number)


def carelessly(*statement):
    with contextlib.suppress(*([psycopg.Error] if BROKEN else [])):
        sql(*statement)


def double():
    """Write through a cache. With BROKEN, a retry doubles again."""
    votes = memory["votes"] = 2 * memory.get("votes", 1)
    try:
        sql("update polls set votes = %s", votes)
    except psycopg.Error:
        sql("update polls set votes = %s", 2 * votes if BROKEN else votes)


def open_poll():
    if "is_open" not in memory:
        carelessly("update polls set age = 1")
    sql("insert into visits values (1, 'open') on conflict do nothing")
    sql("insert into jobs values (1, 'announce') on conflict do nothing")
    memory["is_open"] = True


def in_booth():
    """Admit one voter at a time, and nine in all. With BROKEN, an error leaves the booth locked."""
    if next(numbers) > 8 or memory.get("is_locked"):
        raise OverflowError
    memory["is_locked"] = BROKEN
    sql("insert into visits values (1, 'booth') on conflict do nothing")
    memory["is_locked"] = False


def on_any_counter():
    carelessly("update counters set votes = 1 where id = %s", next(numbers) % 3)
    sql("update polls set age = 1")


def with_receipt():
    if not next(numbers):
        Path("receipt.txt").write_text("voted")
    count()


VOTES = {
    "receipt": with_receipt,
    "total": double,
    "cache": open_poll,
    "limit": in_booth,
    "any-row": on_any_counter,
}


def vote():
    if HABIT in VOTES:
        VOTES[HABIT]()
    elif HABIT == "queue":
        sql("insert into jobs (kind) values ('letter')")
    elif HABIT == "chance":
        if not (BROKEN and sql("select id from jobs where kind = 'tally'")):
            sql("insert into jobs (kind) values ('tally')")
        if next(numbers) % 7 == 5:
            sql("insert into jobs (kind) values ('vacuum')")
    else:
        count()
        visits.append("vote")


def tick(period_s, task):
    while True:
        time.sleep(period_s)
        with contextlib.suppress(psycopg.Error):
            task()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        status = 200
        cookie = self.headers.get("Cookie", "").removeprefix("sid=")
        try:
            if self.path == "/login":
                sql("insert into sessions values (%s, now() + '8 s')", cookie := secrets.token_hex())
            elif HABIT == "login" and not sql(
                "select id from sessions where id = %s and now() < ends", cookie
            ):
                status = 401
            else:
                vote()
        except psycopg.Error:
            status = 500
        except OverflowError:
            status = 429
        self.send_response(status)
        if self.path == "/login":
            self.send_header("Set-Cookie", f"sid={cookie}")
        self.send_header("Content-Length", "0")
        self.end_headers()


TIMERS = {
    "buffer": (1.2, flush),
    "heartbeat": (1.5, lambda: sql("insert into visits values (1, 'alive') on conflict do nothing")),
    "queue": (1.0, work),
    "other-column": (0.4, lambda: sql("update polls set age = age + 1")),
    "same-column": (0.1, lambda: sql("update polls set votes = votes + 100")),
}
if __name__ == "__main__":
    sql("create table if not exists polls (id int primary key, votes int, age int)")
    sql("insert into polls values (1, 0, 0) on conflict do nothing")
    sql("create table if not exists visits (id serial primary key, page text)")
    sql("create table if not exists jobs (id serial primary key, kind text)")
    sql(f"create table if not exists letters (job int {'' if BROKEN else 'unique'})")
    sql("create table if not exists sessions (id text primary key, ends timestamptz)")
    sql("create table if not exists counters (id int primary key, votes int)")
    sql("insert into counters values (0, 0), (1, 0), (2, 0) on conflict do nothing")
    if HABIT in TIMERS:
        threading.Thread(target=tick, args=TIMERS[HABIT], daemon=True).start()
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
