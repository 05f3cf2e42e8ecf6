"""The process that reads and resets files. It answers each line of JSON, [method, arguments…], with one line.

It is a process of its own, because it takes the programs' root folders. For containers, it runs in the side container.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import signal
import sqlite3
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from crosswind.applications.sandbox.files import databases
from crosswind.applications.sandbox.files.contents import Contents
from crosswind.applications.sandbox.files.tree import Layers, Tree, Version
from crosswind.clusters.machine import namespaces, process_tree

_MAX_TEXT_BYTES = 2**23


class Keeper:
    """The trees whose files are tracked, by name. Each public method handles one kind of request."""

    def __init__(self) -> None:
        self._contents = Contents()
        self._trees = dict[str, Tree]()
        self._engine = ""

    def open_view(self, name: str, tree: str, root: str, users: str) -> bool:
        """Track a private view, and return `has_open_files`. users: its user namespace, if it has one"""
        descriptor = None if root == tree else os.open(root, os.O_PATH)
        if users:
            namespaces.join(users)
        return self._open(name, Layers(tree, [""], descriptor))

    def open_volume(self, name: str, pid: int, source: str) -> bool:
        """Track a volume of the container with this pid. source: its folder as the engine sees it"""
        descriptor = os.open(self._engine_root(pid) + source, os.O_PATH)
        return self._open(name, Layers(f"/proc/self/fd/{descriptor}", (), descriptor))

    def open_container(self, name: str, pid: int, layers: Mapping[str, str]) -> bool:
        """Track a container's own layer. layers: the engine's account of them, which containerd does not give"""
        root = os.open(f"/proc/{pid}/root", os.O_PATH)
        mounts = Path(f"/proc/{pid}/mountinfo").read_text()
        root_mount = re.search(r"(?m)^(?:\S+ ){4}/ .* overlay .*lowerdir=([^,]+),upperdir=([^,]+)", mounts)
        if not root_mount:
            raise OSError("the engine does not use overlays")
        engine = self._engine_root(pid)
        lowers = [engine + folder for folder in layers.get("LowerDir", root_mount[1]).split(":")]
        for lower in lowers:  # Fail now if a layer cannot be reached.
            Path(lower).stat()
        return self._open(name, Layers(engine + layers.get("UpperDir", root_mount[2]), lowers, root))

    def _engine_root(self, pid: int) -> str:
        """Return the root folder of a container's parent process, which has the engine's paths."""
        if not self._engine:
            root = os.open(f"/proc/{process_tree.table()[pid].parent}/root", os.O_PATH)
            self._engine = f"/proc/self/fd/{root}"
        return self._engine

    def _open(self, name: str, location: Layers) -> bool:
        if name in self._trees:
            self._trees[name].move(location)
        else:
            self._trees[name] = Tree(location, self._contents)
        return self._trees[name].has_open_files

    def look(self, thoroughly: bool) -> tuple[list[object], list[object], list[object]]:
        """Look for changes, and return three lists.

        1. (tree, path, first version, version now) of each changed file or folder
        2. (tree, path, reason) of each gap, which is a file that can be neither read nor reset
        3. (tree, path, mode) of each new folder

        thoroughly: whether to look at every file, and not only at those that the kernel has reported as changed
        """
        changed = list[object]()
        gaps = list[object]()
        new_folders = list[object]()
        for name, tree in self._trees.items():
            tree.look(thoroughly=thoroughly)
            for path, current in tree.changed.items():
                original = tree.original(path)
                if original != current and path not in tree.unreadable:
                    changed.append((name, path, original, current))
            changed += [(name, *folder) for folder in tree.changed_folders()]
            gaps += [(name, path, reason) for path, reason in tree.unreadable.items()]
            new_folders += [(name, *folder) for folder in tree.new_folders()]
        return changed, gaps, new_folders

    def restore(self, name: str, wanted: Mapping[str, Any]) -> list[str]:
        versions = {path: Version(*fields) if fields else None for path, fields in wanted.items()}
        return self._trees[name].restore(versions)

    def old_folder(self, name: str, path: str) -> str:
        return self._trees[name].old_folder(path)

    def text(self, digest: str) -> tuple[str | None, int]:
        """Return a content if it is a text, and its size."""
        size = self._contents.size(digest)
        if size <= _MAX_TEXT_BYTES:
            with contextlib.suppress(UnicodeError):
                # If a reset has shortened a file that a program keeps open, the program's next write leaves a hole of
                # zeros before the new line. Such zeros do not make the file binary.
                text = re.sub(r"(?m)^\0+(?=[^\0])", "", self._contents.read(digest).decode())
                if "\0" not in text:
                    return text, size
        return None, size

    def tables(self, old: str, new: str) -> list[object]:
        """Return the differences between two databases, given by their digests. "" stands for an empty database."""
        old_image = self._contents.read(old) if old else b""
        new_image = self._contents.read(new) if new else b""
        return list(databases.differences(old_image, new_image))


def main() -> None:
    # The kernel sends SIGIO when a program opens a file on which we hold a lease (see `_is_open` in tree.py).
    signal.signal(signal.SIGIO, signal.SIG_IGN)
    keeper = Keeper()
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        try:
            reply = {"result": vars(Keeper)[method](keeper, *arguments)}
        except (OSError, sqlite3.Error) as error:
            reply = {"error": str(error)}
        print(json.dumps(reply), flush=True)


if __name__ == "__main__":
    main()
