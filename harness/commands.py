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

    `pytest --seed=7` becomes `.venv/bin/pytest --seed=7` where no environment is activated."""
    program, _, rest = command.partition(" ")
    ours = Path(sys.executable).parent / program
    found = shutil.which(program)
    if not ours.exists() or (found is not None and Path(found).resolve() == ours.resolve()):
        return command
    nearby = os.path.relpath(ours)
    return f"{ours if nearby.startswith('..') else nearby} {rest}"
