"""Runs a command, and forwards its calls of sync() and syncfs() to a disk. The kernel does not forward them to FUSE.

    python -I -S syncs.py DIRECTORY COMMAND...

A seccomp filter blocks each of these calls while a helper process tells the disk about it. The helper ends with the
command's last descendant. If the filter cannot be installed, the command runs without it. The disk detects this,
because it does not receive the message LISTENING.

The filter also intercepts the calls that open a file for writing or rename one, and their paths are appended to
`log_of(DIRECTORY)`. This script starts with every server, so it imports as little as possible.
"""

import contextlib
import ctypes
import fcntl
import os
import select
import signal
import socket
import struct
import sys

# Setting these extended attributes tells the disk to sync everything, and that it will be told so.
SYNC = b"user.crosswind.sync"
LISTENING = b"user.crosswind.listening"

# {machine: its AUDIT_ARCH, and the numbers of seccomp, sync and syncfs}
_CALLS = {"x86_64": (0xC000003E, 317, 162, 306), "aarch64": (0xC00000B7, 277, 81, 267)}
# {machine: {a call that may change a file: the places of its directory, its path and its flags among its arguments}}
# These are openat, renameat and renameat2, and on x86-64 also open, creat and rename.
_WRITES: "dict[str, dict[int, tuple[int | None, int, int | None]]]" = {
    "x86_64": {257: (0, 1, 2), 264: (2, 3, None), 316: (2, 3, None)}
    | {2: (None, 0, 1), 85: (None, 0, None), 82: (None, 1, None)},
    "aarch64": {56: (0, 1, 2), 38: (2, 3, None), 276: (2, 3, None)},
}
_AT_FDCWD = -100
_PATH_MAX = 4096
# From <linux/filter.h> and <linux/seccomp.h>.
_LOAD = 0x20
_IF_EQUAL = 0x15
_IF_ANY_BIT = 0x45
_RETURN = 0x06
_ALLOW = 0x7FFF0000
_NOTIFY = 0x7FC00000
_SET_FILTER = 1
_NEW_LISTENER = 8
_WAIT_KILLABLE = 32
_CONTINUE = 1
_RECEIVE = 0xC0502100
_SEND = 0xC0182101
_PR_SET_NO_NEW_PRIVS = 38
# id, thread, flags, call, architecture, address, arguments
_NOTIFICATION = struct.Struct("QIIiIQ6Q")
# id, result, -errno, flags
_RESPONSE = struct.Struct("QqiI")
# Before it, a listener never learns that its programs have ended.
_OLDEST_LINUX = (5, 8)


def command(directory: "os.PathLike[str]") -> list[str]:
    """Return a command prefix that forwards a program's sync() and syncfs() calls to the disk at `directory`."""
    return [sys.executable, "-I", "-S", __file__, os.fspath(directory)]


def log_of(directory: str) -> str:
    """Return the path of a log that lists the files which programs on a disk have written.

    The log is next to the disk's directory. Each path in the log ends with a zero byte.
    """
    above, _, name = directory.rpartition("/")
    return f"{above}/.{name}.written"


def _install(libc: ctypes.CDLL) -> int:
    """Install the seccomp filter for this process and its descendants.

    Return the descriptor on which their filtered calls are reported, or -1 if the filter cannot be installed.
    """
    system = os.uname()
    version = tuple(int(it) for it in system.release.split(".")[:2] if it.isdigit())
    if system.machine not in _CALLS or version < _OLDEST_LINUX:
        return -1
    architecture, seccomp, sync, syncfs = _CALLS[system.machine]
    allow = (_RETURN, 0, 0, _ALLOW)
    notify = (_RETURN, 0, 0, _NOTIFY)
    steps = [(_LOAD, 0, 0, 4), (_IF_EQUAL, 1, 0, architecture), allow, (_LOAD, 0, 0, 0)]
    held = {call: flags for call, (_, _, flags) in _WRITES[system.machine].items()} | {
        sync: None,
        syncfs: None,
    }
    for call, flags in held.items():
        then = [notify]
        if flags is not None:
            then = [
                (_LOAD, 0, 0, 16 + 8 * flags),
                (_IF_ANY_BIT, 0, 1, os.O_WRONLY | os.O_RDWR),
                notify,
                allow,
            ]
        steps += [(_IF_EQUAL, 0, len(then), call), *then]
    steps.append(allow)
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    if os.geteuid() != 0:  # only root may filter a program that can gain privileges
        libc.prctl(_PR_SET_NO_NEW_PRIVS, *map(ctypes.c_ulong, (1, 0, 0, 0)))
    for flags in (_NEW_LISTENER | _WAIT_KILLABLE, _NEW_LISTENER):
        calls = libc.syscall(*map(ctypes.c_long, (seccomp, _SET_FILTER, flags)), program)
        if calls >= 0:
            return int(calls)
    return -1


