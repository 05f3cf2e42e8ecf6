"""The process that confines the programs of one cluster. client.py starts it.

It builds their view, decides their held system calls, and forks their commands, which saves a start of Python for
each. It stays outside the view, and has one thread. When its standard input ends, it removes the view.
If it is killed, the programs end, or at least their held calls fail.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import select
import shutil
import signal
import socket
import struct
import sys
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import NoReturn

from crosswind.applications.sandbox.confinement import copies, enter, overlay, tracer
from crosswind.applications.sandbox.confinement.calls import (
    AT_SYMLINK_NOFOLLOW,
    CHANGES,
    RENAMED,
    WRITES,
    HeldCall,
)
from crosswind.applications.sandbox.confinement.connections import Connections, Policy
from crosswind.applications.sandbox.confinement.folders import Folders, entries, walk
from crosswind.applications.sandbox.confinement.identity import as_owner_of
from crosswind.applications.sandbox.confinement.refused_writes import WATCHED, RefusedWrites
from crosswind.applications.sandbox.confinement.view import TREE, real_path
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine import process_tree, scratch
from crosswind.clusters.proxies.socket_watch import sockets

WRITTEN = "written"
_SET_CHILD_SUBREAPER = 36
# The value of SO_PEERCRED: pid, uid, gid.
_PEER_CREDENTIALS = struct.Struct("3i")


class Warden:
    """Serves the requests of client.py and enter.py.

    lacks: {"overlay", "landlock" or "seccomp": why this machine does not offer it}
    root:  the path at which the view's root folder can be read
    users: the path of the view's user namespace, or "" if it has none
    """

    def __init__(
        self, directory: Path, folders: Folders, log: str, strangers: Sequence[int], write_log: str
    ) -> None:
        """Build the view of the files in `directory`, and listen there for requests.

        log:       gets a line of JSON for each outside server that a program calls
        strangers: pids of children of the warden's parent that do not belong to the exploration
        write_log: gets a line of JSON for each write that only the confinement has prevented
        """
        self._refused_writes = RefusedWrites(folders, Path(write_log))
        self._directory = directory
        self._folders = folders
        self._log = Path(log)
        self._strangers = strangers
        self._connections = Connections(self._members, self._note)
        self._noted = set[str]()
        self._poll = select.poll()
        self._handlers = dict[int, Callable[[int], object]]()
        # {pid of a command: the client that waits for its exit code}
        self._command_clients: dict[int, socket.socket] = {}
        self._held_syscalls: set[int] = set()
        self._owner = os.getppid()
        self.lacks = dict[str, str]()
        # This only finds out whether seccomp works here. If it does not, `lacks` gets the reason.
        self._try_in_child("seccomp", _probe)

        # Build the view from overlays if that is possible, and otherwise from copies.
        tree = directory / TREE
        self.root = tree
        self.users = ""
        overlay_fds = self._try_in_child(
            "overlay", lambda: [*overlay.build(folders, tree), os.open("/", os.O_PATH)]
        )
        if overlay_fds:
            *namespace_fds, root_fd = overlay_fds
            self._view_fds = namespace_fds
            self.root = Path(f"/proc/{os.getpid()}/fd/{root_fd}")
            if len(namespace_fds) > 1:  # A user namespace comes before the mount namespace.
                self.users = f"/proc/{os.getpid()}/fd/{namespace_fds[0]}"
        else:
            # The failed attempt may have left folders behind.
            _remove_contents(directory)
            copies.Copier(folders, tree).copy()
            (directory / "tmp").mkdir()
            self._view_fds = self._try_in_child("landlock", lambda: [copies.ruleset(folders)])

        listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with contextlib.chdir(directory):
            listener.bind(enter.SOCKET)
        listener.listen()
        self._watch(listener.fileno(), partial(self._accept, listener))

    def _try_in_child(self, ability: str, make: Callable[[], list[int]]) -> list[int]:
        """Return the descriptors that `make` opens in a child process.

        A child does the work, because `make` may confine its process for good. If `make` fails, return [], and store
        the reason in `lacks[ability]`.
        """
        parent_socket, child_socket = socket.socketpair()
        child = os.fork()
        if child == 0:
            try:
                socket.send_fds(child_socket, [b"."], make())
            except OSError as error:
                child_socket.send(str(error.strerror).encode())
            finally:
                os._exit(0)
        child_socket.close()
        with parent_socket:
            reason, descriptors, _, _ = socket.recv_fds(parent_socket, bufsize=1024, maxfds=3)
        os.waitpid(child, 0)
        if not descriptors:
            self.lacks[ability] = reason.decode() or "the attempt was ended"
        return descriptors

    def serve(self) -> None:
        """Handle events until standard input has a byte or ends."""
        # Orphaned descendants become the warden's children, so that it can still find and kill them at the end.
        enter.libc("prctl", _SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        # SIGCHLD is blocked and read from a descriptor, because a handler would interrupt the warden's system calls.
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])
        signal_set = struct.pack("Q120x", 1 << (signal.SIGCHLD - 1))  # a sigset_t that holds only SIGCHLD
        signals = enter.libc("signalfd", -1, signal_set, 0)
        self._watch(signals, partial(self._handle_children, signals))

        stdin = 0
        self._poll.register(stdin, select.POLLIN)
        while True:
            ready = dict(self._poll.poll())
            if stdin in ready:
                return
            for descriptor, events in ready.items():
                self._handlers[descriptor](events)

    def _watch(self, descriptor: int, handler: Callable[[int], object]) -> None:
        self._handlers[descriptor] = handler
        self._poll.register(descriptor, select.POLLIN)

    def _accept(self, listener: socket.socket, events: int) -> None:
        peer, _ = listener.accept()
        self._watch(peer.fileno(), partial(self._read_request, peer))

    def _read_request(self, peer: socket.socket, events: int) -> None:
        """Answer a client's request. If the client has hung up instead, kill its command."""
        with contextlib.suppress(ConnectionError):
            message, descriptors, _, _ = socket.recv_fds(peer, enter.MESSAGE_BYTES, maxfds=3)
            if message:
                self._answer(peer, json.loads(message), descriptors)
                return
        for pid in [pid for pid, client in self._command_clients.items() if client is peer]:
            process_tree.send(process_tree.family([pid]), signal.SIGKILL)
        self._poll.unregister(peer)
        peer.close()

    def _answer(self, peer: socket.socket, request: Facts, descriptors: list[int]) -> None:
        """Answer one of the three kinds of request.

        - client.py asks the warden to run a command.
        - enter.py first asks for the view's descriptors, and for the system calls that its seccomp filter must hold.
        - enter.py then sends the descriptor of the filter that it has installed. From then on, the warden answers
          the filter's calls, and traces the process that has sent it.
        """
        policy = Policy(**json.loads(request["policy"]))
        if "command" in request:  # The descriptors are the command's standard streams.
            pid = os.fork()
            if pid == 0:
                self._execute(request, descriptors)
            self._command_clients[pid] = peer
            for descriptor in descriptors:
                os.close(descriptor)
        elif descriptors:
            filter_fd = descriptors[0]
            self._watch(filter_fd, partial(self._answer_call, filter_fd, policy))
            credentials = peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _PEER_CREDENTIALS.size)
            peer_pid, _, _ = _PEER_CREDENTIALS.unpack(credentials)
            tracer.trace(peer_pid)
            peer.send(b".")
        else:
            held = self._syscalls_to_hold(policy)
            self._held_syscalls.update(held)
            plan = {
                "is_copy": "overlay" in self.lacks,
                "held": [] if "seccomp" in self.lacks else list(held.items()),
            }
            socket.send_fds(peer, [json.dumps(plan).encode()], self._view_fds if policy.has_view else [])

    def _syscalls_to_hold(self, policy: Policy) -> dict[int, int | None]:
        """Return {system call that must wait for the warden: the index of its flags, if those decide}."""
        runs_in_copy = "overlay" in self.lacks and policy.has_view
        held: dict[int, int | None] = {enter.CONNECT: None}
        if runs_in_copy:
            held |= dict.fromkeys(CHANGES)
        if policy.notes_writes:
            held |= {number: indices.flags for number, indices in WRITES.items()}
        if runs_in_copy and self._view_fds:  # Landlock is active.
            held |= WATCHED
        return held

    def _execute(self, request: Facts, streams: list[int]) -> NoReturn:
        """Confine this forked child, and replace it with the requested command."""
        try:
            os.setsid()
            for number, stream in enumerate(streams):
                os.dup2(stream, number)
            # Close the warden's own descriptors, so that the command has only its three standard streams.
            os.closerange(3, max(*self._handlers, *streams) + 1)
            enter.enter(str(self._directory), request["policy"])
            # The warden blocks SIGCHLD, but the command must not.
            signal.pthread_sigmask(signal.SIG_SETMASK, [])
            os.chdir(request["directory"])
            os.execvpe(request["command"][0], request["command"], request["env"])
        except OSError as error:
            os.write(2, os.fsencode(f"{request['command'][0]}: {error}\n"))
        finally:
            os._exit(127)  # A shell uses this code for a command that it cannot run.

    def _handle_children(self, signals: int, events: int) -> None:
        """Resume the traced threads after SIGCHLD, and report the exit codes of the commands that have ended."""
        os.read(signals, 4096)
        for pid, code in tracer.resume_all(self._held_syscalls):
            if peer := self._command_clients.pop(pid, None):
                process_tree.send([-pid], signal.SIGKILL)  # the command's process group
                with contextlib.suppress(OSError):
                    peer.send(b"%d" % code)

    def _answer_call(self, reports: int, policy: Policy, events: int) -> None:
        """Answer the next call that a seccomp filter reports. `reports` is the filter's descriptor."""
        if events & select.POLLHUP:  # All processes with this filter have ended.
            self._poll.unregister(reports)
            os.close(reports)
        elif events & select.POLLIN:
            with contextlib.suppress(FileNotFoundError):  # the caller was interrupted or killed
                call = HeldCall(reports)
                try:
                    with as_owner_of(call.caller):
                        error = self._decision(call, policy)
                except OSError as problem:
                    error = problem.errno or errno.EACCES
                except (ValueError, OverflowError):
                    error = errno.EINVAL
                call.answer(error)

    def _decision(self, call: HeldCall, policy: Policy) -> int | None:
        """Return None to let a held call go on, 0 if it is done, or the errno with which it fails."""
        # The warden never refuses a write, because the view or Landlock already protects the user's files. It only
        # logs writes, in two logs:
        # - The WATCHED calls (WRITES, `mkdir` and `bind`) are logged if Landlock is going to refuse them.
        # - The WRITES calls, which create, write, rename or remove a file, are logged if the policy asks for that.
        uses_landlock = "overlay" in self.lacks and self._view_fds
        if call.number in WATCHED and uses_landlock:
            self._refused_writes.inspect(call, policy.name)
            # The call goes on, unless its path must also be logged below.
            if not (policy.notes_writes and call.number in WRITES):
                return None
        if call.number in WRITES:
            self._log_written_paths(call)
            return None

        # CHANGES are calls such as chmod. Landlock lets them pass, so the warden refuses them itself.
        if indices := CHANGES.get(call.number):
            flags = 0 if indices.flags is None else call.integer(indices.flags)
            path = call.file(indices, follows=not flags & AT_SYMLINK_NOFOLLOW)
            if self._folders.is_writable(path) or not os.path.lexists(path):
                return None
            self._refused_writes.note(path, policy.name)
            return errno.EACCES

        # The only other call that is held is `connect`.
        return self._connections.decide(call, policy)

    def _log_written_paths(self, call: HeldCall) -> None:
        """Append the path that a call writes to the log WRITTEN, and for a rename also the old path."""
        with contextlib.suppress(OSError), (self._directory / WRITTEN).open("ab") as log:
            for indices in filter(None, (WRITES[call.number], RENAMED.get(call.number))):
                path = real_path(str(call.file(indices, follows=False)))
                log.write(os.fsencode(path) + b"\0")

    def _members(self) -> set[int]:
        """Return the processes of the exploration: its owner and the descendants, without the strangers' trees."""
        members = {self._owner}
        for pid, parent in process_tree.descendants(self._owner).items():
            if parent in members and pid not in self._strangers:
                members.add(pid)
        return members

    def _note(self, program: str, address: str, is_allowed: bool) -> None:
        line = json.dumps({"program": program, "address": address, "is_allowed": is_allowed})
        if line not in self._noted:
            self._noted.add(line)
            with self._log.open("a") as log:
                log.write(f"{line}\n")


