"""The cluster's variables, as Docker Compose sees them: the environment first, then .env, then compose/.env."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path

from compose.engine import ROOT

# A later file overrides an earlier one.
ENV_FILES = (ROOT / "compose" / ".env", ROOT / ".env")
_ASSIGNMENT = re.compile(r"\s*(?:export\s+)?([A-Za-z_][A-Za-z0-9_]*)\s*=\s*(.*?)\s*")


def parse_env(text: str) -> dict[str, str]:
    """Parse a file of NAME=value lines."""
    variables: dict[str, str] = {}
    for line in text.splitlines():
        if line.lstrip().startswith("#"):
            continue
        match = _ASSIGNMENT.fullmatch(line)
        if match is None:
            continue
        name, value = match.groups()
        is_quoted = len(value) > 1 and value[0] == value[-1] and value[0] in "\"'"
        if is_quoted:
            variables[name] = value[1:-1]
        else:
            without_comment = re.split(r"\s#", value)[0]
            variables[name] = without_comment.strip()
    return variables


def env_files() -> list[Path]:
    """Return those of ENV_FILES that exist. A folder named .env, such as a virtual environment, is left out."""
    return [path for path in ENV_FILES if path.is_file()]


def settings() -> Mapping[str, str]:
    """Return the variables that are set. An empty value means the default, so it is left out."""
    variables: dict[str, str] = {}
    for path in env_files():
        variables.update(parse_env(path.read_text(encoding="utf-8")))
    variables.update(os.environ)
    return {name: value for name, value in variables.items() if value}
