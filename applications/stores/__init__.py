"""The reading, comparison and reset of what an application keeps in its stores.

`stores` is the entry point. It opens a tracker (see `tracker`) for each database, cache, queue and folder.
`masks` hides the values that vary between identical runs, and `differences` and `links` compare what is left.

To add a kind of store:

1. Write a `Tracker` (`tracker.py`) in a module of its own. `s3.py` is a short example.
2. Add its name to `Kind` in `tracker.py`. In `stores.py`, let `stores_of` recognise its role, and `Stores._open` make
   its tracker. The role, which starts the server, is in `system/servers/`.
3. To offer it in an app.toml, add it to `STORES` in `appfile/file.py`. `appfile/dumps.py` makes its role,
   `appfile/urls.py` its URL, and `appfile/confinement.py` knows its usual port.
4. To recognise it in a Compose file, add it to `clusters/container/compose_stores.py`.
5. To name its requests, and to tell reads from writes, give its protocol a parser (`clusters/proxies/exchanges/`).
6. If it has tables, list it in `results/rank.py` and `appfile/checks.py`.
7. Name its driver in `stores.py` and as an extra.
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
