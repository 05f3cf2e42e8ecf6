"""Tracks the files that an application changes, and the SQLite databases among them."""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import cache, lru_cache
from pathlib import Path
from typing import Any

from crosswind.clusters.files.tree import Version
from crosswind.clusters.machine.supervisor_client import python_env
from crosswind.harness.explore.state import file_rows
from crosswind.harness.explore.state.file_places import Places
from crosswind.harness.explore.state.masks import without_tokens
from crosswind.harness.explore.state.tracker import Change, Delta, Remarks, Row, StoreError

# A tree of the keeper, and a path in it.
_File = tuple[str, str]


class Files:
    """A tracker whose delta counts whole versions of files: {(tree, (path, version)): 1 or -1}.

    restart: restarts the programs. ignore: regular expressions for the tables that are left alone
    has_open_files: whether a program had a file open for writing at the start, as it has a log
    """

    def __init__(
        self, places: Places, restart: Callable[[], None], ignore: Sequence[str], remarks: Remarks
    ) -> None:
        self._places = places
        self._remarks = remarks
        self._restart = restart
        self._ignore = ignore
        self._originals: dict[_File, Version | None] = {}
        self._muted: set[tuple[str, str]] = set()
        self._muted_tables: set[str] = set()
        self._muted_parts: dict[tuple[str, str], set[file_rows.Part]] = {}
        self._tables = file_rows.Tables()
        self._row_of, self._changes_of = cache(self._find_row), lru_cache(4096)(self._compare)
        self.has_open_files = False
        self._keeper = subprocess.Popen(
            places.command(),
            env=python_env(os.environ),
            cwd="/",
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        self._follow()

    def _ask(self, *request: object) -> Any:
        assert self._keeper.stdin
        assert self._keeper.stdout
        assert self._keeper.stderr
        print(json.dumps(request), file=self._keeper.stdin, flush=True)
        line = self._keeper.stdout.readline()
        if not line:
            raise StoreError(
                self._keeper.stderr.read().strip().rpartition("\n")[2] or "their process has ended"
            )
        if "error" in (reply := json.loads(line)):
            raise StoreError(reply["error"])
        return reply["result"]

    def _follow(self) -> None:
        for request in self._places.openings():
            try:
                self.has_open_files |= self._ask(*request)
            except StoreError as error:
                self._remarks.gap(
                    f"the files of {str(request[1]).rstrip(':')} are neither read nor reset: {error}"
                )

    def _look(self, *, thoroughly: bool = False) -> dict[_File, Version | None]:
        self._follow()
        changed, gaps = self._ask("look", thoroughly)
        for tree, path, why in gaps:
            if not any(re.search(it, self._name(tree, path)) for it in self._ignore):
                self._remarks.gap(f"`{self._name(tree, path)}` is neither read nor reset: {why}")
        self._originals |= {(tree, path): old and Version(*old) for tree, path, old, _ in changed}
        now = {(tree, path): new and Version(*new) for tree, path, _, new in changed}
        return {
            file: it
            for file, it in now.items()
            if not (self._is_left_alone(file) or self._is_noise(file, it))
        }

    def _is_noise(self, file: _File, now: Version | None) -> bool:
        """Tell whether a file has changed only in its muted parts, and so needs no reset."""
        return self._row_of(file) in self._muted_parts and not self._changes_of(
            file, self._originals[file], now
        )

    def delta(self) -> Delta:
        return {
            (tree, (path, version)): count
            for (tree, path), now in self._look().items()
            for version, count in ((self._originals[tree, path], -1), (now, 1))
        }

    def verify(self) -> list[str]:
        """Search all files, since the kernel does not report each change. Those found are looked at from now on."""
        self._look()
        known = set(self._originals)
        return sorted({self._row_of(it)[0] for it in self._look(thoroughly=True).keys() - known})

    def restore(self, wanted: Delta) -> None:
        targets = {(tree, path): version for (tree, (path, version)), count in wanted.items() if count > 0}
        for is_last in (False, True):
            versions = {it: self._originals[it] for it in self._look()} | targets
            trees: dict[str, dict[str, Version | None]] = {}
            for (tree, path), version in versions.items():
                if not self._is_left_alone((tree, path)):
                    trees.setdefault(tree, {})[path] = version
            held = [
                self._name(tree, it)
                for tree, paths in trees.items()
                for it in self._ask("restore", tree, paths)
            ]
            if not held:
                return
            if is_last:
                raise StoreError(f"`{held[0]}` stays locked, even after a restart of the programs")
            self._remarks.note(
                f"a program held on to `{held[0]}`, so the programs were restarted for a reset"
            )
            self._restart()

    def changes(self, delta: Delta) -> Iterator[Change]:
        if len(delta) == 1:  # one version says nothing without the other
            return
        sides: dict[_File, list[Version | None]] = {}
        for (tree, (path, version)), count in delta.items():
            sides.setdefault((tree, path), [None, None])[count > 0] = version
        written = self._places.of_commands() if sides else ()
        mailboxes = self._places.mailboxes() if sides else ()
        for file, (old, new) in sides.items():
            is_of_commands = any(it in written for it in (Path(file[1]), *Path(file[1]).parents))
            if is_of_commands and not any(it and it.kind == "sqlite" for it in (old, new)):
                self._remarks.note(
                    f"what the commands write to `{self._row_of(file)[0]}` is reset, but not judged"
                )
            elif file[0] in mailboxes:
                self._remarks.note(
                    f"{file[0].partition(':')[0]} catches mail, so its mails are judged in place of its files"
                )
            elif not self._is_left_alone(file):
                yield from self._changes_of(file, old, new)

    def mute(self, changes: Collection[Change], reason: str) -> None:
        """Neither judge nor reset the files of these changes from now on."""
        self._muted |= {(change.table, change.key) for change in changes}
        self._list(changes, f"neither judged nor reset, since {reason}")

    def mute_parts(self, changes: Collection[Change], reason: str) -> None:
        """Mute only such lines and values, since the rest of their files may be the work of requests."""
        self.mute([it for it in changes if not file_rows.parts_of(it)], reason)
        divided = [it for it in changes if not self.is_muted(it)]
        for it in divided:
            self._muted_parts.setdefault((it.table, it.key), set()).update(file_rows.parts_of(it))
        self._changes_of.cache_clear()
        self._list(divided, f"some lines or values are not judged, since {reason}")

    def give_up(self, tables: Collection[str], reason: str) -> None:
        """Mute all files of these tables although they hold work, which is a gap."""
        self._muted_tables.update(tables)
        self._remarks.gap(f"{', '.join(f'`{it}`' for it in sorted(tables))} are not judged, since {reason}")

    def _list(self, changes: Collection[Change], heading: str) -> None:
        names = sorted(
            {
                f"`{change.table.rpartition('*')[0] + change.key if change.key else change.table}`"
                for change in changes
            }
        )
        if names:
            more = f" and {len(names) - 5:,} more" if names[5:] else ""
            self._remarks.note(f"{heading}: {', '.join(names[:5])}{more}")

    def is_muted(self, change: Change) -> bool:
        row = (change.table, change.key)
        if row in self._muted or change.table in self._muted_tables:
            return True
        return row in self._muted_parts and set() < file_rows.parts_of(change) <= self._muted_parts[row]

    def _is_left_alone(self, file: _File) -> bool:
        row = self._row_of(file)
        return row in self._muted or row[0] in self._muted_tables

    def _name(self, tree: str, path: str) -> str:
        return os.fsencode(self._places.name(tree, path)).decode(errors="backslashreplace")

    def _find_row(self, file: _File) -> tuple[str, str]:
        folder = self._name(file[0], self._ask("old_folder", *file))
        return file_rows.table_of(self._name(*file), folder, is_old=bool(self._originals[file]))

    def _compare(self, file: _File, old: Version | None, new: Version | None) -> list[Change]:
        images = [it.digest if it and it.kind == "sqlite" else "" for it in (old, new)]
        if any(images):
            name = without_tokens(self._name(*file))
            tables = self._ask("tables", *images)
            changes = [it for table, *rows in tables for it in self._tables.changes(f"{name}:{table}", *rows)]
            # A copy of the database may have another owner than the user's file, so only its mode counts.
            if new and new.mode != (old.mode if old else file_rows.USUAL_MODE):
                changes += file_rows.of_access(*self._row_of(file), old, new)
            return changes
        parts = self._muted_parts.get(self._row_of(file), ())
        before, after = (file_rows.without(self._content(it), parts) for it in (old, new))
        changes = list(file_rows.of_file(*self._row_of(file), before, after))
        changes = file_rows.with_mode(changes, old, new)
        # A timer that replaces its file may give it a new mode too.
        is_rewritten_noise = parts and (old and old.digest) != (new and new.digest)
        if not (is_rewritten_noise or any(change.new for change in changes)):
            changes += file_rows.of_access(*self._row_of(file), old, new)
        if any(re.search(it, self._name(*file)) for it in self._ignore):
            self._muted.add(self._row_of(file))
            self._remarks.note(
                f"what `ignore` names of `{self._row_of(file)[0]}` is neither judged nor reset"
            )
            return []
        return changes

    def _content(self, version: Version | None) -> Row | None:
        if not version or version.kind == "folder":
            return None
        text, size = self._ask("text", version.digest)
        return {"text": text, "bytes": size, "content": version.digest[:12]}

    def close(self) -> None:
        self._keeper.communicate()
