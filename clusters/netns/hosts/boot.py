"""Prepares a node's namespaces for each start: its hostname, its pids, and private directories such as /tmp."""

from __future__ import annotations

import contextlib
import os
import socket
import sys
import uuid
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from crosswind.clusters.machine import namespaces
from crosswind.clusters.machine.namespaces import IPC, MOUNTS, NAMES, NODEV, NOEXEC, NOSUID, PIDS
from crosswind.clusters.netns.hosts.client_host import overlay

TMP = Path("/tmp")
RUN = Path("/run")
SHARED_MEMORY = Path("/dev/shm")
RESOLVER = Path("/etc/resolv.conf")


@dataclass(frozen=True)
class Host:
    """The namespaces that act as one node's host. The methods run between fork and exec, and raise OSError.

    joins:     the paths of the node's network namespace, and of the mount namespace that has its disk
    directory: the node's working directory
    tmp:       the directory that stores the files which the node writes to /tmp
    hidden:    the other nodes' directories. They are hidden, because their files and sockets would bypass the network
    """

    name: str
    joins: Sequence[str]
    directory: str
    tmp: str
    hidden: Sequence[str] = ()

    def enter(self) -> None:
        """Move this process into the host's namespaces. The next child of this process gets pid 1 there."""
        for namespace in self.joins:
            namespaces.join(namespace)
        namespaces.unshare(MOUNTS | NAMES | IPC | PIDS)
        socket.sethostname(self.name)
        # Each host gets its own machine id, which stays the same at each start.
        overlay({Path("/etc/machine-id"): uuid.uuid5(uuid.NAMESPACE_DNS, self.name).hex + "\n"})
        _show_interfaces()

        for directory in filter(os.path.isdir, self.hidden):
            namespaces.mount("tmpfs", directory)
        # /run and /dev/shm start empty, unless the node's directory, Python or a folder of PATH is inside them.
        needed_paths = [Path(path) for path in (self.directory, sys.prefix, *os.get_exec_path())]
        for volatile_directory in (RUN, SHARED_MEMORY):
            is_needed = any(path.is_relative_to(volatile_directory) for path in needed_paths)
            if volatile_directory.is_dir() and not is_needed:
                _mount_empty(volatile_directory)
        _mount_private_tmp(Path(self.tmp))
        os.chdir(self.directory)

    @staticmethod
    def number_from(pid: int) -> None:
        """Make the next pids in the host's pid namespace start after `pid`.

        Otherwise every node would have pid 2, and stale pid files would refer to running processes.
        """
        with contextlib.suppress(OSError):
            Path("/proc/sys/kernel/ns_last_pid").write_text(str(pid))

    @staticmethod
    def finish() -> None:
        """Mount /proc and drop the extra capabilities. Call this in the process that executes the node's command."""
        namespaces.mount("proc", "/proc", NOSUID | NODEV | NOEXEC)
        namespaces.resign()


def _show_interfaces() -> None:
    """Make /sys list this host's interfaces, where the kernel allows it. The rest of /sys stays the machine's."""
    with contextlib.suppress(OSError):
        # /tmp serves only as a temporary mount point.
        namespaces.mount("sysfs", TMP, NOSUID | NODEV | NOEXEC)
        try:
            for part in ("class/net", "devices/virtual/net"):
                namespaces.bind(TMP / part, Path("/sys", part))
        finally:
            namespaces.unmount(TMP)


def _mount_empty(directory: Path) -> None:
    """Mount a tmpfs over a directory, and create its subfolders again, such as /run/postgresql.

    The directory then looks as it does after a boot.
    """
    with os.scandir(directory) as entries:
        folders = [entry.path for entry in entries if entry.is_dir(follow_symlinks=False)]
    # systemd keeps resolv.conf in /run. That file must survive.
    resolver = RESOLVER.resolve()
    resolver_settings = None
    if resolver.is_relative_to(directory) and resolver.exists():
        resolver_settings = resolver.read_bytes()

    namespaces.mount("tmpfs", directory)
    for folder in folders:
        Path(folder).mkdir()
        Path(folder).chmod(0o1777)  # a server that root starts may switch to its own user
    if resolver_settings is not None:
        resolver.parent.mkdir(parents=True, exist_ok=True)
        resolver.write_bytes(resolver_settings)


def _mount_private_tmp(private_tmp: Path) -> None:
    """Give the host its own /tmp, because servers create sockets and locks with fixed names there.

    The files and folders in the machine's /tmp stay visible, because they may belong to the test.
    """
    private_tmp.mkdir(parents=True, exist_ok=True)
    private_tmp.chmod(0o1777)
    machine_tmp_fd = os.open(TMP, os.O_RDONLY)  # This still reaches the machine's /tmp after the next line.
    namespaces.bind(private_tmp, TMP)
    with os.scandir(f"/proc/self/fd/{machine_tmp_fd}") as entries:
        for entry in entries:
            with contextlib.suppress(OSError):  # it is gone, or the node has something else of that name
                _show_entry(entry, TMP / entry.name)
    os.close(machine_tmp_fd)


def _show_entry(entry: os.DirEntry[str], target: Path) -> None:
    """Make an entry of the machine's /tmp appear at `target`. Sockets, locks and pid files are left out."""
    if entry.is_symlink():
        target.symlink_to(Path(entry).readlink())
    elif entry.is_dir():
        target.mkdir(exist_ok=True)
        namespaces.bind(entry.path, target)
    elif entry.is_file() and target.suffix not in (".lock", ".pid"):
        target.touch()
        namespaces.bind(entry.path, target)
