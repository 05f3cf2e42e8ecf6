"""`crosswind run`: starts runs through the pytest plugin, without pytest's other flags or the project's tests."""

from __future__ import annotations

import argparse
import os
import sys
from typing import NoReturn

from crosswind._bugs import EXIT_INTERNAL
from crosswind.checkers.cli import EXIT_BAD_INPUT, OptionError
from crosswind.harness.cli.flags import add_jobs, expect_at_least
from crosswind.harness.log import VERBOSITY_VARIABLE
from crosswind.harness.plugin.options import GROUPS, OPTIONS, RUNS_FLAG, in_group

# {pytest's exit code: ours} for an interrupt, an internal error, bad input, and no run at all
_EXIT_CODES = {2: 130, 3: EXIT_INTERNAL, 4: EXIT_BAD_INPUT, 5: 3}
_PYTEST = f"""\
try:
    import pytest
    code = pytest.main()
except Exception as error:
    from crosswind._bugs import tell
    code = tell(error)
raise SystemExit({_EXIT_CODES}.get(code, code))"""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.usage = "%(prog)s [FLAGS] [-- FLAGS FOR PYTEST]"
    groups = {heading: parser.add_argument_group(heading) for heading in GROUPS}
    for heading, group in groups.items():
        for option in in_group(heading):
            group.add_argument(f"--{option.name}", **option.arguments(for_help=True))
    add_jobs(groups["usual flags"], "how many runs at a time (default 1)", default=1)
    parser.add_argument("others", nargs="*", metavar="FLAG", help="after `--`, flags for pytest, such as -x")


def run(options: argparse.Namespace) -> NoReturn:
    """Replace this process with pytest. Raises OptionError.

    A fresh interpreter is needed, since pytest warns about a plugin that was imported before pytest started.
    """
    if options.others and not options.others[0].startswith("-"):
        raise OptionError(
            f"{options.others[0]}: expected a flag; name a system with --system=FILE.py, and run tests with pytest"
        )
    expect_at_least("--jobs", options.jobs, 1)

    arguments = [RUNS_FLAG]
    if options.jobs > 1:
        arguments.append(f"-n{options.jobs}")
    for option in OPTIONS:
        for value in getattr(options, option.dest) or ():
            arguments.append(option.long_flag if option.switch else f"{option.long_flag}={value}")
    if options.verbosity:
        os.environ[VERBOSITY_VARIABLE] = str(options.verbosity)
    os.execv(sys.executable, [sys.executable, "-P", "-c", _PYTEST, *arguments, *options.others])
