"""The program of a template (template.py). Its stdin is a socket to the supervisor.

The first message lists the modules to import, and each later one asks for a node.
"""

from __future__ import annotations

import ctypes
import gc
import json
import os
import runpy
import socket
import sys
from collections.abc import Iterable, Mapping, Sequence
from importlib import import_module
from pathlib import Path

from crosswind.clusters.machine import namespaces
from crosswind.clusters.process.child import end_with_parent, fork_below_reaper
from crosswind.clusters.process.template import DONE, Fork

_MAX_MESSAGE_BYTES = 2**20
_MAX_DESCRIPTORS = 16
# Where /proc/PID/stat has the bounds of the arguments and of the environment, counted from the field after the name.
_BOUNDS = slice(45, 49)


def main() -> None:
    end_with_parent()
    with socket.socket(fileno=os.dup(0)) as supervisor:
        _import_all(json.loads(supervisor.recv(_MAX_MESSAGE_BYTES)))
        request, descriptors = _fork_on_request(supervisor)

    stdout, stderr, reaper_socket, *keep_fds = descriptors
    for standard, descriptor in enumerate([os.open(os.devnull, os.O_RDONLY), stdout, stderr]):
        os.dup2(descriptor, standard)
        os.close(descriptor)
    fields, env = json.loads(request)
    fork_below_reaper(reaper_socket, keep_fds, None)
    os.close(reaper_socket)
    _run_node(Fork(**fields), env)


def _import_all(modules: Sequence[str]) -> None:
    gc.disable()
    for module in modules:
        import_module(module)
    gc.freeze()  # Otherwise each node's garbage collector would touch, and so copy, all inherited pages.
    gc.enable()


def _fork_on_request(supervisor: socket.socket) -> tuple[bytes, list[int]]:
    """Fork for each request, and return the request and its descriptors only in the new process."""
    imported_versions = _source_versions()
    while True:
        supervisor.send(DONE)
        request, descriptors, _, _ = socket.recv_fds(supervisor, _MAX_MESSAGE_BYTES, _MAX_DESCRIPTORS)
        # If an import has started a thread, a fork would lack it.
        has_threads = len(list(Path("/proc/self/task").iterdir())) > 1
        if not request or has_threads or _source_versions() != imported_versions:
            sys.exit()

        # The process in the middle exits at once, so that the supervisor adopts the new one.
        middle = os.fork()
        if middle == 0:
            if os.fork() == 0:
                return request, descriptors
            os._exit(0)
        _, status = os.waitpid(middle, 0)
        if status != 0:
            sys.exit()
        for descriptor in descriptors:
            os.close(descriptor)


def _source_versions() -> list[int]:
    """Return when each imported file of Crosswind was last changed."""
    files = [module.__file__ for name, module in sys.modules.items() if name.startswith("crosswind.")]
    return [Path(file).stat().st_mtime_ns for file in files if file]


def _run_node(fork: Fork, env: Mapping[str, str]) -> None:
    os.environ.clear()
    os.environ.update(env)
    _show_in_proc(fork.argv, env)
    for namespace in fork.namespaces:
        namespaces.join(namespace)
    os.chdir(fork.cwd)
    _python, _flag, module, *arguments = fork.argv
    sys.argv[1:] = arguments
    runpy.run_module(module, run_name="__main__", alter_sys=True)


def _show_in_proc(argv: Sequence[str], env: Mapping[str, str]) -> None:
    """Make `ps` and /proc show the node's own command and environment, by which people and `strays` find it."""
    _, _, fields = Path("/proc/self/stat").read_text().rpartition(")")
    argv_start, argv_end, env_start, env_end = map(int, fields.split()[_BOUNDS])
    _overwrite(argv_start, argv_end, argv)
    _overwrite(env_start, env_end, (f"{name}={value}" for name, value in env.items()))


def _overwrite(start: int, end: int, strings: Iterable[str]) -> None:
    """Fill a range of memory with as much of these C strings as fits."""
    size = end - start
    content = os.fsencode("\0".join(strings))[: size - 1]
    ctypes.memmove(start, content.ljust(size, b"\0"), size)


if __name__ == "__main__":
    main()
