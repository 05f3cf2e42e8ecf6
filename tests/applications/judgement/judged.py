"""A service on Redis and a stub with one defect, or one harmless habit, for each path."""

import contextlib
import itertools
import json
import os
import threading
import time
import urllib.request
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

db = redis.from_url(f"redis://{os.environ['DB']}", protocol=2, driver_info=None, retry=Retry(NoBackoff(), 0))
slots = threading.Semaphore(3)
one_at_a_time = threading.Lock()
seen = set()
counter = itertools.count()


def retried(write):
    with contextlib.suppress(redis.RedisError):
        return write()
    return write()


def call(path, **headers):
    request = urllib.request.Request(f"http://{os.environ['BANK']}{path}", b"{}", headers)
    urllib.request.urlopen(request).close()


def sound():
    db.set("sound", 1)


def swallows():
    with contextlib.suppress(redis.RedisError):
        db.set("swallowed", 1)


def admits():
    with contextlib.suppress(redis.RedisError):
        db.set("admitted", 1)
        return 200, {"ok": True}
    return 200, {"ok": False}


def refuses():
    return (201, {}) if retried(lambda: db.set("name", 1, nx=True)) else (409, {})


def halves():
    if not db.set("user", 1, nx=True):
        return 409, {}
    db.set("project", 1)
    db.set("welcome", 1)
    return None


def heals():
    db.set("user", 1)
    db.set("project", 1)


def reserves():
    db.decr("stock")
    db.set("basket", 1)


def reserves_atomically():
    db.pipeline().decr("stock").set("basket", 1).execute()


def reserves_once():
    db.sadd("reserved", "item1")
    db.set("basket", 1)


def counted(key):
    return db.pipeline().incr(key).expire(key, 600).execute()[0]


def throttles():
    if counted("visits") > 1000:
        return 429, {}
    db.set("basket", 1)
    return None


def throttles_and_reserves():
    if counted("visits") > 1000:
        return 429, {}
    return reserves()


def holds_seats():
    if counted("rate") > 1000:
        return 409, {}
    db.set("basket", 1)
    return None


def spends_quota():
    if int(db.get("quota") or 0) > 1000:
        return 429, {}
    counted("quota")
    db.set("basket", 1)
    return None


def notifies():
    call("/messages")
    db.set("notified", 1)


def charges_last():
    db.set("order", 1)
    call("/charges")


def charges_last_by_key():
    db.set("order", 1)
    call("/charges", **{"Idempotency-Key": "order1"})


def charges():
    if db.get("paid"):
        return
    call("/charges")
    db.set("paid", 1)


def charges_by_key():
    call("/charges", **{"Idempotency-Key": "order1"})
    db.set("paid", 1)


def undoes():
    if db.get("paid"):
        return
    try:
        call("/charges")
        db.set("paid", 1)
    except (redis.RedisError, OSError):
        db.delete("paid")
        call("/refunds")
        raise


def locks(expiry_s=60):
    if not db.set("lock", 1, nx=True, ex=expiry_s):
        return 409, {}
    db.set("locked-work", 1)
    db.delete("lock")
    return None


def locks_for_ever():
    return locks(None)


def leaks():
    if not slots.acquire(blocking=False):
        return 503, {}
    db.set("leaked", 1)
    slots.release()
    return None


def blocks():
    with one_at_a_time:
        db.set("blocked", 1)


def later():
    def work():
        time.sleep(0.05)
        with contextlib.suppress(redis.RedisError):
            db.rpush("mails", "hello")
            return
        time.sleep(0.4)
        db.rpush("mails", "hello")

    threading.Thread(target=work).start()


def remembers():
    if not seen:
        seen.add(1)
        db.set("remembered", 1)


def limited():
    if next(counter) >= 12:
        return 429, {}
    db.set("limited", int(db.get("limited") or 0) + 1)
    return None


def drifts():
    db.set("total", next(counter) + 1)


def queues():
    db.incr("queued")
    if next(counter) % 7 == 5:
        db.set("sweep", "due")


def seldom():
    try:
        db.set("seldom", 1)
    except redis.RedisError:
        if next(counter) % 5:
            raise


def nothing():
    db.get("nothing")


def first():
    db.rpush("firsts", 1)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        try:
            status, body = globals()[self.path[1:]]() or (200, {})
        except (redis.RedisError, OSError):
            status = 500
            body = {}
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


if __name__ == "__main__":
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
