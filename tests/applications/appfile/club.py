"""A service on PostgreSQL in which each route checks and then acts. If FIXED, a lock makes each request atomic."""

import json
import os
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

FIXED = os.environ.get("FIXED") == "yes"
TABLES = ("logins", "seats", "tags", "loans", "leavers")


def serve(db, method, what, name=""):
    def names(table):
        return [it for (it,) in db.execute(f"SELECT name FROM {table}")]

    def add(table, *, unless=False):
        if not unless:
            db.execute(f"INSERT INTO {table} VALUES (%s)", [name])
        return 409 if unless else 200

    def edit():
        old = db.execute("SELECT flags FROM profile").fetchone()[0]
        db.execute("UPDATE profile SET flags = %s", [json.dumps(old | {name: True})])
        return 200

    if method == "GET":
        return 200 if name in names(what) else 404
    return {
        "login": lambda: add("logins"),
        "chair": lambda: add("seats", unless=name not in names("logins") or names("seats")),
        "seats": lambda: add("seats", unless=len(names("seats")) >= int(name)),
        "tags": lambda: add("tags", unless=FIXED and name in names("tags")),
        "borrow": lambda: add("loans", unless=names("leavers")),
        "leave": lambda: add("leavers", unless=names("loans")),
        "shrink": lambda: add("leavers", unless=len(names("loans")) > 2),
        "profile": edit,
    }[what]()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        if self.path.startswith("/relay"):
            self.wfile.write(b"HTTP/1.1 103 Early Hints\r\nLink: </club.css>\r\n\r\n")
            with urllib.request.urlopen(f"{os.environ['URL']}/login/1", b"", timeout=20) as inner:
                status = inner.status
            status = (
                status
                if (self.path.encode("latin-1").decode(), self.headers["Odd"]) == ("/relay?ø", "a\0b")
                else 400
            )
        else:
            with psycopg.connect(os.environ["DB_URL"], autocommit=not FIXED) as db:
                if FIXED:
                    db.execute("SELECT pg_advisory_xact_lock(1)")
                status = serve(db, self.command, *self.path.split("/")[1:])
        self.send_response(status)
        self.send_header("Odd", self.headers.get("Odd", "no"))
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_GET(self):
        self.do_POST()


if __name__ == "__main__":
    with psycopg.connect(os.environ["DB_URL"]) as setup:
        setup.execute(";".join(f"CREATE TABLE IF NOT EXISTS {it} (name text)" for it in TABLES))
        setup.execute("CREATE TABLE IF NOT EXISTS profile AS SELECT '{}'::jsonb AS flags")
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
