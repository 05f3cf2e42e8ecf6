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
    """Wait until all child processes have exited, and return the exit code of the last one.

    supervisor: the descriptor of the socket to the supervisor, which gets the command's exit code
    command:    the pid of the node's command
    """
    # Python writes to this pipe at each SIGCHLD, so that `select` can wait for a child and the supervisor at once.
    wakeup_reader, wakeup_writer = os.pipe()
    os.set_blocking(wakeup_writer, False)
    signal.set_wakeup_fd(wakeup_writer, warn_on_full_buffer=False)
    signal.signal(signal.SIGCHLD, lambda *_: None)

    command_runs = True
    code = 0
    while True:
        try:
            pid, status = os.waitpid(-1, os.WNOHANG)
            if pid:
                code = os.waitstatus_to_exitcode(status)
            if pid == command and command_runs:
                command_runs = False
                os.write(supervisor, b"%d" % code)
        except ChildProcessError:  # no child is left
            return code
        except ConnectionError:  # The supervisor has gone. The `select` below notices that too.
            continue
        if pid:  # More children may have exited, so collect them before waiting.
            continue

        # The supervisor never writes, so its socket is readable only when it has been closed.
        readable, _, _ = select.select([supervisor, wakeup_reader], [], [])
        if supervisor in readable:
            _kill_children(command if command_runs else None)
        # Empty the pipe. Wait only briefly, because killing the children may have made us adopt their children, which
        # the next round must kill too.
        readable, _, _ = select.select([wakeup_reader], [], [], 0.05)
        if readable:
            os.read(wakeup_reader, 4096)


def _kill_children(command: int | None) -> None:
    """Kill the children of this process, which then adopts their children.

    Listing the children works only on Linux. On other systems, kill the command's process group instead.

    command: the pid of the node's command, or None if the command has exited
    """
    if sys.platform != "linux":
        if command:
            os.killpg(command, signal.SIGKILL)
        return
    # In a new pid namespace that has not mounted its own /proc yet, /proc lists the wrong pids. This process has
    # pid 1 there, so its exit makes the kernel kill all others.
    if os.readlink("/proc/self") != str(os.getpid()):  # noqa: PTH115
        sys.exit(1)
    for pid in _possible_children():
        try:
            with open(f"/proc/{pid}/stat", "rb") as stat:  # noqa: PTH123
                # The state and the parent follow the program's name, which is in brackets.
                _, _, fields = stat.read().rpartition(b")")
                parent = int(fields.split()[1])
                if parent == os.getpid():
                    os.kill(int(pid), signal.SIGKILL)
        except OSError:
            continue


def _possible_children() -> list[str]:
    """Return the pids of our children, or those of all processes if the kernel does not list children."""
    try:
        with open("/proc/thread-self/children") as children:  # noqa: PTH123
            return children.read().split()
    except OSError:
        return list(filter(str.isdigit, os.listdir("/proc")))  # noqa: PTH208


if __name__ == "__main__":
    last_code = reap(0, int(sys.argv[1]))
    if os.getpid() == 1:
        sys.exit(last_code if last_code >= 0 else 128 - last_code)
