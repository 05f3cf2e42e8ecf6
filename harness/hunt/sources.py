"""Copies the user's Python files to Dask workers, which may have another directory or another file system."""

from __future__ import annotations

import os
import sys
from pathlib import Path

from msgspec import Struct

from crosswind.harness.errors import PlanError
from crosswind.reports.hunt.journal import Options
from crosswind.system.loading import is_own

MOST_BYTES = 20_000_000


class Sources(Struct, frozen=True):
    """The hunt's working directory, and {absolute path: content} of the files that its runs need."""

    directory: str
    files: dict[str, bytes] = {}

    def place(self, scratch: Path) -> Path:
        """Return the working directory for a run. If this machine lacks the hunt's files, copy them to `scratch`."""
        files = {Path(name): content for name, content in self.files.items()}
        has_same_files = os.access(self.directory, os.X_OK) and all(
            os.access(file, os.R_OK) and file.read_bytes() == content for file, content in files.items()
        )
        if has_same_files:
            return Path(self.directory)
        for file, content in files.items():
            copy = scratch / file.relative_to("/")
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.write_bytes(content)
        directory = scratch / Path(self.directory).relative_to("/")
        directory.mkdir(parents=True, exist_ok=True)
        return directory


def collect(options: Options) -> Sources:
    """Read the user's source files that a hunt needs. Raises PlanError.

    These are the files named in the options, and the Python files and imported packages in the same directories.
    """
    names = (options.system, *options.workloads, *options.nemeses, *options.include, *options.checks)
    # A user-defined name has the form FILE.py:Name.
    named_files = [name.partition(":")[0] for name in names if is_own(name)]
    folders = {Path(os.path.normpath(Path.cwd() / file)).parent for file in named_files}
    files: set[Path] = set()
    for folder in folders:
        files.update(folder.glob("*.py"))
        for package in folder.iterdir():
            # Take a subfolder only if it has been imported as a package, whose `__path__` then lists it.
            imported_paths = getattr(sys.modules.get(package.name), "__path__", ())
            if str(package) in imported_paths:
                files.update(package.rglob("*.py"))
    readable = [file for file in files if file.is_file() and os.access(file, os.R_OK)]
    if sum(file.stat().st_size for file in readable) > MOST_BYTES:
        raise PlanError(
            f"--dask: the Python files beside {options.system} exceed {MOST_BYTES // 10**6} MB;"
            " move the system's file into a separate directory"
        )
    return Sources(str(Path.cwd()), {str(file): file.read_bytes() for file in readable})
