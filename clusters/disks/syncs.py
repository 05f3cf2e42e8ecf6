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

# Setting the extended attribute SYNC tells the disk to sync everything.
# LISTENING tells it that the filter is installed.
SYNC = b"user.crosswind.sync"
LISTENING = b"user.crosswind.listening"
# The log has this in place of a path that the kernel did not let us read. No real path in the log is empty.
HIDDEN_PATH = b""

# {machine: (its AUDIT_ARCH, the number of seccomp, of sync, of syncfs)}
_CALLS = {"x86_64": (0xC000003E, 317, 162, 306), "aarch64": (0xC00000B7, 277, 81, 267)}
# {machine: {number of a system call that may change a file: the indices of its arguments (directory, path, flags)}}
_WRITES: "dict[str, dict[int, tuple[int | None, int, int | None]]]" = {
    "x86_64": {
        257: (0, 1, 2),  # openat
        264: (2, 3, None),  # renameat
        316: (2, 3, None),  # renameat2
        2: (None, 0, 1),  # open
        85: (None, 0, None),  # creat
        82: (None, 1, None),  # rename
    },
    "aarch64": {
        56: (0, 1, 2),  # openat
        38: (2, 3, None),  # renameat
        276: (2, 3, None),  # renameat2
    },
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
# The offsets in `struct seccomp_data`, from which a filter loads. Each argument has 8 bytes.
_SYSCALL_OFFSET = 0
_ARCHITECTURE_OFFSET = 4
_ARGUMENTS_OFFSET = 16
# id, thread, flags, call, architecture, address, arguments
_NOTIFICATION = struct.Struct("QIIiIQ6Q")
# id, result, -errno, flags
_RESPONSE = struct.Struct("QqiI")
# Before this version, a listener never learns that its programs have ended.
_OLDEST_LINUX = (5, 8)


def command(directory: "os.PathLike[str]") -> list[str]:
    """Return a command prefix that forwards a program's sync() and syncfs() calls to the disk at `directory`."""
    return [sys.executable, "-I", "-S", __file__, os.fspath(directory)]


def log_of(directory: str) -> str:
    """Return the path of a log that lists the files which programs on a disk have written.

    The log is next to the disk's directory. Each path in the log ends with a zero byte.
    """
    parent, _, name = directory.rpartition("/")
    return f"{parent}/.{name}.written"


def _filter_instructions(machine: str) -> list[tuple[int, int, int, int]]:
    """Return a BPF program that reports syncs, renames, and the calls that open a file for writing.

    An instruction is (opcode, instructions to skip if the test holds, instructions to skip if not, operand).
    """
    architecture, _, sync, syncfs = _CALLS[machine]
    # {system call: the index of its flags}. A call with flags is reported only if they ask for writing.
    flags_indices = {syscall: flags_index for syscall, (_, _, flags_index) in _WRITES[machine].items()}
    flags_indices[sync] = None
    flags_indices[syncfs] = None

    allow = (_RETURN, 0, 0, _ALLOW)
    notify = (_RETURN, 0, 0, _NOTIFY)
    instructions = [
        (_LOAD, 0, 0, _ARCHITECTURE_OFFSET),
        (_IF_EQUAL, 1, 0, architecture),
        allow,  # Another architecture has other numbers for its calls.
        (_LOAD, 0, 0, _SYSCALL_OFFSET),
    ]
    for syscall, flags_index in flags_indices.items():
        if flags_index is None:
            branch = [notify]
        else:
            branch = [
                (_LOAD, 0, 0, _ARGUMENTS_OFFSET + 8 * flags_index),
                (_IF_ANY_BIT, 0, 1, os.O_WRONLY | os.O_RDWR),
                notify,
                allow,
            ]
        instructions += [(_IF_EQUAL, 0, len(branch), syscall), *branch]
    instructions.append(allow)
    return instructions


def _install(libc: ctypes.CDLL) -> int:
    """Install the seccomp filter for this process and its descendants.

    Return the descriptor on which their filtered calls are reported, or -1 if the filter cannot be installed.
    """
    system = os.uname()
    version = tuple(int(part) for part in system.release.split(".")[:2] if part.isdigit())
    if system.machine not in _CALLS or version < _OLDEST_LINUX:
        return -1

    instructions = _filter_instructions(system.machine)
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *fields) for fields in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(code))  # struct sock_fprog
    if os.geteuid() != 0:  # only root may filter a program that can gain privileges
        libc.prctl(_PR_SET_NO_NEW_PRIVS, *map(ctypes.c_ulong, (1, 0, 0, 0)))

    _, seccomp, _, _ = _CALLS[system.machine]
    # Older kernels refuse _WAIT_KILLABLE, so the second attempt does without it.
    for flags in (_NEW_LISTENER | _WAIT_KILLABLE, _NEW_LISTENER):
        listener = libc.syscall(*map(ctypes.c_long, (seccomp, _SET_FILTER, flags)), program)
        if listener >= 0:
            return int(listener)
    return -1


