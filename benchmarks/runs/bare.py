"""A bare loop: the client of `--system=redis` in threads, with the operations of `register` and no harness."""

from __future__ import annotations

import os
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from pathlib import Path
from random import Random

from benchmarks.runs.commands import SEED
from crosswind.system.interface import Address
from crosswind.system.redis import Connection, Redis
from crosswind.workloads.drawn_registers import WEIGHTS

THREADS = 12


class Client(Redis.Client):
    def __init__(self, address: Address) -> None:
        self.connection = Connection(address)


def rate(length_s: float, folder: Path, *, pinned: bool = False) -> float:
    """Start one Redis server on loopback, and return how many operations a second plain threads get out of it.

    pinned: whether all threads run on one core
    """
    cores = {max(os.sched_getaffinity(0))} if pinned else os.sched_getaffinity(0)
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = f"redis-server --bind 127.0.0.1 --port {port} --appendonly yes".split()
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE) as server:
        try:
            # Wait until the server is ready.
            next(line for line in server.stdout or () if b"Ready to accept" in line)
            clients = [Client(Address(f"127.0.0.1:{port}")) for _ in range(THREADS)]
            until_s = time.monotonic() + length_s
            with ThreadPoolExecutor(THREADS, initializer=os.sched_setaffinity, initargs=(0, cores)) as pool:
                return sum(pool.map(_loop, clients, range(THREADS), [until_s] * THREADS)) / length_s
        finally:
            server.kill()


def _loop(client: Client, number: int, until_s: float) -> int:
    operations = cycle(Random(f"{SEED}/{number}").choices(list(WEIGHTS), list(WEIGHTS.values()), k=1000))
    key = f"r{number}"
    count = 0
    while time.monotonic() < until_s:
        count += 1
        match next(operations):
            case "read":
                client.read(key)
            case "write":
                client.write(key, count)
            case _:
                client.cas(key, count - 1, count)
    return count
