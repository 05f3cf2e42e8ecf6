"""The stored draw behind the published figure. A seed draws other changes as soon as the source changes."""

from __future__ import annotations

import contextlib
import json
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

FILE = Path(__file__).with_name("drawn.json")


@dataclass(frozen=True)
class Change:
    """One changed line.

    set_aside: why it was left out before the run (model-labelled), or None if it counts
    outcome:   what was measured, or "not run"
    """

    number: int
    path: str
    line: int
    before: str
    after: str
    set_aside: str | None
    outcome: str

    def __str__(self) -> str:
        return f"{self.path}:{self.line}: `{self.before}` becomes `{self.after}`"

    @contextlib.contextmanager
    def applied(self, checkout: Path) -> Iterator[None]:
        file = checkout / self.path
        original = file.read_text()
        lines = original.splitlines(keepends=True)
        if lines[self.line - 1].strip() != self.before:
            raise ValueError(f"{self.path}:{self.line} is not `{self.before}`; use the commit of {FILE.name}")
        lines[self.line - 1] = lines[self.line - 1].replace(self.before, self.after)
        file.write_text("".join(lines))
        try:
            yield
        finally:
            file.write_text(original)


@dataclass(frozen=True)
class Draw:
    """The changes that a seed has drawn in the source of a commit."""

    commit: str
    seed: int
    changes: list[Change]

    @contextlib.contextmanager
    def checkout(self) -> Iterator[Path]:
        """Unpack the commit into a temporary folder."""
        archive = subprocess.run(
            ["git", "archive", self.commit], cwd=FILE.parents[2], capture_output=True, check=False
        )
        if archive.returncode != 0:
            raise SystemExit(f"git cannot read the commit {self.commit}; use a clone with the whole history")
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
            subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True)
            yield Path(folder)


def load() -> Draw:
    fields = json.loads(FILE.read_text())
    return Draw(fields["commit"], fields["seed"], [Change(**change) for change in fields["changes"]])
