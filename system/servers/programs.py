"""Helper functions shared by the predefined server roles."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

# How long a server may take to answer whether it is ready.
ANSWER_S = 2.0


def find_program(*names: str, also_in: tuple[str, ...] = ()) -> Path:
    """Search PATH and then `also_in`, and return the path of the first of `names` found, or `names[0]` if none is."""
    path = os.pathsep.join([*os.get_exec_path(), *also_in])
    for name in names:
        if program := shutil.which(name, path=path):
            return Path(program)
    return Path(names[0])


def answers_ok(address: str, path: str) -> bool:
    """Return whether an HTTP server answers a GET with 200."""
    with closing(HTTPConnection(address, timeout=ANSWER_S)) as server:
        server.request("GET", path)
        return server.getresponse().status == 200


def installed_at(package: str) -> Path:
    """Return the directory in which the install command suggested by Crosswind installs `package`."""
    return Path(f"~/.local/share/crosswind/{package}").expanduser()


def from_conda_forge(name: str, package: str) -> tuple[Path, str]:
    """Return the path of a program that Debian lacks, and the command that installs it from conda-forge.

    The command does not need root, and the conda environment need not be activated.
    """
    prefix = installed_at(package)
    client = find_program("micromamba", "mamba", "conda").name
    remedy = shlex.join(
        [client, "create", "-y", "-p", str(prefix), "--override-channels", "-c", "conda-forge", package]
    )
    program = find_program(name, also_in=(str(Path(sys.executable).parent), str(prefix / "bin")))
    is_installed = bool(program.parent.name)  # otherwise `program` is just the name
    if is_installed:
        return program.absolute(), remedy
    return prefix / "bin" / name, remedy
