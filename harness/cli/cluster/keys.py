"""`crosswind cluster put`, `append` and `get`: write and read the replicated keys."""

from __future__ import annotations

import argparse
import sys
from dataclasses import asdict

from crosswind.harness.cli.cluster.command import EXIT_NO, Commands, add_command, add_format_flag, connect
from crosswind.harness.cli.cluster.records import as_json, print_json


def add_commands(commands: Commands) -> None:
    parser = add_command(commands, "put", "set a key's value", put)
    parser.add_argument("key", type=utf8_text)
    parser.add_argument("value", type=utf8_text)

    parser = add_command(commands, "append", "add an item to a key's list", append)
    parser.add_argument("key", type=utf8_text)
    parser.add_argument("item", type=utf8_text)

    parser = add_command(
        commands, "get", "print a key's value, and then its list with one item on each line", get
    )
    parser.add_argument("key", type=utf8_text)
    add_format_flag(parser)


def put(options: argparse.Namespace) -> int:
    with connect(options) as cluster:
        index = cluster.put(options.key, options.value)
    print(f"committed at index {index}")
    return 0


def append(options: argparse.Namespace) -> int:
    with connect(options) as cluster:
        index = cluster.append(options.key, options.item)
    print(f"committed at index {index}")
    return 0


def get(options: argparse.Namespace) -> int:
    with connect(options) as cluster:
        state = cluster.get(options.key)
    lines = list(state.items)
    if state.value is not None:
        lines.insert(0, state.value)

    if options.format == "json":
        print_json(as_json(asdict(state)))
    elif lines:
        print("\n".join(lines))
    else:
        print(f"crosswind: nothing was written to the key {options.key!r}", file=sys.stderr)
    return 0 if lines else EXIT_NO


def utf8_text(argument: str) -> str:
    """Return the argument. Raises ArgumentTypeError if its bytes were not UTF-8."""
    try:
        argument.encode()
    except UnicodeEncodeError:
        raise argparse.ArgumentTypeError("expected text in UTF-8") from None
    return argument
