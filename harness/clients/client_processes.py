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
from crosswind.clusters.user.clients.unexpected import CLIENT_BUGS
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
        self._system_reference = word
        self._count = count
        self.listed = _listed(load(word))
        self.cpu_s = [0.0] * count  # The CPU time of each process, as of its last reply.
        self._processes: list[tuple[subprocess.Popen[bytes], socket.socket]] = []
        self._round_robin = itertools.cycle(range(count))

    async def start(self) -> None:
        """Start the processes, and wait until each has loaded the system and has sent its CPU time so far."""
        self._processes.extend(self._spawn() for _ in range(self._count))
        for number, (_, control) in enumerate(self._processes):
            greeting = await asyncio.to_thread(control.recv, 64)
            if not greeting:
                raise ClusterError(_ENDED)
            self.cpu_s[number] = float(greeting)

    def _spawn(self) -> tuple[subprocess.Popen[bytes], socket.socket]:
        ours, theirs = socket.socketpair()
        with theirs:
            command = [sys.executable, "-c", _MAIN, self._system_reference, str(theirs.fileno()), *sys.path]
            return subprocess.Popen(command, pass_fds=[theirs.fileno()], start_new_session=True), ours

    def close(self) -> None:
        for process, control in self._processes:
            process.kill()
            process.wait()
            control.close()

    def client(self, nodes: Mapping[str, Node], routes: ClientRoutes, node: Node, _: object) -> _StandIn:
        """Construct a Client in one of the client processes, chosen round-robin, and return its local stand-in."""
        number = next(self._round_robin)
        ours, theirs = socket.socketpair()
        with theirs, contextlib.suppress(OSError):  # If the process has ended, the first call reports that.
            _, control = self._processes[number]
            socket.send_fds(control, [b"."], [theirs.fileno()])
        client = _StandIn(self, number, _Channel(ours), nodes, routes)
        try:
            client._call_remote("__init__", node.name, dict(nodes))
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
        return partial(self._call_remote, name)

    def _call_remote(self, method: str, *arguments: Any) -> Any:
        """Call a method of the real client. Return its result, or raise a stand-in for its exception."""
        try:
            self._channel.send((method, arguments))
            result, error, node, seen_routes, statements, cpu_s = self._channel.receive()
        except (OSError, EOFError):
            raise ClusterError(_ENDED) from None
        except Exception as problem:
            raise ClusterError(
                f"an argument or the result of Client.{method} cannot be pickled ({describe(problem)});"
                " use plain values, or run without --client-processes"
            ) from None

        self._pool.cpu_s[self._number] = cpu_s
        self.node = self._nodes.get(node)
        self._routes.merge(seen_routes)
        self.statements += statements
        if error is None:
            return result

        # `listed_index` says which of the exception classes in `pool.listed` the original belongs to, if any.
        class_name, listed_index, message, trace = error
        base_class = Exception if listed_index is None else self._pool.listed[listed_index]
        exception = _stand_in_exception(class_name, base_class)(message)
        exception.add_note(trace)
        raise exception


def _listed(system: Description) -> tuple[type[Exception], ...]:
    """Return the exception classes that decide what an error means for its operation."""
    options = Options.of(system)
    return Fail, UnsupportedSqlError, *options.failed, *UNCERTAIN, *options.uncertain, *CLIENT_BUGS


@cache
def _stand_in_exception(name: str, base_class: type[Exception]) -> type[Exception]:
    """Create a subclass of `base_class` named `name`, to represent an exception from another process.

    The original exception is not sent, since many exceptions cannot be pickled.
    """
    # The base class may need other arguments than a message, so these methods are taken from Exception.
    methods = {method: getattr(Exception, method) for method in ("__init__", "__str__", "__repr__")}
    return type(name, (base_class,), methods)


def serve(word: str, descriptor: str) -> None:
    """Run as a client process: serve one client on each socket that the harness sends."""
    server = _Server(Description.of(load(word)))
    control = socket.socket(fileno=int(descriptor))
    with contextlib.suppress(OSError):
        control.sendall(b"%f" % time.process_time())
        while True:
            _, descriptors, _, _ = socket.recv_fds(control, 1, 1)
            if not descriptors:  # The harness has ended.
                break
            channel = _Channel(socket.socket(fileno=descriptors[0]))
            threading.Thread(target=server.serve, args=(channel,), daemon=True).start()
    os._exit(0)  # A normal exit would wait for the threads of a database driver.


class _Server:
    """The part of a client process that creates the real clients and calls their methods."""

    def __init__(self, system: Description) -> None:
        self._client_class = system.Client
        self._listed = _listed(system)
        self._loop = asyncio.new_event_loop() if is_async(system.Client) else None
        if self._loop is not None:
            threading.Thread(target=self._loop.run_forever, daemon=True).start()

    def serve(self, channel: _Channel) -> None:
        """Create one client, and carry out the calls of its stand-in until the channel is closed."""
        with contextlib.suppress(OSError, EOFError), contextlib.ExitStack() as stack:
            stack.callback(channel.close)

            # The first call is that of the constructor.
            _, (node_name, nodes) = channel.receive()
            # `routes` records which nodes the client connects to. GIVEN holds the node that the client was told to use.
            routes = ClientRoutes(nodes)
            routes.watch()
            stack.callback(routes.close)
            GIVEN.set(node_name)
            client, error = self._call(self._client_class, nodes[node_name], routes.nodes())
            if hasattr(client, "close"):
                stack.callback(self._call, client.close)

            # Each pass replies to the previous call, and then carries out the next.
            result = None
            statements: list[str] = []
            while True:
                node = getattr(client, "node", None)
                used_node = node.name if isinstance(node, Node) else None
                details = (error, used_node, routes.seen, statements, time.process_time())
                try:
                    channel.send((result, *details))
                except (pickle.PicklingError, TypeError, AttributeError):
                    # The result cannot be pickled, for example because it is a generator.
                    channel.send((plain(result), *details))

                method, arguments = channel.receive()
                if isinstance(client, SqlConnection):
                    statements = []
                    client.statements = statements
                result, error = self._call(getattr(client, method), *arguments)

    def _call(self, function: Callable[..., Any], *arguments: Any) -> tuple[Any, object]:
        """Return the result, and a description of the exception if there was one."""
        try:
            if self._loop is None:
                return function(*arguments), None
            return asyncio.run_coroutine_threadsafe(_awaited(function, arguments), self._loop).result(), None
        except Exception as error:
            # Both processes have the same list of classes, so the nearest listed base class is sent as its index.
            listed_bases = [base for base in type(error).__mro__ if base in self._listed]
            listed_index = self._listed.index(listed_bases[0]) if listed_bases else None
            may_end_run = listed_index is None or isinstance(error, CLIENT_BUGS)
            trace = traceback.format_exc() if may_end_run else ""
            return None, (type(error).__name__, listed_index, str(error), trace)


async def _awaited(function: Callable[..., Any], arguments: tuple[Any, ...]) -> Any:
    result = function(*arguments)
    return await result if inspect.isawaitable(result) else result
