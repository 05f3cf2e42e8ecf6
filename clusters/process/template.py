"""A template: a Python process that imports modules once, and from which nodes are forked. Linux only.

A new Python process needs most of a second to import gRPC and aiohttp, and a fork needs milliseconds. A forked node is
a process like any other, with its own reaper (child.py). It shares its template's seed for the hashes of strings.

This is the supervisor's end. forking.py is the template's program.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass

from crosswind.clusters.machine.process_tree import SIGNAL_OBEYED_S

DONE = b"."
# A forked node writes its arguments and environment over those of the template, so these need some spare room.
_ROOM_FOR_ARGUMENTS = " " * 256
_ROOM_FOR_VARIABLES = " " * 8192


@dataclass(frozen=True)
class Fork:
    """How to start a node from a template.

    template:   the template's name
    argv:       the command that the node stands for: [python, "-m", module, arguments…]
    cwd:        its working directory
    namespaces: the paths of the namespaces that it joins first, in order
    """

    template: str
    argv: Sequence[str]
    cwd: str
    namespaces: Sequence[str] = ()


class Template:
    """A running template. It ends if an import fails, or if one of Crosswind's files has changed since its import.

    Nodes must then be started by their commands, so that they show the error or run the new code.

    ready: a future that completes when the template has imported the modules, or has ended
    """

    def __init__(self, modules: Sequence[str], env: Mapping[str, str]) -> None:
        self._loop = asyncio.get_running_loop()
        self.ready: asyncio.Future[None] = self._loop.create_future()
        self._socket, template_socket = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self._socket.settimeout(SIGNAL_OBEYED_S)
        self._socket.send(json.dumps(modules).encode())
        with template_socket:
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-m", "crosswind.clusters.process.forking", _ROOM_FOR_ARGUMENTS],
                env={**env, "CROSSWIND_ROOM": _ROOM_FOR_VARIABLES},
                cwd="/",
                stdin=template_socket.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
            )
        self._loop.add_reader(self._socket, self._note_ready)

    def fork(self, fork: Fork, env: Mapping[str, str], descriptors: Sequence[int]) -> bool:
        """Start a node below a reaper, which becomes an orphan. Return False if the template has ended.

        descriptors: the node's stdout and stderr, its reaper's socket, and then those that the node keeps open
        """
        request = json.dumps([asdict(fork), env]).encode()
        try:
            socket.send_fds(self._socket, [request], descriptors)
            return self._socket.recv(1) == DONE
        except ConnectionError:
            return False

    def close(self) -> None:
        self._loop.remove_reader(self._socket)
        self._socket.close()
        self._process.kill()
        self._process.wait()

    def _note_ready(self) -> None:
        self._loop.remove_reader(self._socket)
        with contextlib.suppress(ConnectionError):
            self._socket.recv(1)
        self.ready.set_result(None)
