"""Warns a user who has written a class, but whose command tests the included orchestrator."""

from __future__ import annotations

import ast
from pathlib import Path

from crosswind.harness.defaults import flag


def note_on_unnamed_class(folder: Path) -> list[str]:
    """Return the lines of the warning, or [] if no file in the folder defines a system."""
    files = [file.name for file in sorted(folder.glob("*.py")) if _defines_system(file)]
    if not files:
        return []
    return [
        f"This tests Crosswind's own orchestrator, and not the system in {' or '.join(files)}.",
        f"To test yours, add {flag('system')}={files[0]}, or put `crosswind_system = {files[0]}` into pytest.ini.",
    ]


def _defines_system(file: Path) -> bool:
    """Read the file without running it, since nobody has asked for its code."""
    try:
        statements = ast.parse(file.read_bytes()).body
    except (OSError, SyntaxError, ValueError):
        return False
    return any(isinstance(statement, ast.ClassDef) and _is_system(statement) for statement in statements)


def _is_system(definition: ast.ClassDef) -> bool:
    has_client = any(isinstance(part, ast.ClassDef) and part.name == "Client" for part in definition.body)
    return has_client or any(ast.unparse(base) in ("System", "crosswind.System") for base in definition.bases)
