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
from crosswind.nemesis.nemesis import Nemesis

MARKER = re.compile(r"^(<!-- table: (\w+)(?: of (\S+))? -->\n)(?:\|.*\n)*", re.MULTILINE)
# Matches a long list of names in a help text, such as that of all faults. These have tables of their own in the docs.
_LIST = re.compile(r"([a-z-]+, [a-z-]+, )(?:[a-z-]+, ){7,}(?!or\b)[a-z-]+")
# The line of a docstring that explains arguments, as in "only, skip: a text".
_ARGUMENT = re.compile(r"^([a-z_]+(?:, [a-z_]+)*): +(.*(?:\n +\S.*)*)", re.MULTILINE)
# Where the manual says more about an attribute of a system's class, as seen from docs/reference/system-class.md.
_ATTRIBUTE_LINKS = {
    "ports": "#nodes",
    "services": "../application/explore-compose.md",
    "may_reach": "../application/explore-compose.md",
    "Client": "#clients",
    "network": "../start/choose.md#backends",
    "clouds": "../database/clouds.md#place-the-nodes",
    "harmless": "network-faults.md#traffic-around-the-links",
    "raft": "raft-messages.md",
    "consistency": "judging.md#consistency-models",
    "stale_reads": "#stale-reads",
    "maintenance": "#maintenance",
    "leads": "#leaders",
    "state": "../database/replicas.md#compare-the-replicas",
    "members": "#members",
    "version_of": "../database/upgrades.md",
}


@runtime_checkable
class _Described(Protocol):
    about: About


def refreshed(page: str) -> str:
    """Return a page with each of its generated tables as it should be."""

    def with_new_table(match: re.Match[str]) -> str:
        marker, table_name, argument = match.groups()
        return marker + _markdown(TABLES[table_name](argument))

    return MARKER.sub(with_new_table, page)


def _markdown(rows: Iterable[Sequence[str]]) -> str:
    """Return a Markdown table. The first row is its header."""
    header, *body = rows
    separator = "|---" * len(header) + "|\n"
    return _markdown_row(header) + separator + "".join(_markdown_row(row) for row in body)


def _markdown_row(row: Sequence[str]) -> str:
    cells = [" ".join(cell.split()).replace("|", r"\|") for cell in row]
    return f"| {' | '.join(cells)} |\n"


def flags(name: str) -> Iterator[Sequence[str]]:
    """Yield a table's header and then a row for each flag of the command `name`, as its --help explains them."""
    [command] = [command for command in COMMANDS if command.name == name]
    parser = argparse.ArgumentParser(add_help=False)
    add_arguments = getattr(import_module(command.module), command.add)
    add_arguments(parser)

    yield "flag", "meaning"
    for group in parser._action_groups:
        for action in group._group_actions:
            if action.option_strings and action.help != argparse.SUPPRESS:
                flag = next(option for option in action.option_strings if option.startswith("--"))
                placeholder = f" {action.metavar}" if action.metavar else ""
                help_text = (action.help or "").replace("%%", "%")
                # Long lists of choices in a help text are cut short.
                yield f"`{flag}{placeholder}`", _LIST.sub(r"\1…", help_text)


def arguments(name: str) -> Iterator[Sequence[str]]:
    """Yield the arguments of an exported name, as its docstring explains them. Raises ValueError if it lacks one."""
    exported = getattr(crosswind, name)
    parameters = dict(inspect.signature(exported).parameters)
    yield "argument", "meaning"
    for names, text in _ARGUMENT.findall(inspect.getdoc(exported) or ""):
        labels = []
        for parameter in map(parameters.pop, names.split(", ")):
            default = parameter.default
            # A dataclass shows an empty dict or list as <factory>.
            is_empty = default in (None, "", (), False) or repr(default) == "<factory>"
            has_default = default is not parameter.empty and not is_empty
            labels.append(f"`{parameter.name}={default!r}`" if has_default else f"`{parameter.name}`")
        yield ", ".join(labels), text
    if parameters:
        raise ValueError(f"the docstring of {name} does not explain {', '.join(parameters)}")


def attributes(_: str) -> Iterator[Sequence[str]]:
    """Yield what a system's class may have, as `crosswind.System` declares it."""
    [system_class] = ast.parse(inspect.getsource(crosswind.System)).body
    assert isinstance(system_class, ast.ClassDef)
    yield "attribute", "meaning"
    # An attribute's docstring is the statement that follows it.
    for statement, next_statement in itertools.pairwise(system_class.body):
        if isinstance(statement, ast.AnnAssign) and isinstance(next_statement, ast.Expr):
            yield _attribute_label(ast.unparse(statement.target)), ast.literal_eval(next_statement.value)
    for node in ast.walk(system_class):
        if isinstance(node, ast.FunctionDef):
            after_self = [*node.args.posonlyargs, *node.args.args][1:]
            parameters = ", ".join(parameter.arg for parameter in after_self)
            yield _attribute_label(node.name, f"({parameters})"), ast.get_docstring(node) or ""


def _attribute_label(name: str, signature: str = "") -> str:
    label = f"`{name}{signature}`"
    return f"[{label}]({_ATTRIBUTE_LINKS[name]})" if name in _ATTRIBUTE_LINKS else label


def faults(package: str) -> Iterator[Sequence[str]]:
    """Yield the faults of a package of nemesis/, as each declares itself. Raises ValueError if one does not.

    If all have the same proof, the table lacks that column, and the page states the proof once.
    """
    rows = []
    for name, fault in NEMESES.items():
        if _package_of(fault) == package:
            if not isinstance(fault, _Described) or not all(fault.about):
                raise ValueError(f"the fault {name} needs `about = About(what it does, its proof)`")
            rows.append((f"`{name}`", *fault.about))

    proofs = {proof for _, _, proof in rows}
    for row in [("fault", "what it does", "proof"), *rows]:
        yield row if len(proofs) > 1 else row[:-1]


def _package_of(fault: Nemesis) -> str:
    """Return the package whose table lists a fault. Of the nested packages, only `liveness` has its own."""
    path = type(fault).__module__.removeprefix("crosswind.nemesis.").split(".")
    return "liveness" if "liveness" in path else path[0]


TABLES: dict[str, Callable[[str], Iterable[Sequence[str]]]] = {
    table.__name__: table for table in (flags, arguments, attributes, faults)
}
