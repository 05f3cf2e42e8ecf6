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
        # {path on the machine: (mtime, size) of the file that was sent}
        self._sent: dict[Path, tuple[int, int]] = {}
        # {program, file or package: where the machine has it, or None}
        self._locations: dict[str, str | None] = {}
        self._sending = asyncio.Lock()

    async def prepare(
        self, outbox: Path, argv: Sequence[str], env: Mapping[str, str]
    ) -> tuple[list[str], dict[str, str]]:
        """Send the files that a command needs to the machine, and return (argv, env) with the machine's paths.

        The files sent are those that the command refers to, and the new files in `outbox` (the node's local directory).
        """
        env = _without_harness_paths(env)
        python_path = env.get("PYTHONPATH", "").split(os.pathsep)
        import_folders = [
            folder for folder in python_path if folder.startswith("/") and Path(folder).is_dir()
        ]
        named_files = self._named_files([*argv, *env.values()])
        runs_python = sys.executable in named_files

        # The machine has its own copies of system files and required programs, and perhaps of required packages.
        installed_files = {path for path in named_files if self._is_installed_there(path)}
        packages = [name for name in self._required if name.isidentifier()] if runs_python else []
        await self._locate({*installed_files, *packages})

        # All other named files are sent, together with the modules that they may import.
        shipped_files = named_files - installed_files - {sys.executable}
        script_folders = [str(Path(path).parent) for path in shipped_files if path.endswith(".py")]
        sources = [Path(path) for path in shipped_files]
        for folder in {*import_folders, *script_folders}:
            sources += _modules(Path(folder))
        files = {self._remote_path(file): file for file in sources}  # {path on the machine: local file}
        # The files in `outbox` have the same path on both sides.
        files |= {file: file for file in self._files_in_outbox(outbox)}

        # Replace each local path in the command and its environment with the machine's path.
        remote_paths = {path: self._locations[path] or path for path in installed_files}
        remote_paths |= {path: str(self._remote_path(path)) for path in (*shipped_files, *import_folders)}
        remote_paths[sys.executable] = self._machine.facts["python"]
        env = {name: _replace_paths(text, remote_paths) for name, text in env.items()}

        # A Python script also needs Crosswind, and the required packages that the machine lacks.
        if runs_python:
            library = self._directory / "library"
            missing_packages = [package for package in packages if not self._locations[package]]
            for package in ("crosswind", *missing_packages):
                files |= {library / name: file for name, file in _package_files(package).items()}
            env["PYTHONPATH"] = os.pathsep.join(filter(None, (env.get("PYTHONPATH"), str(library))))

        await self._send(files)
        return [_replace_paths(argument, remote_paths) for argument in argv], env

    def forget(self, outbox: Path) -> None:
        """Empty the node's local directory. Call this after its directory on the machine was emptied."""
        for path in sorted(self._files_in_outbox(outbox), reverse=True):
            self._sent.pop(path, None)
            if path.is_dir() and not path.is_symlink():
                path.rmdir()
            else:
                path.unlink()

    def _named_files(self, texts: Sequence[str]) -> set[str]:
        """Return the local files outside the cluster's directory whose absolute paths occur in these texts."""
        return {path for text in texts for path in _paths_in(text) if self._is_file(path)}

    def _is_installed_there(self, path: str) -> bool:
        """Return whether the machine is expected to have its own copy of a file."""
        return path in self._required or (bool(SYSTEM.match(path)) and not path.endswith(".py"))

    async def _locate(self, names: set[str]) -> None:
        """Ask the machine where it has these files and packages, unless it was asked before."""
        if new_names := sorted(names - self._locations.keys()):
            locations = await self._machine.ask("find", names=new_names)
            for name in new_names:
                self._locations[name] = locations.get(name)

    def _files_in_outbox(self, outbox: Path) -> list[Path]:
        """Return the entries of a node's local directory, without the copies of the node's own output."""
        return [
            path
            for path in outbox.rglob("*")
            if path.name not in LOGS or path.parent.parent != self._directory
        ]

    def _is_file(self, text: str) -> bool:
        is_file = text.startswith("/") and os.path.isfile(text)  # noqa: PTH113
        return is_file and not Path(text).is_relative_to(self._directory)

    def _remote_path(self, path: str | Path) -> Path:
        return self._directory / "shipped" / os.path.normpath(path).lstrip("/")

    async def _send(self, files: Mapping[Path, Path]) -> None:
        """Send the new and changed files, given as {path on the machine: local file}."""
        async with self._sending:
            stamps = {}
            for remote_path, file in files.items():
                status = file.lstat()
                stamps[remote_path] = (status.st_mtime_ns, status.st_size)
            changed_files = {
                path: file for path, file in files.items() if self._sent.get(path) != stamps[path]
            }
            if changed_files:
                archive = self._directory / "shipped.tar"
                await self._machine.put(archive, await asyncio.to_thread(self._pack, changed_files))
                await self._machine.ask("unpack", timeout_s=120, path=str(archive))
                self._sent |= stamps

    def _pack(self, files: Mapping[Path, Path]) -> bytes:
        """Return a tar archive of these files, with paths relative to the cluster's directory."""

        def without_owner(entry: tarfile.TarInfo) -> tarfile.TarInfo:
            entry.uid = 0
            entry.gid = 0
            entry.uname = ""
            entry.gname = ""
            return entry

        data = io.BytesIO()
        with tarfile.open(fileobj=data, mode="w:gz", compresslevel=1) as archive:
            for remote_path, file in sorted(files.items()):
                # Only the files of the node's directory have the same path on both sides. A symbolic link among them
                # stays a link. Other links are followed.
                source = file if remote_path == file else file.resolve()
                archive.add(
                    source,
                    str(remote_path.relative_to(self._directory)),
                    recursive=False,
                    filter=without_owner,
                )
        return data.getvalue()


