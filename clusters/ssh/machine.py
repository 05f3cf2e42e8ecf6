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
    found: list[Machine] = []
    for word in map(str.strip, text.split(",")):
        parts = re.fullmatch(r"(\w[\w.@:/%+\[\]-]*)(?:=(\w[\w.-]*))?", word, re.ASCII)
        if not parts:
            raise ClusterError(
                f"{word!r} is not a valid machine; expected NAME or NAME=ADDRESS, with commas between them"
            )
        if any(parts[1] == other.name for other in found):
            raise ClusterError(f"{parts[1]} is named twice; each node needs a machine of its own")
        found.append(Machine(parts[1], parts[2] or ""))
    return found
