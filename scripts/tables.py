"""The tables of the docs that are made from the code. A page asks for one by a line such as <!-- table: faults -->."""

from __future__ import annotations

import argparse
import ast
import inspect
import itertools
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from importlib import import_module
from typing import Protocol, runtime_checkable

import crosswind
from crosswind.harness.cli import COMMANDS
from crosswind.nemesis import NEMESES
from crosswind.nemesis.does import About

MARKER = re.compile(r"^(<!-- table: (\w+)(?: of (\S+))? -->\n)(?:\|.*\n)*", re.MULTILINE)
# The help lists all faults or workloads, which have tables of their own.
_LIST = re.compile(r"([a-z-]+, [a-z-]+, )(?:[a-z-]+, ){7,}(?!or\b)[a-z-]+")
# The line of a docstring that explains arguments, as in "only, skip: a text".
_ARGUMENT = re.compile(r"^([a-z_]+(?:, [a-z_]+)*): +(.*(?:\n +\S.*)*)", re.MULTILINE)


@runtime_checkable
class _Described(Protocol):
    about: About


def refreshed(page: str) -> str:
    """Return a page with each of its generated tables as it should be."""
    return MARKER.sub(lambda it: it[1] + _markdown(TABLES[it[2]](it[3])), page)


def _markdown(rows: Iterable[Sequence[str]]) -> str:
    head, *body = ([" ".join(cell.split()).replace("|", r"\|") for cell in row] for row in rows)
    lines = [f"| {' | '.join(row)} |\n" for row in (head, *body)]
    return lines[0] + "|---" * len(head) + "|\n" + "".join(lines[1:])


def flags(name: str) -> Iterator[Sequence[str]]:
    """Yield the flags of a command, as its --help explains them."""
    [command] = [it for it in COMMANDS if it.name == name]
    parser = argparse.ArgumentParser(add_help=False)
    vars(import_module(command.module))[command.add](parser)
    yield "flag", "meaning"
    for action in (it for group in parser._action_groups for it in group._group_actions):
        if action.option_strings and action.help != argparse.SUPPRESS:
            flag = next(it for it in action.option_strings if it.startswith("--"))
            takes = f" {action.metavar}" if action.metavar else ""
            yield f"`{flag}{takes}`", _LIST.sub(r"\1…", (action.help or "").replace("%%", "%"))


def arguments(name: str) -> Iterator[Sequence[str]]:
    """Yield the arguments of an exported name, as its docstring explains them. Raises ValueError if it lacks one."""
    exported = getattr(crosswind, name)
    parameters = dict(inspect.signature(exported).parameters)
    yield "argument", "meaning"
    for names, text in _ARGUMENT.findall(inspect.getdoc(exported) or ""):
        shown = []
        for parameter in map(parameters.pop, names.split(", ")):
            default = parameter.default
            has_default = default is not parameter.empty and default not in (None, "", (), False)
            shown.append(f"`{parameter.name}={default!r}`" if has_default else f"`{parameter.name}`")
        yield ", ".join(shown), text
    if parameters:
        raise ValueError(f"the docstring of {name} does not explain {', '.join(parameters)}")


def attributes(_: str) -> Iterator[Sequence[str]]:
    """Yield what a system's class may have, as `crosswind.System` declares it."""
    [kind] = ast.parse(inspect.getsource(crosswind.System)).body
    assert isinstance(kind, ast.ClassDef)
    yield "attribute", "meaning"
    for declared, doc in itertools.pairwise(kind.body):
        if isinstance(declared, ast.AnnAssign) and isinstance(doc, ast.Expr):
            yield f"`{ast.unparse(declared.target)}`", ast.literal_eval(doc.value)
    for method in (it for it in ast.walk(kind) if isinstance(it, ast.FunctionDef)):
        taken = ", ".join(it.arg for it in [*method.args.posonlyargs, *method.args.args][1:])
        yield f"`{method.name}({taken})`", ast.get_docstring(method) or ""


def faults(package: str) -> Iterator[Sequence[str]]:
    """Yield the faults of a package of nemesis/, as each declares itself. Raises ValueError if one does not."""
    yield "fault", "what it does", "proof"
    for name, fault in NEMESES.items():
        if type(fault).__module__.startswith(f"crosswind.nemesis.{package}."):
            if not isinstance(fault, _Described) or not all(fault.about):
                raise ValueError(f"the fault {name} needs `about = About(what it does, its proof)`")
            yield f"`{name}`", *fault.about


TABLES: dict[str, Callable[[str], Iterable[Sequence[str]]]] = {
    it.__name__: it for it in (flags, arguments, attributes, faults)
}