def _listen(libc: ctypes.CDLL, calls: int, directory: str) -> None:
    # A server that is asked to end still opens files, and those calls would fail without this process.
    for ending in (signal.SIGTERM, signal.SIGINT):
        signal.signal(ending, signal.SIG_IGN)
    poll = select.poll()
    machine = os.uname().machine
    poll.register(calls, select.POLLIN)
    while not poll.poll()[0][1] & select.POLLHUP:
        with contextlib.suppress(FileNotFoundError):  # the caller was killed
            notification = fcntl.ioctl(calls, _RECEIVE, bytes(_NOTIFICATION.size))
            number, thread, _, call, _, _, *arguments = _NOTIFICATION.unpack(notification)
            error = 0
            flags = _CONTINUE
            if call in _WRITES[machine]:
                base, path, _ = _WRITES[machine][call]
                _log(directory, thread, _AT_FDCWD if base is None else arguments[base], arguments[path])
            elif call == _CALLS[machine][2] or _is_on(directory, f"/proc/{thread}/fd/{arguments[0]}"):
                error = _sync(libc, directory)
                flags = 0
            fcntl.ioctl(calls, _SEND, _RESPONSE.pack(number, 0, -error, flags))


def _log(directory: str, thread: int, base: int, address: int) -> None:
    """Read a path from this address in a thread's memory, and append it to the log of written paths.

    This must not access the disk, which may be blocked at a crash point.
    """
    with contextlib.suppress(OSError, ValueError), open(f"/proc/{thread}/mem", "rb", buffering=0) as memory:  # noqa: PTH123
        memory.seek(address)
        path = memory.read(_PATH_MAX).partition(b"\0")[0]
        if not path.startswith(b"/"):
            link = "cwd" if ctypes.c_int(base).value == _AT_FDCWD else f"fd/{ctypes.c_int(base).value}"
            path = os.readlink(f"/proc/{thread}/{link}".encode()) + b"/" + path  # noqa: PTH115
        with open(log_of(directory), "ab") as log:  # noqa: PTH123
            log.write(path + b"\0")


def _is_on(directory: str, file: str) -> bool:
    try:
        return os.stat(file).st_dev == os.stat(directory).st_dev  # noqa: PTH116
    except OSError as error:
        return isinstance(
            error, PermissionError
        )  # a process that hides its files most likely means this disk


def _sync(libc: ctypes.CDLL, directory: str) -> int:
    """Make everything on the disk durable. Return an error's number, or 0."""
    try:
        root = os.open(directory, os.O_RDONLY)
        try:
            libc.syncfs(root)  # writes mapped pages back
            os.setxattr(root, SYNC, b"")
        finally:
            os.close(root)
    except OSError as error:
        return error.errno or 0
    return 0


def main(directory: str, *words: str) -> None:
    libc = ctypes.CDLL(None)
    ours, theirs = socket.socketpair()
    child = os.fork()
    if child == 0:
        try:
            if os.fork() == 0:  # so that the command has no child that it does not know
                os.chdir("/")
                ours.close()
                os.closerange(0, theirs.fileno())
                for calls in socket.recv_fds(theirs, 1, 1)[1]:
                    _listen(libc, calls, directory)
        finally:
            os._exit(0)
    os.waitpid(child, 0)
    calls = _install(libc)
    if calls >= 0:
        socket.send_fds(ours, [b"."], [calls])
        with contextlib.suppress(OSError):
            os.setxattr(directory, LISTENING, b"")
    # Python has changed these signals and the environment.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    with open("/proc/self/environ", "rb") as file:  # noqa: PTH123
        env = dict(word.partition(b"=")[::2] for word in file.read().split(b"\0") if word)
    os.execvpe(words[0], words, env)


if __name__ == "__main__":
    main(*sys.argv[1:])
