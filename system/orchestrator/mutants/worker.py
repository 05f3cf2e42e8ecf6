"""Run a worker whose attempts have the bug that the first argument names.

Attempts run in children of the worker's launcher. So the worker starts this module once more as its launcher, with the
store's URL as a second argument.
"""

from __future__ import annotations

import runpy
import sys

from crosswind.system.orchestrator.mapreduce import launcher
from crosswind.system.orchestrator.mutants import plant
from crosswind.system.orchestrator.worker.children import Children


def main() -> None:
    name, *store = sys.argv[1:]
    if store:
        plant(name)
        launcher.serve(store[0])
    else:
        Children.launcher_command = (
            sys.executable,
            "-m",
            "crosswind.system.orchestrator.mutants.worker",
            name,
        )
        runpy.run_module("crosswind.system.orchestrator.worker", run_name="__main__")


if __name__ == "__main__":
    main()
