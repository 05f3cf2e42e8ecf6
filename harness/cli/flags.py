"""The flags that several commands share: --seed, --jobs and --time-limit.

Their spelling, their type and their placeholder are defined here. Each command gives its own help text and default,
because it says what is seeded, what runs in parallel, and what is limited.
"""

from __future__ import annotations

import argparse
from collections.abc import Callable

from crosswind.checkers.cli import OptionError, duration_s

ParserOrGroup = argparse.ArgumentParser | argparse._ArgumentGroup


def add_seed(parser: ParserOrGroup, help_text: str, *, default: int | None = None) -> None:
    parser.add_argument("--seed", type=int, default=default, metavar="N", help=help_text)


def add_jobs(
    parser: ParserOrGroup, help_text: str, *, default: int | None = None, parse: Callable[[str], object] = int
) -> None:
    parser.add_argument("--jobs", type=parse, default=default, metavar="N", help=help_text)


def add_time_limit(
    parser: ParserOrGroup,
    help_text: str,
    *,
    dest: str,
    alias: str | None = None,
    default: float | None = None,
    parse: Callable[[str], float] = duration_s,
) -> None:
    """Add --time-limit, and store its value in seconds under `dest`. alias: another spelling, such as --time"""
    spellings = ["--time-limit", alias] if alias else ["--time-limit"]
    parser.add_argument(
        *spellings, dest=dest, type=parse, default=default, metavar="DURATION", help=help_text
    )


def expect_at_least(flag: str, value: int, minimum: int) -> None:
    """Raise OptionError if the value of a flag is below its minimum."""
    if value < minimum:
        raise OptionError(f"{flag}={value}: expected a whole number of at least {minimum}")
