"""Runs a user-defined check, and turns a failed assert into an anomaly that lists the operations involved."""

from __future__ import annotations

import ast
import asyncio
import inspect
import linecache
import re
import traceback
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from itertools import islice
from pathlib import Path
from reprlib import repr as brief
from typing import Any

from crosswind.checkers.history import History
from crosswind.checkers.own.operations import Operation, Operations
from crosswind.checkers.verdict import Anomaly, Validity, Verdict, conclude
from crosswind.checkers.words import count

KIND = "failed-check"
MOST_OPS = 8
MOST_CHARACTERS = 1000


def own_verdicts(name: str, check: Callable[[Operations], Any], history: History) -> list[Verdict]:
    """Run a user-defined check, and return its verdict and the verdicts of the models that it applied.

    The check receives the run's Operations object, which records how the check uses it: whether the check got any
    operation (`seen`), what it requested that the run lacks (`missing`), and the verdicts of its calls of `expect`.

    Each verdict has evidence["own"] set to True, which marks it as user-defined.
    """
    operations = Operations(history)
    anomalies = []
    unknown = []
    if not __debug__:
        unknown.append("Python skips asserts; run it without -O and PYTHONOPTIMIZE")

    try:
        result = _call_check(check, operations)
        if result is False:
            anomalies.append(Anomaly(KIND, f"{name} returned False"))
        elif isinstance(result, Verdict):
            operations.verdicts.append(result)
        elif result not in (None, True):
            unknown.append(f"it returned {brief(result)}; a check asserts, or returns True or False")
    except KeyboardInterrupt:
        raise
    except BaseException as error:
        is_pytest_failure = type(error).__name__ == "Failed"  # pytest.fail raises this.
        if operations.missing:
            # The check probably failed because the run lacks operations that it needs. That proves no violation.
            unknown += operations.missing
        elif isinstance(error, AssertionError) or is_pytest_failure:
            anomalies.append(_anomaly(error, operations, history))
        else:
            frame = traceback.extract_tb(error.__traceback__)[-1]
            location = f"{Path(frame.filename).name}:{frame.lineno}"
            unknown.append(f"the check itself failed: {type(error).__name__}: {error} ({location})")

    vacuous = list(dict.fromkeys(operations.missing))
    if not vacuous and not operations.seen:
        vacuous.append("it looked at no operation, so it could not fail")
    verdict = conclude(
        name,
        f"the check holds for {count(len(operations.every), 'operation')}",
        anomalies=anomalies,
        unknown=list(dict.fromkeys(unknown)),
        vacuous=vacuous,
        evidence={"rule": _rule(check)},
    )

    # `operations.verdicts` has the verdicts of the models that the check applied. The check's own verdict is added only
    # if there are no such verdicts, or if it reports a problem.
    verdicts = list(operations.verdicts)
    if not verdicts or verdict.valid is not Validity.YES:
        verdicts.append(verdict)
    return [replace(verdict, evidence=verdict.evidence | {"own": True}) for verdict in verdicts]


def _rule(check: Callable[[Operations], Any]) -> str:
    """Return the first line of a check's docstring, which states its rule; "" if there is none."""
    docstring = inspect.getdoc(check) if inspect.isroutine(check) else None
    first_line, _, _ = (docstring or "").partition("\n")
    return first_line.rstrip(".")


def _call_check(check: Callable[[Operations], Any], operations: Operations) -> Any:
    result = check(operations)
    if not inspect.iscoroutine(result):
        return result
    # This thread may have a running loop already, so the coroutine runs in another one.
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(asyncio.run, result).result()


def _anomaly(error: BaseException, operations: Operations, history: History) -> Anomaly:
    """Convert a failed assert to an Anomaly that lists the operations involved.

    An operation is involved if the assert mentions the Operation itself, its number, or its argument.
    """
    source, variables = _failed_statement(error)
    message = _failure_message(error, source, variables)
    mentioned = [item for value in (*error.args, *variables.values()) for item in _items(value)]

    # First take the operations that are mentioned directly, or by a number such as #12.
    named_indices = {item.index for item in mentioned if isinstance(item, Operation)}
    named_indices |= {int(number) for number in re.findall(r"#(\d+)", message)}
    ops = [op for op in operations.every if op.index in named_indices][:MOST_OPS]

    # If we have found no operation with an argument yet, add the operations whose argument the assert mentions.
    if all(op.value is None for op in ops):
        mentioned_texts = {str(item) for item in mentioned if type(item) in (int, str)}
        mentioned_texts.update(re.findall(r"[\w-]+", message))
        mentioned_texts.discard("None")
        matching_ops = (
            op for op in operations.every if not mentioned_texts.isdisjoint(map(str, _items(op.value)))
        )
        ops += islice(matching_ops, MOST_OPS - len(ops))

    # If none of the operations has a result, add a final read, so that the report also shows what the system answered.
    if all(op.result is None for op in ops):
        ops += operations.final()[:1]

    indices = sorted({op.index for op in ops})
    # The check could not have failed before the last of these operations.
    time_ns = max((op.time_ns for op in history.ops if op.index in indices), default=None)
    return Anomaly(KIND, message, tuple(indices), time_ns=time_ns)


def _failure_message(error: BaseException, source: str, variables: dict[str, Any]) -> str:
    """Return an assert's own message on one line. If it has none, show its source code and its variables."""
    # pytest appends its explanation of the assert to the message.
    message, _, _ = str(error).strip().partition("\nassert ")
    if not message or message.startswith("assert "):
        message = source or message or "an assert failed"
        if variables:
            message += ", where " + ", ".join(f"{name} = {brief(value)}" for name, value in variables.items())
    return " ".join(message.split())[:MOST_CHARACTERS]


def _failed_statement(error: BaseException) -> tuple[str, dict[str, Any]]:
    """Return the source code of the statement that raised `error`, and the local variables used in that statement."""
    # Helpers such as pytest.fail hide their frames with this variable.
    visible_frames = [
        (frame, line)
        for frame, line in traceback.walk_tb(error.__traceback__)
        if "__tracebackhide__" not in frame.f_locals
    ]
    frame, line = visible_frames[-1]
    statement = _statement_at(frame.f_code.co_filename, line)
    if statement is None:
        return "", {}

    variables = {}
    for node in ast.walk(statement):
        if isinstance(node, ast.Name) and node.id != "self" and node.id in frame.f_locals:
            value = frame.f_locals[node.id]
            # The object that holds all operations would make every one of them look involved, so it is left out.
            if not isinstance(value, Operations):
                variables[node.id] = value
    return ast.unparse(statement), variables


def _statement_at(filename: str, line: int) -> ast.stmt | None:
    """Return the assert, raise or expression statement that includes this line, or None."""
    try:
        module = ast.parse("".join(linecache.getlines(filename)))
    except SyntaxError:
        return None
    for node in ast.walk(module):
        if isinstance(node, (ast.Assert, ast.Raise, ast.Expr)) and node.lineno <= line <= (
            node.end_lineno or 0
        ):
            return node
    return None


def _items(value: Any) -> Iterator[Any]:
    """Yield the value itself, or its items if it is a short collection.

    A long collection yields nothing, because mentioning it does not point to any particular item.
    """
    if not isinstance(value, (Mapping, list, tuple, set, frozenset)):
        yield value
    elif len(value) <= MOST_OPS:
        yield from value.values() if isinstance(value, Mapping) else value
