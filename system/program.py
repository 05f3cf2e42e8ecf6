"""A role that is described by one command."""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from crosswind.system.interface import Address, Node, Start

Command = str | Sequence[object]
# Other braces, as in JSON or a shell's ${NAME}, stay as they are.
_PLACEHOLDER = re.compile(r"\{\{([\w.-]+)\}\}|(?<!\$)\{([A-Za-z_][\w.-]*)\}")


class PlaceholderError(ValueError):
    """A command names a value that does not exist. The message is one line."""


class Program:
    """A role whose nodes all run one command, each in its own directory. Use it for your services and workers.

        api = crosswind.Program("uvicorn shop:app --host {listen.host}", port=8000, env={"DB": "{db}"})

    command: a list of arguments, or a text that is split as a shell would. Placeholders are filled in afterwards, so
             a value stays one argument: {listen}, {address}, {ROLE} and {NODE}, each also with .host and .port;
             {name}, {directory}, {version}, {python}, and {here}, the folder of the file that made this object
    port:    the port that it listens on, {name: number} for several, or None
    env:     more environment variables, with the same placeholders. Modules in {here} can be imported
    ready:   a text that its output shows once it serves, or a function of the node; None: its ports accept
    restart: whether to start it again when it ends by itself; otherwise that fails the run
    count:   how many nodes have this role
    setup:   a command that runs before a node's first start only
    root:    False for a server that refuses to run as root
    parser:  a subclass of crosswind.Parser that names the exchanges at its ports
    log_files, log_patterns, versions, can_downgrade: as of a system, for this role alone
    """

    def __init__(
        self,
        command: Command,
        *,
        port: int | Mapping[str, int] | None = None,
        env: Mapping[str, object] | None = None,
        ready: str | Callable[[Node], Any] | None = None,
        restart: bool = False,
        count: int = 1,
        setup: Command = (),
        root: bool = True,
        parser: type | None = None,
        log_files: str | Collection[str] = (),
        log_patterns: str | re.Pattern[str] | Collection[str | re.Pattern[str]] = (),
        versions: Sequence[str] | None = None,
        can_downgrade: bool | str | None = None,
    ) -> None:
        if env and not isinstance(env, Iterable):
            raise TypeError(
                f"Program got env={env!r}; expected a dict, such as {{'PORT': '{{listen.port}}'}}"
            )
        self.command = _split(command)
        self.setup = _split(setup)
        self.env = dict(env or {})
        self.ports = dict(port) if isinstance(port, Mapping) else {} if port is None else {"main": port}
        self.restart = restart
        self.count = count
        self.root = root
        self.parser = parser
        self.log_files = log_files
        self.log_patterns = log_patterns
        self.versions = versions
        self.can_downgrade = can_downgrade
        if ready is not None:
            self.ready = ready
        self.here = Path(sys._getframe(1).f_globals.get("__file__", "-")).resolve().parent

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        """Return the command of one node. Raises PlaceholderError."""
        values = self._values(node, nodes)

        def value(found: re.Match[str]) -> str:
            if found[1]:
                return f"{{{found[1]}}}"
            if found[2] not in values:
                known = ", ".join(name for name in values if "." not in name)
                raise PlaceholderError(
                    f"role {node.role}: {found[0]} has no value; the placeholders are {known},"
                    f" and an address also has .host and .port. For literal braces, write {{{found[0]}}}"
                )
            return str(values[found[2]])

        def fill(word: object) -> str:
            return _PLACEHOLDER.sub(value, word) if isinstance(word, str) else str(word)

        env = self._environment() | {name: fill(text) for name, text in self.env.items()}
        return Start(list(map(fill, self.command)), env, setup=list(map(fill, self.setup)), root=self.root)

    def _values(self, node: Node, nodes: Sequence[Node]) -> dict[str, object]:
        books: dict[str, Mapping[str, Address]] = {}
        for other in nodes:
            books.setdefault(other.role, other.address)
            books[other.name] = other.address
        values: dict[str, object] = {
            "name": node.name,
            "directory": node.directory,
            "python": sys.executable,
            "here": self.here,
            **({"version": node.version} if node.version else {}),
        }
        for name, book in (books | {"listen": node.listen, "address": node.address}).items():
            for port, address in reversed(list(book.items())):  # the first port also goes without its name
                for key in (name, f"{name}.{port}"):
                    values |= {key: address, f"{key}.host": address.host, f"{key}.port": address.port}
        return values

    def _environment(self) -> dict[str, str]:
        """Return the PATH and the PYTHONPATH for a node.

        With them, the node finds the modules beside the test, and the programs of the current virtual environment even
        if that environment is not activated.
        """
        path = os.environ.get("PATH", os.defpath)
        programs = str(Path(sys.executable).parent)
        if sys.prefix != sys.base_prefix and programs not in path.split(os.pathsep):
            path = os.pathsep.join((programs, path))
        return {
            "PATH": path,
            "PYTHONPATH": os.pathsep.join(filter(None, (os.environ.get("PYTHONPATH"), str(self.here)))),
        }


def _split(command: Command) -> list[object]:
    if not isinstance(command, Iterable):
        raise TypeError(f"Program got the command {command!r}; expected a string, or a list of words")
    return list(shlex.split(command)) if isinstance(command, str) else list(command)
