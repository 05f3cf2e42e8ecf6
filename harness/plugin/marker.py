"""Tells whether pytest's `-m` asks for Crosswind's tests. pytest's own parser of such expressions is private."""

from __future__ import annotations

import ast
import re

from crosswind.harness.defaults import MARK

# The arguments of a marker, as in `device(serial=1)`.
_ARGUMENTS = re.compile(r"\([^()]*=[^()]*\)")
_WORD = re.compile(r"[^\s()]+")


def asks_for_runs(expression: str) -> bool:
    """Return whether an expression names the marker, and not to exclude it, and selects a test that has only it."""
    if MARK not in expression:
        return False
    # The names of other markers need not be Python's.
    source = _WORD.sub(
        lambda word: word[0] if word[0] in (MARK, "and", "or", "not") else "other",
        _ARGUMENTS.sub("", expression),
    )
    try:
        tree = ast.parse(" ".join(source.split()), mode="eval").body
    except SyntaxError:  # pytest reports it
        return False
    return _names_marker(tree, is_negated=False) and _selects(tree)


def _names_marker(node: ast.expr, *, is_negated: bool) -> bool:
    if isinstance(node, ast.BoolOp):
        return any(_names_marker(value, is_negated=is_negated) for value in node.values)
    if isinstance(node, ast.UnaryOp):
        return _names_marker(node.operand, is_negated=not is_negated)
    return not is_negated and _selects(node)


def _selects(node: ast.expr) -> bool:
    if isinstance(node, ast.BoolOp):
        combine = all if isinstance(node.op, ast.And) else any
        return combine(map(_selects, node.values))
    if isinstance(node, ast.UnaryOp):
        return not _selects(node.operand)
    return isinstance(node, ast.Name) and node.id == MARK
