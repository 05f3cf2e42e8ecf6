"""Plain stress for races: PostgreSQL and Redis on loopback, threads behind a barrier, and nothing of Crosswind."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import psycopg

HOST = "127.0.0.1"


class Address(NamedTuple):
    host: str
    port: int

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


class PlainApp:
    """The part of Crosswind's `app` that scenarios of races use, without any proxy.

    spread_s: each function of `together` starts up to so much later, drawn from the seed 0
    """

    def __init__(self, directory: Path, stack: contextlib.ExitStack) -> None:
        self.directory = directory
        self._stack = stack
        self.spread_s = 0.0
        self._rng = Random(0)
        self._addresses: dict[str, Address] = {}

    def address(self, role: str, *, direct: bool = True) -> Address:
        """Return a role's address, which is a free port at first."""
        if role not in self._addresses:
            with socket.create_server((HOST, 0)) as free:
                self._addresses[role] = Address(*free.getsockname())
        return self._addresses[role]

    def together(self, *functions: Callable[[], Any]) -> list[Any]:
        barrier = threading.Barrier(len(functions))

        def call(function: Callable[[], Any], late_s: float) -> Any:
            barrier.wait()
            time.sleep(late_s)
            return function()

        delays_s = [self._rng.uniform(0, self.spread_s) for _ in functions]
        with ThreadPoolExecutor(len(functions)) as threads:
            return list(threads.map(call, functions, delays_s))

    def eventually(self, check: Callable[[], Any], within_s: float = 60) -> Any:
        deadline_s = time.monotonic() + within_s
        while time.monotonic() < deadline_s:
            with contextlib.suppress(OSError, psycopg.OperationalError):
                if result := check():
                    return result
            time.sleep(0.005)
        raise TimeoutError(f"the check did not hold within {within_s} s")

    def start(
        self, command: Sequence[object], env: Mapping[str, object] | None = None, user: str | None = None
    ) -> None:
        """Start a program, which ends with the app."""
        program = subprocess.Popen(
            list(map(str, command)),
            env=os.environ | {name: str(value) for name, value in (env or {}).items()},
            cwd=self.directory,
            user=user,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        self._stack.enter_context(program)
        self._stack.callback(program.send_signal, signal.SIGINT)

    def wait_for(self, role: str) -> None:
        """Wait until a role's port accepts."""

        def accepts() -> bool:
            socket.create_connection(self.address(role)).close()
            return True

        self.eventually(accepts)


@contextlib.contextmanager
def plain_app() -> Iterator[PlainApp]:
    """Start the roles "db" and "redis"."""
    initdb = Path(shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"))).resolve()
    user = "nobody" if os.geteuid() == 0 else None  # PostgreSQL refuses to run as root
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        if user:
            shutil.chown(directory, user)
        app = PlainApp(Path(directory), stack)
        setup = [str(initdb), "--no-sync", "--no-locale", "-EUTF8", "-Atrust", "-Upostgres", "data"]
        subprocess.run(setup, cwd=directory, user=user, check=True, stdout=subprocess.DEVNULL)
        db = app.address("db")
        app.start(
            [initdb.with_name("postgres"), "-Ddata", "-F", "-k", "", "-h", HOST, "-p", db.port], user=user
        )
        app.start(["redis-server", "--bind", HOST, "--port", app.address("redis").port, "--save", ""])
        app.eventually(lambda: psycopg.connect(f"postgresql://postgres@{db}")).close()
        app.wait_for("redis")
        yield app


def failures(
    app: PlainApp, scenario: Callable[[PlainApp, str], None], failure_text: str, for_s: float
) -> Iterator[bool]:
    """Repeat a scenario for a time, and yield whether each run failed with this text. Other errors are raised."""
    deadline_s = time.monotonic() + for_s
    while time.monotonic() < deadline_s:
        try:
            scenario(app, f"key-{time.monotonic_ns()}")
        except AssertionError as error:
            if failure_text not in str(error):
                raise
            yield True
        else:
            yield False
