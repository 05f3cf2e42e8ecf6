"""Command prefixes that imitate other machines. As a script, it forbids system calls and runs a command."""

import ctypes
import errno
import os
import struct
import sys

_UNSHARE, _SECCOMP = (272, 317) if os.uname().machine == "x86_64" else (97, 277)
_PIDFD_GETFD = 438
_LANDLOCK = 444
_USER = ["unshare", "--map-user=1000", "--map-group=1000"]
_DOCKER = [sys.executable, "-IS", __file__, f"{_UNSHARE},{_PIDFD_GETFD}"]
MACHINES = {"overlay": [], "overlay-user": _USER, "copy": _DOCKER, "copy-user": [*_USER, *_DOCKER]}
BARE = [sys.executable, "-IS", __file__, f"{_UNSHARE},{_SECCOMP},{_LANDLOCK}"]

if __name__ == "__main__":
    steps = [(0x20, 0, 0, 0)]
    for number in sys.argv[1].split(","):
        steps += [(0x15, 0, 1, int(number)), (6, 0, 0, 0x50000 | errno.EPERM)]
    steps.append((6, 0, 0, 0x7FFF0000))
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *it) for it in steps))
    prctl = ctypes.CDLL(None).prctl
    assert prctl(38, 1, 0, 0, 0) == prctl(22, 2, struct.pack("HP", len(steps), ctypes.addressof(code))) == 0
    os.execvp(sys.argv[2], sys.argv[2:])
