"""A job's program: the functions of one Python file.

map(file, line)         yields pairs (key, value)
map_lines(file, lines)  in place of `map`: the same for a list of consecutive lines
combine(key, values)    optional: merges some values of a key before they leave the mapper
reduce(key, values)     makes the output of a key from an iterator over all its values

`combine` and `reduce` return one value, or yield any number of values. If the file has a dict `ARGUMENTS`, the job's
arguments replace its entries.
"""

from __future__ import annotations

import ast
import inspect
import linecache
import os
import reprlib
import sys
import traceback
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from types import ModuleType
from typing import Any, TypeAlias

from crosswind.system.orchestrator.mapreduce.errors import JobError

Key: TypeAlias = "str | int | tuple[Key, ...]"
Pairs = Iterable[tuple[Key, Any]]
Reducer = Callable[[Key, Iterable[Any]], Any]

# What the user's code may raise. `sys.exit` counts as an error like any other.
USER_ERRORS = (Exception, SystemExit)

BUILTIN_DIRECTORY = Path(__file__).with_name("builtin")
_OUR_DIRECTORY = Path(__file__).parent

_short = reprlib.Repr()
_short.maxstring = 200


@dataclass(frozen=True, slots=True)
class Program:
    """A loaded program. Exactly one of `map` and `map_lines` is set.

    map_only_counts: whether the source shows that `map` gives only pairs with a constant, as in `yield word, 1`
    map_only_yields: whether it shows that `map` is a generator function that returns no value
    pid:             the process that has loaded the program
    """

    map: Callable[[str, str], Pairs] | None
    map_lines: Callable[[str, list[str]], Pairs] | None
    combine: Reducer | None
    reduce: Reducer
    map_only_counts: bool
    map_only_yields: bool
    pid: int

    def error_in(self, function: str, error: BaseException) -> JobError:
        """Return the error for an exception in one of the functions."""
        if os.getpid() != self.pid:
            raise error  # The program has forked, and this is the end of that process, not of the task.
        return user_error(function, error)


def builtin_names() -> list[str]:
    return sorted(path.stem for path in BUILTIN_DIRECTORY.glob("[a-z]*.py"))


def builtin_source(name: str) -> bytes:
    """Return the source of a built-in program. Raises JobError if there is none of this name."""
    names = builtin_names()
    if name not in names:
        raise JobError(f"there is no built-in job {name!r}; expected one of: {', '.join(names)}")
    return (BUILTIN_DIRECTORY / f"{name}.py").read_bytes()


def load(source: bytes, file_name: str, arguments: Mapping[str, str]) -> Program:
    """Run a program's source, and return its functions. Raises JobError."""
    module = ModuleType("crosswind_job")
    module.__file__ = file_name
    # Dataclasses look their module up by its name, and tracebacks look the source up by the file's name.
    sys.modules[module.__name__] = module
    source_lines = source.decode(errors="replace").splitlines(keepends=True)
    linecache.cache[file_name] = (len(source), None, source_lines, file_name)
    try:
        exec(compile(source, file_name, "exec", dont_inherit=True), vars(module))
    except USER_ERRORS as error:
        raise user_error(file_name, error) from None

    names = vars(module)
    has_exactly_one_map = ("map" in names) != ("map_lines" in names)
    if not has_exactly_one_map:
        raise JobError(f"{file_name} must define either map(file, line) or map_lines(file, lines)")
    if "reduce" not in names:
        raise JobError(f"{file_name} must define reduce(key, values)")
    _set_arguments(names.get("ARGUMENTS", {}), arguments, file_name)
    map_nodes = _nodes_of_generator(names.get("map"), source, file_name)
    return Program(
        map=names.get("map"),
        map_lines=names.get("map_lines"),
        combine=names.get("combine"),
        reduce=names["reduce"],
        map_only_counts=bool(map_nodes) and not any(map(_yields_more_than_a_count, map_nodes)),
        map_only_yields=bool(map_nodes) and not any(map(_returns_a_value, map_nodes)),
        pid=os.getpid(),
    )


def user_error(culprit: str, error: BaseException, *, location: str = "", record: str = "") -> JobError:
    """Return the error for an exception in the user's function or file `culprit`. Our own frames are left out."""
    report = traceback.TracebackException.from_exception(error)
    user_frames = [frame for frame in report.stack if Path(frame.filename).parent != _OUR_DIRECTORY]
    report.stack = traceback.StackSummary.from_list(user_frames)
    message = f"{culprit} raised {type(error).__name__}: {error}"
    if isinstance(error, ImportError | FileNotFoundError):
        message += "; only the program's one file is uploaded, so all else must be installed on the workers"
    return JobError(message, location=location, record=record, traceback="".join(report.format()).rstrip())


def lost_return(function: str, returned: object) -> JobError:
    return JobError(
        f"{function} has both yield and return, so what it returns would be lost; yield it instead: {shown(returned)}"
    )


def type_name(value: object) -> str:
    kind = type(value)
    return f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.")


def shown(value: object) -> str:
    """Return a record or a key for a message, cut if it is long."""
    return _short.repr(value)


def _set_arguments(defaults: dict[str, str], arguments: Mapping[str, str], file_name: str) -> None:
    for name in arguments:
        if name not in defaults:
            known = ", ".join(defaults) or "none"
            raise JobError(f"{file_name} has no argument {name!r}; those in its ARGUMENTS are: {known}")
    defaults.update(arguments)


def _nodes_of_generator(function: object, source: bytes, file_name: str) -> list[ast.AST]:
    """Return the syntax of a generator function that the source defines at its top level, or else no nodes."""
    if not inspect.isfunction(function) or not inspect.isgeneratorfunction(function):
        return []
    code = function.__code__
    for definition in ast.parse(source).body:
        is_there = (file_name, definition.lineno) == (code.co_filename, code.co_firstlineno)
        if is_there and isinstance(definition, ast.FunctionDef):
            return list(ast.walk(definition))
    return []


def _returns_a_value(node: ast.AST) -> bool:
    return isinstance(node, ast.Return) and node.value is not None


def _yields_more_than_a_count(node: ast.AST) -> bool:
    match node:
        case ast.Yield(value=ast.Tuple(elts=[key, ast.Constant()])):
            return isinstance(key, ast.Starred)
    return isinstance(node, ast.Yield | ast.YieldFrom)
