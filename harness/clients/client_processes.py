"""Runs a system's Client in other processes, for clients that need more CPU than one Python process has.

Only the client's calls run there. The harness still generates, times and records every operation. So each workload has
a single state, and the history has a single order and clock. Each client is a thread in one of the processes, connected
by a socket to a stand-in object in the harness. The processes end when the harness ends.
"""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import itertools
import os
import pickle
import socket
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable, Mapping
from functools import cache, partial
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.user.clients.client import UNCERTAIN, describe, is_async
from crosswind.clusters.user.clients.routes import GIVEN, ClientRoutes
from crosswind.clusters.user.options import Options
from crosswind.system.description import Description
from crosswind.system.interface import Fail, Node
from crosswind.system.loading import load
from crosswind.system.sql.connection import SqlConnection, UnsupportedSqlError
from crosswind.workloads.answers import plain

_MAIN = f"import sys; sys.path[:] = sys.argv[3:]; from {__name__} import serve; serve(*sys.argv[1:3])"
_ENDED = "a client process has ended; see its output, or run without --client-processes"


class ClientProcesses:
    """The client processes of one run. word: the value of --system"""

    def __init__(self, word: str, count: int) -> None:
        self._word = word
        self._count = count
        self.listed = _listed(load(word))
        self.cpu_s = [0.0] * count  # of each process, at its last answer
        self._processes: list[tuple[subprocess.Popen[bytes], socket.socket]] = []
        self._turns = itertools.cycle(range(count))

    async def start(self) -> None:
        self._processes.extend(self._spawn() for _ in range(self._count))
        for number, (_, control) in enumerate(self._processes):
            said = await asyncio.to_thread(control.recv, 64)
            if not said:
                raise ClusterError(_ENDED)
            self.cpu_s[number] = float(said)

    def _spawn(self) -> tuple[subprocess.Popen[bytes], socket.socket]:
        ours, theirs = socket.socketpair()
        with theirs:
            command = [sys.executable, "-c", _MAIN, self._word, str(theirs.fileno()), *sys.path]
            return subprocess.Popen(command, pass_fds=[theirs.fileno()], start_new_session=True), ours

    def close(self) -> None:
        for process, control in self._processes:
            process.kill()
            process.wait()
            control.close()

    def client(self, nodes: Mapping[str, Node], routes: ClientRoutes, node: Node, _: object) -> _StandIn:
        """Construct a Client in one of the client processes, chosen round-robin, and return its local stand-in."""
        number = next(self._turns)
        ours, theirs = socket.socketpair()
        with theirs, contextlib.suppress(OSError):  # the first call tells if the process has ended
            socket.send_fds(self._processes[number][1], [b"."], [theirs.fileno()])
        client = _StandIn(self, number, _Channel(ours), nodes, routes)
        try:
            client._ask("__init__", node.name, dict(nodes))
        except BaseException:
            client.close()
            raise
        return client


class _Channel:
    """Pickled messages over a socket pair."""

    def __init__(self, end: socket.socket) -> None:
        self._socket = end
        self._file = end.makefile("rb")

    def send(self, message: object) -> None:
        self._socket.sendall(pickle.dumps(message))

    def receive(self) -> Any:
        return pickle.load(self._file)

    def close(self) -> None:
        self._file.close()
        self._socket.close()


