"""A payment service on PostgreSQL. `POST /pay/ORDER` records a charge, and retries if the connection breaks."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

DATABASE = os.environ["DATABASE"]
IDEMPOTENT = os.environ["IDEMPOTENT"] == "True"


def charge(order: str) -> bool:
    key = order if IDEMPOTENT else None  # NULL conflicts with nothing
    for _ in range(3):
        try:
            with psycopg.connect(DATABASE) as db:
                db.execute("INSERT INTO charges VALUES (%s, %s) ON CONFLICT DO NOTHING", (order, key))
            return True
        except psycopg.OperationalError as error:
            print(f"retrying {order}: {error}", flush=True)
    return False


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.send_response(204 if charge(self.path.removeprefix("/pay/")) else 503)
        self.end_headers()


if __name__ == "__main__":
    with psycopg.connect(DATABASE) as db:
        db.execute("CREATE TABLE IF NOT EXISTS charges (order_id text, idempotency_key text UNIQUE)")
    ThreadingHTTPServer((os.environ["HOST"], 8000), Handler).serve_forever()
