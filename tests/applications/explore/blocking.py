"""The service of test_blocked.py. POST /GUARD/PACE/KEY/NAME writes a name to two keys, which must stay equal."""

import contextlib
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import redis

server, host, port = sys.argv[1:]
kv = redis.Redis.from_url(f"redis://{server}")
one_connection = redis.BlockingConnectionPool.from_url(f"redis://{server}", max_connections=1)
mutex = threading.Lock()
under_way = []


@contextlib.contextmanager
def guarded(guard):
    if guard == "pool":
        with redis.Redis(connection_pool=one_connection, single_connection_client=True) as client:
            yield client
    else:
        with mutex if guard == "mutex" else contextlib.nullcontext():
            yield kv


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        _, guard, pace, key, name = self.path.split("/")
        under_way.append(name)
        if pace == "slow" or (pace == "slow-in-company" and len(under_way) > 1):
            time.sleep(1.5)
        with guarded(guard) as client:
            if guard == "atomic":
                client.get(f"{key}:left")
                client.mset({f"{key}:left": name, f"{key}:right": name})
            else:
                client.set(f"{key}:left", name)
                client.set(f"{key}:right", name)
        under_way.remove(name)

        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"o")
        if pace == "session":  # as a framework does that saves the session before the reply's last byte
            kv.incr(f"{key}:session")
        self.wfile.write(b"k")


ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
