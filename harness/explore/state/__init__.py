"""Reads, compares and resets what an application keeps in its stores."""

from crosswind.harness.explore.state.differences import Difference, differences, show
from crosswind.harness.explore.state.masks import Fact, Masks, View
from crosswind.harness.explore.state.stores import Snapshot, Stores, gaps_of, stores_of
from crosswind.harness.explore.state.tracker import Change, State, Store, StoreError

__all__ = [
    "Change",
    "Difference",
    "Fact",
    "Masks",
    "Snapshot",
    "State",
    "Store",
    "StoreError",
    "Stores",
    "View",
    "differences",
    "gaps_of",
    "show",
    "stores_of",
]
