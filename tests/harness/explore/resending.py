"""A service on Redis and a stub. If a call to the bank fails, it answers 202 and leaves the rest to a timer."""

import contextlib
import itertools
import os
import smtplib
import threading
import time
import urllib.request
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import redis

DELAY_S = float(os.environ["DELAY_S"])
db = redis.from_url(f"redis://{os.environ['DB']}", protocol=2, driver_info=None)
order_numbers = itertools.count()
pending_timers = []


def charge(**headers):
    request = urllib.request.Request(f"http://{os.environ['BANK']}/charges", b"{}", headers)
    urllib.request.urlopen(request).close()


def charge_or_later(work, **headers):
    try:
        charge(**headers)
    except OSError:
        threading.Timer(DELAY_S, work).start()
        return 202
    return 200


def resends():
    return charge_or_later(charge)


def resends_with_key():
    key = {"Idempotency-Key": uuid.uuid4().hex}
    return charge_or_later(lambda: charge(**key), **key)


def resends_with_new_key():
    first, second = ({"Idempotency-Key": uuid.uuid4().hex} for _ in range(2))
    return charge_or_later(lambda: charge(**second), **first)


def resends_until_next_request():
    while pending_timers:
        pending_timers.pop().cancel()
    try:
        charge()
    except OSError:
        time.sleep(0.3)  # a shared watch would replay the slowest trial first
        pending_timers.append(threading.Timer(DELAY_S, charge))
        pending_timers[-1].start()
        return 202
    with contextlib.suppress(redis.RedisError):
        db.get("news")
    return 200


def fails_and_resends():
    return 503 if resends() == 202 else 200


def fails_and_resends_with_key():
    key = {"Idempotency-Key": "order1"}
    return 503 if charge_or_later(lambda: charge(**key), **key) == 202 else 200


def fails_and_always_writes_late():
    threading.Timer(DELAY_S, lambda: db.rpush("welcome", "hello")).start()
    charge(**{"Idempotency-Key": "order1"})
    return 200


def shrugs():
    db.set("shrugged", 1)
    for key in ("news", "weather"):
        with contextlib.suppress(redis.RedisError):
            db.get(key)
    return 200


def send_receipt():
    with smtplib.SMTP(os.environ["MAIL"], local_hostname="localhost") as server:
        server.sendmail("shop@example.com", "ann@example.com", "Subject: Receipt\r\n\r\nThank you.")


def mails_late():
    send_receipt()
    return charge_or_later(send_receipt)


def gives_up():
    return charge_or_later(lambda: None)


def writes_late():
    db.incr("paid")
    return charge_or_later(lambda: db.incr("paid"))


def reads_its_order():
    order = f"order:{next(order_numbers)}"
    db.set(order, "open")
    return charge_or_later(lambda: db.exists(order) and charge())


def leaves_a_job():
    try:
        charge()
    except OSError:
        db.zadd("retries", {"charge": time.time() + DELAY_S})
        return 202
    return 200


def always_writes_late():
    threading.Timer(DELAY_S, lambda: db.rpush("welcome", "hello")).start()
    return gives_up()


def sell_seat(on_timeout):
    """Hold two seats, sell one, and end its hold. If that last step fails, the hold is left to a timer."""
    db.sadd("holds", "A1", "B2")
    db.set("seat", "sold")
    try:
        db.srem("holds", "A1")
    except redis.RedisError:
        threading.Timer(DELAY_S, on_timeout).start()
    return 200


def ends_its_hold_late():
    return sell_seat(lambda: db.srem("holds", "A1"))


def keeps_its_hold():
    return sell_seat(lambda: None)


def frees_a_sold_seat():
    return sell_seat(lambda: db.pipeline().srem("holds", "A1").set("seat", "free").execute())


def refuses_and_undoes_late():
    try:
        db.set("booked", 1)
    except redis.RedisError:
        threading.Timer(DELAY_S, lambda: db.delete("booked")).start()
        return 409
    return 200


def plain():
    charge()
    db.set("plain", 1)
    return 200


def take_jobs():
    while True:
        time.sleep(0.3)
        if db.zremrangebyscore("retries", 0, time.time()):
            charge()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        try:
            status = globals()[self.path[1:]]()
        except (redis.RedisError, OSError):
            status = 500
        self.send_response(status)
        self.end_headers()


if __name__ == "__main__":
    if os.environ["TAKES_JOBS"]:
        threading.Thread(target=take_jobs, daemon=True).start()
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
