"""The options of a search. Each entry point fills in its own defaults."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from random import Random
from typing import Literal

from crosswind.applications.explore.search.arguments import check_times
from crosswind.applications.results.result import TRIAL_VARIABLE
from crosswind.harness.errors import PlanError

IN_ANOTHER_SHARD = "another shard has it"
MAX_SHARDS = 1000


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """The arguments of `explore` that steer the search, with the meanings that they have there. Raises PlanError.

    A time that is None was not given, and the runner chooses it.

    trial: the one trial to make, if any
    """

    seed: int
    switches: int = 1
    only: str | re.Pattern[str] = ""
    skip: str | re.Pattern[str] = ""
    allow_gaps: bool | str | Sequence[str] = False
    repeats: int = 10
    depth: int = 1
    network: str | None = None
    decrypt: str | Sequence[str] = ()
    budget_s: float | None = None
    time_limit_s: float | None = None
    watch_s: float | None = None
    timeout_s: float | None = None
    late_s: float | None = None
    recover_s: float | None = None
    fail_fast: bool | None = None
    jobs: int | Literal["auto"] = 1
    shard: str = ""
    require_first_round: bool = False
    assumed: Literal["sample", "all", "none"] = "sample"
    trial: str = field(default_factory=lambda: os.environ.get(TRIAL_VARIABLE, ""))

    def __post_init__(self) -> None:
        check_times(
            budget_s=self.budget_s,
            time_limit_s=self.time_limit_s,
            watch_s=self.watch_s,
            timeout_s=self.timeout_s,
            late_s=self.late_s,
            recover_s=self.recover_s,
        )
        if type(self.depth) is not int or self.depth not in (1, 2):
            raise PlanError(f"depth={self.depth!r}: expected 1 or 2")
        if type(self.switches) is not int or self.switches < 0:
            raise PlanError(f"switches={self.switches!r}: expected a whole number of at least 0")
        for name, value in (("fail_fast", self.fail_fast), ("require_first_round", self.require_first_round)):
            if value not in (None, True, False):
                raise PlanError(f"{name}={value!r}: expected True or False")
        if self.assumed not in ("sample", "all", "none"):
            raise PlanError(f'assumed={self.assumed!r:.40}: expected "sample", "all" or "none"')
        self._parse_shard()

    def _parse_shard(self) -> tuple[int, int]:
        """Return the number of this shard, from 1, and the number of shards. Raises PlanError."""
        match = re.fullmatch(r"([0-9]{1,4})/([0-9]{1,4})", str(self.shard) or "1/1")
        if not match or not 1 <= int(match[1]) <= int(match[2]) <= MAX_SHARDS:
            raise PlanError(
                f"the shard {self.shard!r:.40} is not valid; expected a part from 1 up and the number of parts,"
                f" such as 2/4, with at most {MAX_SHARDS:,} parts"
            )
        return int(match[1]), int(match[2])

    def is_in_shard(self, name: str) -> bool:
        """Tell whether this shard has the trial or the race of this name.

        Only the name decides. So machines agree although their seeds, their speeds and their other cases differ.
        """
        part, parts = self._parse_shard()
        return bool(self.trial) or int(Random(ascii(name)).random() * parts) == part - 1

    def draws(self, name: str) -> Random | None:
        """Return the generator that shuffles a source's later rounds, or None if there is time for all of them."""
        return Random(f"{self.seed}/{name!a}") if self.time_limit_s else None

    @property
    def orders_s(self) -> float:
        """Return the budget for the orders of one race."""
        return self.budget_s or 60.0

    @property
    def pairs_s(self) -> float:
        """Return the budget for the pairs of faults of one scenario or request."""
        return self.budget_s or 300.0
