"""Builds a copy of the store in one design, with or without planted bugs."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from benchmarks.designs.switches import Design
from benchmarks.etcd_raft_store.build import build_copy
from benchmarks.scenarios.bugs import Edit


def build(folder: Path, design: Design, edits: Sequence[Edit] = ()) -> Path:
    """Build the store in a new folder, and return the file of its class."""
    system = build_copy(Path(__file__).parent, folder, edits)
    (folder / "flags.txt").write_text("".join(f"-{switch}={value}\n" for switch, value in design.items()))
    return system
