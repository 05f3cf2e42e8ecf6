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

from crosswind.applications.sandbox.files.tree import Version
from crosswind.applications.stores import file_rows
from crosswind.applications.stores.file_places import Places
from crosswind.applications.stores.masks import without_tokens
from crosswind.applications.stores.tracebacks import without_new_traces
from crosswind.applications.stores.tracker import Change, Delta, Remarks, Row, StoreError
from crosswind.clusters.machine.supervisor_client import python_env

# A tree of the keeper, and a path in it.
_File = tuple[str, str]
_USUAL_FOLDER_MODE = 0o755
_MAX_LISTED_FILES = 5


class Files:
    """A tracker whose delta counts whole versions of files: {(tree, (path, version)): 1 or -1}.

    A separate process, the keeper, reads and restores the files. A file's row is the pair (table, key) of its changes.

    restart: restarts the programs
    ignore: regular expressions for the tables that are left alone
    has_open_files: whether a program had a file open for writing at the start, as it has a log
    """

    def __init__(
        self, places: Places, restart: Callable[[], None], ignore: Sequence[str], remarks: Remarks
    ) -> None:
        self._places = places
        self._remarks = remarks
        self._restart = restart
        self._ignore = ignore
        # {a file that has changed: its version at the start, or None if it did not exist}
        self._originals: dict[_File, Version | None] = {}
        # What is muted is not judged: whole files by their rows, whole tables, and parts of files.
        self._muted: set[tuple[str, str]] = set()
        self._muted_tables: set[str] = set()
        self._muted_parts: dict[tuple[str, str], set[file_rows.Part]] = {}
        self._tables = file_rows.Tables()
        self._row_of = cache(self._find_row)
        self._changes_of = lru_cache(4096)(self._compare)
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
        self._modes_of_new_folders: dict[str, int] = {}
        self._open_new_trees()

    def _call_keeper(self, *request: object) -> Any:
        assert self._keeper.stdin
        assert self._keeper.stdout
        assert self._keeper.stderr
        print(json.dumps(request), file=self._keeper.stdin, flush=True)
        line = self._keeper.stdout.readline()
        if not line:
            last_error_line = self._keeper.stderr.read().strip().rpartition("\n")[2]
            raise StoreError(last_error_line or "their process has ended")
        reply = json.loads(line)
        if "error" in reply:
            raise StoreError(reply["error"])
        return reply["result"]

    def _open_new_trees(self) -> None:
        for request in self._places.openings():
            try:
                self.has_open_files |= self._call_keeper(*request)
            except StoreError as error:
                self._remarks.gap(
                    f"the files of {str(request[1]).rstrip(':')} are neither read nor reset: {error}"
                )

    def _changed_files(self, *, thoroughly: bool = False) -> dict[_File, Version | None]:
        """Return {each changed file that is not muted: its current version, or None if it was deleted}.

        thoroughly: whether to search all files, and not only those that the kernel has reported
        """
        self._open_new_trees()
        changed_files, gaps, new_folders = self._call_keeper("look", thoroughly)
        for tree, path, mode in new_folders:
            if not self._is_ignored(tree, path):
                self._check_new_folder(without_tokens(self._name(tree, path)), mode)
        for tree, path, reason in gaps:
            if not self._is_ignored(tree, path):
                self._remarks.gap(f"`{self._name(tree, path)}` is neither read nor reset: {reason}")

        versions: dict[_File, Version | None] = {}
        for tree, path, old, new in changed_files:
            self._originals[tree, path] = Version(*old) if old else None
            versions[tree, path] = Version(*new) if new else None
        return {
            file: version
            for file, version in versions.items()
            if not (self._is_muted(file) or self._is_noise(file, version))
        }

    def _check_new_folder(self, name: str, mode: int) -> None:
        """Tell the user where the mode of a new folder may matter. name: its path, without ids

        A reset leaves new folders in place, so their modes cannot be judged like rows.
        """
        first_mode = self._modes_of_new_folders.setdefault(name, mode)
        if mode != first_mode:
            self._remarks.gap(
                f"the new folder `{name}` has the mode {first_mode:o} in one run and {mode:o} in another,"
                " and the modes of new folders are not judged; check which is right, or name it in `ignore`"
            )
        elif mode != _USUAL_FOLDER_MODE:
            self._remarks.note(f"the mode {mode:o} of the new folder `{name}` is neither judged nor reset")

    def _is_ignored(self, tree: str, path: str) -> bool:
        return any(re.search(pattern, self._name(tree, path)) for pattern in self._ignore)

    def _is_noise(self, file: _File, now: Version | None) -> bool:
        """Tell whether a file has changed only in its muted parts, and so needs no reset."""
        return self._row_of(file) in self._muted_parts and not self._changes_of(
            file, self._originals[file], now
        )

    def delta(self) -> Delta:
        delta: Delta = {}
        for (tree, path), version in self._changed_files().items():
            delta[tree, (path, self._originals[tree, path])] = -1
            delta[tree, (path, version)] = 1
        return delta

    def verify(self) -> list[str]:
        """Search all files, since the kernel does not report each change. Those found are looked at from now on."""
        self._changed_files()
        known_files = set(self._originals)
        missed_files = self._changed_files(thoroughly=True).keys() - known_files
        return sorted({table for table, _ in map(self._row_of, missed_files)})

    def restore(self, target: Delta) -> None:
        """Restore the files. If a program holds on to one, restart the programs and try once more."""
        targets = {(tree, path): version for (tree, (path, version)), count in target.items() if count > 0}
        for is_last_attempt in (False, True):
            # Each changed file gets its original version back, unless the target has another version of it.
            versions = {file: self._originals[file] for file in self._changed_files()} | targets
            versions_by_tree: dict[str, dict[str, Version | None]] = {}
            for (tree, path), version in versions.items():
                if not self._is_muted((tree, path)):
                    versions_by_tree.setdefault(tree, {})[path] = version

            locked_files = []
            for tree, versions_by_path in versions_by_tree.items():
                locked_paths = self._call_keeper("restore", tree, versions_by_path)
                locked_files += [self._name(tree, path) for path in locked_paths]
            if not locked_files:
                return
            if is_last_attempt:
                raise StoreError(f"`{locked_files[0]}` stays locked, even after a restart of the programs")
            self._remarks.note(
                f"a program held on to `{locked_files[0]}`, so the programs were restarted for a reset"
            )
            self._restart()

    def changes(self, delta: Delta) -> Iterator[Change]:
        """Yield the changes of rows in a delta, without those of files that are not judged."""
        # A changed file has two entries in a delta: its old version and its new version. So a delta with only one
        # entry has nothing to compare.
        if len(delta) == 1:
            return
        old_versions: dict[_File, Version | None] = {}
        new_versions: dict[_File, Version | None] = {}
        for (tree, (path, version)), count in delta.items():
            versions = new_versions if count > 0 else old_versions
            versions[tree, path] = version
        files = dict.fromkeys((tree, path) for tree, (path, _) in delta)
        if not files:
            return

        command_paths = self._places.of_commands()
        mailboxes = self._places.mailboxes()
        for file in files:
            tree, path = file
            old = old_versions.get(file)
            new = new_versions.get(file)
            is_written_by_commands = any(
                ancestor in command_paths for ancestor in (Path(path), *Path(path).parents)
            )
            is_database = any(version and version.kind == "sqlite" for version in (old, new))
            # A file that the test's own commands write, such as a cookie jar, is not the application's work. But a
            # database is judged in any case.
            if is_written_by_commands and not is_database:
                table, _ = self._row_of(file)
                self._remarks.note(f"what the commands write to `{table}` is reset, but not judged")
            elif tree in mailboxes:
                node = tree.partition(":")[0]
                self._remarks.note(f"{node} catches mail, so its mails are judged in place of its files")
            elif not self._is_muted(file):
                yield from self._changes_of(file, old, new)

    def mute(self, changes: Collection[Change], reason: str) -> None:
        """Neither judge nor reset the files of these changes from now on."""
        self._muted |= {(change.table, change.key) for change in changes}
        self._note_files(changes, f"neither judged nor reset, since {reason}")

    def mute_parts(self, changes: Collection[Change], reason: str) -> None:
        """Mute only such lines and values, since the rest of their files may be the work of requests."""
        self.mute([change for change in changes if not file_rows.parts_of(change)], reason)
        divisible_changes = [change for change in changes if not self.is_muted(change)]
        for change in divisible_changes:
            self._muted_parts.setdefault((change.table, change.key), set()).update(file_rows.parts_of(change))
        self._changes_of.cache_clear()
        self._note_files(divisible_changes, f"some lines or values are not judged, since {reason}")

    def give_up(self, tables: Collection[str], reason: str) -> None:
        """Mute all files of these tables although they hold work, which is a gap."""
        self._muted_tables.update(tables)
        self._remarks.gap(
            f"{', '.join(f'`{table}`' for table in sorted(tables))} are not judged, since {reason}"
        )

    def _note_files(self, changes: Collection[Change], heading: str) -> None:
        """Add a note that names the files of these changes."""
        names = set()
        for change in changes:
            # The table of a new file is "folder/*.suffix", and its key is its name in that folder.
            folder = change.table.rpartition("*")[0]
            names.add(f"`{folder + change.key if change.key else change.table}`")
        if names:
            listed_names = ", ".join(sorted(names)[:_MAX_LISTED_FILES])
            more = f" and {len(names) - _MAX_LISTED_FILES:,} more" if len(names) > _MAX_LISTED_FILES else ""
            self._remarks.note(f"{heading}: {listed_names}{more}")

    def is_muted(self, change: Change) -> bool:
        row = (change.table, change.key)
        if row in self._muted or change.table in self._muted_tables:
            return True
        if row not in self._muted_parts:
            return False
        parts = file_rows.parts_of(change)
        return bool(parts) and parts <= self._muted_parts[row]

    def _is_muted(self, file: _File) -> bool:
        row = self._row_of(file)
        return row in self._muted or row[0] in self._muted_tables

    def _name(self, tree: str, path: str) -> str:
        return os.fsencode(self._places.name(tree, path)).decode(errors="backslashreplace")

    def _find_row(self, file: _File) -> tuple[str, str]:
        folder = self._name(file[0], self._call_keeper("old_folder", *file))
        return file_rows.table_of(self._name(*file), folder, is_old=bool(self._originals[file]))

    def _compare(self, file: _File, old: Version | None, new: Version | None) -> list[Change]:
        """Return the changes between two versions of a file. An SQLite database is compared row by row."""
        database_digests = [
            version.digest if version and version.kind == "sqlite" else "" for version in (old, new)
        ]
        if any(database_digests):
            name = without_tokens(self._name(*file))
            changes: list[Change] = []
            for table, key, rows, next_key in self._call_keeper("tables", *database_digests):
                changes += self._tables.changes(f"{name}:{table}", key, rows, next_key)
            # A copy of the database may have another owner than the user's file, so only its mode counts.
            if new and new.mode != (old.mode if old else file_rows.USUAL_MODE):
                changes += file_rows.of_access(*self._row_of(file), old, new)
            return changes

        muted_parts = self._muted_parts.get(self._row_of(file), ())
        before = file_rows.without(self._content(old), muted_parts)
        after = file_rows.without(self._content(new), muted_parts)
        judged = without_new_traces(before, after)
        has_traces = judged != after
        if has_traces:
            self._remarks.note(f"the stack traces in `{self._row_of(file)[0]}` are not judged")
        changes = list(file_rows.of_file(*self._row_of(file), before, judged))
        changes = file_rows.with_mode(changes, old, new)

        # If the content gives no new row that could show a new mode or owner, that change needs a row of its own.
        # The exception is a file in which only noise was written, such as muted parts or stack traces. Its writer may
        # have replaced the file, and so have given it a new mode. That is noise too.
        has_new_row = any(change.new for change in changes)
        old_digest = old.digest if old else None
        new_digest = new.digest if new else None
        is_rewritten_noise = muted_parts and old_digest != new_digest
        if not (has_new_row or is_rewritten_noise or has_traces):
            changes += file_rows.of_access(*self._row_of(file), old, new)

        # A file that `ignore` names is muted when it first changes, so that it is not reset either.
        if self._is_ignored(*file):
            self._muted.add(self._row_of(file))
            ignored_table, _ = self._row_of(file)
            self._remarks.note(f"what `ignore` names of `{ignored_table}` is neither judged nor reset")
            return []
        return changes

    def _content(self, version: Version | None) -> Row | None:
        if not version or version.kind == "folder":
            return None
        text, size = self._call_keeper("text", version.digest)
        return {"text": text, "bytes": size, "content": version.digest[:12]}

    def close(self) -> None:
        self._keeper.communicate()
