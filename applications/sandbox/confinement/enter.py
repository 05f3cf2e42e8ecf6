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
# The offsets in `struct seccomp_data`, from which a filter loads. Each argument has 8 bytes.
_SYSCALL_OFFSET = 0
_ARCHITECTURE_OFFSET = 4
_ARGUMENTS_OFFSET = 16
_LIBC = ctypes.CDLL(None, use_errno=True)


def libc(name: str, *arguments: object) -> int:
    """Call a function of the C library. Raises OSError."""
    result: int = _LIBC[name](
        *(ctypes.c_long(argument) if isinstance(argument, int) else argument for argument in arguments)
    )
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result


def install_filter(held: "list[tuple[int, int | None]]") -> int:
    """Make these system calls wait for a decision, and return the descriptor that reports them. Raises OSError.

    held: each call's number, and the index of its flags if it waits only when they ask for writing
    """
    instructions = _filter_instructions(held)
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *fields) for fields in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(code))  # struct sock_fprog
    libc("prctl", _NO_NEW_PRIVS, 1, 0, 0, 0)
    try:
        return libc("syscall", _SECCOMP, _SET_FILTER, _SPEC_ALLOW | _NEW_LISTENER | _WAIT_KILLABLE, program)
    except OSError:  # before Linux 5.19
        return libc("syscall", _SECCOMP, _SET_FILTER, _SPEC_ALLOW | _NEW_LISTENER, program)


def _filter_instructions(held: "list[tuple[int, int | None]]") -> "list[tuple[int, int, int, int]]":
    """Return the BPF program for `install_filter`.

    An instruction is (opcode, instructions to skip if the test holds, instructions to skip if not, operand).
    """
    # A rule is (system call, index of its flags or None, the flags of which it must have any, action).
    writing_flags = os.O_WRONLY | os.O_RDWR | os.O_CREAT
    rules = [(syscall, flags_index, writing_flags, _NOTIFY) for syscall, flags_index in held]
    # io_uring and TCP Fast Open connect without `connect`. They fail as on a kernel that has them turned off.
    rules += [
        (_IO_URING_SETUP, None, 0, _FAIL | errno.ENOSYS),
        (_SENDTO, 3, _MSG_FASTOPEN, _FAIL | errno.EOPNOTSUPP),
        (_SENDMSG, 2, _MSG_FASTOPEN, _FAIL | errno.EOPNOTSUPP),
    ]

    allow = (_RETURN, 0, 0, _ALLOW)
    instructions = [
        (_LOAD, 0, 0, _ARCHITECTURE_OFFSET),
        (_IF_EQUAL, 1, 0, _ARCHITECTURE),
        (_RETURN, 0, 0, _FAIL | errno.ENOSYS),  # Another architecture has other numbers for its calls.
        (_LOAD, 0, 0, _SYSCALL_OFFSET),
    ]
    for syscall, flags_index, flags, action in rules:
        act = (_RETURN, 0, 0, action)
        if flags_index is None:
            branch = [act]
        else:
            branch = [
                (_LOAD, 0, 0, _ARGUMENTS_OFFSET + 8 * flags_index),
                (_IF_ANY_BIT, 0, 1, flags),
                act,
                allow,
            ]
        instructions += [(_IF_EQUAL, 0, len(branch), syscall), *branch]
    instructions.append(allow)
    return instructions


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
    """Confine this process, which must have one thread. Raises OSError.

    Afterwards the caller must change its working directory, so that it lies in the view.

    directory: the warden's directory, which holds its socket
    policy:    a `Policy` as JSON, which says what the process may reach
    """
    with dial(directory) as warden:
        # The warden sends the descriptors of the view: Landlock's rules for a copy, or else the view's namespaces.
        warden.send(json.dumps({"policy": policy}).encode())
        reply, view_fds, _, _ = socket.recv_fds(warden, MESSAGE_BYTES, maxfds=2)
        plan = json.loads(reply)
        libc("prctl", _NO_NEW_PRIVS, 1, 0, 0, 0)
        for view_fd in view_fds:
            if plan["is_copy"]:
                libc("syscall", _LANDLOCK_RESTRICT_SELF, view_fd, 0)
            else:
                libc("setns", view_fd, 0)
            os.close(view_fd)

        # Install the filter, send its descriptor to the warden, and wait until the warden traces this process.
        # "held" lists the system calls that must wait for the warden's decision.
        if plan["held"]:
            # Where Yama is active, only ancestors may trace a process without its consent.
            _LIBC.prctl(_SET_PTRACER, ctypes.c_long(_ANY_PTRACER), 0, 0, 0)
            filter_fd = install_filter(plan["held"])
            socket.send_fds(warden, [json.dumps({"policy": policy}).encode()], [filter_fd])
            warden.recv(1)
            _LIBC.prctl(_SET_PTRACER, ctypes.c_long(0), 0, 0, 0)
    for signal_number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores them, but the command must not.
        signal.signal(signal_number, signal.SIG_DFL)


def _original_environment() -> "dict[bytes, bytes]":
    """Return the environment that this process was started with. Python may have added a locale to os.environ."""
    with open("/proc/self/environ", "rb") as file:  # noqa: PTH123
        variables = [variable.partition(b"=") for variable in file.read().split(b"\0") if variable]
    return {name: value for name, _, value in variables}


if __name__ == "__main__":
    _, warden_directory, policy_json, *command = sys.argv
    env = _original_environment()
    enter(warden_directory, policy_json)
    os.execvpe(command[0], command, env)
