"""A help desk with bugs of each rank. docs/application/triage.md reads its findings."""

import os
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg
from database import Database


def spend(db):
    """Book an hour of support. Two requests can read the same balance."""
    [hours] = db.one("SELECT hours FROM accounts WHERE id = 1")
    db.execute("UPDATE accounts SET hours = %s WHERE id = 1", hours - 1)
    return 200


def merge(db):
    """Merge ticket 2 into ticket 1, in two steps without a transaction."""
    if db.execute("DELETE FROM tickets WHERE id = 2").rowcount:
        db.execute("UPDATE comments SET ticket = 1 WHERE ticket = 2")
    return 200


def close(db):
    return change_ticket(db, "status", "closed")


def assign(db):
    return change_ticket(db, "owner", "ann")


def change_ticket(db, column, value):
    """Set a column, and note that once. Two requests can both see the old value."""
    [old_value] = db.one(f"SELECT {column} FROM tickets WHERE id = 1")
    if old_value != value:
        db.execute(f"UPDATE tickets SET {column} = %s WHERE id = 1", value)
        db.execute("INSERT INTO ticket_events (ticket, what) VALUES (1, %s)", value)
    return 200


def tag(db):
    """Create a tag unless it exists. Its name is unique, so the loser of a race answers 500."""
    if not db.one("SELECT 1 FROM tags WHERE name = 'urgent'"):
        db.execute("INSERT INTO tags (name) VALUES ('urgent')")
    return 200


ROUTES = {f"/{handler.__name__}": handler for handler in (spend, merge, close, assign, tag)}


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        try:
            with closing(Database()) as db:
                status = ROUTES[self.path](db)
        except psycopg.Error:
            status = 500
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
