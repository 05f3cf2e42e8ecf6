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
        total_bytes = 0
        try:
            for path in queue:  # The queue grows during the loop.
                status = path.lstat()
                total_bytes += status.st_size
                if stat.S_ISDIR(status.st_mode) and path not in self.left_out:
                    queue += (child for child in path.iterdir() if child.name != ".git")
                if total_bytes > MOST_MB * 1e6 or len(queue) > MOST_FILES:
                    raise ClusterError(
                        f"{self.source} has more than {MOST_MB} MB or {MOST_FILES:,} files, too much for a private"
                        f" copy: mount it read-only ({self.target}:ro), or mount a smaller folder"
                    )
                if stat.S_IFMT(status.st_mode) in (stat.S_IFDIR, stat.S_IFREG, stat.S_IFLNK):
                    yield path, status
        except OSError as error:
            raise _unreadable(self, error) from None


def replace_mounts(file: Facts, empty: Collection[Path]) -> dict[str, list[Copy]]:
    """Replace the writable bind mounts of a Compose file by volumes. Return {service: the files and folders to copy}.

    Services that mount the same folder share one volume. Raises ClusterError if a folder is too large.
    empty: the folders that are replaced by empty volumes
    """
    binds = []  # (service's name, service, mount, the mount's source on this machine)
    for name, service in file["services"].items():
        for mount in service.get("volumes", ()):
            if mount["type"] == "bind":
                binds.append((name, service, mount, Path(mount["source"]).resolve()))
    written_sources = {source for _, _, mount, source in binds if not mount.get("read_only")}

    # A subfolder need not be copied if other mounts hide it in each service that mounts its folder. For example,
    # `.:/app` is often mounted together with a volume at /app/node_modules.
    covered_subfolders: dict[Path, set[Path]] = {}
    for _, service, mount, source in binds:
        covered_here = {source / subfolder for subfolder in _mounted_below(service, mount["target"])}
        covered_subfolders.setdefault(source, covered_here)
        covered_subfolders[source] &= covered_here

    copies: dict[str, list[Copy]] = {name: [] for name in file["services"]}
    filled_sources = set(empty)  # A shared volume is filled through only one of its containers.
    for name, service, mount, source in binds:
        if _is_socket_or_device(source):
            continue  # compose_guard.py judges these.
        if source.is_file():
            copies[name] += _replace_file_mount(service, mount, source)
        elif source in written_sources or not source.exists():
            # A missing folder is replaced too, because the engine would create it on this machine.
            volume = f"private-{hashlib.sha256(os.fsencode(source)).hexdigest()[:8]}"
            file.setdefault("volumes", {})[volume] = {}
            mount.pop("bind", None)
            # The engine normally fills a new volume with what the image has at that path, and "nocopy" prevents that.
            # The folders in `empty` do get the image's files, so that they start as they would in a new container.
            mount.update(type="volume", source=volume, volume={"nocopy": source not in empty})
            if source not in filled_sources and source.exists() and not mount.get("read_only"):
                filled_sources.add(source)
                left_out = frozenset({*covered_subfolders[source], *empty})
                copies[name].append(
                    Copy(source, mount["target"], left_out, at_target=bool(service.get("read_only")))
                )

    for service_copies in copies.values():
        service_copies.sort(key=lambda copy: len(copy.target))  # A folder comes before what is inside it.
        for copy in service_copies:
            list(copy.entries())  # This refuses a folder that is too large, before anything starts.
    return copies


def _is_socket_or_device(path: Path) -> bool:
    return path.suffix == ".sock" or (path.exists() and not path.is_dir() and not path.is_file())


def _replace_file_mount(service: Facts, mount: Facts, source: Path) -> list[Copy]:
    """Replace the mount of a single file by a copy, and return that. Where that cannot work, make it read-only."""
    is_inside_another = any(
        _mounted_below({"volumes": [mount]}, other["target"]) for other in service["volumes"]
    )
    if service.get("read_only") or is_inside_another or mount.get("read_only"):
        mount["read_only"] = True
        return []
    service["volumes"] = [other for other in service["volumes"] if other is not mount]
    return [Copy(source, mount["target"])]


def replace_contents(file: Facts) -> dict[str, list[Copy]]:
    """Take the secrets and configs with a `content` out of a Compose file, and return them as {service: copies}.

    A current Compose puts them into a container only when it starts that container itself.
    """
    copies: dict[str, list[Copy]] = {name: [] for name in file["services"]}
    for kind, folder in (("secrets", "/run/secrets"), ("configs", "/")):
        sources = file.get(kind, {})
        contents = {
            name: sources.pop(name)["content"] for name in list(sources) if "content" in sources[name]
        }
        for name, service in file["services"].items():
            for reference in list(service.get(kind, ())):
                if reference["source"] not in contents:
                    continue
                service[kind].remove(reference)
                target = str(PurePosixPath(folder, reference.get("target") or reference["source"]))
                mode = reference.get("mode", 0o444)
                if isinstance(mode, str):
                    mode = int(mode, 8)
                access = (mode, int(reference.get("uid", 0)), int(reference.get("gid", 0)))
                # Compose has escaped each `$`.
                content = contents[reference["source"]].replace("$$", "$").encode()
                copies[name].append(Copy(Path(reference["source"]), target, content=content, access=access))
    return copies


def fill(api: APIClient, container: str, copies: Sequence[Copy]) -> None:
    """Put the copies into a container that has been created. Raises ClusterError."""
    for copy in copies:
        # The engine does not change the owner and mode of the folder that it unpacks into. The target must get those
        # of the source, so the archive is unpacked at the container's root, unless only the target is writable.
        unpack_into = PurePosixPath(copy.target if copy.at_target else "/")
        # With `content`, the target is a file, so its folder is used. The parent of "/" is still "/".
        if copy.content is not None:
            unpack_into = unpack_into.parent
        with tempfile.TemporaryFile() as archive:
            with tarfile.open(fileobj=archive, mode="w") as tar:
                _add_to_archive(tar, copy, PurePosixPath(copy.target).relative_to(unpack_into))
            archive.seek(0)
            try:
                api.put_archive(container, str(unpack_into), archive)
            except OSError as error:  # also the errors of the engine's client
                explanation = getattr(error, "explanation", None) or error
                raise ClusterError(
                    f"cannot copy {copy.source} to {copy.target} in a container: {explanation}"
                ) from None


def _add_to_archive(tar: tarfile.TarFile, copy: Copy, name: PurePosixPath) -> None:
    """Add a copy's file or folder to an archive, under this name. Raises ClusterError."""
    if copy.content is not None:
        entry = tarfile.TarInfo(str(name))
        entry.size = len(copy.content)
        entry.mode, entry.uid, entry.gid = copy.access
        tar.addfile(entry, io.BytesIO(copy.content))
        return
    for path, _ in copy.entries():
        try:
            tar.add(path, str(name / path.relative_to(copy.source).as_posix()), recursive=False)
        except OSError as error:
            raise _unreadable(copy, error) from None


def _mounted_below(service: Mapping[str, Sequence[Facts]], target: str) -> list[PurePosixPath]:
    """Return the relative paths of a service's mounts that are nested inside `target`, such as node_modules."""
    others = (PurePosixPath(mount["target"]) for mount in service["volumes"])
    return [other.relative_to(target) for other in others if PurePosixPath(target) in other.parents]


def _unreadable(copy: Copy, error: OSError) -> ClusterError:
    return ClusterError(
        f"cannot read {error.filename} for a private copy of {copy.source} ({error.strerror}): make it readable,"
        f" or mount the folder read-only ({copy.target}:ro)"
    )
