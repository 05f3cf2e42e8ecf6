"""Tells the user which line of `may_write` allows the writes that the private view could not take."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Sequence
from pathlib import Path

from crosswind.applications.sandbox.confinement.folders import outermost
from crosswind.reports.words import visible

_MAX_FOLDERS = 8


def read_only_paths(output: str) -> list[Path]:
    """Return the paths that a program's output names on lines about a read-only file system."""
    lines = [line for line in output.splitlines() if "read-only file system" in line.lower()]
    # The line may go on with the place in the program's source: "… at /usr/lib/App.pm line 7".
    messages = [re.sub(r" (at|in) /\S+ (on )?line \d+.*", "", line) for line in lines]
    paths_by_message = [re.findall(r"(?<![\w.:/-])/[^\s:,'\"‘’`()\[\]]+", message) for message in messages]
    return [Path(paths[-1]) for paths in paths_by_message if paths]


def advice(program: str, paths: Sequence[Path], may_write: Sequence[str]) -> str:
    """Return a sentence that names the first path, and a line of `may_write` that also keeps the present entries."""
    needed = outermost(map(_existing_part, paths))[:_MAX_FOLDERS]
    line = json.dumps(list(dict.fromkeys([*may_write, *map(_text, needed)])), ensure_ascii=False)
    return (
        f"{program} could not write {_text(paths[0])}, because this machine cannot give it a private copy;"
        f" to let it change the real files, put this at the top of the app.toml: may_write = {line}"
    )


def _existing_part(path: Path) -> Path:
    """Return the folder in which a program must be able to make, replace or remove a path."""
    folders = [folder for folder in (path, *path.parents) if folder.name and os.path.isdir(folder)]  # noqa: PTH112
    return folders[0] if folders else path


def _text(path: Path) -> str:
    return visible(bytes(path).decode(errors="replace"))
