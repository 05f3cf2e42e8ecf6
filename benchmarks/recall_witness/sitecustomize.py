"""Makes a PySyncObj node log when its start drops entries from its journal. It changes no behaviour.

Clients cannot tell this bug from the other losses after a kill, and all versions have it.
"""

import os
import sys
from importlib import import_module
from typing import Any


def _watch() -> None:
    sys.path.insert(0, os.environ["PYSYNCOBJ_PATH"])
    library = import_module("pysyncobj").SyncObj
    load = library._SyncObj__loadDumpFile
    last_index = library._SyncObj__getCurrentLogIndex

    def watched(self: Any, clearJournal: bool) -> None:  # noqa: N803
        before = last_index(self)
        load(self, clearJournal)
        if not clearJournal and last_index(self) < before:
            print(f"the start dropped entries {last_index(self) + 1} to {before}", flush=True)

    library._SyncObj__loadDumpFile = watched


if sys.argv[0].endswith("pysyncobj.py"):
    _watch()
