"""Texts about files in which a node's data can outlast a run."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

_MAX_NAMED = 3


def describe_outside_files(facts: Mapping[str, Any]) -> str:
    """Name the files that nodes held open for writing outside their directories. Return "" if there were none."""
    for node, files in facts.get("outside_files", {}).items():
        names = ", ".join(files[:_MAX_NAMED])
        if len(files) > _MAX_NAMED:
            names += f" and {len(files) - _MAX_NAMED} more"
        # The other nodes usually have the same mistake, and run.json lists their files.
        return f"{node} holds files open outside its directory: {names}"
    return ""


def possible_leftovers(facts: Mapping[str, Any]) -> str:
    """Return a warning for a failed run whose nodes may have had old data that the first reads missed, or ""."""
    files = describe_outside_files(facts)
    if not files:
        return ""
    return f"{files}. If these keep data from an earlier run, move them into node.directory and run again"
