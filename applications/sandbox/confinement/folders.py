"""Works out which folders a view makes private, and which stay writable."""

from __future__ import annotations

import contextlib
import itertools
import os
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from crosswind.clusters.machine import scratch

_OF_THE_KERNEL = [Path(path) for path in ("/dev", "/proc", "/sys", "/run")]
MOST_SEARCHED = 10_000
# Programs may write to the devices here, but not remove or replace them. Rails, for example, removes its pid file when
# it ends, and with `--pid /dev/null` it would take that device from the whole machine.
DEVICES = Path("/dev")


class Folders:
    """The real paths that matter to a view. Where two paths are nested, the inner one counts.

    projects:  the folders that hold the application
    private:   the folders of which programs get a private version: the given folders, and the folders of data
               that symbolic links in the given folders lead to
    linked:    other targets of those links, such as executables. They are read-only, even in a temporary folder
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
        """Sort the given paths into the attributes that the class's docstring lists.

        projects: the application's folders, the main one first
        others:   more folders of which programs get a private version
        """
        self.sockets = [real(path) for path in sockets]
        self.may_write = [*map(real, may_write), real(scratch.own_directory())]
        temporary = {real(path) for path in ("/tmp", "/var/tmp", "/dev", "/dev/shm", "/proc")}
        main_project = real(projects[0])
        # Folders such as / and /tmp are too large to be searched and copied as a project.
        too_large = _too_large(temporary, main_project)

        # Keep the given folders that exist, except / (which has no name) and those that programs may really write.
        existing = [path for path in map(real, (*projects, *others)) if path.name and os.path.isdir(path)]  # noqa: PTH112
        given = [path for path in existing if not is_within(path, self.may_write)]
        # Each of the application's folders becomes a project, unless it is too large or lies within another project.
        self.projects = outermost(
            path for path in map(real, projects) if path in given and path not in too_large
        )
        # A temporary folder such as /tmp stays shared, unless it is the main project itself.
        self.private = {path for path in given if path not in temporary or path == main_project}

        # Projects are searched for links in all their depth, and the other private folders only at their top.
        listings = (*map(walk, self.projects), *map(entries, self.private - temporary))
        link_targets = {real(entry.path) for entry in itertools.chain(*listings) if entry.is_symlink()}
        self.linked: set[Path] = set()
        for target in sorted(link_targets):
            self._protect(target, too_large)

        # The user's own temporary folder ($TMPDIR) is added only now, because the special treatment above is only for
        # the fixed folders such as /tmp. If $TMPDIR lies within a private folder, it is private too, and not shared.
        temporary.add(real(tempfile.gettempdir()))
        self.temporary = [path for path in temporary if path.is_dir() and not is_within(path, self.private)]

    def _protect(self, target: Path, too_large: set[Path]) -> None:
        """Add the target of a link to `private` or `linked`, if a program could change the user's files through it."""
        if target in too_large or not os.access(target, os.W_OK):
            return
        is_system = is_within(target, _OF_THE_KERNEL) and not target.is_relative_to("/dev/shm")
        if is_system or is_within(target, self.may_write) or is_within(target, self.projects):
            return
        folder = target if target.is_dir() else target.parent
        may_hold_data = target.is_dir() or (target.is_file() and not os.access(target, os.X_OK))
        if may_hold_data and folder not in too_large:
            self.private.add(folder)
        elif not is_within(target, self.private):
            self.linked.add(target)

    def is_writable(self, path: Path) -> bool:
        """Tell whether programs may change the real file at this path."""
        is_protected = is_within(path, self.private | self.linked)
        return is_within(path, self.may_write) or (is_within(path, self.temporary) and not is_protected)


def _too_large(temporary: set[Path], main_project: Path) -> set[Path]:
    """Return the folders that are too large to search and to copy, although an app.toml may lie directly in them.

    These are the temporary folders, the home folder, and all above them. A small home folder may be a project.
    """
    home = real("~")
    folders: set[Path] = set()
    for folder in (*temporary, home):
        folders.update([folder, *folder.parents])
    if main_project == home and home not in temporary:
        entries_beyond_limit = itertools.islice(walk(home), MOST_SEARCHED, None)
        if not any(entries_beyond_limit):
            folders.remove(home)
    return folders


def real(path: str | Path) -> Path:
    """Return a path without ~ and links. Unlike pathlib, accept loops and users who have no home."""
    return Path(os.path.realpath(os.path.expanduser(path)))  # noqa: PTH111


def is_within(path: Path, folders: Iterable[Path]) -> bool:
    return any(path.parts[: len(folder.parts)] == folder.parts for folder in folders)


def outermost(paths: Iterable[Path]) -> list[Path]:
    """Return those of the paths that are not inside another one of them, sorted."""
    distinct = set(paths)
    return sorted(path for path in distinct if distinct.isdisjoint(path.parents))


def below(tree: Path, path: str | Path) -> Path:
    """Return the place of an absolute path in a tree that stands for the root folder."""
    return Path(f"{tree}{path}")


def entries(folder: str | Path) -> list[os.DirEntry[str]]:
    """Return what a folder holds, or nothing if it cannot be read."""
    with contextlib.suppress(OSError), os.scandir(folder) as iterator:
        return list(iterator)
    return []


def walk(folder: str | Path) -> Iterator[os.DirEntry[str]]:
    """Yield all that is below a folder, each folder before it is read.

    Links are not followed, and Crosswind's own temporary folder is not entered.
    """
    queue = [folder]
    for current in queue:
        for entry in entries(current):
            yield entry
            if entry.is_dir(follow_symlinks=False) and entry.name != f"crosswind-{os.getuid()}":
                queue.append(entry.path)
