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
# Matches {{name}}, which stands for the literal text {name}, or the placeholder {name}.
# Other braces, as in JSON or a shell's ${NAME}, stay as they are.
_PLACEHOLDER = re.compile(r"\{\{([\w.-]+)\}\}|(?<!\$)\{([A-Za-z_][\w.-]*)\}")


class PlaceholderError(ValueError):
    """A command names a value that does not exist. The message is one line."""


class Program:
    """A role whose nodes all run one command, each in its own directory. Use it for your services and workers.

        api = crosswind.Program("uvicorn shop:app --host {listen.host}", port=8000, env={"DB": "{db}"})

    command: a list of arguments, or a text that is split as a shell would split it. Placeholders are filled in
             afterwards, so a value with spaces stays one argument. The addresses {listen}, {address}, {ROLE} and {NODE}
             also have .host and .port. The others are {name}, {directory}, {version}, {python} and {here}
    port:    the port that the program listens on, or {name: number} for several ports. A worker has none
    env:     more environment variables, with the same placeholders. The program can import the Python modules
             in {here}, the folder of the file that creates this object
    ready:   a text that the program prints when it is ready, or a function that tests a node. By default, it is
             ready when its ports accept connections
    restart: whether to start the program again if it exits by itself. Otherwise such an exit fails the test
    count:   how many nodes have this role
    setup:   a command that runs once, before a node's first start
    root:    False for a server that refuses to run as root
    parser:  a subclass of crosswind.Parser that understands the program's protocol
    log_files, log_patterns, versions, can_downgrade: the same as in `System`, but only for this role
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
        self.ports: dict[str, int] = {}
        if isinstance(port, Mapping):
            self.ports = dict(port)
        elif port is not None:
            self.ports = {"main": port}
        self.restart = restart
        self.count = count
        self.root = root
        self.parser = parser
        self.log_files = log_files
        self.log_patterns = log_patterns
        self.versions = versions
        self.can_downgrade = can_downgrade
        # A subclass may have a method `ready`. Assigning None would hide that method.
        if ready is not None:
            self.ready = ready
        # The placeholder {here} is the folder of the file that has called this constructor.
        caller_file = sys._getframe(1).f_globals.get("__file__", "-")
        self.here = Path(caller_file).resolve().parent

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        """Return the command of one node, with its placeholders filled in. Raises PlaceholderError."""
        values = self._values(node, nodes)

        def replacement(match: re.Match[str]) -> str:
            placeholder = match[0]
            escaped_name, name = match.groups()
            # Doubled braces, as in {{name}}, stand for literal ones.
            if escaped_name:
                return "{" + escaped_name + "}"
            if name not in values:
                known_names = ", ".join(known for known in values if "." not in known)
                raise PlaceholderError(
                    f"role {node.role}: {placeholder} has no value; the placeholders are {known_names},"
                    f" and an address also has .host and .port. For literal braces, write {{{placeholder}}}"
                )
            return str(values[name])

        def fill(argument: object) -> str:
            return _PLACEHOLDER.sub(replacement, argument) if isinstance(argument, str) else str(argument)

        env = self._environment() | {name: fill(text) for name, text in self.env.items()}
        return Start(list(map(fill, self.command)), env, setup=list(map(fill, self.setup)), root=self.root)

    def _values(self, node: Node, nodes: Sequence[Node]) -> dict[str, object]:
        """Return {placeholder: its value} for one node."""
        # A role's name stands for the first node of that role.
        addresses_by_name: dict[str, Mapping[str, Address]] = {}
        for other in nodes:
            addresses_by_name.setdefault(other.role, other.address)
            addresses_by_name[other.name] = other.address
        addresses_by_name["listen"] = node.listen
        addresses_by_name["address"] = node.address

        values: dict[str, object] = {
            "name": node.name,
            "directory": node.directory,
            "python": sys.executable,
            "here": self.here,
        }
        if node.version:
            values["version"] = node.version
        for name, addresses in addresses_by_name.items():
            # For the name "db" with the port "sql", the keys are "db" and "db.sql", each also with ".host" and ".port".
            # "db" alone must mean the first port. Each port overwrites that key, so the ports are taken in reverse.
            for port_name, address in reversed(list(addresses.items())):
                for key in (name, f"{name}.{port_name}"):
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
