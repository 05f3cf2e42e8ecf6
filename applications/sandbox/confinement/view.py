"""The private view of the files that the programs of one cluster share, as Crosswind sees it from outside."""

from __future__ import annotations

import contextlib
import os
import re
import stat
from collections.abc import Mapping, Sequence
from pathlib import Path

from crosswind.applications.sandbox.confinement.folders import below, real, walk

TREE = "crosswind-view"
_Version = tuple[int, ...]


def real_path(path: str) -> str:
    """Return the user's path for one that a confined program has named."""
    return path.rpartition(f"/{TREE}")[2]


class View:
    """A view that overlay.py or copies.py has built. Its methods take and return the user's paths.

    tree: holds the private files at their absolute paths: the overlays' upper layers, or the copy
    root: the view's root folder. Only read there: SQLite resolves such a path, and would write the user's file
    """

    def __init__(self, tree: Path, root: Path, projects: Sequence[str]) -> None:
        self.tree = tree
        self.root = root
        self.is_copy = root == tree
        alternatives = "|".join(map(re.escape, projects)) or "(?!)"  # "(?!)" matches nothing.
        self._project = re.compile(rf"(?<![\w.-])(?:{alternatives})(?![\w.-])")
        self._versions: dict[str, _Version] = {}

    def path(self, path: Path) -> Path:
        """Return the path at which confined programs find a file."""
        return below(self.tree, real(path)) if self.is_copy else path

    def text(self, text: str) -> str:
        """Return an argument or a setting in which the projects' paths lead into the view."""
        return self._project.sub(lambda match: str(self.path(Path(match[0]))), text)

    def environment(self, env: Mapping[str, str]) -> dict[str, str]:
        """Return an environment whose paths lead into the view."""
        if not self.is_copy:
            return dict(env)
        view_env = {name: self.text(value) for name, value in env.items()}
        for name, value in env.items():
            if re.fullmatch(r"(XDG_\w+_)?HOME", name) and value.startswith("/"):
                view_env[name] = str(self.path(Path(value)))
        view_env["TMPDIR"] = str(self.tree.with_name("tmp"))
        return view_env

    def changes(self) -> dict[Path, bool]:
        """Return {file: whether it is new} for what was made, changed or deleted since the last call."""
        old_versions = self._versions
        new_versions = {}
        for entry in walk(self.tree):
            if version := _version(entry.path):
                new_versions[entry.path.removeprefix(str(self.tree))] = version
        self._versions = new_versions

        changes = {}
        for path in sorted(old_versions.keys() | new_versions.keys()):
            # An overlay also copies a file that is only opened for writing. So a file that appears in the tree for the
            # first time is compared with the user's original, and counts only if it differs.
            old_version = old_versions.get(path) or _version(path)
            if new_versions.get(path) != old_version:
                existed_before = path in old_versions or os.path.lexists(path)
                changes[Path(path)] = not existed_before
        return changes


def _version(path: str) -> _Version:
    """Return what tells the versions of a file apart. A folder has none, unless an overlay marks it as made anew."""
    with contextlib.suppress(OSError):
        status = os.lstat(path)
        if not stat.S_ISDIR(status.st_mode):
            return status.st_mode, status.st_size, status.st_mtime_ns
        is_made_anew = any(name.endswith(".overlay.opaque") for name in os.listxattr(path))
        if is_made_anew and os.path.lexists(real_path(path)):
            return (status.st_ino,)
    return ()