def _listen(libc: ctypes.CDLL, listener: int, directory: str) -> None:
    """Handle the calls that the filter reports on `listener`, until all filtered processes have ended."""
    # A server that is asked to end still opens files, and those calls would fail without this process.
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signal_number, signal.SIG_IGN)
    machine = os.uname().machine
    _, _, sync, _ = _CALLS[machine]
    poll = select.poll()
    poll.register(listener, select.POLLIN)

    while True:
        _, events = poll.poll()[0]
        if events & select.POLLHUP:
            return
        with contextlib.suppress(FileNotFoundError):  # the caller was killed
            notification = fcntl.ioctl(listener, _RECEIVE, bytes(_NOTIFICATION.size))
            notification_id, thread, _, syscall, _, _, *arguments = _NOTIFICATION.unpack(notification)
            error = 0
            flags = _CONTINUE  # The kernel then executes the call as usual.
            if syscall in _WRITES[machine]:
                base_index, path_index, _ = _WRITES[machine][syscall]
                base_fd = _AT_FDCWD if base_index is None else arguments[base_index]
                _log(directory, thread, base_fd, arguments[path_index])
            # The call is sync(), or else syncfs(fd), which matters only if its descriptor is on this disk.
            elif syscall == sync or _is_on(directory, f"/proc/{thread}/fd/{arguments[0]}"):
                error = _sync(libc, directory)
                flags = 0  # The caller gets our result, and the kernel does not execute the call.
            fcntl.ioctl(listener, _SEND, _RESPONSE.pack(notification_id, 0, -error, flags))


def _log(directory: str, thread: int, base_fd: int, address: int) -> None:
    """Append the path of a thread's call to the log of written paths.

    This must not access the disk, which may be blocked at a crash point.
    """
    try:
        path = _read_path(thread, base_fd, address)
    except PermissionError:
        path = HIDDEN_PATH
    except (OSError, ValueError):  # The caller was killed, or its call is invalid. So it writes nothing.
        return
    with contextlib.suppress(OSError), open(log_of(directory), "ab") as log:  # noqa: PTH123
        log.write(path + b"\0")


def _read_path(thread: int, base_fd: int, address: int) -> bytes:
    """Read a path from this address in a thread's memory, and make it absolute.

    base_fd: the thread's descriptor of the directory from which a relative path starts
    """
    with open(f"/proc/{thread}/mem", "rb", buffering=0) as memory:  # noqa: PTH123
        memory.seek(address)
        path = memory.read(_PATH_MAX).partition(b"\0")[0]
    if path.startswith(b"/"):
        return path
    base_fd = ctypes.c_int(base_fd).value  # The argument has arrived as an unsigned number.
    link = "cwd" if base_fd == _AT_FDCWD else f"fd/{base_fd}"
    return os.readlink(f"/proc/{thread}/{link}".encode()) + b"/" + path  # noqa: PTH115


def _is_on(directory: str, file: str) -> bool:
    try:
        return os.stat(file).st_dev == os.stat(directory).st_dev  # noqa: PTH116
    except OSError as error:
        # A process that hides its files most likely means this disk.
        return isinstance(error, PermissionError)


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
    """Start the helper process, install the filter, and execute the command `words`."""
    libc = ctypes.CDLL(None)
    our_socket, helper_socket = socket.socketpair()

    # The helper starts before the filter is installed, so its own calls are not filtered.
    child = os.fork()
    if child == 0:
        try:
            # The helper is a grandchild, so that the command has no child that it does not know.
            if os.fork() == 0:
                os.chdir("/")
                our_socket.close()
                os.closerange(0, helper_socket.fileno())
                _, descriptors, _, _ = socket.recv_fds(helper_socket, bufsize=1, maxfds=1)
                if descriptors:
                    _listen(libc, descriptors[0], directory)
        finally:
            os._exit(0)
    os.waitpid(child, 0)

    listener = _install(libc)
    # Hand the filter's descriptor to the helper, and tell the disk that syncs will be forwarded.
    if listener >= 0:
        socket.send_fds(our_socket, [b"."], [listener])
        with contextlib.suppress(OSError):
            os.setxattr(directory, LISTENING, b"")

    # Python has changed these signals and the environment at its start. The command gets the original ones.
    for signal_number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(signal_number, signal.SIG_DFL)
    env = {}
    with open("/proc/self/environ", "rb") as file:  # noqa: PTH123
        for variable in file.read().split(b"\0"):
            if variable:
                name, _, value = variable.partition(b"=")
                env[name] = value
    os.execvpe(words[0], words, env)


if __name__ == "__main__":
    main(*sys.argv[1:])
