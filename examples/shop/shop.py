"""A payment service that keeps its charges in Redis, and tries again if Redis does not answer.

Without IDEMPOTENT=yes it has a bug: a charge that only seemed to fail is made twice.
"""

import json
import os
import sys
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import redis

IDEMPOTENT = os.environ.get("IDEMPOTENT") == "yes"
db = redis.from_url(f"redis://{os.environ['DB']}", socket_timeout=0.3)


class Shop(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        order = self.path.removeprefix("/pay/")
        for _ in range(50):
            try:
                db.hset("charges", order if IDEMPOTENT else uuid.uuid4().hex, order)
            except redis.RedisError as error:
                print(f"order {order}: {error}; trying again", file=sys.stderr)
            else:
                return self.answer("paid")
        return self.send_error(503)

    def do_GET(self) -> None:
        self.answer(sorted(int(order) for order in db.hvals("charges")))

    def answer(self, value: object) -> None:
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())


if __name__ == "__main__":
    ThreadingHTTPServer((sys.argv[1], 8000), Shop).serve_forever()
