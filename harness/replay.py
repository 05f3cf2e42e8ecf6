"""The module that tests written by `crosswind shrink` import. It is a real file, so that type checkers find it."""

from crosswind.harness.search.replay import SEEDS, WHAT, PartedError, found_again, replay

__all__ = ["SEEDS", "WHAT", "PartedError", "found_again", "replay"]