def _probe() -> list[int]:
    """Try all that deciding a connection needs, and return the descriptor of a trial filter. Raises OSError."""
    linux_version = [int(part) for part in os.uname().release.split(".")[:2] if part.isdigit()]
    if enter.CONNECT < 0 or linux_version < [5, 9]:
        raise OSError(errno.ENOSYS, "it needs Linux 5.9 on x86-64 or ARM64")

    # The warden must be able to list sockets, and to read the memory of a child.
    sockets.tcp(sockets.LISTENING)
    child = os.fork()
    if child == 0:
        signal.pause()
    try:
        Path(f"/proc/{child}/mem").open("rb").close()
    finally:
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)

    try:
        return [enter.install_filter([])]
    except OSError as error:
        if error.errno != errno.EBUSY:
            raise
        # The kernel allows a process only one listener, and WSL installs one for all (microsoft/WSL issue 9548).
        raise OSError(
            errno.EBUSY,
            "another program already decides this one's system calls; on WSL 2, set networkingMode=nat"
            " in .wslconfig and run `wsl --shutdown`, and elsewhere run Crosswind outside that sandbox",
        ) from None


def _remove_contents(directory: Path) -> None:
    """Remove the folders in a directory, also read-only ones. TemporaryDirectory would chmod through their links."""
    for entry in walk(directory):
        if entry.is_dir(follow_symlinks=False):
            with contextlib.suppress(OSError):
                Path(entry).chmod(0o700)
    for entry in entries(directory):
        shutil.rmtree(entry, ignore_errors=True)


def main(plan: Facts) -> None:
    with scratch.temporary() as name:
        directory = Path(name).resolve()
        try:
            warden = Warden(
                directory, Folders(*plan["folders"]), plan["log"], plan["strangers"], plan["write_log"]
            )
            print(json.dumps([str(directory), str(warden.root), warden.users, warden.lacks]), flush=True)
            warden.serve()
        finally:
            process_tree.send(process_tree.descendants(os.getpid()), signal.SIGKILL)
            _remove_contents(directory)


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
