"""A gym whose bugs only production shows. FIXED=1 mends all of them, and TIMER says how many timers run."""

import contextlib
import json
import os
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

FIXED = os.environ.get("FIXED") == "1"
LOCK = " FOR UPDATE" if FIXED else ""
SCHEMA = """
CREATE TABLE members (name text PRIMARY KEY, visits int, plan text, version int);
CREATE TABLE handled (id text PRIMARY KEY);
CREATE TABLE orders (id serial PRIMARY KEY, state text);
CREATE TABLE invoices (id serial PRIMARY KEY, order_id int);
INSERT INTO members VALUES ('ann', 1, 'none', 0);
"""
plans = {}
door = contextlib.nullcontext() if FIXED else threading.Lock()


def connect():
    return psycopg.connect(os.environ["DB_URL"])


def broker():
    import redis

    return redis.Redis.from_url(os.environ["QUEUE_URL"])


def paid(db, event):
    if not FIXED or db.execute("INSERT INTO handled VALUES (%(id)s) ON CONFLICT DO NOTHING", event).rowcount:
        db.execute("UPDATE members SET visits = visits + 10")
    return 200, {}


def plan(db, event):
    newer = " WHERE version < %(version)s" if FIXED else ""
    db.execute(f"UPDATE members SET plan = %(plan)s, version = %(version)s{newer}", event)
    plans.clear()
    return 200, {}


def member(db, _):
    if FIXED or not plans:
        [plans["plan"]] = db.execute("SELECT plan FROM members").fetchone()
    return 200, plans


def enter(db, _):
    with door:
        [visits] = db.execute(f"SELECT visits FROM members{LOCK}").fetchone()
        if visits:
            db.execute("UPDATE members SET visits = visits - 1")
        db.commit()
    return 200 if visits else 402, {}


def orders(db, _):
    [number] = db.execute("INSERT INTO orders (state) VALUES ('open') RETURNING id").fetchone()
    return 201, {"id": number}


def cancel(db, order):
    changed = db.execute("UPDATE orders SET state = 'void' WHERE id = %(id)s AND state = 'open'", order)
    return 200 if changed.rowcount else 409, {}


def gifts(_, event):
    broker().lpush("gifts", json.dumps(event))
    return 202, {}


def bill(limit=100):
    with connect() as db:
        for order in db.execute(
            f"SELECT id FROM orders WHERE state = 'open' LIMIT %s{LOCK}", [limit]
        ).fetchall():
            db.execute("INSERT INTO invoices (order_id) VALUES (%s)", order)
            db.execute("UPDATE orders SET state = 'billed' WHERE id = %s", order)


def timer(number):
    time.sleep(number / 4)
    while True:
        time.sleep(0.5)
        bill(limit=100 + number)


def setup():
    with connect() as db:
        db.execute(SCHEMA)


def work():
    queue = broker()
    while True:
        if job := queue.brpoplpush("gifts", "taken", 1):
            with connect() as db:
                paid(db, json.loads(job))
            queue.lrem("taken", 1, job)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        with connect() as db:
            status, reply = globals()[self.path.rpartition("/")[2]](db, body)
        data = json.dumps(reply).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def do_GET(self):
        self.do_POST()


def serve():
    for number in range(int(os.environ.get("TIMER", "0"))):
        threading.Thread(target=timer, args=[number], daemon=True).start()
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()


if __name__ == "__main__":
    globals()[sys.argv[1]]()
