"""The defaults of a run. Every start of pytest imports this file, so it imports nothing heavy."""

from __future__ import annotations

import os
from collections.abc import Callable
from random import SystemRandom
from typing import Final

from crosswind.harness.errors import PlanError

TIME_LIMIT_S = 12.0
RATE = 80.0
MAX_RATE = 1_000_000.0  # --rate=max: clients never pause
AUTO_RATE: Final = "auto"  # --rate=auto: the rate starts at RATE, and rises while that takes little CPU
CONCURRENCY = 12
NODES = 3
DEFAULT_WORKLOADS = ("append", "register")
DEFAULT_NEMESES = ("partition", "pause", "kill", "latency")
# The pytest marker of runs.
MARK = "nemesis"
SEED_VARIABLE = "CROSSWIND_SEED"

# {a field of a plan: its option}, where they differ by more than hyphens
OPTION_NAMES = {"time_limit_s": "time-limit", "checks": "check", "quiet_s": "quiet-time"}
# The flags that differ from --NAME, since another plugin or the project itself has taken --NAME.
FLAGS: dict[str, str] = {}
# What the plugin tells tests that start runs themselves: the options "seed", "network" and "ssh", and the "test".
SESSION: dict[str, str] = {}
# While a test runs: the function that ends it, and has it run again among hosts (plugin/moving.py).
MOVE_TEST: list[Callable[[], None]] = []


def flag(name: str) -> str:
    """Return the flag of an option, as this project spells it."""
    return FLAGS.get(name, f"--{name}")


def variable(name: str) -> str:
    """Return the name of the environment variable that sets an option.

    The option `ssh` does not use CROSSWIND_SSH, since that variable holds the command that connects to a machine.
    """
    return "CROSSWIND_MACHINES" if name == "ssh" else f"CROSSWIND_{name.upper().replace('-', '_')}"


def draw_seed() -> int:
    """Draw a seed that is short enough to type."""
    return SystemRandom().randrange(1, 1_000_000)


def seed_of_test() -> int:
    """Return the seed of --seed or CROSSWIND_SEED, or else a drawn one. Raises PlanError."""
    text = SESSION.get("seed") or os.environ.get(SEED_VARIABLE, "")
    if not text.strip():
        return draw_seed()
    seeds = text.replace(",", " ").split()
    if not seeds or not seeds[0].isdecimal():
        raise PlanError(f"{flag('seed')}={text}: expected a whole number")
    return int(seeds[0])
