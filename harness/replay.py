"""Support for the tests that `crosswind shrink` generates, which import this module.

The module exists as a real file so that type checkers can find it.
"""

from crosswind.harness.search.replay import SEEDS, WHAT, PartedError, found_again, replay

__all__ = ["SEEDS", "WHAT", "PartedError", "found_again", "replay"]
