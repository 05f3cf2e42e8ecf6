"""Programs with slow timers and timeouts: KIND VERSION REDIS [ADDRESS]"""

import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry


def connect(timeout_s=None):
    return redis.Redis(
        *server.split(":"),
        protocol=2,
        driver_info=None,
        socket_timeout=timeout_s,
        retry=Retry(NoBackoff(), 0),
    )


def count_stock():
    while True:
        db.hget("stock", "closed")
        names = "ordered", "reserved"
        if len(set(db.hmget("stock", names) if is_correct else (db.hget("stock", it) for it in names))) > 1:
            db.set("alarm", 1)
        print("ready", flush=True)
        if kind == "between-polls":
            poll(600 if is_correct else 4)
        else:
            db.brpop("jobs", 0.8) if kind == "between-jobs" else time.sleep(600 if kind == "rare" else 0.8)


def poll(seconds):
    """Raise the alarm for a job that is still a draft at the next poll."""
    until_s = time.monotonic() + seconds
    before = None
    while time.monotonic() < until_s:
        draft = db.get("draft")
        if draft and draft == before:
            db.set("alarm", 1)
        before = draft
        time.sleep(0.05)


class Votes(BaseHTTPRequestHandler):
    def do_POST(self):
        db.sadd("voters", "ann")
        write = hasty.set if is_correct else hasty.incr
        try:
            write("votes", 1)
        except redis.TimeoutError:
            write("votes", 1)
        self.send_response(204)
        self.end_headers()


if __name__ == "__main__":
    kind, version, server, *listen = sys.argv[1:]
    db = connect()
    hasty = connect(1)
    is_correct = version == "correct"
    if kind == "subscriber":
        news = db.pubsub()
        news.subscribe("news")
        news.get_message(timeout=10)
    if kind != "votes":
        threading.Thread(target=count_stock).start()
    for host, port in (it.split(":") for it in listen):
        ThreadingHTTPServer((host, int(port)), Votes).serve_forever()