class _StandIn:
    """A blocking client that forwards each method call to a Client in another process."""

    node: Node | None = None

    def __init__(
        self,
        pool: ClientProcesses,
        number: int,
        channel: _Channel,
        nodes: Mapping[str, Node],
        routes: ClientRoutes,
    ) -> None:
        self._pool = pool
        self._number = number
        self._channel = channel
        self._nodes = nodes
        self._routes = routes
        self.close = channel.close
        self.statements: list[str] = []

    def __getattr__(self, name: str) -> Callable[..., Any]:
        return partial(self._ask, name)

    def _ask(self, method: str, *arguments: Any) -> Any:
        try:
            self._channel.send((method, arguments))
            result, error, node, seen, statements, self._pool.cpu_s[self._number] = self._channel.receive()
        except (OSError, EOFError):
            raise ClusterError(_ENDED) from None
        except Exception as problem:
            raise ClusterError(
                f"an argument or the result of Client.{method} cannot be pickled ({describe(problem)});"
                " use plain values, or run without --client-processes"
            ) from None
        self.node = self._nodes.get(node)
        self._routes.merge(seen)
        self.statements += statements
        if error is None:
            return result
        name, listed, text, trace = error
        raised = _namesake(name, Exception if listed is None else self._pool.listed[listed])(text)
        raised.add_note(trace)
        raise raised


def _listed(system: Description) -> tuple[type[Exception], ...]:
    """Return the exception classes that mark an operation as failed, unsupported or uncertain."""
    options = Options.of(system)
    return Fail, UnsupportedSqlError, *options.failed, *UNCERTAIN, *options.uncertain


@cache
def _namesake(name: str, listed: type[Exception]) -> type[Exception]:
    """Create a subclass of `listed` named `name`, to represent an exception from another process.

    The original exception is not sent, since many exceptions cannot be pickled.
    """
    return type(name, (listed,), {it: getattr(Exception, it) for it in ("__init__", "__str__", "__repr__")})


def serve(word: str, descriptor: str) -> None:
    """Run as a client process: serve one client on each socket that the harness sends."""
    server = _Server(Description.of(load(word)))
    control = socket.socket(fileno=int(descriptor))
    with contextlib.suppress(OSError):
        control.sendall(b"%f" % time.process_time())
        while received := socket.recv_fds(control, 1, 1)[1]:
            channel = _Channel(socket.socket(fileno=received[0]))
            threading.Thread(target=server.serve, args=(channel,), daemon=True).start()
    os._exit(0)  # without waiting for a driver's threads


class _Server:
    def __init__(self, system: Description) -> None:
        self._make = system.Client
        self._listed = _listed(system)
        self._loop = asyncio.new_event_loop() if is_async(system.Client) else None
        if self._loop is not None:
            threading.Thread(target=self._loop.run_forever, daemon=True).start()

    def serve(self, channel: _Channel) -> None:
        with contextlib.suppress(OSError, EOFError), contextlib.ExitStack() as stack:
            stack.callback(channel.close)
            _, (given, nodes) = channel.receive()
            routes = ClientRoutes(nodes)
            routes.watch()
            stack.callback(routes.close)
            GIVEN.set(given)
            result, (client, error) = None, self._call(self._make, nodes[given], routes.nodes())
            if hasattr(client, "close"):
                stack.callback(self._call, client.close)
            statements: list[str] = []
            while True:
                node = getattr(client, "node", None)
                rest = (
                    error,
                    node.name if isinstance(node, Node) else None,
                    routes.seen,
                    statements,
                    time.process_time(),
                )
                try:
                    channel.send((result, *rest))
                except (pickle.PicklingError, TypeError, AttributeError):  # such as a generator
                    channel.send((plain(result), *rest))
                method, arguments = channel.receive()
                if isinstance(client, SqlConnection):
                    client.statements = statements = []
                result, error = self._call(getattr(client, method), *arguments)

    def _call(self, function: Callable[..., Any], *arguments: Any) -> tuple[Any, object]:
        """Return the result, and a description of the exception if there was one."""
        try:
            if self._loop is None:
                return function(*arguments), None
            return asyncio.run_coroutine_threadsafe(_awaited(function, arguments), self._loop).result(), None
        except Exception as error:
            listed = next((self._listed.index(it) for it in type(error).__mro__ if it in self._listed), None)
            trace = traceback.format_exc() if listed is None else ""
            return None, (type(error).__name__, listed, str(error), trace)


async def _awaited(function: Callable[..., Any], arguments: tuple[Any, ...]) -> Any:
    result = function(*arguments)
    return await result if inspect.isawaitable(result) else result
