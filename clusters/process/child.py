"""One execution of a node's command. It includes the process, its descendants, and its parent (reaper.py)."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import strays
from crosswind.clusters.machine.process_tree import SIGNAL_OBEYED_S, Tree, descendants, send
from crosswind.clusters.machine.supervisor_client import last_lines
from crosswind.clusters.netns.hosts.boot import Host
from crosswind.clusters.process import reaper

_PR_SET_PDEATHSIG = 1
_PR_SET_CHILD_SUBREAPER = 36
_PID_BYTES = 4

# Takes a node's environment and descriptors, and returns whether it has started the node (Template.fork).
ForkNode = Callable[[Mapping[str, str], Sequence[int]], bool]


class Child:
    """A started command. Its output is appended to stdout.log and stderr.log in `directory`.

    The command's parent is a small process called the reaper, which adopts its orphans and reports its exit code.

    on_exit(code): called if the command exits unexpectedly. The node's other processes are then killed
    host:     the virtual host (a set of Linux namespaces) on which the command runs, if any
    daemons:  whether the command may daemonise when it runs on a host. If so, and the command exits with code 0, the
              node counts as running until its last process exits
    fork:     a quicker way to start the same program. `argv` runs only if that declines
    pid:      the command's process id
    code:     the command's exit code (negative for a signal), or None while the command runs
    gone:     a future that completes when the last process has ended
    expected: whether the command was asked to exit
    paused:   whether the command was asked to pause
    """

    def __init__(
        self,
        argv: Sequence[str],
        env: Mapping[str, str],
        directory: Path,
        keep_fds: Sequence[int],
        on_exit: Callable[[int], None],
        *,
        host: Host | None = None,
        daemons: bool = True,
        fork: ForkNode | None = None,
    ) -> None:
        self._daemons = daemons and host is not None
        self._directory = directory
        self._on_exit = on_exit
        self._host = host
        self._loop = asyncio.get_running_loop()
        self.code: int | None = None
        self.gone: asyncio.Future[None] = self._loop.create_future()
        self.expected = False
        self.paused = False

        directory.mkdir(parents=True, exist_ok=True)
        stdout, stderr = (directory / log for log in strays.LOGS)
        # On this socket come the pids of the reaper and of the command, and later the command's exit code.
        self._socket, reaper_socket = socket.socketpair()
        if host or fork:
            # The reaper is then a grandchild whose parent exits at once. Adopt it, to be able to wait for it.
            _prctl(_PR_SET_CHILD_SUBREAPER, 1)
        # The mark in the environment lets `strays` find the node's processes if they are left behind.
        env = {**env, strays.MARK: str(directory.resolve())}
        self._popen: subprocess.Popen[bytes] | None = None
        try:
            with reaper_socket, stdout.open("ab") as stdout_file, stderr.open("ab") as stderr_file:
                descriptors = [stdout_file.fileno(), stderr_file.fileno(), reaper_socket.fileno(), *keep_fds]
                is_forked = fork is not None and fork(env, descriptors)
                if not is_forked:
                    self._popen = subprocess.Popen(
                        argv,
                        env=env,
                        cwd=directory,
                        stdin=subprocess.DEVNULL,
                        stdout=stdout_file,
                        stderr=stderr_file,
                        pass_fds=keep_fds,
                        # `preexec_fn` is safe here, because the supervisor has only one thread.
                        preexec_fn=lambda: fork_below_reaper(reaper_socket.fileno(), keep_fds, host),  # noqa: PLW1509
                    )
        except BaseException as error:
            self._socket.close()
            # Popen raises SubprocessError if `preexec_fn` has failed, which has then written the reason to stderr.
            if host and isinstance(error, subprocess.SubprocessError):
                raise ClusterError(
                    f"the host of {host.name} cannot start{last_lines(stderr, count=1)}"
                ) from None
            raise

        self._reaper_pid = int.from_bytes(self._socket.recv(_PID_BYTES), "big")
        self.pid = int.from_bytes(self._socket.recv(_PID_BYTES), "big")
        self._loop.add_reader(self._socket, self._read_from_reaper)

    def tree(self) -> Tree:
        """Return all processes of the node."""
        return {} if self.gone.done() else descendants(self._reaper_pid)

    def kill(self) -> None:
        """Kill all processes. The reaper kills those that are forked meanwhile."""
        self.expected = True
        self.paused = False
        if tree := self.tree():
            send(tree, signal.SIGSTOP)  # so that none reacts to the end of another
            send(tree, signal.SIGKILL)
        with contextlib.suppress(OSError):  # the reaper has ended
            self._socket.shutdown(socket.SHUT_WR)

    def wait(self) -> None:
        """Block until all processes have ended. Raises TimeoutError."""
        while not self.gone.done():
            self._socket.settimeout(SIGNAL_OBEYED_S)
            self._read_from_reaper()

    def _read_from_reaper(self) -> None:
        """Read the command's exit code, or else the end of the stream, which means that the reaper has exited."""
        if message := self._socket.recv(16):
            command_code = int(message)
            # If the command may have left a daemon behind, the node is still running. It ends when the reaper exits.
            may_have_daemonised = self._daemons and command_code == 0 and not self.expected
            if not may_have_daemonised:
                self._note_exit(command_code)
            return

        # The reaper has exited, so no process of the node is left. Collect the reaper's exit code.
        self._loop.remove_reader(self._socket)
        self._socket.close()
        self.gone.set_result(None)
        code = self._wait_for_reaper()
        if self._host:
            # Like a shell, the reaper reports signal N as 128 + N. Convert that to -N, as `subprocess` reports it.
            signal_number = code - 128
            if 0 < signal_number < signal.NSIG:
                code = -signal_number
        elif code:  # the reaper has failed or was killed, so it may have left processes behind
            strays.kill_nodes_in(self._directory)
        # The node may have no exit code yet, for example if its command has left a daemon. It then gets the reaper's.
        if self.code is None:
            self._note_exit(code)

    def _wait_for_reaper(self) -> int:
        """Return the exit code of the reaper, which we have either started or adopted."""
        if self._popen is not None:
            code = self._popen.wait()
            if not self._host:
                return code
        _, status = os.waitpid(self._reaper_pid, 0)
        return os.waitstatus_to_exitcode(status)

    def _note_exit(self, code: int) -> None:
        self.code = code
        if not self.expected:
            self.kill()
            self._on_exit(code)


