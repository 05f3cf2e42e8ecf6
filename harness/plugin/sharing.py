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


def give_way(parser: pytest.Parser) -> None:
    """Switch to the spelling --crosswind-NAME for each flag whose --NAME is taken by the project or another plugin."""
    groups = [parser._anonymous, *parser._groups]
    taken = {flag for group in groups for option in group.options for flag in option.names()}
    FLAGS.clear()
    FLAGS.update({option.name: option.long_flag for option in OPTIONS if f"--{option.name}" in taken})


def rewrite(parser: pytest.Parser, args: list[str]) -> list[str]:
    """Replace --NAME by --crosswind-NAME where nothing else accepts it. Return the names."""
    free = {option.flag: option for option in OPTIONS if option.name not in FLAGS}
    words = list(_expanded(map(os.fspath, args)))
    if not any(word.partition("=")[0] in free for word in words):
        return []
    known, unknown = parser.parse_known_and_unknown_args(words)
    left = {*unknown, *known.file_or_dir}  # argparse takes a flag with a space in its value for a file
    names = []
    for at, word in enumerate(words[: words.index("--")] if "--" in words else words):
        flag, equals, value = word.partition("=")
        if flag in free and word in left:
            words[at] = free[flag].long_flag + equals + value
            names.append(free[flag].name)
    args[:] = words
    return names


def _expanded(words: Iterable[str]) -> Iterator[str]:
    """Yield the arguments, and for @FILE those in the file, as argparse does."""
    for word in words:
        if word.startswith("@") and Path(word[1:]).is_file():
            yield from _expanded(Path(word[1:]).read_text().splitlines())
        else:
            yield word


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
    return any(isinstance(it, ast.Attribute) and _MARKED.search(ast.unparse(it).encode()) for it in nodes)


def _test_files(config: pytest.Config) -> Iterator[Path]:
    """Yield the files that pytest would collect, without importing them."""
    skipped = config.getini("norecursedirs")
    wanted = [*config.getini("python_files"), "conftest.py"]
    for word in config.args:
        path = config.invocation_params.dir / word.partition("::")[0]
        if path.is_file():
            yield path
        for folder, folders, files in os.walk(path):
            folders[:] = [it for it in folders if "pyvenv.cfg" not in files and not _matches(it, skipped)]
            yield from (Path(folder, file) for file in files if _matches(file, wanted))


def _matches(name: str, patterns: Iterable[str]) -> bool:
    return any(fnmatch(name, pattern) for pattern in patterns)
