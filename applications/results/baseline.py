"""The file of the differences that the user has accepted."""

from __future__ import annotations

import json
import os
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from crosswind.applications.results.finding import Finding, Part
from crosswind.reports.toml_file import parse_toml

USUAL_FILE = "crosswind-baseline.toml"
_HEADER = """\
# The differences that `crosswind explore` accepts. Delete an entry to make it fail again.
# An entry without `only` holds for all requests. `--accept` keeps each `reason`, but no comments.
"""


@dataclass(slots=True)
class Accepted:
    """An entry. only: the names of the findings in which the difference is accepted. None: in all"""

    what: str = ""
    reason: str = ""
    only: list[str] | None = None


@dataclass(slots=True)
class Baseline:
    """The entries of a file by their names, such as "charges:doubled" or "jobs:different(attempts, worker)"."""

    path: str
    entries: dict[str, Accepted] = field(default_factory=dict)

    @staticmethod
    def read(path: Path) -> Baseline:
        """Read a file. One that does not exist is empty. Raises OSError and ValueError."""
        baseline = Baseline(str(path))
        if not path.exists():
            return baseline
        for name, table in parse_toml(path.read_bytes()).items():
            if not isinstance(table, dict) or ":" not in name or table.keys() - {"what", "reason", "only"}:
                raise ValueError(
                    f'{name!r}: expected an entry such as ["charges:doubled"] with what, reason and only'
                )
            try:
                baseline.entries[name] = msgspec.convert(table, Accepted)
            except msgspec.ValidationError as error:
                raise ValueError(f"{name!r}: {error}; correct this entry") from None
        return baseline

    def accepts(self, part: Part) -> bool:
        """Tell whether entries apply to a difference, and together accept all its columns."""
        columns_by_entry = self._entries_for(part)
        accepted_columns = set().union(*columns_by_entry.values())
        return bool(columns_by_entry) and set(part.columns) <= accepted_columns

    def _entries_for(self, part: Part) -> dict[str, set[str]]:
        """Return the entries that apply to a difference, with the columns that each accepts."""
        columns_by_entry = {}
        for name, entry in self.entries.items():
            if entry.only is not None and part.names.isdisjoint(entry.only):
                continue
            if name in (part.entry, *part.names):
                columns_by_entry[name] = set(part.columns)
            elif name.startswith(f"{part.kind}("):
                # The name lists columns in parentheses, as in "jobs:different(attempts, worker)".
                listed_columns = name.removeprefix(part.kind)[1:-1].split(", ")
                if shared_columns := set(listed_columns) & set(part.columns):
                    columns_by_entry[name] = shared_columns
        return columns_by_entry

    def add(self, findings: Sequence[Finding]) -> list[str]:
        """Accept all differences of these findings. Return the names of the entries that are new or have grown.

        A part is one difference of a finding, and `part.entry` is the name of the entry that accepts it. The new entry
        applies everywhere (`only` is None) if the finding is general, which means that it looks harmless whichever
        request causes it. Otherwise `only` lists the names of the findings to which the entry applies.
        """

        def widest_first(item: tuple[Part, bool]) -> tuple[bool, int, str]:
            part, is_general = item
            return not is_general, -len(part.columns), part.entry

        parts = [(part, finding.is_general) for finding in findings for part in finding.parts]
        changed_entries = set()
        # A wide entry makes narrower ones needless, so it comes first.
        for part, is_general in sorted(parts, key=widest_first):
            if self.accepts(part):
                continue
            if part.entry not in self.entries:
                # A finding whose name equals the entry's needs no `only`, which would just repeat that name.
                holds_for_all = is_general or part.name == part.entry
                self.entries[part.entry] = Accepted(part.sentence, only=None if holds_for_all else [])
            entry = self.entries[part.entry]
            if entry.only is not None:
                entry.only.append(part.name)
            changed_entries.add(part.entry)
        return sorted(changed_entries)

    def unmet(self, parts: Sequence[Part]) -> list[str]:
        """Return the entries, and the names in their `only`, that none of these differences needs."""
        # Each item is (entry, finding). The finding "" stands for the entry as a whole.
        needed: set[tuple[str, str]] = set()
        for part in parts:
            for name in self._entries_for(part):
                needed |= {(name, finding_name) for finding_name in ("", *part.names)}

        unneeded = []
        for name, entry in sorted(self.entries.items()):
            for finding_name in entry.only or [""]:
                if (name, finding_name) not in needed:
                    unneeded.append(f"{name} in {finding_name}" if finding_name else name)
        return unneeded

    def write(self) -> None:
        """Replace the file in one step, so that an interruption loses no reason. Raises OSError."""
        text = _HEADER
        for name, entry in sorted(self.entries.items()):
            text += f"\n[{_quoted(name)}]\nwhat = {_quoted(entry.what)}\nreason = {_quoted(entry.reason)}\n"
            if entry.only is not None:
                items = "".join(f"    {_quoted(finding_name)},\n" for finding_name in sorted(entry.only))
                text += "only = [\n" + items + "]\n"
        path = Path(self.path).resolve()
        draft = path.with_name(f".{path.name}.{os.getpid()}")
        draft.write_text(text, "utf-8", "replace")
        draft.replace(path)


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")
