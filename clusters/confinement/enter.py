"""Confines this process, and replaces it with a command.

    python -I -S enter.py WARDEN_DIRECTORY POLICY COMMAND...

The process joins the warden's view of the files, and installs a seccomp filter whose calls the warden decides.
This script runs at each start of a service, so it imports nothing of Crosswind.
"""

import ctypes
import errno
import json
import os
import signal
import socket
import struct
import sys

SOCKET = "warden.sock"
MESSAGE_BYTES = 2**18
# {machine: its AUDIT_ARCH, and the numbers of seccomp, connect, sendto and sendmsg}
_MACHINES = {"x86_64": (0xC000003E, 317, 42, 44, 46), "aarch64": (0xC00000B7, 277, 203, 206, 211)}
_ARCHITECTURE, _SECCOMP, CONNECT, _SENDTO, _SENDMSG = _MACHINES.get(os.uname().machine, (-1,) * 5)
_IO_URING_SETUP = 425
_LANDLOCK_RESTRICT_SELF = 446
_MSG_FASTOPEN = 0x20000000
# From <linux/filter.h>, <linux/seccomp.h> and <linux/prctl.h>.
_LOAD = 0x20
_IF_EQUAL = 0x15
_IF_ANY_BIT = 0x45
_RETURN = 0x06
_ALLOW = 0x7FFF0000
_NOTIFY = 0x7FC00000
_FAIL = 0x50000
_SET_FILTER = 1
_SPEC_ALLOW = 4
_NEW_LISTENER = 8
_WAIT_KILLABLE = 32
_NO_NEW_PRIVS = 38
_SET_PTRACER = 0x59616D61
_ANY_PTRACER = -1
_LIBC = ctypes.CDLL(None, use_errno=True)


def libc(name: str, *arguments: object) -> int:
    """Call a function of the C library. Raises OSError."""
    result: int = _LIBC[name](*(ctypes.c_long(it) if isinstance(it, int) else it for it in arguments))
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def install_filter(held: "list[tuple[int, int | None]]") -> int:
    """Make these system calls wait for a decision, and return the descriptor that reports them. Raises OSError.

    held: each call's number, and the place of its flags if it waits only when they ask for writing
    """
    allow = (_RETURN, 0, 0, _ALLOW)
    missing = _FAIL | errno.ENOSYS
    rules = [(call, flags, os.O_WRONLY | os.O_RDWR | os.O_CREAT, _NOTIFY) for call, flags in held]
    # io_uring and TCP Fast Open connect without `connect`. They fail as on a kernel that has them turned off.
    rules.append((_IO_URING_SETUP, None, 0, missing))
    rules += [(*it, _MSG_FASTOPEN, _FAIL | errno.EOPNOTSUPP) for it in ((_SENDTO, 3), (_SENDMSG, 2))]
    steps = [(_LOAD, 0, 0, 4), (_IF_EQUAL, 1, 0, _ARCHITECTURE), (_RETURN, 0, 0, missing), (_LOAD, 0, 0, 0)]
    for call, flags, bits, action in rules:
        then = [(_RETURN, 0, 0, action)]
        if flags is not None:
            then = [(_LOAD, 0, 0, 16 + 8 * flags), (_IF_ANY_BIT, 0, 1, bits), *then, allow]
        steps += [(_IF_EQUAL, 0, len(then), call), *then]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *it) for it in (*steps, allow)))
    program = struct.pack("HP", len(steps) + 1, ctypes.addressof(code))
    libc("prctl", _NO_NEW_PRIVS, 1, 0, 0, 0)
    try:
        return libc("syscall", _SECCOMP, _SET_FILTER, _SPEC_ALLOW | _NEW_LISTENER | _WAIT_KILLABLE, program)
    except OSError:  # before Linux 5.19
        return libc("syscall", _SECCOMP, _SET_FILTER, _SPEC_ALLOW | _NEW_LISTENER, program)


def dial(directory: str) -> socket.socket:
    """Connect to the warden. Its directory may have a longer path than a socket's address can hold."""
    warden = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    folder = os.open(directory, os.O_PATH)
    try:
        warden.connect(f"/proc/self/fd/{folder}/{SOCKET}")
    finally:
        os.close(folder)
    return warden


def enter(directory: str, policy: str) -> None:
    """Confine this process, which must have one thread. It must then change its directory. Raises OSError."""
    with dial(directory) as warden:
        warden.send(json.dumps({"policy": policy}).encode())
        reply, handles, _, _ = socket.recv_fds(warden, MESSAGE_BYTES, 2)
        how = json.loads(reply)
        libc("prctl", _NO_NEW_PRIVS, 1, 0, 0, 0)
        for handle in handles:
            if how["is_copy"]:
                libc("syscall", _LANDLOCK_RESTRICT_SELF, handle, 0)
            else:
                libc("setns", handle, 0)
            os.close(handle)
        if how["held"]:
            # Where Yama is active, only ancestors may trace a process without its consent.
            _LIBC.prctl(_SET_PTRACER, ctypes.c_long(_ANY_PTRACER), 0, 0, 0)
            socket.send_fds(warden, [json.dumps({"policy": policy}).encode()], [install_filter(how["held"])])
            warden.recv(1)
            _LIBC.prctl(_SET_PTRACER, ctypes.c_long(0), 0, 0, 0)
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them
        signal.signal(number, signal.SIG_DFL)


if __name__ == "__main__":
    with open("/proc/self/environ", "rb") as file:  # noqa: PTH123  Python may have added a locale to os.environ
        env = dict(word.partition(b"=")[::2] for word in file.read().split(b"\0") if word)
    enter(*sys.argv[1:3])
    os.execvpe(sys.argv[3], sys.argv[3:], env)
