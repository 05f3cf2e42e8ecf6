"""Watches the nodes' sockets for connections to servers outside the cluster. Faults cannot affect these connections.

A long-lived connection is always detected. A short one is detected if it is open during a sample. It is also detected
after it has closed, if its server runs on this machine and appears in the node's command line or environment.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from collections.abc import Callable, Collection, Mapping
from pathlib import Path

from crosswind.clusters.machine.addresses import NETWORK, Address, Pair
from crosswind.clusters.proxies.socket_watch import sockets
from crosswind.clusters.proxies.socket_watch.bypasses import CLOSELY, LOOSELY, WILDCARDS, address_text
from crosswind.clusters.proxies.socket_watch.harmless import Harmless
from crosswind.clusters.proxies.socket_watch.owners import Owners

MOST_SEEN = 16
_DNS_PORT = 53
# A number from here on is taken for a port even without a host. Smaller ones are often those of a role's own port.
_UNUSUAL_PORT = 10_000
# The machine's own services, which the C library and loggers call.
_OF_THE_MACHINE = re.compile(r"/(systemd|nscd|dbus|sss|samba|winbindd|avahi-daemon)/|/bus$|/dev/log$")
# These variables are for tools that install packages, and other processes use the same servers.
_OF_INSTALLERS = re.compile(r"(?i)\w*(proxy|index_url|registry|mirror)=")


class Strangers:
    """The servers outside the cluster that nodes were seen to call.

    members: returns {pid: node}
    known:   the addresses of all nodes
    """

    def __init__(
        self, members: Callable[[], Mapping[int, str]], harmless: Harmless, known: Collection[Address]
    ) -> None:
        self._members = members
        self._owners = Owners(members)
        self._harmless = harmless
        self._known = known
        self._seen: dict[Pair, None] = {}
        self._judged: set[int] = set()  # the inodes of the last sample
        # {(node, a listener that its settings name): the ended connections that were there before}
        self._named: dict[tuple[str, Address], set[sockets.Inet]] = {}
        self._pace = LOOSELY
        self._watching: asyncio.Task[None] | None = None

    def seen(self, *, closely: bool) -> list[Pair]:
        """Return (node, address) of each outside call so far. The watch starts when this is first called.

        closely: whether to sample more often from now on
        """
        self._pace = CLOSELY if closely else LOOSELY
        self.close()
        self._watching = asyncio.create_task(self._watch())
        with contextlib.suppress(OSError):  # bypasses.py reports that sockets cannot be listed
            self._owners.hidden()  # lists the processes anew
            self._sample(self._owners.glance())
            self._trace()
        return list(self._seen)

    def close(self) -> None:
        if self._watching:
            self._watching.cancel()

    async def _watch(self) -> None:
        listed_s = 0.0
        while True:
            began_s = time.process_time()
            if time.monotonic() > listed_s + LOOSELY[0]:
                listed_s = time.monotonic()
                self._owners.hidden()
            held = self._owners.glance()
            if not held.keys() <= self._judged:
                with contextlib.suppress(OSError):
                    self._sample(held)
            pause_s, share = self._pace
            await asyncio.sleep(min(0.5, max(pause_s, (time.process_time() - began_s) / share)))

    def _sample(self, held: Mapping[int, str]) -> None:
        """Record the connections to outside servers among the sockets in `held`, which maps inodes to nodes."""
        self._judged = set(held)
        every = sockets.tcp(sockets.CONNECTED | sockets.LISTENING)
        listeners = {each.local: each.inode for each in every if not each.remote[1]}
        for each in every:
            if each.inode not in held or not each.remote[1] or each.remote in self._known:
                continue
            # The node has accepted it. While a server is being killed, its listener may be gone already.
            if each.local in self._known or _listener(listeners, each.local, each.local) is not None:
                continue
            # A node's pipe to itself, as Java makes, has no listener any more.
            server = _listener(listeners, each.remote, each.local) or next(
                (it.inode for it in every if (it.local, it.remote) == (each.remote, each.local)), None
            )
            is_here = each.remote[0].startswith("127.") or each.remote[0] == each.local[0]
            if self._is_strangers(server) if server else not is_here:
                self._note(held[each.inode], each.remote)
        for end in sockets.unix():
            nodes = {held[inode] for inode in end.callers if inode in held}
            is_excused = _OF_THE_MACHINE.search(end.name) or self._harmless.unix(end.name)
            if nodes and not is_excused and not end.datagrams and self._is_foreign(end):
                self._seen |= dict.fromkeys((node, end.name) for node in nodes)

    def _is_strangers(self, inode: int) -> bool:
        """Return whether a TCP socket is still open and belongs to a process that is not a node."""
        if inode in self._judged or self._owners.find([inode]):
            return False
        return any(each.inode == inode for each in sockets.tcp(sockets.CONNECTED | sockets.LISTENING))

    def _is_foreign(self, end: sockets.Unix) -> bool:
        """Return whether a Unix socket is still open and belongs to a process that is not a node."""
        return (
            end.name.startswith(("/", "@"))
            and end.inode not in self._judged
            and not self._owners.find([end.inode])
            and end in sockets.unix()
        )

    def _trace(self) -> None:
        """Detect short calls to the outside servers that appear in a node's command line or environment.

        A call is recorded if such a server has newly closed connections.
        """
        listeners = sockets.tcp(sockets.LISTENING)
        ours = self._owners.find([each.inode for each in listeners])
        known = {(host, port) for at, port in self._known for host in (at, *WILDCARDS)}
        others = [it.local for it in listeners if it.inode not in ours and it.local not in known]
        for pid, node in self._members().items():
            settings = _settings(pid)
            for listener in others:
                if _names(settings, listener):
                    self._named.setdefault((node, listener), _ended_at(listener))
        for (node, (host, port)), earlier in self._named.items():
            if _ended_at((host, port)) - earlier:
                self._note(node, ("127.0.0.1" if host in WILDCARDS else host, port))

    def _note(self, node: str, server: Address) -> None:
        is_excused = server[1] == _DNS_PORT or self._harmless.tcp(node, server[1], by_name=False)
        if not is_excused and len(self._seen) < MOST_SEEN:
            self._seen[node, address_text(server)] = None


def _listener(listeners: Mapping[Address, int], called: Address, caller: Address) -> int | None:
    """Return the inode of the local listening socket that accepts connections to `called`, or None."""
    host, port = called
    hosts = (host, *WILDCARDS) if host.startswith("127.") or host == caller[0] else (host,)
    return next((listeners[bound, port] for bound in hosts if (bound, port) in listeners), None)


def _settings(pid: int) -> str:
    try:
        texts = [
            Path(f"/proc/{pid}/{file}").read_bytes().decode("latin-1") for file in ("cmdline", "environ")
        ]
    except OSError:  # the process has ended
        return ""
    return "\0".join(word for word in "\0".join(texts).split("\0") if not _OF_INSTALLERS.match(word))


def _names(settings: str, listener: Address) -> bool:
    host, port = listener
    hosts = ("localhost", "127.0.0.1", "[::1]") if host in (*WILDCARDS, "127.0.0.1", "::1") else (host,)
    before = [f"{re.escape(it)}:" for it in hosts]
    # A cluster that runs beside this one has the same ports, so there a number alone says nothing.
    if port >= _UNUSUAL_PORT and not host.startswith(f"{NETWORK}."):
        before.append("[\0= ]")
    return str(port) in settings and bool(re.search(rf"(?:{'|'.join(before)}){port}(?![\w.-])", settings))


def _ended_at(listener: Address) -> set[sockets.Inet]:
    """Return a listener's closed connections. The kernel lists only the side that closed first, so check both."""
    host, port = listener
    near = {it for it in sockets.tcp(sockets.ENDED, local_port=port) if host in (it.local[0], *WILDCARDS)}
    return near | {
        it for it in sockets.tcp(sockets.ENDED, remote_port=port) if host in (it.remote[0], *WILDCARDS)
    }
