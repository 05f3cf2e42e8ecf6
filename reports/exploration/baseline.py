"""The file of the differences that the user has accepted."""

from __future__ import annotations

import json
import os
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from crosswind.reports.exploration.finding import Finding, Part
from crosswind.reports.toml_file import parse_toml

USUAL_FILE = "crosswind-baseline.toml"
_HEAD = """\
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
        met = self._met_by(part)
        return bool(met) and set(part.columns) <= set().union(*met.values())

    def _met_by(self, part: Part) -> dict[str, set[str]]:
        """Return the entries that apply to a difference, with the columns that each accepts."""
        met = {}
        for name, entry in self.entries.items():
            if entry.only is not None and part.name not in entry.only:
                continue
            if name in (part.entry, part.name):
                met[name] = set(part.columns)
            elif name.startswith(f"{part.kind}(") and (
                columns := set(name[len(part.kind) + 1 : -1].split(", ")) & set(part.columns)
            ):
                met[name] = columns
        return met

    def add(self, findings: Sequence[Finding]) -> list[str]:
        """Accept all differences of these findings. Return the names of the entries that are new or have grown."""
        parts = [(part, finding.is_general) for finding in findings for part in finding.parts]
        added = set()
        # A wide entry makes narrower ones needless, so it comes first.
        for part, is_general in sorted(parts, key=lambda it: (not it[1], -len(it[0].columns), it[0].entry)):
            if not self.accepts(part):
                only = None if is_general or part.name == part.entry else list[str]()
                entry = self.entries.setdefault(part.entry, Accepted(part.sentence, only=only))
                if entry.only is not None:
                    entry.only.append(part.name)
                added.add(part.entry)
        return sorted(added)

    def unmet(self, parts: Sequence[Part]) -> list[str]:
        """Return the entries, and the names in their `only`, that none of these differences needs."""
        met = {(name, it) for part in parts for name in self._met_by(part) for it in ("", part.name)}
        return [
            f"{name} in {it}" if it else name
            for name, entry in sorted(self.entries.items())
            for it in entry.only or [""]
            if (name, it) not in met
        ]

    def write(self) -> None:
        """Replace the file in one step, so that an interruption loses no reason. Raises OSError."""
        text = _HEAD
        for name, entry in sorted(self.entries.items()):
            text += f"\n[{_quoted(name)}]\nwhat = {_quoted(entry.what)}\nreason = {_quoted(entry.reason)}\n"
            if entry.only is not None:
                text += "only = [\n" + "".join(f"    {_quoted(it)},\n" for it in sorted(entry.only)) + "]\n"
        path = Path(self.path).resolve()
        draft = path.with_name(f".{path.name}.{os.getpid()}")
        draft.write_text(text, "utf-8", "replace")
        draft.replace(path)


def _quoted(text: str) -> str:
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")
