"""The sockets of this machine, as the kernel lists them (man 7 sock_diag). Linux only; needs no root."""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator
from typing import NamedTuple

from crosswind.clusters.machine.addresses import Address

# Sets of states, from net/tcp_states.h. ENDED is FIN_WAIT2 and TIME_WAIT, which outlast a connection by a minute.
ANY = 0xFFFFFFFF
LISTENING = 1 << 10
CONNECTED = 1 << 1 | 1 << 4 | 1 << 5 | 1 << 8
ENDED = 1 << 5 | 1 << 6

# linux/netlink.h, linux/sock_diag.h, linux/inet_diag.h and linux/unix_diag.h
_NETLINK_SOCK_DIAG = 4
_TCPDIAG_GETSOCK = 18
_SOCK_DIAG_BY_FAMILY = 20
_REQUEST = 1
_DUMP = 0x300
_ERROR = 2
_DONE = 3
# struct nlmsghdr: size, type, flags, sequence number and port.
_HEADER = struct.Struct("=IHHII")
# The start of a struct unix_diag_msg, which has 16 bytes: the socket's type, its state and its inode.
_UNIX_MESSAGE = struct.Struct("=xBBxI8x")
# struct nlattr: the attribute's size with this header, and its type.
_ATTRIBUTE_HEADER = struct.Struct("=HH")
# The offset of the inode in a struct inet_diag_msg.
_INET_INODE_AT = 68
_SHOW_NAME_FILE_PEER_ICONS = 0x1 | 0x2 | 0x4 | 0x8
# The attributes of a Unix socket. ICONS lists the connections that wait to be accepted.
_NAME = 0
_FILE = 1
_PEER = 2
_ICONS = 3
_NOWHERE = ("0.0.0.0", 0)


class Inet(NamedTuple):
    """A TCP or UDP socket. `inode` is 0 if no process has the socket open."""

    inode: int
    local: Address
    remote: Address


class Unix(NamedTuple):
    """A named Unix socket. An abstract name begins with @. An accepted socket has the same name as its listener.

    callers: the inode of the connected peer, or the inodes of the peers that are waiting to be accepted
    file:    the lower 32 bits of the inode of its file, or 0
    """

    inode: int
    name: str
    datagrams: bool
    callers: tuple[int, ...]
    file: int = 0
    listens: bool = False


def inode_of(local: Address, remote: Address) -> int:
    """Return the inode of the TCP socket with these IPv4 addresses, or 0 if it is closed."""
    request = struct.pack("=BBxxI", socket.AF_INET, socket.IPPROTO_TCP, ANY) + _socket_id(local, remote)
    try:
        return _parse_inet(next(_query(_SOCK_DIAG_BY_FAMILY, 0, request))).inode
    except FileNotFoundError:
        return 0


def tcp(states: int, *, local_port: int = 0, remote_port: int = 0) -> list[Inet]:
    """Return the TCP sockets in these states. Port 0 matches all ports."""
    # This older request lists IPv4 and IPv6 in one walk of the kernel's table.
    ends = _socket_id((_NOWHERE[0], local_port), (_NOWHERE[0], remote_port))
    request = bytes(4) + ends + struct.pack("=II", states, 0)
    return [_parse_inet(answer) for answer in _query(_TCPDIAG_GETSOCK, _DUMP, request)]


def udp() -> Iterator[Inet]:
    """Yield the UDP sockets that have a port."""
    for family in (socket.AF_INET, socket.AF_INET6):
        request = struct.pack("=BBxxI", family, socket.IPPROTO_UDP, ANY) + _socket_id(_NOWHERE, _NOWHERE)
        yield from map(_parse_inet, _query(_SOCK_DIAG_BY_FAMILY, _DUMP, request))


def unix() -> Iterator[Unix]:
    """Yield the Unix sockets that have a name."""
    # struct unix_diag_req: the family, the states, an inode (none), what to show, and a cookie (none).
    request = struct.pack("=BxxxIIIII", socket.AF_UNIX, ANY, 0, _SHOW_NAME_FILE_PEER_ICONS, ANY, ANY)
    for answer in _query(_SOCK_DIAG_BY_FAMILY, _DUMP, request):
        socket_type, state, inode = _UNIX_MESSAGE.unpack_from(answer)
        attributes = _attributes(answer, _UNIX_MESSAGE.size)
        name = attributes.get(_NAME)
        if not name:
            continue
        # Both attributes hold inodes of 4 bytes: that of the peer, and those of the callers that wait to be accepted.
        callers = memoryview(attributes.get(_PEER, b"") + attributes.get(_ICONS, b"")).cast("I")
        # The file's inode is 0 if the socket has no file.
        (file_inode,) = struct.unpack_from("=I", attributes.get(_FILE, bytes(4)))
        yield Unix(
            inode,
            # An abstract name starts with a zero byte, which is written as @.
            name=name.rstrip(b"\0").replace(b"\0", b"@").decode(errors="replace"),
            datagrams=socket_type == socket.SOCK_DGRAM,
            callers=tuple(callers),
            file=file_inode,
            listens=(1 << state) == LISTENING,  # LISTENING is a mask with one bit for each state.
        )


def _attributes(answer: bytes, position: int) -> dict[int, bytes]:
    """Return {type: value} for the attributes of an answer, which start at `position`."""
    attributes = {}
    while position < len(answer):
        size, attribute_type = _ATTRIBUTE_HEADER.unpack_from(answer, position)
        attributes[attribute_type] = answer[position + _ATTRIBUTE_HEADER.size : position + size]
        position += _aligned(size)
    return attributes


def _socket_id(local: Address, remote: Address) -> bytes:
    """Return a struct inet_diag_sockid."""
    hosts = (socket.inet_aton(host) for host, _ in (local, remote))
    return struct.pack("!HH16s16sIII", local[1], remote[1], *hosts, 0, ANY, ANY)


def _parse_inet(answer: bytes) -> Inet:
    """Read a struct inet_diag_msg."""
    family, local_port, remote_port, local, remote = struct.unpack_from("!BxxxHH16s16s", answer)
    (inode,) = struct.unpack_from("=I", answer, _INET_INODE_AT)
    return Inet(inode, (_host(family, local), local_port), (_host(family, remote), remote_port))


def _host(family: int, packed: bytes) -> str:
    """Return an address as text. An IPv4-mapped IPv6 address, as Java's sockets use, is returned as IPv4."""
    if family == socket.AF_INET:
        return socket.inet_ntoa(packed[:4])
    return socket.inet_ntop(socket.AF_INET6, packed).removeprefix("::ffff:")


def _query(kind: int, flags: int, request: bytes) -> Iterator[bytes]:
    """Send a sock_diag request of this kind, and yield each answer without its header. Raises OSError if refused."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_SOCK_DIAG) as kernel:
        kernel.send(_HEADER.pack(_HEADER.size + len(request), kind, _REQUEST | flags, 0, 0) + request)
        while True:
            answers = kernel.recv(65536)
            position = 0
            while position < len(answers):
                size, answer_type, *_ = _HEADER.unpack_from(answers, position)
                answer = answers[position + _HEADER.size : position + size]
                if answer_type in (_ERROR, _DONE):
                    # Both start with a negative errno, or with 0.
                    (status,) = struct.unpack_from("=i", answer)
                    if status:
                        raise OSError(-status, f"sock_diag: {os.strerror(-status)}")
                    return
                yield answer
                position += _aligned(size)


def _aligned(size: int) -> int:
    return (size + 3) & ~3