def fork_below_reaper(supervisor_fd: int, keep_fds: Sequence[int], host: Host | None) -> None:
    """Fork, and return only in the child, which then runs the command. The parent becomes the reaper.

    This way the command does not have to wait for another Python interpreter to start, and Popen can still report why
    the command cannot be run.

    supervisor_fd: the socket on which the supervisor gets the pids of the reaper and of the command
    keep_fds:      the descriptors that the command inherits, and that the reaper closes
    host:          the virtual host (a set of Linux namespaces) in which both run, if any
    """
    os.setpgid(0, 0)
    if host:
        _call_logging_errors(host.enter)
        # A new pid namespace applies only to children. So fork, and continue in the child, which has pid 1 there.
        if os.fork():
            os._exit(0)
        # Let the host's next pids start after our pid outside it, so that they differ between starts of the node.
        host.number_from(_outer_pid())

    os.write(supervisor_fd, _outer_pid().to_bytes(_PID_BYTES, "big"))
    _prctl(_PR_SET_CHILD_SUBREAPER, 1)
    # The reaper must survive signals that are meant for the node, so block them. The command unblocks them below.
    original_mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals() - {signal.SIGCHLD})
    command_pid = os.fork()
    if command_pid == 0:  # this process becomes the command
        os.write(supervisor_fd, _outer_pid().to_bytes(_PID_BYTES, "big"))
        if host:
            _call_logging_errors(host.finish)  # This mounts /proc, and drops the extra capabilities.
        os.setpgid(0, 0)
        end_with_parent()
        signal.pthread_sigmask(signal.SIG_SETMASK, original_mask)
        return

    # This process becomes the reaper, with the supervisor's socket as its stdin.
    os.dup2(supervisor_fd, 0)
    for descriptor in keep_fds:
        os.close(descriptor)
    os.chdir("/")
    os.execv(sys.executable, [sys.executable, "-I", "-S", reaper.__file__, str(command_pid)])


def end_with_parent() -> None:
    """Have the kernel kill the current process when its parent ends."""
    _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)


def _outer_pid() -> int:
    """Return the pid of the current process in the supervisor's PID namespace."""
    return int(Path("/proc/self").readlink().name) if sys.platform == "linux" else os.getpid()


def _call_logging_errors(step: Callable[[], None]) -> None:
    """Call `step`, and write its OSError to the node's log. Popen would report only that some error occurred."""
    try:
        step()
    except OSError as error:
        os.write(2, f"{error}\n".encode())
        raise


def _prctl(option: int, value: int) -> None:
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0)))
