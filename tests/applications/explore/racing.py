"""The programs of test_races.py: a worker that waits for jobs, one that polls, and services."""

import contextlib
import itertools
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import urlopen

import redis

kind, upstream, *listen = sys.argv[1:]
kv = redis.Redis.from_url(f"redis://{upstream}")
mutex = threading.Lock()


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        _, how, key = self.path.split("/")
        if kind == "front":
            urlopen(f"http://{upstream}{self.path}").read()
        elif how == "later":
            threading.Timer(1, kv.hset, [key, "field", 1]).start()
        else:
            with mutex if how == "mutex" else contextlib.nullcontext():
                kv.set(key, int(kv.get(key) or 0) + 1)
        self.send_response(204)
        self.end_headers()


if kind == "grpc":
    import grpc

    counts = {}
    methods = {
        "Get": lambda key, _: counts.get(key, b"0"),
        "Put": lambda pair, _: counts.update([pair.split()]) or b"",
    }
    handlers = {name: grpc.unary_unary_rpc_method_handler(it) for name, it in methods.items()}
    server = grpc.server(ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler("Counts", handlers)])
    server.add_insecure_port(":".join(listen))
    server.start()
    server.wait_for_termination()
if listen:
    ThreadingHTTPServer((listen[0], int(listen[1])), Handler).serve_forever()
print("ready", flush=True)
for count in itertools.count():
    if kind == "watches":
        post = kv.hgetall("post")
        if post.get(b"state") == b"ready":
            kv.hset("post", mapping={"state": "sent", "sent": post[b"text"]})
        time.sleep(0.02)
        continue
    job = kv.rpop(kind) if kind == "polls" else kv.brpop(kind)[1]
    if kind == "tidies" and count == 2:  # as if a timer had fired
        kv.incr("tidied")
    if os.environ.get("BEATS"):  # as if a heartbeat were due
        kv.incr("beats")
        kv.incr("beats")
    if job:
        time.sleep({"dawdles": 1, "pauses": 0.03}.get(kind, 0))
        kv.set(job + b":mail", kv.get(job) or "nobody")
    else:
        time.sleep(0.02)
