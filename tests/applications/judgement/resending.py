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
seen_events = set()
backlog = []
failure_numbers = itertools.count(1)
slots = threading.Semaphore(4)
worker = threading.Lock()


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


def flush_backlog():
    with contextlib.suppress(IndexError):
        while True:
            backlog.pop()()


def do_or_queue(work):
    """Retry failed work after a delay, or at the next failure, so that it surely lands in a repeated trial."""
    try:
        work()
    except (OSError, redis.RedisError):
        flush_backlog()
        backlog.append(work)
        threading.Timer(DELAY_S, flush_backlog).start()
        return 202
    return 200


def queues_charge():
    return do_or_queue(charge)


def queues_charge_with_key():
    key = {"Idempotency-Key": uuid.uuid4().hex}
    return do_or_queue(lambda: charge(**key))


def queues_charge_with_key_and_leaks():
    if not slots.acquire(blocking=False):
        return 503
    status = queues_charge_with_key()
    if status == 200:
        slots.release()
    return status


def queues_charge_and_resends(is_due):
    status = queues_charge_with_key()
    if status == 202 and is_due(next(failure_numbers)):
        charge()
    return status


def queues_and_resends_from_third_failure():
    return queues_charge_and_resends(lambda number: number >= 3)


def queues_and_resends_from_sixth_failure():
    return queues_charge_and_resends(lambda number: number >= 6)


def queues_and_resends_at_every_third_failure():
    return queues_charge_and_resends(lambda number: number % 3 == 0)


def resends_with_key_one_at_a_time():
    """Retry as a slow worker does, so that the retries of quick repetitions outlast a watch."""
    key = {"Idempotency-Key": uuid.uuid4().hex}

    def retry():
        with worker:
            time.sleep(2)
            with contextlib.suppress(OSError):
                charge(**key)

    status = do_or_queue(lambda: charge(**key))
    if status == 202:
        threading.Thread(target=retry, daemon=True).start()
    return status


def queues_charge_and_never_stops():
    key = {"Idempotency-Key": uuid.uuid4().hex}

    def retry_forever():
        while True:
            time.sleep(3)
            with contextlib.suppress(OSError):
                charge(**key)

    status = do_or_queue(lambda: charge(**key))
    if status == 202 and next(failure_numbers) == 4:
        threading.Thread(target=retry_forever, daemon=True).start()
    return status


def queues_order():
    order = f"order:{uuid.uuid4().hex}"
    return do_or_queue(lambda: db.set(order, "open"))


def resends_from_third_failure():
    try:
        charge()
    except OSError:
        if next(failure_numbers) >= 3:
            charge()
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


def book_seat(on_failure):
    """Hold a seat and sell it. The hold of a failed request refuses all others, until `on_failure` ends it."""
    try:
        if db.exists("seat") or not db.sadd("holds", "A1"):
            return 409
        db.eval("redis.call('SET', 'seat', 'sold') redis.call('SREM', 'holds', 'A1')", 0)
    except redis.RedisError:
        threading.Timer(DELAY_S, on_failure).start()
        raise
    return 200


def frees_a_failed_hold():
    return book_seat(lambda: db.srem("holds", "A1"))


def keeps_a_failed_hold():
    return book_seat(lambda: None)


def notes_its_event_first():
    if "paid" not in seen_events:
        seen_events.add("paid")
        db.set("paid", 1)
    return 200


def notes_its_event_last():
    if "paid" not in seen_events:
        db.set("paid", 1)
        seen_events.add("paid")
    return 200


def credits_its_own_retry():
    """Turn a second payment into store credit. After a lost reply, the service takes its own retry for one."""
    db.set("order", "open")
    try:
        is_first = db.setnx("paid", 1)
    except redis.RedisError:
        is_first = db.setnx("paid", 1)
    if not is_first:
        db.incrby("credit", 100)
    return 200


def queues_failed_steps():
    """Leave each failed step to a worker. Only the second step may run twice."""
    for name, step in STEPS.items():
        try:
            step()
        except redis.RedisError:
            db.zadd("steps", {name: time.time() + DELAY_S})
    return 200


STEPS = {"points": lambda: db.incrby("points", 10), "tier": lambda: db.set("tier", "gold")}


def take_steps():
    while True:
        time.sleep(0.3)
        with contextlib.suppress(redis.RedisError):
            for name in db.zrangebyscore("steps", 0, time.time()):
                STEPS[name.decode()]()
                db.zrem("steps", name)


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
    if os.environ["TAKES_STEPS"]:
        threading.Thread(target=take_steps, daemon=True).start()
    if os.environ["TAKES_JOBS"]:
        threading.Thread(target=take_jobs, daemon=True).start()
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
