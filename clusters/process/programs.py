"""Asks the kernel which executables and scripts the given processes are running."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
import re
from collections.abc import Iterable, Iterator
from pathlib import Path

# An argument with such a suffix is code. Other files may be data or settings, which change without an upgrade.
CODE: tuple[str, ...] = (
    ".py",
    ".pyz",
    ".pyc",
    ".jar",
    ".war",
    ".js",
    ".mjs",
    ".cjs",
    ".ts",
    ".rb",
    ".php",
    ".pl",
    ".lua",
)
CODE += (".sh", ".exs", ".dll", ".so", ".wasm")
CHUNK_BYTES = 2**20


async def code_of(pids: Iterable[int]) -> dict[str, str]:
    """Return {checksum: path} for each process's executable, and for the scripts and archives on its command line."""
    paths_by_checksum: dict[str, str] = {}
    seen_files: set[tuple[int, int]] = set()
    for pid in pids:
        with contextlib.suppress(OSError):  # it has ended, or is another user's
            for file, name in _files(Path(f"/proc/{pid}")):
                with contextlib.suppress(OSError):
                    status = file.stat()
                    identity = (status.st_dev, status.st_ino)
                    if file.is_file() and identity not in seen_files:
                        seen_files.add(identity)
                        paths_by_checksum.setdefault(await _checksum(file), name)
    return paths_by_checksum


def _files(process: Path) -> Iterator[tuple[Path, str]]:
    """Yield (readable path, display name) for each file that may contain the code of a process."""
    yield process / "exe", os.readlink(process / "exe")  # noqa: PTH115
    arguments = [
        argument for argument in os.fsdecode((process / "cmdline").read_bytes()).split("\0") if argument
    ]
    # A path may also be part of an argument, as in --require=app.js or a.jar:b.jar.
    words = []
    for argument in arguments:
        words += [argument, *re.split("[:=]", argument)]

    for word in dict.fromkeys(words):
        # /proc links to the process's own root and working directory, which may differ from ours.
        path = process / ("root" if word.startswith("/") else "cwd") / word.lstrip("/")
        if word.endswith("/*"):  # a class path
            yield from ((jar, word[:-1] + jar.name) for jar in sorted(path.parent.glob("*.jar")))
        elif word.endswith(CODE):
            yield path, word


async def _checksum(file: Path) -> str:
    digest = hashlib.sha256()
    with file.open("rb") as content:
        while chunk := content.read(CHUNK_BYTES):
            digest.update(chunk)
            await asyncio.sleep(0)  # this loop carries the nodes' traffic too
    return digest.hexdigest()[:16]
