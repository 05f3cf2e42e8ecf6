"""Programs that speak TLS: `python tls_programs.py PROGRAM ARGUMENT…`"""

import contextlib
import os
import ssl
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer, ThreadingHTTPServer
from pathlib import Path


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        self.send_response(
            self.server.act(self.rfile.read(int(self.headers["Content-Length"])).decode(), self)
        )
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


def server_at(address, act):
    host, port = address.split(":")
    server = ThreadingHTTPServer((host, int(port)), Handler)
    server.act = act
    server.handle_error = lambda *_: None
    return server


def provider(address, certificate, ledger, clients=None) -> HTTPServer:
    """Return a server that charges once for each request, or once for each Idempotency-Key."""

    def charge(key, request):
        with Path(ledger, key).open("w" if request.headers["Idempotency-Key"] else "a") as file:
            file.write("x")
        return 201

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate)
    if clients:
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(clients)
    server = server_at(address, charge)
    server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    return server


def shop(address, payments, kind) -> HTTPServer:
    """Return a server that charges each order, and tries again after any failure."""
    import requests

    session = requests.Session()
    options = {"verify": os.environ["OWN_ROOTS"]} if "OWN_ROOTS" in os.environ else {}

    def order(key, request):
        headers = {"Authorization": "Bearer sk_9f8e7d"} | (
            {"Idempotency-Key": key} if kind == "correct" else {}
        )
        for _ in range(1 if options else 300):
            with contextlib.suppress(requests.RequestException):
                url = f"https://{payments}/charges?token=sk_9f8e7d"
                if session.post(url, key, headers=headers, timeout=1, **options).ok:
                    return 200
            time.sleep(0.05)
        return 500

    return server_at(address, order)


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:]).serve_forever()
