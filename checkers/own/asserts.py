"""Runs a user-defined check, and turns a failed assert into an anomaly that lists the operations involved."""

from __future__ import annotations

import ast
import asyncio
import contextlib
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

    Each verdict has evidence["own"] set to True.
    """
    operations = Operations(history)
    anomalies = []
    unknown = [] if __debug__ else ["Python skips asserts; run it without -O and PYTHONOPTIMIZE"]
    try:
        said = _called(check, operations)
        if said is False:
            anomalies.append(Anomaly(KIND, f"{name} returned False"))
        elif isinstance(said, Verdict):
            operations.verdicts.append(said)
        elif said not in (None, True):
            unknown.append(f"it returned {brief(said)}; a check asserts, or returns True or False")
    except KeyboardInterrupt:
        raise
    except BaseException as error:
        if operations.missing:  # the system is not to blame for operations that the run lacks
            unknown += operations.missing
        elif isinstance(error, AssertionError) or type(error).__name__ == "Failed":  # of pytest.fail
            anomalies.append(_anomaly(error, operations, history))
        else:
            at = traceback.extract_tb(error.__traceback__)[-1]
            where = f"{Path(at.filename).name}:{at.lineno}"
            unknown.append(f"the check itself failed: {type(error).__name__}: {error} ({where})")
    rule = (inspect.getdoc(check) or "") if inspect.isroutine(check) else ""
    verdict = conclude(
        name,
        f"the check holds for {count(len(operations.every), 'operation')}",
        anomalies=anomalies,
        unknown=list(dict.fromkeys(unknown)),
        vacuous=list(dict.fromkeys(operations.missing))
        or ([] if operations.seen else ["it looked at no operation, so it could not fail"]),
        evidence={"rule": rule.partition("\n")[0].rstrip(".")},
    )
    found = operations.verdicts + ([] if operations.verdicts and verdict.valid is Validity.YES else [verdict])
    return [replace(one, evidence=one.evidence | {"own": True}) for one in found]


def _called(check: Callable[[Operations], Any], operations: Operations) -> Any:
    said = check(operations)
    if not inspect.iscoroutine(said):
        return said
    with ThreadPoolExecutor(1) as thread:  # this thread may have a running loop
        return thread.submit(asyncio.run, said).result()


def _anomaly(error: BaseException, operations: Operations, history: History) -> Anomaly:
    """Convert a failed assert to an Anomaly that lists the operations involved.

    An operation is involved if the assert mentions the Operation itself, its number, or its argument.
    """
    source, variables = _failed_statement(error)
    message = str(error).strip().split("\nassert ")[0]  # pytest appends its own account
    if not message or message.startswith("assert "):
        shown = ", ".join(f"{name} = {brief(value)}" for name, value in variables.items())
        message = (source or message or "an assert failed") + (f", where {shown}" if shown else "")
    message = " ".join(message.split())[:MOST_CHARACTERS]
    mentioned = [item for value in (*error.args, *variables.values()) for item in _items(value)]
    named = {op.index for op in mentioned if isinstance(op, Operation)}
    named |= {int(number) for number in re.findall(r"#(\d+)", message)}
    ops = [op for op in operations.every if op.index in named][:MOST_OPS]
    values = {str(item) for item in mentioned if type(item) in (int, str)} | set(
        re.findall(r"[\w-]+", message)
    )
    if not any(op.value is not None for op in ops):
        same = (op for op in operations.every if values & {str(item) for item in _items(op.value)} - {"None"})
        ops += islice(same, MOST_OPS - len(ops))
    if not any(op.result is not None for op in ops):
        ops += operations.final()[:1]
    indices = sorted({op.index for op in ops})
    time_ns = next((op.time_ns for op in history.ops if op.index in indices), None)
    return Anomaly(KIND, message, tuple(indices), time_ns=time_ns)


def _failed_statement(error: BaseException) -> tuple[str, dict[str, Any]]:
    """Return the source code of the statement that raised `error`, and the local variables used in that statement."""
    frames = [
        at for at in traceback.walk_tb(error.__traceback__) if "__tracebackhide__" not in at[0].f_locals
    ]
    frame, line = frames[-1]
    with contextlib.suppress(SyntaxError):
        for part in ast.walk(ast.parse("".join(linecache.getlines(frame.f_code.co_filename)))):
            if isinstance(part, (ast.Assert, ast.Raise, ast.Expr)) and part.lineno <= line <= (
                part.end_lineno or 0
            ):
                names = [
                    word.id for word in ast.walk(part) if isinstance(word, ast.Name) and word.id != "self"
                ]
                known = {name: frame.f_locals[name] for name in names if name in frame.f_locals}
                return ast.unparse(part), {k: v for k, v in known.items() if not isinstance(v, Operations)}
    return "", {}


def _items(value: Any) -> Iterator[Any]:
    """Yield the value itself, or its items if it is a short collection.

    A long collection yields nothing, because mentioning it does not point to any particular item.
    """
    if not isinstance(value, (Mapping, list, tuple, set, frozenset)):
        yield value
    elif len(value) <= MOST_OPS:
        yield from value.values() if isinstance(value, Mapping) else value
