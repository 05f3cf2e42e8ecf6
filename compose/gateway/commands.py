"""Runs `ip`, `iptables` and `tc`."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence


class SetupError(Exception):
    """The container or its kernel lacks something, or a command has failed. The message is one line."""


def run(command: Sequence[str], stdin: str = "") -> str:
    """Run a command; return its output. Raises SetupError."""
    try:
        result = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    except OSError as error:
        raise SetupError(f"{command[0]} cannot be run: {error.strerror}") from None
    if result.returncode:
        reason = " ".join(result.stderr.split()) or f"exit code {result.returncode}"
        raise SetupError(f"`{' '.join(command)}` failed: {reason}")
    return result.stdout


def succeeds(command: Sequence[str]) -> bool:
    try:
        run(command)
    except SetupError:
        return False
    return True
