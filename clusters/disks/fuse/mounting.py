"""Mounts a FUSE file system: as root, as an ordinary user in new namespaces, or through fusermount3."""

from __future__ import annotations

import errno
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import namespaces

DEVICE = "/dev/fuse"
KIND = "fuse.crosswind"
HELPER = "fusermount3"
IN_DOCKER = "`--device /dev/fuse --cap-add SYS_ADMIN`, and with AppArmor `--security-opt apparmor=unconfined`"
CONFINED = "AppArmor may allow it only below your home directory, /tmp, /mnt or /media; use a directory (TMPDIR) there"


class Way(Protocol):
    """A backend that mounts a file system. The methods raise OSError or ClusterError.

    is_private: whether the files are visible only to processes that join the namespaces of this process. Such a mount
        disappears with the last of these processes, even if they are killed
    """

    is_private: bool

    def mount(self, directory: Path) -> int:
        """Mount the directory, and return the non-blocking descriptor from which the kernel's requests are read."""

    def unmount(self, directory: Path) -> None: ...


class Direct:
    """The backend that calls mount(2). It mounts either in private namespaces, or (as root) for all processes."""

    def __init__(self, *, private: bool) -> None:
        self.is_private = private
        if private:
            enter_new_namespaces()

    def mount(self, directory: Path) -> int:
        device = os.open(DEVICE, os.O_RDWR | os.O_CLOEXEC)
        options = f"fd={device},rootmode=40000,user_id={os.getuid()},group_id={os.getgid()}"
        options += ",default_permissions,allow_other"
        try:
            namespaces.mount(KIND, directory, options=options)
        except OSError:
            os.close(device)
            raise
        os.set_blocking(device, False)
        return device

    def unmount(self, directory: Path) -> None:
        namespaces.unmount(directory)


class Helped:
    """The backend that mounts through fusermount3, a setuid program that most distributions install."""

    is_private = False

    def __init__(self) -> None:
        if shutil.which(HELPER) is None:
            raise ClusterError(f"{HELPER} is not installed; to install it: apt-get install fuse3")

    def mount(self, directory: Path) -> int:
        """Mount the directory, and return the non-blocking descriptor from which the kernel's requests are read."""
        # fusermount3 opens the device, and sends its descriptor through the socket that _FUSE_COMMFD names.
        our_socket, helper_socket = socket.socketpair()
        with our_socket, helper_socket:
            env = {**os.environ, "_FUSE_COMMFD": str(helper_socket.fileno())}
            subtype = KIND.removeprefix("fuse.")
            options = f"default_permissions,subtype={subtype},fsname=crosswind"
            try:
                _run(HELPER, "-o", options, "--", str(directory), env=env, pass_fds=[helper_socket.fileno()])
            except ClusterError as error:
                if "Permission denied" in str(error):
                    raise ClusterError(f"{error}; {CONFINED}") from None
                if "Operation not permitted" in str(error):
                    raise ClusterError(f"{error}; a Docker container needs {IN_DOCKER}") from None
                raise
            _, descriptors, _, _ = socket.recv_fds(our_socket, bufsize=1, maxfds=1)
        device = descriptors[0]
        os.set_blocking(device, False)
        return device

    def unmount(self, directory: Path) -> None:
        _run(HELPER, "-u", "-z", "--", str(directory))


