"""The reading, comparison and reset of what an application keeps in its stores.

`stores` is the entry point. It opens a tracker (see `tracker`) for each database, cache, queue and folder.
`masks` hides the values that vary between identical runs, and `differences` and `links` compare what is left.
"""

from crosswind.applications.stores.differences import Difference, differences, show
from crosswind.applications.stores.masks import Fact, Masks, View
from crosswind.applications.stores.stores import Snapshot, Stores, gaps_of, stores_of
from crosswind.applications.stores.tracker import Change, State, Store, StoreError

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
