"""A service with a public port and an admin port. Each POST calls the stub `books`."""

import os
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen

if "DB" in os.environ:
    sys.exit(f"unknown driver {os.environ['DB']}")
# So many requests get a 503 before it works.
unavailable = [None] * int(os.environ.get("WARM_UP", "0"))


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer(503 if unavailable else 200)
        del unavailable[:1]

    def do_POST(self):
        is_admin = self.server.server_port != int(os.environ["PORT"])
        if unavailable:
            self.answer(503, b"warming up")
        elif self.path == "/broken":
            print("KeyError: 'colour'", file=sys.stderr)
            self.answer(500, b"<html><style>p {}</style><h1>Server Error</h1>" + b"<p>more</p>" * 1000)
        elif self.path != ("/clients" if is_admin else "/orders"):
            self.answer(403, b'{"detail": "log in first", "password": "hunter22"}')
        else:
            self.answer(200 if self.book() else 502)

    def book(self):
        # The bug: the admin port tries again, and `books` cannot know that it is a retry.
        for _ in range(2 if self.path == "/clients" else 1):
            try:
                with urlopen(Request(os.environ["LEDGER"] + self.path, b"n=1"), timeout=5):
                    return True
            except OSError:
                pass
        return False

    def answer(self, status, body=b""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


for name in ("PORT", "PORT_ADMIN"):
    server = ThreadingHTTPServer((os.environ["HOST"], int(os.environ[name])), Handler)
    threading.Thread(target=server.serve_forever).start()
