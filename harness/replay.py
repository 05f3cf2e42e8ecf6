"""The import of tests that `crosswind shrink` writes. It is a file, so that type checkers find it."""

from crosswind.harness.search.replay import SEEDS, WHAT, PartedError, found_again, replay

__all__ = ["SEEDS", "WHAT", "PartedError", "found_again", "replay"]
