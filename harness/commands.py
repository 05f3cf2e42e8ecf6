"""Commands that people can paste into their shell."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

from crosswind.harness.defaults import SESSION
from crosswind.reports.secrets import hide


def current_test() -> str:
    """Return the pytest id of the running test.

    If the id contains a secret, omit the test's parameters, since pytest would not find an id with a masked secret.
    """
    test = SESSION["test"]
    if hide(test) == test:
        return test
    file, colons, name = test.partition("::")
    return hide(file + colons + name.partition("[")[0])


def pasteable(command: str) -> str:
    """Return the command with the program's path, if the shell would not find this environment's program.

    For example, `pytest --seed=7` becomes `.venv/bin/pytest --seed=7` if no environment is activated.
    """
    program, _, arguments = command.partition(" ")
    in_environment = Path(sys.executable).parent / program
    on_path = shutil.which(program)
    if not in_environment.exists():
        return command
    if on_path is not None and Path(on_path).resolve() == in_environment.resolve():
        return command

    relative_path = os.path.relpath(in_environment)
    path = in_environment if relative_path.startswith("..") else relative_path
    return f"{path} {arguments}"