def find_way(directory: Path, *, private: bool) -> Way:
    """Return a backend that can mount this directory: `Direct` if that works, and otherwise `Helped` (fusermount3).

    private: if true, prefer a mount that only the processes in its namespace see. Otherwise all processes of this
        user see the files
    Raises ClusterError, with the reason and the remedy, if no backend works.
    """
    if not sys.platform.startswith("linux"):
        raise ClusterError(
            "a disk that can lose power needs Linux; use a Linux machine, container or virtual machine"
        )
    if not os.access(DEVICE, os.R_OK | os.W_OK):
        raise ClusterError(
            f"{DEVICE} is missing, or this user may not open it; as root,"
            f" run `modprobe fuse` and `chmod 666 {DEVICE}`; a Docker container needs {IN_DOCKER}"
        )

    is_root = os.geteuid() == 0
    if private or is_root:
        refusal = _try_direct_mount(directory, private=private)
        if not refusal:
            return Direct(private=private)
    else:
        refusal = "only root mounts by itself"
    if is_root:  # fusermount3 only lends root's rights, so it would fail too.
        raise ClusterError(
            f"mounting is not permitted, even for root ({refusal}); a Docker container needs {IN_DOCKER}"
        )
    try:
        return Helped()
    except ClusterError as error:
        raise ClusterError(f"{error} ({refusal})") from None


def _try_direct_mount(directory: Path, *, private: bool) -> str:
    """Try to mount with the Direct backend, and return why that fails, or "" if it works.

    The attempt runs in a child process, because a private mount moves its process into new namespaces for good.
    """
    reader, writer = os.pipe()
    child = os.fork()
    if child == 0:
        try:
            backend = Direct(private=private)
            backend.mount(directory)
            backend.unmount(directory)
        except OSError as error:
            os.write(writer, f"{error.filename}: {error.strerror}".encode())
        finally:
            os._exit(0)
    os.close(writer)
    with open(reader, encoding="utf-8") as pipe:  # noqa: PTH123 - a descriptor
        refusal = pipe.read()
    os.waitpid(child, 0)
    return refusal


def remove_dead(lives: Callable[[Path], bool]) -> list[Path]:
    """Unmount the disks whose process was killed, and return their directories.

    Root unmounts the disks of all users. Other users unmount only their own.
    lives(directory): returns whether the disk's process still answers
    """
    removed = []
    uid = os.geteuid()
    for line in Path("/proc/self/mounts").read_text(encoding="utf-8").splitlines():
        _, escaped_path, file_system, options, *_ = line.split()
        # The kernel writes some characters as octal escapes, for example a space as \040.
        path = Path(os.fsdecode(escaped_path.encode().decode("unicode_escape").encode("latin-1")))
        is_ours = uid == 0 or f",user_id={uid}," in options
        # `lives` cannot reach a process in another network namespace, so `_is_served` asks the kernel too.
        if file_system == KIND and is_ours and not lives(path) and not _is_served(path):
            backend: Way = Direct(private=False) if uid == 0 else Helped()
            try:
                backend.unmount(path)
            except OSError as error:
                if error.errno in (errno.EINVAL, errno.ENOENT):  # another process has removed it meanwhile
                    continue
                raise
            removed.append(path)
    return removed


def _is_served(directory: Path) -> bool:
    """Return whether a process answers the kernel's requests for this disk.

    The disk's control socket cannot tell, since it refuses callers in other network namespaces. For another user's
    disk, the kernel returns zeros without asking the process.
    """
    try:
        return os.statvfs(directory).f_namemax > 0
    except OSError as error:
        return error.errno == errno.EIO  # only a process gives this answer


def enter_new_namespaces() -> None:
    """Move this process into a new mount namespace.

    An ordinary user also needs a new user namespace for that, and keeps the same user id in it.
    """
    namespaces.unshare(namespaces.MOUNTS | (namespaces.USERS if needs_user_namespace() else 0))


def needs_user_namespace() -> bool:
    """Return whether mounting needs a new user namespace.

    It does not if this process is root or has CAP_SYS_ADMIN, as it has inside the namespaces of netns/hosts/.
    """
    return os.geteuid() != 0 and not namespaces.has("sys_admin")


def _run(*command: str, env: dict[str, str] | None = None, pass_fds: list[int] | None = None) -> None:
    result = subprocess.run(
        command, env=env, pass_fds=pass_fds or [], capture_output=True, text=True, check=False
    )
    if result.returncode != 0:
        raise ClusterError(result.stderr.strip() or f"{' '.join(command)} failed")
