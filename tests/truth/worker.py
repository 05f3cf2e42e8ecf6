"""The process that runs a program's function `worker` once for each job, and appends what it saw to a file."""

import contextlib
import os
import socket
import sys
import time

from tests.truth.client import Broken, Client, functions
from tests.truth.wires import WIRES

# How long a service waits between its answer and its work.
LATE_S = 0.3


def polled(client, verb, block_s):
    """Yield the run of each job, and None whenever there is none."""
    last = "none"
    while True:
        with contextlib.suppress(Broken):
            run = client.ask(verb, value=block_s)
            if run and run != last:
                yield (last := run)
            else:
                yield None
                time.sleep(0.02 * (verb != "block"))


def ticks(run):
    while True:
        yield run
        time.sleep(0.05)


def called(listen):
    host, _, port = listen.partition(":")
    server = socket.create_server((host, int(port)))
    while True:
        with server.accept()[0] as caller, contextlib.suppress(OSError):
            if request := caller.recv(1000):
                caller.sendall(b"HTTP/1.1 204 No Content\r\n\r\n")
                caller.close()
                time.sleep(LATE_S)
                yield request.split()[-1].decode()


def main(server, address, source, greets, trigger, block_s):
    directory = os.path.realpath("..")
    wire = WIRES[server](address, queue=directory)
    client = Client(wire, greets=bool(greets))
    work = functions(source)["worker"]
    with contextlib.suppress(Broken):
        client.open()
    print("ready", flush=True)
    with open(f"{directory}/reports", "a", buffering=1) as reports:  # noqa: PTH123 (pathlib is slow to import)
        runs = ticks(directory) if trigger == "tick" else polled(client, trigger, block_s)
        for run in called(trigger) if ":" in trigger else runs:
            wire.run = run
            reports.write(f"{run} {client.run(work)}\n" if run else "idle\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
