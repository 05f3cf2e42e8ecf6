"""The programs of exchanges.yml: `python3 teller.py tables`, `api` or `worker`. They run in containers."""

import contextlib
import os
import socket
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg
import pymysql
import redis

queue = redis.Redis("cache", password="word-of-redis", socket_timeout=5)
CONNECT = {
    "postgres": lambda: psycopg.connect("postgresql://bank:word-of-postgres@sql/bank?sslmode=disable"),
    "mysql": lambda: pymysql.connect(
        host="maria", user="bank", password="word-of-maria", database="bank", ssl_disabled=True
    ),
}


@contextlib.contextmanager
def transaction(store="postgres"):
    with contextlib.closing(CONNECT[store]()) as db:
        cursor = db.cursor()

        def execute(statement, *values):
            cursor.execute(statement, values or None)
            return cursor.description and cursor.fetchone()[0]

        yield execute
        db.commit()


def tables():
    for store in os.environ["STORES"].split():
        with transaction(store) as sql:
            sql("CREATE TABLE accounts (name varchar(80), balance int)")
            sql("CREATE INDEX by_name ON accounts (name)")


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        _, verb, *arguments = self.path.split("/")
        body = str(getattr(self, verb)(*arguments)).encode()
        self.send_response(200)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def open(self, store, name):
        """Repeat the INSERT after an error, although it may have been done."""
        for _ in range(2):
            with contextlib.suppress(psycopg.OperationalError):
                with transaction(store) as sql:
                    sql("INSERT INTO accounts VALUES (%s, 0)", name)
                return

    def count(self, name):
        with transaction() as sql:
            return sql("SELECT count(*) FROM accounts WHERE name = %s", name)

    def add(self, store, name, lock):
        with transaction(store) as sql:
            balance = sql(
                f"SELECT balance FROM accounts WHERE name = %s {('FOR UPDATE' if lock == 'lock' else '')}",
                name,
            )
            sql("UPDATE accounts SET balance = %s WHERE name = %s", balance + 1, name)
        return balance + 1

    def ask(self, name):
        queue.lpush("jobs", name)
        return queue.brpop(f"done:{name}", 3) is not None

    def caller(self):
        with transaction() as sql:
            return str(sql("SELECT inet_client_addr()")) == socket.gethostbyname("api")

    def much(self, megabytes):
        return "x" * (int(megabytes) << 20)

    def end(self):
        os._exit(3)

    def escape(self):
        """Send to the worker past the relays, and call an address of the copy's own network that nothing has."""
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.sendto(b"metric", ("worker", 8125))
        with contextlib.suppress(ConnectionRefusedError), socket.socket(socket.AF_INET6) as tcp:
            tcp.connect(("metrics", 9100))
        with socket.socket(socket.AF_UNIX) as unix:
            unix.bind("/shared/api.sock")
            self.server.unix = unix.dup()
        unused = socket.gethostbyname("api").rpartition(".")[0] + ".250"
        with contextlib.suppress(OSError):
            socket.create_connection((unused, 443), 0.01)
        return unused


def api():
    print("logs in with word-of-postgres", flush=True)  # as a careless program does
    ThreadingHTTPServer(("", 8000), Api).serve_forever()


def worker():
    metrics = ThreadingHTTPServer(("", 9100), BaseHTTPRequestHandler)
    threading.Thread(target=metrics.serve_forever, args=(60,), daemon=True).start()
    while True:
        try:
            if job := queue.brpop("jobs", 4):
                queue.lpush(b"done:" + job[1], 1)
        except redis.RedisError:
            time.sleep(0.05)


if __name__ == "__main__":
    globals()[sys.argv[1]]()
