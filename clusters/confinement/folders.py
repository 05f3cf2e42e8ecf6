"""Works out which folders a view makes private, and which stay writable."""

from __future__ import annotations

import contextlib
import itertools
import os
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from crosswind.clusters.machine import scratch

_OF_THE_KERNEL = [Path(it) for it in ("/dev", "/proc", "/sys", "/run")]
MOST_SEARCHED = 10_000


class Folders:
    """The real paths that matter to a view. Where they are nested, the inner one counts.

    projects:  the folders that hold the application
    private:   these, the other given folders, and the folders that their links lead to
    linked:    what else their links lead to. It is read-only, even in a temporary folder
    may_write: what programs write for real with the user's consent, and Crosswind's temporary folder
    temporary: devices and temporary folders
    sockets:   Unix sockets that programs may call
    """

    def __init__(
        self,
        projects: Sequence[str],
        others: Sequence[str],
        may_write: Sequence[str],
        sockets: Sequence[str] = (),
    ) -> None:
        self.sockets = [real(it) for it in sockets]
        self.may_write = [*map(real, may_write), real(scratch.own_directory())]
        temporary = {real(it) for it in ("/tmp", "/var/tmp", "/dev", "/dev/shm", "/proc")}
        given = [it for it in map(real, (*projects, *others)) if it.name and os.path.isdir(it)]  # noqa: PTH112
        given = [it for it in given if not is_within(it, self.may_write)]
        # An app.toml may lie directly in the home folder or in /tmp, which are too large to search and to copy.
        wide = {above for it in (*temporary, real("~")) for above in (it, *it.parents)}
        if real(projects[0]) == real("~") and not any(itertools.islice(walk(real("~")), MOST_SEARCHED, None)):
            wide -= {real("~")} - temporary
        self.projects = outermost(it for it in map(real, projects) if it in given and it not in wide)
        self.private = {it for it in given if it not in temporary or it == real(projects[0])}
        self.linked: set[Path] = set()
        searched = (*map(walk, self.projects), *map(entries, self.private - temporary))
        for target in sorted({real(it.path) for found in searched for it in found if it.is_symlink()}):
            if target in wide or not os.access(target, os.W_OK):
                continue
            is_system = is_within(target, _OF_THE_KERNEL) and not target.is_relative_to("/dev/shm")
            if is_system or is_within(target, self.may_write) or is_within(target, self.projects):
                continue
            folder = target if target.is_dir() else target.parent
            if folder not in wide and (
                target.is_dir() or (target.is_file() and not os.access(target, os.X_OK))
            ):
                self.private.add(folder)
            elif not is_within(target, self.private):
                self.linked.add(target)
        temporary.add(real(tempfile.gettempdir()))
        self.temporary = [it for it in temporary if it.is_dir() and not is_within(it, self.private)]

    def is_writable(self, path: Path) -> bool:
        """Tell whether programs may change the real file at this path."""
        is_protected = is_within(path, self.private | self.linked)
        return is_within(path, self.may_write) or (is_within(path, self.temporary) and not is_protected)


def real(path: str | Path) -> Path:
    """Return a path without ~ and links. Unlike pathlib, accept loops and users who have no home."""
    return Path(os.path.realpath(os.path.expanduser(path)))  # noqa: PTH111


def is_within(path: Path, folders: Iterable[Path]) -> bool:
    return any(path.parts[: len(folder.parts)] == folder.parts for folder in folders)


def outermost(paths: Iterable[Path]) -> list[Path]:
    distinct = set(paths)
    return sorted(it for it in distinct if distinct.isdisjoint(it.parents))


def below(tree: Path, path: str | Path) -> Path:
    """Return the place of an absolute path in a tree that stands for the root folder."""
    return Path(f"{tree}{path}")


def entries(folder: str | Path) -> list[os.DirEntry[str]]:
    """Return what a folder holds, or nothing if it cannot be read."""
    with contextlib.suppress(OSError), os.scandir(folder) as found:
        return list(found)
    return []


def walk(folder: str | Path) -> Iterator[os.DirEntry[str]]:
    """Yield all that is below a folder, each folder before it is read. Links are not followed."""
    queue = [folder]
    for each in queue:
        for entry in entries(each):
            yield entry
            if entry.is_dir(follow_symlinks=False) and entry.name != f"crosswind-{os.getuid()}":
                queue.append(entry.path)
