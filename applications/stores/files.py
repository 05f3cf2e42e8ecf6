"""Trackers for state that is stored in files: a stub server's call log, and the folder that commands use."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

from crosswind.applications.stores.tracker import Change, Delta, Store, StoreError, minus


class StubCalls:
    """Tracks a stub's calls as table rows."""

    def __init__(self, store: Store) -> None:
        if store.file is None:
            raise StoreError(
                f"{store.name}: this stub has no file that records its calls, so the calls cannot be judged"
            )
        self._table = f"{store.name}:calls"
        self._file = store.file
        self.restore({})

    def delta(self) -> Delta:
        lines = self._file.read_text().split("\n")[:-1]  # the last one may be half written
        return {(self._table, numbered_line): 1 for numbered_line in enumerate(lines)}

    def restore(self, target: Delta) -> None:
        self._file.write_text("".join(f"{line}\n" for _, (_, line) in sorted(target)))

    def changes(self, delta: Delta) -> Iterator[Change]:
        for (table, (index, line)), count in delta.items():
            call = json.loads(line) | {"place": index}
            old, new = (None, call) if count > 0 else (call, None)
            yield Change(table, call["call"], old, new, "stub")

    def close(self) -> None:
        pass


class Folder:
    """Tracks a folder's files, such as cookie jars.

    The files are reset, but not judged. A reset does not touch subfolders or symlinks.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._start = self._files()

    def _files(self) -> Delta:
        files = (path for path in self._path.rglob("*") if path.is_file() and not path.is_symlink())
        return {(str(file), (file.read_bytes(), file.stat().st_mode)): 1 for file in files}

    def delta(self) -> Delta:
        return minus(self._files(), self._start)

    def restore(self, target: Delta) -> None:
        needed = minus(target, self.delta())
        # The versions to remove have a negative count, so they come before those that replace them.
        for (name, (content, mode)), count in sorted(needed.items(), key=lambda entry: entry[1]):
            # A command may have replaced a subfolder by a link. To write through it could change a file of the user's.
            if any(parent.is_symlink() for parent in Path(name).parents if self._path in parent.parents):
                raise StoreError(
                    f"cannot reset {name}: a command has replaced its folder by a symbolic link;"
                    " make the command copy the folder instead"
                )
            Path(name).unlink(missing_ok=True)
            if count > 0:
                Path(name).parent.mkdir(parents=True, exist_ok=True)
                Path(name).write_bytes(content)
                Path(name).chmod(mode)

    def changes(self, delta: Delta) -> tuple[()]:
        return ()

    def close(self) -> None:
        pass
