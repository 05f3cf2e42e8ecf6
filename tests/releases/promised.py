"""Lists what docs/reference/reference.md promises to keep, for the Crosswind that this Python imports.

With a release's Python, `python tests/releases/promised.py | xz > RELEASE.promised.xz` pins it.
"""

import inspect
import re
from importlib import import_module
from pathlib import Path

import crosswind
from crosswind.applications.appfile.file import KEYS, SERVICE_KEYS, STORE_KEYS, STORES
from crosswind.checkers.judging import JUDGES
from crosswind.harness.cli import COMMANDS, _parser
from crosswind.harness.plugin.options import OPTIONS
from crosswind.nemesis import NEMESES
from crosswind.system import SYSTEMS
from crosswind.workloads import WORKLOADS

_IMPORT = re.compile(r"from crosswind\.([\w.]+) import (\w+(?:, \w+)*)")
_IN_PROSE = re.compile(r"`(\w+)` (?:from|in) `crosswind\.([\w.]+)`")


def words():
    """Yield a line for each word that a user may write in a command or an app.toml."""
    tables = {"key": KEYS, "service-key": SERVICE_KEYS, "store-key": STORE_KEYS, "store": STORES}
    tables |= {"fault": NEMESES, "workload": WORKLOADS, "model": JUDGES, "system": SYSTEMS}
    tables["pytest"] = [f"--{option.name}" for option in OPTIONS]
    for kind, table in tables.items():
        yield from (f"{kind} {name}" for name in table)
    for command in COMMANDS:
        yield from _flags("crosswind", _parser(command.name))


def _flags(command, parser):
    for action in parser._actions:
        yield from (f"{command} {flag}" for flag in action.option_strings)
        if action.nargs == "A...":  # subcommands
            for name, subparser in action.choices.items():
                yield from _flags(f"{command} {name}", subparser)
        else:
            for flag in action.option_strings or ["argument"]:
                yield from (f"{command} {flag}={choice}" for choice in action.choices or ())


def names():
    """Yield a line for each public name and method, in the form that `offered.lacking` checks."""
    root = Path(crosswind.__file__).parents[1]
    pages = "\n".join(it.read_text("utf-8") for it in (root / "README.md", *root.glob("docs/**/*.md")))
    found = [(".", name) for name in crosswind.__all__]
    found += [(module, name) for module, listed in _IMPORT.findall(pages) for name in listed.split(", ")]
    found += [(module, name) for name, module in _IN_PROSE.findall(pages)]
    for system in SYSTEMS:
        module = import_module(f"crosswind.system.{system}")
        for name, it in inspect.getmembers(module, inspect.isclass):
            if it.__module__ == module.__name__ and not name.startswith("_"):
                found.append((f"system.{system}", name))
    for module, name in found:
        thing = getattr(import_module(f"crosswind.{module}".rstrip(".")), name)
        yield from [f"{module}.{name}"] if inspect.ismodule(thing) else _members(f"{module} {name}", thing)


def _members(name, thing):
    if inspect.isfunction(thing) or inspect.ismethod(thing):
        arguments = [
            parameter
            for parameter in inspect.signature(thing).parameters.values()
            if parameter.name not in ("self", "cls")
        ]
        positional = ",".join(
            argument.name for argument in arguments if argument.kind <= argument.POSITIONAL_OR_KEYWORD
        )
        keywords = ",".join(argument.name for argument in arguments if argument.kind == argument.KEYWORD_ONLY)
        yield f"{name} {positional or '-'} {keywords or '-'}"
        return
    yield name
    if inspect.isclass(thing):
        ours = [base for base in thing.__mro__ if base.__module__.startswith("crosswind")]
        for member in {member for base in ours for member in vars(base)}:
            if (member == "__init__" or not member.startswith("_")) and hasattr(thing, member):
                yield from _members(f"{name}.{member}", getattr(thing, member))


if __name__ == "__main__":
    print(*sorted(set(words())), "", *sorted(set(names())), sep="\n")
