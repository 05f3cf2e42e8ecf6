"""Tells the frames of the user's code from those of runtimes and libraries."""

from __future__ import annotations

import itertools
import linecache
import os
import re
from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path

from crosswind._threads import Frame, Thread

_RUNTIME = re.compile(
    r"^(<|GOROOT/|javax?/|jdk/|(com/)?sun/|kotlin/|scala/)|/lib(64)?/python[\d.]+t?/(?!\w+-packages/)"
)
# A frame of Cython, as in grpcio, has the path at which it was built, and not the one at which it is installed.
_INSTALLED = re.compile(r"/(site-packages|dist-packages|vendor)/|@v\d|\.(pyx|pxi)$")
_CLUSTERS = Path(__file__).resolve().parents[2]
_ORCHESTRATOR = f"{_CLUSTERS.parent}/system/orchestrator/"
_MAX_FOLDERS = 5_000


def with_user_code(threads: Sequence[Thread], project: Path) -> list[Thread]:
    """Return the threads with the user's frames marked. project: the folder in which to look for sources"""
    frames = {frame for thread in threads for frame in thread.frames}
    sources = _user_files(frames, project)
    marked = {
        frame: replace(frame, is_users=True, code=linecache.getline(sources[frame.file], frame.line).strip())
        for frame in frames
        if frame.file in sources
    }
    return [
        replace(thread, frames=tuple(marked.get(frame, frame) for frame in thread.frames))
        for thread in threads
    ]


def _user_files(frames: Collection[Frame], project: Path) -> dict[str, str]:
    """Return {each file of the user's code: the path of its source, or ""}."""
    files = {frame.file for frame in frames}
    files = {file for file in files if not (_RUNTIME.search(file) or file.startswith(f"{_CLUSTERS}/"))}
    # The system may be installed like a library, and be started by a script without functions.
    uninstalled = {file for file in files if file.startswith(_ORCHESTRATOR) or not _INSTALLED.search(file)}
    if any(frame.file in uninstalled and frame.function != "<module>" for frame in frames):
        files = uninstalled

    # The JVM names a file by its package, so only a source in the project tells the user's class from a library's.
    class_files = {file for file in files if not file.startswith("/") and not file.endswith(".go")}
    sources = _find_sources(class_files, project) if class_files else {}
    if sources:
        files -= class_files
    return {file: file if file.startswith("/") else "" for file in files} | sources


def _find_sources(files: Collection[str], project: Path) -> dict[str, str]:
    endings = tuple(f"/{file}" for file in files)
    sources = {}
    for folder, subfolders, names in itertools.islice(os.walk(project), _MAX_FOLDERS):
        subfolders[:] = [name for name in subfolders if not name.startswith(".")]
        for path in (f"{folder}/{name}" for name in names):
            if path.endswith(endings):
                sources.update({file: path for file in files if path.endswith(f"/{file}")})
    return sources
