"""Adapts the paths in a command to a remote machine, and sends the files that the command needs there."""

from __future__ import annotations

import asyncio
import io
import os
import re
import sys
import tarfile
from collections.abc import Collection, Iterator, Mapping, Sequence
from importlib.util import find_spec
from pathlib import Path

from crosswind.clusters.machine.strays import LOGS
from crosswind.clusters.ssh.connection import Connection

# Files in these folders are the machine's own, unless they are Python scripts.
SYSTEM = re.compile(r"/(s?bin|lib|lib64|usr|opt|etc|var|srv|run|dev|proc|sys|nix|snap)/")
# What a script needs to import the file of a system's class.
OURS = ("*.py", "system/*.py", "system/servers/*.py")
# Where a path may begin and end within a word of a command.
_BEGIN = r"(?<![\w./-])"
_END = r"(?![\w.@+~/-])"
_LONGEST_NAME = 255


class Shipping:
    """Sends files to one machine.

    directory: the cluster's directory, which has the same path on the machine
    required:  the `requires` of the system and its roles
    """

    def __init__(self, machine: Connection, directory: Path, required: Collection[str]) -> None:
        self._machine = machine
        self._directory = directory
        self._required = required
        self._sent: dict[Path, tuple[int, int]] = {}  # {a path there: time and size of the file}
        self._found: dict[str, str | None] = {}
        self._sending = asyncio.Lock()

    async def prepare(
        self, outbox: Path, argv: Sequence[str], env: Mapping[str, str]
    ) -> tuple[list[str], dict[str, str]]:
        """Send the files that a command needs to the machine, and return (argv, env) with the machine's paths.

        The files sent are those that the command refers to, and the new files in `outbox` (the node's local directory).
        """
        env = _without_ours(env)
        folders = [
            it for it in env.get("PYTHONPATH", "").split(os.pathsep) if it[:1] == "/" and Path(it).is_dir()
        ]
        named = {it for text in (*argv, *env.values()) for it in _paths_in(text) if self._is_file(it)}
        theirs = {it for it in named if it in self._required or (SYSTEM.match(it) and it[-3:] != ".py")}
        packages = [it for it in self._required if it.isidentifier()] if sys.executable in named else []
        if unknown := sorted({*theirs, *packages} - self._found.keys()):
            self._found |= dict.fromkeys(unknown) | await self._machine.ask("find", names=unknown)

        shipped = named - theirs - {sys.executable}
        scripts = [str(Path(it).parent) for it in shipped if it.endswith(".py")]
        sources = [*map(Path, shipped), *(file for it in {*folders, *scripts} for file in _modules(Path(it)))]
        files = {self._there(file): file for file in sources}
        files |= {it: it for it in self._written(outbox)}
        paths = {it: self._found[it] or it for it in theirs} | {
            it: str(self._there(it)) for it in (*shipped, *folders)
        }
        paths[sys.executable] = self._machine.facts["python"]
        longest_first = "|".join(map(re.escape, sorted(paths, key=len, reverse=True)))

        def fit(text: str) -> str:
            return re.sub(f"{_BEGIN}(?:{longest_first}){_END}", lambda found: paths[found[0]], text)

        env = {name: fit(text) for name, text in env.items()}
        if sys.executable in named:
            library = self._directory / "library"
            for package in ("crosswind", *(it for it in packages if not self._found[it])):
                files |= {library / name: file for name, file in _package(package).items()}
            env["PYTHONPATH"] = os.pathsep.join(filter(None, (env.get("PYTHONPATH"), str(library))))
        await self._send(files)
        return list(map(fit, argv)), env

    def forget(self, outbox: Path) -> None:
        """Empty the node's local directory. Call this after its directory on the machine was emptied."""
        for path in sorted(self._written(outbox), reverse=True):
            self._sent.pop(path, None)
            path.rmdir() if path.is_dir() and not path.is_symlink() else path.unlink()

    def _written(self, outbox: Path) -> list[Path]:
        return [it for it in outbox.rglob("*") if it.name not in LOGS or it.parent.parent != self._directory]

    def _is_file(self, text: str) -> bool:
        return text[:1] == "/" and os.path.isfile(text) and not Path(text).is_relative_to(self._directory)  # noqa: PTH113

    def _there(self, path: str | Path) -> Path:
        return self._directory / "shipped" / os.path.normpath(path).lstrip("/")

    async def _send(self, files: Mapping[Path, Path]) -> None:
        """Send the new and changed files, given as {path on the machine: local file}."""
        async with self._sending:
            stamps = {at: ((it := file.lstat()).st_mtime_ns, it.st_size) for at, file in files.items()}
            if new := {at: file for at, file in files.items() if self._sent.get(at) != stamps[at]}:
                archive = self._directory / "shipped.tar"
                await self._machine.put(archive, await asyncio.to_thread(self._pack, new))
                await self._machine.ask("unpack", timeout_s=120, path=str(archive))
                self._sent |= stamps

    def _pack(self, files: Mapping[Path, Path]) -> bytes:
        def owned_there(entry: tarfile.TarInfo) -> tarfile.TarInfo:
            entry.uid = 0
            entry.gid = 0
            entry.uname = ""
            entry.gname = ""
            return entry

        data = io.BytesIO()
        with tarfile.open(fileobj=data, mode="w:gz", compresslevel=1) as archive:
            for at, file in sorted(files.items()):
                source = file if at == file else file.resolve()  # a link in the node's directory stays one
                archive.add(source, str(at.relative_to(self._directory)), recursive=False, filter=owned_there)
        return data.getvalue()


def _paths_in(text: str) -> Iterator[str]:
    """Yield the substrings that may be absolute paths. A path may contain spaces, so every possible end is tried."""
    for begin in re.finditer(f"{_BEGIN}/", text):
        for end in re.compile(_END).finditer(text, begin.end()):
            path = text[begin.start() : end.start()]
            folder, _, name = path.rpartition("/")
            if len(name) > _LONGEST_NAME or not os.path.isdir(folder or "/"):  # noqa: PTH112
                break
            yield path


def _without_ours(env: Mapping[str, str]) -> dict[str, str]:
    """Remove the harness' own entries from PATH and PYTHONPATH, and keep those that the system's class has added."""
    kept = dict(env)
    for name in kept.keys() & {"PATH", "PYTHONPATH"}:
        rest = kept[name].replace(os.environ.get(name, ""), "", 1).split(os.pathsep)
        kept[name] = os.pathsep.join(it for it in rest if it and it != str(Path(sys.executable).parent))
    return kept


def _modules(folder: Path) -> Iterator[Path]:
    """Yield the Python files in `folder` and its subpackages, which a script in `folder` can import."""
    yield from (file for file in folder.glob("*.py") if file.is_file())
    for marker in folder.glob("*/__init__.py"):
        if not marker.parent.is_symlink():
            yield from _modules(marker.parent)


def _package(name: str) -> dict[Path, Path]:
    """Return {relative path: file} for the Python files of an installed package, or {} if there is no such package."""
    spec = find_spec(name)
    if spec is None or not (spec.origin or "").endswith(".py"):
        return {}
    origin = Path(str(spec.origin))
    if not spec.submodule_search_locations:
        return {Path(origin.name): origin}
    patterns = OURS if name == "crosswind" else ("**/*.py",)
    return {file.relative_to(origin.parents[1]): file for it in patterns for file in origin.parent.glob(it)}
