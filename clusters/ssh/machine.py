"""Parses the machine names in the `--ssh` option."""

from __future__ import annotations

import re
from typing import NamedTuple

from crosswind.clusters.errors import ClusterError


class Machine(NamedTuple):
    """A machine that the user has named.

    name:    the name to pass to `ssh`
    address: the address to which clients and other machines connect. If "", the SSH server's address is used
    """

    name: str
    address: str = ""


def machines(text: str) -> list[Machine]:
    """Read a list such as "n1,root@n2,n3=10.0.0.3". Raises ClusterError."""
    parsed: list[Machine] = []
    for item in map(str.strip, text.split(",")):
        match = re.fullmatch(r"(\w[\w.@:/%+\[\]-]*)(?:=(\w[\w.-]*))?", item, re.ASCII)
        if not match:
            raise ClusterError(
                f"{item!r} is not a valid machine; expected NAME or NAME=ADDRESS, with commas between them"
            )
        name, address = match.groups(default="")
        if any(name == machine.name for machine in parsed):
            raise ClusterError(f"{name} is named twice; each node needs a machine of its own")
        parsed.append(Machine(name, address))
    return parsed
