"""Correct routes on PostgreSQL, each with a usual pattern. With BROKEN=yes, each lacks what makes it correct."""

import os
import sys
import time
import urllib.request
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

IS_BROKEN = os.environ.get("BROKEN") == "yes"
TABLES = """
CREATE TABLE orders (id serial PRIMARY KEY, token text UNIQUE, made timestamptz DEFAULT now());
CREATE TABLE outbox (id serial PRIMARY KEY, order_id int REFERENCES orders, sent timestamptz);
CREATE TABLE stock (id int PRIMARY KEY, amount int, version int);
INSERT INTO stock VALUES (1, 2, 1)
"""


def notify(order):
    headers = {} if IS_BROKEN else {"Request-Token": f"order-{order}"}
    request = urllib.request.Request(f"{os.environ['SHIPPER_URL']}/parcels", b"{}", headers)
    urllib.request.urlopen(request, timeout=2).close()


def outbox(db):
    (order,) = db.execute("INSERT INTO orders DEFAULT VALUES RETURNING id").fetchone()
    db.execute("INSERT INTO outbox (order_id) VALUES (%s)", [order])
    return 201


def relay():
    while True:
        with suppress(OSError, psycopg.Error), psycopg.connect(autocommit=True) as db:
            while True:
                for row, order in db.execute("SELECT id, order_id FROM outbox WHERE sent IS NULL").fetchall():
                    notify(order)
                    db.execute("UPDATE outbox SET sent = now() WHERE id = %s", [row])
                time.sleep(0.05)
        time.sleep(0.05)


def keyed(db):
    if db.execute("INSERT INTO orders (token) VALUES ('t') ON CONFLICT DO NOTHING").rowcount:
        if IS_BROKEN:
            db.commit()
        db.execute("UPDATE stock SET amount = amount - 1")
    return 200


def serializable(db):
    db.isolation_level = None if IS_BROKEN else psycopg.IsolationLevel.SERIALIZABLE
    if db.execute("SELECT count(*) FROM orders").fetchone()[0] >= 2:
        return 409
    db.execute("INSERT INTO orders DEFAULT VALUES")
    return 201


def optimistic(db):
    amount, version = db.execute("SELECT amount, version FROM stock").fetchone()
    update = "UPDATE stock SET amount = %s, version = version + 1 WHERE version = %s OR %s"
    return 200 if amount and db.execute(update, [amount - 1, version, IS_BROKEN]).rowcount else 409


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        try:
            with psycopg.connect() as db:
                status = globals()[self.path[1:]](db)
        except psycopg.errors.SerializationFailure:
            status = 409
        except psycopg.Error:
            status = 500
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


if __name__ == "__main__":
    if sys.argv[1] == "tables":
        with psycopg.connect() as connection:
            connection.execute(TABLES)
    elif sys.argv[1] == "relay":
        relay()
    else:
        ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
