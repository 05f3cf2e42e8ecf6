"""Copies the folders and files that the user's services may write to, so that a run does not change the originals.

The files are uploaded through the Docker API, so the engine needs no access to this machine's file system.
"""

from __future__ import annotations

import hashlib
import io
import os
import stat
import tarfile
import tempfile
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts

if TYPE_CHECKING:
    from docker import APIClient

MOST_MB = 500
MOST_FILES = 100_000


@dataclass(frozen=True)
class Copy:
    """A folder or file of this machine, and the path to which it is copied in a container.

    left_out:  subfolders whose content is not copied
    at_target: whether files must be uploaded directly to the target path, since the rest of the container is read-only
    content:   the content of a file that does not exist on this machine. access: its mode, owner and group
    """

    source: Path
    target: str
    left_out: frozenset[Path] = frozenset()
    at_target: bool = False
    content: bytes | None = field(default=None, repr=False)
    access: tuple[int, int, int] = (0o444, 0, 0)

    def entries(self) -> Iterator[tuple[Path, os.stat_result]]:
        """Yield the folders, files and links. Links are not followed. Raises ClusterError."""
        queue = [self.source]
        size = 0
        try:
            for path in queue:
                facts = path.lstat()
                size += facts.st_size
                if stat.S_ISDIR(facts.st_mode) and path not in self.left_out:
                    queue += (it for it in path.iterdir() if it.name != ".git")
                if size > MOST_MB * 1e6 or len(queue) > MOST_FILES:
                    raise ClusterError(
                        f"{self.source} has more than {MOST_MB} MB or {MOST_FILES:,} files, too much for a private"
                        f" copy: mount it read-only ({self.target}:ro), or mount a smaller folder"
                    )
                if stat.S_IFMT(facts.st_mode) in (stat.S_IFDIR, stat.S_IFREG, stat.S_IFLNK):
                    yield path, facts
        except OSError as error:
            raise _unreadable(self, error) from None


def replace_mounts(users: Facts, empty: Collection[Path]) -> dict[str, list[Copy]]:
    """Replace the writable bind mounts of a Compose file by volumes. Return {service: the files and folders to copy}.

    Services that mount the same folder share one volume. Raises ClusterError if a folder is too large.
    empty: the folders that are replaced by empty volumes
    """
    binds = [
        (name, service, mount, Path(mount["source"]).resolve())
        for name, service in users["services"].items()
        for mount in service.get("volumes", ())
        if mount["type"] == "bind"
    ]
    written = {source for _, _, mount, source in binds if not mount.get("read_only")}
    hidden: dict[Path, set[Path]] = {}
    for _, service, mount, source in binds:
        covered = {source / it for it in _mounted_below(service, mount["target"])}
        hidden[source] = hidden.get(source, covered) & covered
    copies: dict[str, list[Copy]] = {name: [] for name in users["services"]}
    filled = set(empty)
    for name, service, mount, source in binds:
        is_locked = bool(service.get("read_only"))
        target = mount["target"]
        if source.suffix == ".sock" or (source.exists() and not source.is_dir() and not source.is_file()):
            continue  # the guard judges sockets and devices
        if source.is_file():
            is_nested = any(_mounted_below({"volumes": [mount]}, it["target"]) for it in service["volumes"])
            if is_locked or is_nested or mount.get("read_only"):
                mount["read_only"] = True
            else:
                service["volumes"] = [it for it in service["volumes"] if it is not mount]
                copies[name].append(Copy(source, target))
        elif (
            source in written or not source.exists()
        ):  # the engine would make a missing folder on this machine
            volume = f"private-{hashlib.sha256(os.fsencode(source)).hexdigest()[:8]}"
            users.setdefault("volumes", {})[volume] = {}
            mount.pop("bind", None)
            mount.update(type="volume", source=volume, volume={"nocopy": source not in empty})
            if source not in filled and source.exists() and not mount.get("read_only"):
                filled.add(source)
                copies[name].append(Copy(source, target, frozenset({*hidden[source], *empty}), is_locked))
    for each in copies.values():
        each.sort(key=lambda it: len(it.target))
        for copy in each:
            sum(1 for _ in copy.entries())  # refuses what is too large, before anything starts
    return copies


def replace_contents(users: Facts) -> dict[str, list[Copy]]:
    """Take the secrets and configs with a `content` out of a Compose file, and return them as {service: copies}.

    A current Compose puts them into a container only when it starts that container itself.
    """
    copies: dict[str, list[Copy]] = {name: [] for name in users["services"]}
    for kind, folder in (("secrets", "/run/secrets"), ("configs", "/")):
        things = users.get(kind, {})
        contents = {name: things.pop(name)["content"] for name in list(things) if "content" in things[name]}
        for name, service in users["services"].items():
            for use in [it for it in service.get(kind, ()) if it["source"] in contents]:
                service[kind].remove(use)
                target = str(PurePosixPath(folder, use.get("target") or use["source"]))
                mode = use.get("mode", 0o444)
                access = (
                    int(mode, 8) if isinstance(mode, str) else mode,
                    int(use.get("uid", 0)),
                    int(use.get("gid", 0)),
                )
                content = contents[use["source"]].replace("$$", "$").encode()
                copies[name].append(Copy(Path(use["source"]), target, content=content, access=access))
    return copies


def fill(api: APIClient, container: str, copies: Sequence[Copy]) -> None:
    """Put the copies into a container that has been created. Raises ClusterError."""
    for copy in copies:
        # The engine keeps the owner and mode of the folder that it unpacks into, so it gets the root if it can.
        into = PurePosixPath(copy.target if copy.at_target else "/")
        into = into if copy.content is None else into.parent
        top = PurePosixPath(copy.target).relative_to(into)
        with tempfile.TemporaryFile() as archive:
            with tarfile.open(fileobj=archive, mode="w") as tar:
                if copy.content is not None:
                    entry = tarfile.TarInfo(str(top))
                    entry.size = len(copy.content)
                    (entry.mode, entry.uid, entry.gid) = copy.access
                    tar.addfile(entry, io.BytesIO(copy.content))
                for path, _ in copy.entries() if copy.content is None else ():
                    try:
                        tar.add(path, str(top / path.relative_to(copy.source).as_posix()), recursive=False)
                    except OSError as error:
                        raise _unreadable(copy, error) from None
            archive.seek(0)
            try:
                api.put_archive(container, str(into), archive)
            except OSError as error:  # also the errors of the engine's client
                said = getattr(error, "explanation", None) or error
                raise ClusterError(
                    f"cannot copy {copy.source} to {copy.target} in a container: {said}"
                ) from None


def _mounted_below(service: Mapping[str, Sequence[Facts]], target: str) -> list[PurePosixPath]:
    """Return the relative paths of a service's mounts that are nested inside `target`, such as node_modules."""
    others = (PurePosixPath(mount["target"]) for mount in service["volumes"])
    return [it.relative_to(target) for it in others if PurePosixPath(target) in it.parents]


def _unreadable(copy: Copy, error: OSError) -> ClusterError:
    return ClusterError(
        f"cannot read {error.filename} for a private copy of {copy.source} ({error.strerror}): make it readable,"
        f" or mount the folder read-only ({copy.target}:ro)"
    )