def _replace_paths(text: str, replacements: Mapping[str, str]) -> str:
    """Replace whole paths in a text. Where several of them match, the longest wins."""
    longest_first = "|".join(map(re.escape, sorted(replacements, key=len, reverse=True)))
    return re.sub(f"{_BEGIN}(?:{longest_first}){_END}", lambda match: replacements[match[0]], text)


def _paths_in(text: str) -> Iterator[str]:
    """Yield the substrings that may be absolute paths. A path may contain spaces, so every possible end is tried."""
    for begin in re.finditer(f"{_BEGIN}/", text):
        for end in re.compile(_END).finditer(text, begin.end()):
            path = text[begin.start() : end.start()]
            folder, _, name = path.rpartition("/")
            if len(name) > _LONGEST_NAME or not os.path.isdir(folder or "/"):  # noqa: PTH112
                break
            yield path


def _without_harness_paths(env: Mapping[str, str]) -> dict[str, str]:
    """Remove the harness' own entries from PATH and PYTHONPATH, and keep those that the system's class has added."""
    cleaned = dict(env)
    python_folder = str(Path(sys.executable).parent)
    for name in cleaned.keys() & {"PATH", "PYTHONPATH"}:
        added_folders = cleaned[name].replace(os.environ.get(name, ""), "", 1).split(os.pathsep)
        cleaned[name] = os.pathsep.join(
            folder for folder in added_folders if folder and folder != python_folder
        )
    return cleaned


def _modules(folder: Path) -> Iterator[Path]:
    """Yield the Python files in `folder` and its subpackages, which a script in `folder` can import."""
    yield from (file for file in folder.glob("*.py") if file.is_file())
    for marker in folder.glob("*/__init__.py"):
        if not marker.parent.is_symlink():
            yield from _modules(marker.parent)


def _package_files(name: str) -> dict[Path, Path]:
    """Return {relative path: file} for the Python files of an installed package, or {} if there is no such package."""
    spec = find_spec(name)
    if spec is None or not (spec.origin or "").endswith(".py"):
        return {}
    origin = Path(str(spec.origin))
    if not spec.submodule_search_locations:
        return {Path(origin.name): origin}
    patterns = OURS if name == "crosswind" else ("**/*.py",)
    return {
        file.relative_to(origin.parents[1]): file
        for pattern in patterns
        for file in origin.parent.glob(pattern)
    }
