"""Avoids clashes with a project's own names: its flags, such as --seed, and the marker `nemesis`.

pytest may load a conftest.py long after it has parsed the command line, and it rejects a flag that is already defined.
So the plugin registers only --crosswind-NAME, and rewrites --NAME on the command line to --crosswind-NAME.
"""

from __future__ import annotations

import ast
import os
import re
from collections.abc import Iterable, Iterator
from fnmatch import fnmatch
from pathlib import Path

import pytest

from crosswind.harness.defaults import FLAGS, MARK
from crosswind.harness.plugin.options import OPTIONS

_MARKED = re.compile(rf"\bmark\.{MARK}\b".encode())


def defined_flags(parser: pytest.Parser) -> set[str] | None:
    """Return the flags of pytest, the project and all plugins, or None if this version of pytest does not tell.

    pytest has no public list of them. Without it, the project still keeps its flags, because `rewrite` takes only
    what pytest's parser leaves.
    """
    try:
        groups = [parser._anonymous, *parser._groups]
        return {flag for group in groups for option in group.options for flag in option.names()}
    except (AttributeError, TypeError):
        return None


def give_way(parser: pytest.Parser) -> None:
    """Switch to the spelling --crosswind-NAME for each flag whose --NAME is taken by the project or another plugin."""
    taken = defined_flags(parser) or set()
    FLAGS.clear()
    FLAGS.update({option.name: option.long_flag for option in OPTIONS if f"--{option.name}" in taken})


def rewrite(parser: pytest.Parser, args: list[str]) -> list[str]:
    """Replace --NAME by --crosswind-NAME in `args`, where nothing else accepts it. Return the replaced names."""
    # FLAGS has the names that the project has taken for its own flags.
    free_options = {option.flag: option for option in OPTIONS if option.name not in FLAGS}
    arguments = list(_expanded(map(os.fspath, args)))
    if not any(argument.partition("=")[0] in free_options for argument in arguments):
        return []

    # Rewrite only the arguments that pytest's parser does not claim as one of its flags or as the value of a flag.
    parsed, unknown = parser.parse_known_and_unknown_args(arguments)
    unclaimed = {*unknown, *parsed.file_or_dir}  # argparse takes a flag with a space in its value for a file.
    names = []
    for index, argument in enumerate(arguments):
        if argument == "--":
            break
        flag, equals, value = argument.partition("=")
        if flag in free_options and argument in unclaimed:
            arguments[index] = free_options[flag].long_flag + equals + value
            names.append(free_options[flag].name)
    args[:] = arguments
    return names


def _expanded(arguments: Iterable[str]) -> Iterator[str]:
    """Yield the arguments, and for @FILE those in the file, as argparse does."""
    for argument in arguments:
        if argument.startswith("@") and Path(argument[1:]).is_file():
            yield from _expanded(Path(argument[1:]).read_text().splitlines())
        else:
            yield argument


def has_own_marker(config: pytest.Config) -> bool:
    """Return whether the project declares its own `nemesis` marker, or uses that marker in its tests."""
    if any(re.match(rf"{MARK}\s*(?:[:(]|$)", line) for line in config.getini("markers")):
        return True
    return any(_uses_marker(file.read_bytes()) for file in _test_files(config) if os.access(file, os.R_OK))


def _uses_marker(source: bytes) -> bool:
    """Return whether the code uses the marker. A comment or a text that only names it does not count."""
    if not _MARKED.search(source):
        return False
    try:
        nodes = ast.walk(ast.parse(source))
    except (SyntaxError, ValueError):  # pytest will report it
        return True
    return any(
        isinstance(node, ast.Attribute) and _MARKED.search(ast.unparse(node).encode()) for node in nodes
    )


def _test_files(config: pytest.Config) -> Iterator[Path]:
    """Yield the files that pytest would collect, without importing them."""
    ignored_folders = config.getini("norecursedirs")
    file_patterns = [*config.getini("python_files"), "conftest.py"]
    for argument in config.args:
        path = config.invocation_params.dir / argument.partition("::")[0]
        if path.is_file():
            yield path
        for folder, subfolders, files in os.walk(path):
            # os.walk enters only the subfolders that stay in this list.
            is_virtualenv = "pyvenv.cfg" in files
            if is_virtualenv:
                subfolders.clear()
            else:
                subfolders[:] = [name for name in subfolders if not _matches(name, ignored_folders)]
            yield from (Path(folder, file) for file in files if _matches(file, file_patterns))


def _matches(name: str, patterns: Iterable[str]) -> bool:
    return any(fnmatch(name, pattern) for pattern in patterns)
