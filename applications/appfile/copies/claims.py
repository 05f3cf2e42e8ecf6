"""Decides which search has which case."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from pathlib import Path

LEADER = 0


class Claims:
    """The owner of each case, which is the number of its search. All processes see the same claims.

    A claim is a symbolic link in a shared folder, because making one is atomic. A lock could stay with a process that
    has died.
    """

    def __init__(self, folder: Path, titles: Iterable[str]) -> None:
        self._links = {title: folder / str(index) for index, title in enumerate(titles)}

    def claim(self, title: str, search: int) -> bool:
        """Give a case to a search, unless it has an owner. Return whether that search owns it now."""
        with contextlib.suppress(FileExistsError):
            self._links[title].symlink_to(str(search))
        return self.owner(title) == search

    def owner(self, title: str) -> int | None:
        try:
            return int(self._links[title].readlink().name)
        except FileNotFoundError:
            return None

    def owned_by(self, search: int) -> list[str]:
        return [title for title in self._links if self.owner(title) == search]

    def count_owners(self) -> int:
        """Return the number of searches that have cases. The leader always counts."""
        owners = {LEADER, *map(self.owner, self._links)}
        return len(owners - {None})
