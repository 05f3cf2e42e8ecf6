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

from crosswind.clusters.confinement import copies, enter, overlay, tracer
from crosswind.clusters.confinement.calls import AT_SYMLINK_NOFOLLOW, CHANGES, RENAMED, WRITES, Call
from crosswind.clusters.confinement.connections import Connections, Policy
from crosswind.clusters.confinement.folders import Folders, entries, walk
from crosswind.clusters.confinement.identity import as_owner_of
from crosswind.clusters.confinement.refused_writes import WATCHED, RefusedWrites
from crosswind.clusters.confinement.view import TREE, real_path
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine import process_tree, scratch
from crosswind.clusters.proxies.socket_watch import sockets

WRITTEN = "written"
_SET_CHILD_SUBREAPER = 36


class Warden:
    """Serves the requests of client.py and enter.py.

    lacks: {"overlay", "landlock" or "seccomp": why this machine does not offer it}
    """

    def __init__(
        self, directory: Path, folders: Folders, log: str, strangers: Sequence[int], write_log: str
    ) -> None:
        self._refused_writes = RefusedWrites(folders, Path(write_log))
        self._directory = directory
        self._folders = folders
        self._log = Path(log)
        self._strangers = strangers
        self._connections = Connections(self._members, self._note)
        self._noted = set[str]()
        self._poll = select.poll()
        self._handlers = dict[int, Callable[[int], object]]()
        self._commands: dict[int, socket.socket] = {}
        self._held: set[int] = set()
        self._owner = os.getppid()
        self.lacks = dict[str, str]()
        self._try("seccomp", _probe)
        self.root = tree = directory / TREE
        self.users = ""
        self._handles = self._try("overlay", lambda: [*overlay.build(folders, tree), os.open("/", os.O_PATH)])
        if self._handles:
            self.root = Path(f"/proc/{os.getpid()}/fd/{self._handles.pop()}")
            self.users = f"/proc/{os.getpid()}/fd/{self._handles[0]}" if self._handles[1:] else ""
        else:
            _empty(directory)
            copies.Copier(folders, tree).copy()
            (directory / "tmp").mkdir()
            self._handles = self._try("landlock", lambda: [copies.ruleset(folders)])
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with contextlib.chdir(directory):
            listener.bind(enter.SOCKET)
        listener.listen()
        self._watch(listener.fileno(), partial(self._accept, listener))

    def _try(self, ability: str, make: Callable[[], list[int]]) -> list[int]:
        """Return the descriptors that `make` opens in a child process. If it fails, note the ability as lacking."""
        ours, theirs = socket.socketpair()
        child = os.fork()
        if child == 0:
            try:
                socket.send_fds(theirs, [b"."], make())
            except OSError as error:
                theirs.send(str(error.strerror).encode())
            finally:
                os._exit(0)
        theirs.close()
        with ours:
            reason, handles, _, _ = socket.recv_fds(ours, 1024, 3)
        os.waitpid(child, 0)
        if not handles:
            self.lacks[ability] = reason.decode() or "the attempt was ended"
        return handles

    def serve(self) -> None:
        """Handle events until standard input has a byte or ends."""
        enter.libc("prctl", _SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        # A handler for SIGCHLD would interrupt the warden's own system calls.
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])
        signals = enter.libc("signalfd", -1, struct.pack("Q120x", 1 << signal.SIGCHLD - 1), 0)
        self._watch(signals, partial(self._resume, signals))
        self._poll.register(0, select.POLLIN)
        while 0 not in (ready := dict(self._poll.poll())):
            for descriptor, events in ready.items():
                self._handlers[descriptor](events)

    def _watch(self, descriptor: int, handler: Callable[[int], object]) -> None:
        self._handlers[descriptor] = handler
        self._poll.register(descriptor, select.POLLIN)

    def _accept(self, listener: socket.socket, events: int) -> None:
        peer = listener.accept()[0]
        self._watch(peer.fileno(), partial(self._hear, peer))

    def _hear(self, peer: socket.socket, events: int) -> None:
        with contextlib.suppress(ConnectionError):
            message, handles, _, _ = socket.recv_fds(peer, enter.MESSAGE_BYTES, 3)
            if message:
                self._answer(peer, json.loads(message), handles)
                return
        for pid in [pid for pid, it in self._commands.items() if it is peer]:
            process_tree.send(process_tree.family([pid]), signal.SIGKILL)
        self._poll.unregister(peer)
        peer.close()

    def _answer(self, peer: socket.socket, request: Facts, handles: list[int]) -> None:
        """Start a command, adopt a process that has installed its filter, or tell one how to enter."""
        policy = Policy(**json.loads(request["policy"]))
        is_copy = "overlay" in self.lacks
        if "command" in request:
            pid = os.fork()
            if pid == 0:
                self._execute(request, handles)
            self._commands[pid] = peer
            for handle in handles:
                os.close(handle)
        elif handles:
            self._watch(handles[0], partial(self._decide, handles[0], policy))
            tracer.trace(struct.unpack("i8x", peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0])
            peer.send(b".")
        else:
            held: dict[int, int | None] = dict.fromkeys(
                [enter.CONNECT, *(CHANGES if is_copy and policy.has_view else ())]
            )
            if policy.notes_writes:
                held |= {number: it.flags for number, it in WRITES.items()}
            if is_copy and policy.has_view and self._handles:
                held |= WATCHED
            self._held.update(held)
            how = {"is_copy": is_copy, "held": [] if "seccomp" in self.lacks else list(held.items())}
            socket.send_fds(peer, [json.dumps(how).encode()], self._handles if policy.has_view else [])

    def _execute(self, request: Facts, streams: list[int]) -> NoReturn:
        try:
            os.setsid()
            for number, stream in enumerate(streams):
                os.dup2(stream, number)
            os.closerange(3, max(*self._handlers, *streams) + 1)
            enter.enter(str(self._directory), request["policy"])
            signal.pthread_sigmask(signal.SIG_SETMASK, [])
            os.chdir(request["directory"])
            os.execvpe(request["command"][0], request["command"], request["env"])
        except OSError as error:
            os.write(2, os.fsencode(f"{request['command'][0]}: {error}\n"))
        finally:
            os._exit(127)

    def _resume(self, signals: int, events: int) -> None:
        os.read(signals, 4096)
        for pid, code in tracer.resume_all(self._held):
            if peer := self._commands.pop(pid, None):
                process_tree.send([-pid], signal.SIGKILL)
                with contextlib.suppress(OSError):
                    peer.send(b"%d" % code)

    def _decide(self, reports: int, policy: Policy, events: int) -> None:
        if events & select.POLLHUP:
            self._poll.unregister(reports)
            os.close(reports)
        elif events & select.POLLIN:
            with contextlib.suppress(FileNotFoundError):  # the caller was interrupted or killed
                call = Call(reports)
                try:
                    with as_owner_of(call.caller):
                        error = self._decision(call, policy)
                except OSError as problem:
                    error = problem.errno or errno.EACCES
                except (ValueError, OverflowError):
                    error = errno.EINVAL
                call.answer(error)

    def _decision(self, call: Call, policy: Policy) -> int | None:
        if call.number in WATCHED and "overlay" in self.lacks and self._handles:
            self._refused_writes.inspect(call, policy.name)
            if not (policy.notes_writes and call.number in WRITES):
                return None
        if places := WRITES.get(call.number):
            with contextlib.suppress(OSError), (self._directory / WRITTEN).open("ab") as log:
                for each in filter(None, (places, RENAMED.get(call.number))):
                    log.write(os.fsencode(real_path(str(call.file(each, follows=False)))) + b"\0")
            return None
        if places := CHANGES.get(call.number):
            flags = 0 if places.flags is None else call.integer(places.flags)
            path = call.file(places, follows=not flags & AT_SYMLINK_NOFOLLOW)
            if self._folders.is_writable(path) or not os.path.lexists(path):
                return None
            self._refused_writes.note(path, policy.name)
            return errno.EACCES
        return self._connections.decide(call, policy)

    def _members(self) -> set[int]:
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
    """Try all that deciding a connection needs. Raises OSError."""
    if enter.CONNECT < 0 or [int(it) for it in os.uname().release.split(".")[:2] if it.isdigit()] < [5, 9]:
        raise OSError(errno.ENOSYS, "it needs Linux 5.9 on x86-64 or ARM64")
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


def _empty(directory: Path) -> None:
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
            _empty(directory)


if __name__ == "__main__":
    main(json.loads(sys.argv[1]))
