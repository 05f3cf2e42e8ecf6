"""The parent process of a node's command. It adopts the node's orphans, so that they remain its descendants.

    python -I -S reaper.py COMMAND_PID < SOCKET

The reaper writes the command's exit code to the socket, and exits when the node's last process has exited. If the other
end of the socket closes, the reaper kills all of the node's processes. Each node has a reaper, so this module imports
as little as possible.
If the node has its own pid namespace, the reaper has pid 1 there. It then exits with the exit code of the last process,
which may be a daemon.
"""

from __future__ import annotations

import os
import select
import signal
import sys


def reap(supervisor: int, command: int) -> int:
    """Wait until all child processes have exited, and return the exit code of the last one."""
    woken, wake = os.pipe()
    os.set_blocking(wake, False)
    signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)
    command_runs = True
    code = 0
    while True:
        try:
            pid, status = os.waitpid(-1, os.WNOHANG)
            code = os.waitstatus_to_exitcode(status) if pid else code
            if pid == command and command_runs:
                command_runs = False
                os.write(supervisor, b"%d" % code)
        except ChildProcessError:
            return code
        except ConnectionError:
            continue
        if pid:
            continue
        if supervisor in select.select([supervisor, woken], [], [])[0]:
            _kill_children(command if command_runs else None)
        if select.select([woken], [], [], 0.05)[0]:
            os.read(woken, 4096)


def _kill_children(command: int | None) -> None:
    """Kill the children of this process, which then adopts their children.

    Listing the children works only on Linux. On other systems, kill the command's process group instead.
    """
    if sys.platform != "linux":
        if command:
            os.killpg(command, signal.SIGKILL)
        return
    if os.readlink("/proc/self") != str(os.getpid()):  # noqa: PTH115
        sys.exit(1)  # a host that has no /proc of its own yet; the kernel ends its processes
    for pid in filter(str.isdigit, os.listdir("/proc")):  # noqa: PTH208
        try:
            with open(f"/proc/{pid}/stat", "rb") as stat:  # noqa: PTH123
                if int(stat.read().rpartition(b")")[2].split()[1]) == os.getpid():
                    os.kill(int(pid), signal.SIGKILL)
        except OSError:
            continue


if __name__ == "__main__":
    last = reap(0, int(sys.argv[1]))
    if os.getpid() == 1:
        sys.exit(last if last >= 0 else 128 - last)
