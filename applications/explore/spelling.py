"""Recovers the source text of the arguments that a test passed to `explore`.

Crosswind uses this text in the test that it prints, so that the user can paste that test next to the original one.
"""

from __future__ import annotations

import ast
import inspect
import linecache
from itertools import takewhile
from types import FrameType


def spell(caller: FrameType, **arguments: object) -> dict[str, str]:
    """Return {argument name: source text}, showing how the code in frame `caller` wrote the given arguments."""
    nodes_by_name: dict[str | None, ast.expr] = {}
    if call := _call(caller):
        # After a starred argument, the positions of the others are unknown.
        positional_nodes = takewhile(lambda node: not isinstance(node, ast.Starred), call.args)
        nodes_by_name = dict(zip(arguments, positional_nodes, strict=False))
        nodes_by_name |= {keyword.arg: keyword.value for keyword in call.keywords}
    source_texts = {}
    for name, value in arguments.items():
        node = nodes_by_name.get(name)
        if node is None:
            source_texts[name] = _global_name(caller, value) or name
        else:
            text = ast.unparse(_WithoutLocals(caller).visit(node))
            # These two kinds of expression need parentheses to be pasted into another one.
            source_texts[name] = f"({text})" if isinstance(node, (ast.Lambda, ast.IfExp)) else text
    return source_texts


def _call(caller: FrameType) -> ast.Call | None:
    """Return the syntax node of the call that a frame is executing, or None."""
    position = tuple(inspect.getframeinfo(caller, 0).positions or ())
    try:
        tree = ast.parse("".join(linecache.getlines(caller.f_code.co_filename)))
    except SyntaxError:  # the file has changed
        return None
    calls = (node for node in ast.walk(tree) if isinstance(node, ast.Call))
    return next(
        (
            call
            for call in calls
            if (call.lineno, call.end_lineno, call.col_offset, call.end_col_offset) == position
        ),
        None,
    )


def _global_name(caller: FrameType, value: object) -> str | None:
    """Return the name of a global variable of the caller that holds the value, or None.

    Strings and numbers get no name, since Python may use one object for unrelated equal values.
    """
    if value is None or isinstance(value, (str, bytes, int, float)) or (type(value) is tuple and not value):
        return None
    return next((name for name, other in caller.f_globals.items() if other is value), None)


class _WithoutLocals(ast.NodeTransformer):
    """Replaces a test's local variables in an expression with their values.

    Variables that hold strings keep their names, since the strings may be passwords.
    """

    def __init__(self, caller: FrameType) -> None:
        self._caller = caller

    def visit_Name(self, node: ast.Name) -> ast.expr:
        value = self._caller.f_locals.get(node.id, node)
        if value is None or type(value) in (bool, int, float):
            return ast.Constant(value)
        return ast.Name(_global_name(self._caller, value) or node.id)
