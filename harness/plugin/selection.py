"""What the options of a pytest session have selected."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from crosswind.harness.planning.default_tests import DefaultTests
from crosswind.harness.planning.plan import Plan

if TYPE_CHECKING:
    from crosswind.harness.search.drills import Drills
    from crosswind.harness.search.short_sweep import ShortSweep


@dataclass
class Selection:
    """The sweeps, the drills and the runs of a session. Each is one test.

    seeds:    the values of --seed that select the same tests again
    is_matrix: whether the tests include the default matrix (matrix.py)
    left_out: the parts of the default matrix that cannot run here, and the unused settings, each with its reason
    of_raft:  the default tests of classes with `raft`. `plans` has their plans too
    """

    seeds: list[int]
    is_matrix: bool = False
    sweeps: list[ShortSweep] = field(default_factory=list)
    plans: list[Plan] = field(default_factory=list)
    left_out: list[str] = field(default_factory=list)
    drills: list[Drills] = field(default_factory=list)
    of_raft: DefaultTests = field(default_factory=DefaultTests)
