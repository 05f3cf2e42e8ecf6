"""A tiny application of lines: `tally.py HOST PORT` counts them, and `tally.py HOST PORT NEXT` passes them on."""

import os
import socket
import socketserver
import sys
import time
from pathlib import Path


def ask(address, line, timeout_s=10):
    host, _, port = address.partition(":")
    with socket.create_connection((host, int(port)), timeout_s) as server:
        server.sendall(f"{line}\n".encode())
        return server.recv(100).decode().strip()


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            verb, _, key = line.decode().strip().partition(" ")
            if verb == "exit":
                os._exit(3)
            self.wfile.write(f"{self.answer(verb, key)}\n".encode())
            if verb == "bye":
                return

    def answer(self, verb, key):
        if sys.argv[3:]:
            return ask(sys.argv[3], f"{verb} {key}")
        with Path("counts").open("a") as counts:
            counts.write(f"{key}\n" if verb == "add" else "")
        return Path("counts").read_text().split().count(key)


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True

    def handle_error(self, request, address):
        pass


if __name__ == "__main__":
    while Path("hold").exists():
        time.sleep(0.01)
    with Server((sys.argv[1], int(sys.argv[2])), Handler) as server:
        print("serving; password=hunter2-of-the-log", flush=True)
        server.serve_forever()
