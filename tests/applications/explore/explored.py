"""Programs with one defect each, and its repair: `python explored.py PROGRAM broken|correct ADDRESS…`"""

import contextlib
import socket
import sys
import time
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path


def connect(address, **options):
    import redis

    # Without a handshake, whose faults would add the same trials to every test.
    return redis.from_url(f"redis://{address}", protocol=2, driver_info=None, **options)


def rounds(pause_s=0.0):
    """Yield a guard for each round of a worker, which goes on after any error of Redis."""
    import redis

    print("working", flush=True)
    while True:
        yield contextlib.suppress(redis.RedisError)
        time.sleep(pause_s)


def note(key, *, once):
    with Path("..", key).open("w" if once else "a") as file:
        file.write("x")


def acknowledges_last(correct, address):
    db = connect(address)
    for guard in rounds():
        with guard:
            if key := db.blmove("jobs", "jobs", 1):
                note(key.decode(), once=correct)
                db.lrem("jobs", 0, key)


def keeps_a_script(correct, address):
    db = connect(address)
    source = "return redis.call('LINDEX', 'jobs', 0)"
    script = db.register_script(source)
    digest = db.script_load(source)
    for guard in rounds(0.05):
        with guard:
            if key := script() if correct else db.evalsha(digest, 0):
                note(key.decode(), once=True)
                db.lrem("jobs", 0, key)


def sweeps_under_a_lock(correct, address):
    db = connect(address)
    for guard in rounds(0.05):
        with guard:
            if key := db.lindex("jobs", 0):
                note(key.decode(), once=True)
                db.lrem("jobs", 0, key)
            if db.set("sweeper", 1, nx=True, px=1500 if correct else None):
                db.zremrangebyscore("sessions", 0, 1)
                db.delete("sweeper")


def serve(address, handle):
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            self.send_response(handle(self.path.rpartition("/")[2]) or 204)
            self.end_headers()

    host, port = address.split(":")
    HTTPServer((host, int(port)), Handler).serve_forever()


def stores(correct, listen, address):
    import redis

    db = connect(address, socket_timeout=0.5 if correct else None)

    def handle(key):
        for _ in range(100):
            with contextlib.suppress(redis.RedisError):
                return 204 * db.set(key, 1)
            time.sleep(0.1)
        return 500

    serve(listen, handle)


def retries_once(correct, listen, address):
    import redis

    db = connect(address)
    retries = [1]

    def handle(key):
        for write in (db.persist, db.incr):
            try:
                write(key)
            except redis.ConnectionError:
                if retries and retries.pop() and not correct:
                    write(key)

    serve(listen, handle)


def charges(correct, listen):
    serve(listen, lambda key: note(key, once=correct))


def calls_a_provider(_, listen, provider):
    def handle(key):
        with contextlib.closing(HTTPConnection(provider)) as http, contextlib.suppress(OSError):
            http.request("POST", "/charges")
            http.getresponse()

    serve(listen, handle)


def takes_lines(correct, address):
    """Take jobs from `hands_out_lines`. ACK gets no reply."""
    host, port = address.split(":")
    with socket.create_connection((host, int(port))) as server, server.makefile() as lines:
        print("working", flush=True)
        while True:
            server.sendall(b"TAKE\n")
            key = lines.readline().strip()
            if correct:
                note(key, once=True)
            server.sendall(f"ACK {key}\n".encode())
            time.sleep(0.3)
            note(key, once=True)


def hands_out_lines(_, listen):
    """Hand out the files *.job, until they are acknowledged."""
    from socketserver import StreamRequestHandler, ThreadingTCPServer

    class Handler(StreamRequestHandler):
        def handle(self):
            for line in self.rfile:
                if line.startswith(b"ACK"):
                    Path("..", f"{line.split()[1].decode()}.job").unlink(missing_ok=True)
                    continue
                while not (jobs := list(Path("..").glob("*.job"))):
                    time.sleep(0.01)
                self.wfile.write(f"{jobs[0].stem}\n".encode())

    host, port = listen.split(":")
    ThreadingTCPServer.allow_reuse_address = True
    ThreadingTCPServer((host, int(port)), Handler).serve_forever()


if __name__ == "__main__":
    globals()[sys.argv[1]](sys.argv[2] == "correct", *sys.argv[3:])
