"""Gives a process a network and temporary folders of its own, so that two copies of a program cannot meet."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable
from pathlib import Path
from tempfile import gettempdir

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import namespaces, scratch
from crosswind.clusters.machine.addresses import BLOCKS, NETWORK

_HOSTS = Path("/etc/hosts")
# So many addresses of each block get a name. More would slow down each lookup, which reads the whole file.
_NAMED_SITES = 32


def isolate(projects: Iterable[Path]) -> None:
    """Move this process, which must have only one thread, into new namespaces. Raises ClusterError.

    Its network then has only a loopback device. Its temporary folders are empty, except for these projects, Python,
    the programs on the PATH, and Crosswind's own directories.
    """
    candidates = (Path(name).resolve() for name in ("/tmp", "/var/tmp", scratch.MEMORY, gettempdir()))
    temporary = {folder for folder in candidates if folder.is_dir()}
    needed = _needed_folders(projects, temporary)
    if shared := temporary & needed:
        raise ClusterError(f"the copies would share {min(shared)}; move the project into a folder of its own")
    kept = [folder for folder in needed if folder.is_dir() and not temporary.isdisjoint(folder.parents)]

    is_admin = namespaces.has("sys_admin", "net_admin")
    kinds = namespaces.NETWORK | namespaces.MOUNTS | namespaces.IPC
    try:
        namespaces.unshare(kinds if is_admin else kinds | namespaces.USERS)
        namespaces.raise_loopback()
        _replace_folders(temporary, kept)
        _name_own_addresses()
        if not is_admin:
            namespaces.drop_capabilities()
    except OSError as error:
        raise ClusterError(f"this machine allows no namespaces ({error.strerror})") from None


def _name_own_addresses() -> None:
    """Add the addresses of clusters to a private /etc/hosts, each as its own name.

    Many servers look up the address on which they listen. If they asked a name server, that would look like the
    beginning of a call to an outside host.
    """
    if not _HOSTS.exists():
        return
    addresses = [
        f"{NETWORK}.{block}.{site}" for block in range(BLOCKS) for site in range(1, _NAMED_SITES + 1)
    ]
    lines = "".join(f"{address} {address}\n" for address in addresses)
    private_hosts = Path(gettempdir(), "crosswind-hosts")
    private_hosts.write_bytes(_HOSTS.read_bytes() + b"\n" + lines.encode())
    private_hosts.chmod(0o644)
    namespaces.bind(private_hosts, _HOSTS)


def _needed_folders(projects: Iterable[Path], temporary: Iterable[Path]) -> set[Path]:
    names = [sys.prefix, sys.base_prefix, *sys.path, *os.get_exec_path()]
    crosswind = Path(__file__).parents[2]
    folders = [*projects, Path.cwd(), Path.home(), crosswind, *map(Path, names)]
    for folder in temporary:
        folders += folder.glob(f"crosswind*-{os.getuid()}")
    return {folder.resolve() for folder in folders}


def _replace_folders(temporary: Iterable[Path], kept: Iterable[Path]) -> None:
    """Mount an empty file system on each temporary folder, and put the kept folders back into it."""
    working_folder = Path.cwd()
    # The kept folders are opened first, because the new mounts hide their paths.
    descriptors = {folder: os.open(folder, os.O_PATH) for folder in kept}
    for folder in sorted([*temporary, *descriptors]):  # outer folders come first
        folder.mkdir(parents=True, exist_ok=True)
        if folder in descriptors:
            namespaces.bind(f"/proc/self/fd/{descriptors[folder]}", folder)
            os.close(descriptors[folder])
        else:
            namespaces.mount("tmpfs", folder, options="mode=1777")
    os.chdir(working_folder)
