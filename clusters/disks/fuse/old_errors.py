"""Takes the errors of failed writebacks that no program has asked for. The arguments are the files.

Linux keeps such an error for the next sync of the file, even by a process that starts after the disk is repaired. A
node that rightly stops at that error would then seem to end without a fault. Once the error is taken, only the
descriptors that were open during the fault still get it.

This runs in a process of its own, because a disk's daemon that waits for its own disk cannot be killed.
"""

import contextlib
import ctypes
import sys
from pathlib import Path

# With only this flag, sync_file_range reports earlier errors, and makes nothing durable.
_WAIT_BEFORE = 1


def main() -> None:
    libc = ctypes.CDLL(None)
    whole_file = (ctypes.c_int64(0), ctypes.c_int64(0))
    for path in sys.argv[1:]:
        # A running program may have removed the file meanwhile.
        with contextlib.suppress(OSError), Path(path).open("rb") as file:
            libc.sync_file_range(file.fileno(), *whole_file, _WAIT_BEFORE)


if __name__ == "__main__":
    main()
