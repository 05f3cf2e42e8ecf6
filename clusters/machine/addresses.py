"""Leases blocks of loopback addresses, so that parallel runs never use the same address.

Block b is 127.77.b.0/24. Site i (a node, for example) listens on 127.77.b.i, on the usual ports. It connects to site j
through a proxy at 127.77.b.(100 + i), port 16000 + j. If only 127.0.0.1 can be bound (macOS), a block is instead
a range of 128 ports on that address.

Object stores also listen on addresses outside their block, so each block has different ports for them. All ports are
below the ephemeral range, so an outgoing connection never takes one by chance.

A lease is an flock on a file that belongs to the user. The supervisor and all its children hold the lock. The kernel
releases it when the last of these processes exits.
"""

from __future__ import annotations

import errno
import fcntl
import os
import socket
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.scratch import own_directory

NETWORK = "127.77"
GRPC_PORT = 15051
HTTP_PORT = 18080
LINK_PORT = 16000
BLOCKS = 128
_STORE_PORT = 13000
_STORE_PORTS = 16
_ONE_ADDRESS_PORT = 16384
_ONE_ADDRESS_PORTS = 128

Address = tuple[str, int]
Pair = tuple[str, str]


@dataclass(frozen=True, slots=True)
class Book:
    """The addresses of a cluster.

    grpc:  the address of each node's gRPC services, or of a store's S3 server
    links: {(source, destination): the address through which the source connects}
    """

    grpc: dict[str, Address]
    http: dict[str, Address]
    links: dict[Pair, Address]


@dataclass(frozen=True, slots=True)
class Lease:
    """A leased block of addresses, with bound listeners for the links. The lease lasts as long as `lock_fd`
    is open."""

    number: int
    book: Book
    listeners: dict[Pair, socket.socket]
    lock_fd: int


def lease(nodes: Sequence[str], dials: Sequence[Pair], stores: Sequence[str] = ()) -> Lease:
    """Lease the first free block of loopback addresses. Raises ClusterError if none of the 128 blocks is free.

    dials:  the links, as (source, destination) pairs
    stores: the object stores; at most one
    """
    first_error = ""
    for number in range(BLOCKS):
        lock_fd = lock(number)
        if lock_fd is None:
            continue
        book = plan(number, nodes, dials, stores, one_address=not _can_bind(f"{NETWORK}.{number}.1"))
        try:
            return Lease(number, book, _occupy(book), lock_fd)
        except OSError as error:  # another program uses one of its ports
            first_error = first_error or str(error)
            os.close(lock_fd)
    raise ClusterError(
        "no block of loopback addresses is free: other runs lease them (locks in"
        f" {own_directory()}), or other programs use their ports ({first_error or 'none tried'});"
        " end those runs or programs"
    )


def plan(
    number: int, nodes: Sequence[str], dials: Sequence[Pair], stores: Sequence[str] = (), *, one_address: bool
) -> Book:
    """Return the addresses of a block. They are in 127.77.<number>.0/24, or all on 127.0.0.1 if `one_address`.

    dials:  the links, as (source, destination) pairs
    stores: the object stores; at most one
    """
    store_port = store_ports(number)[-1]  # The last port is that of the S3 server.
    if one_address:
        ports = iter(range(_ONE_ADDRESS_PORT + number * _ONE_ADDRESS_PORTS, 2**16))
        node_addresses = {node: ("127.0.0.1", next(ports)) for node in nodes}
        store_addresses = dict.fromkeys(stores, ("127.0.0.1", store_port))
        return Book(
            grpc=node_addresses | store_addresses,
            http={node: ("127.0.0.1", next(ports)) for node in nodes},
            links={pair: ("127.0.0.1", next(ports)) for pair in dials},
        )

    # Site i listens on <subnet>.i, and reaches site j through <subnet>.(100 + i), port LINK_PORT + j.
    link_ends = [site for pair in dials for site in pair]
    sites = dict.fromkeys([*nodes, *stores, *link_ends])
    index_of = {site: index for index, site in enumerate(sites, 1)}
    subnet = f"{NETWORK}.{number}"
    node_addresses = {node: (f"{subnet}.{index_of[node]}", GRPC_PORT) for node in nodes}
    store_addresses = {store: (f"{subnet}.{index_of[store]}", store_port) for store in stores}
    return Book(
        grpc=node_addresses | store_addresses,
        http={node: (f"{subnet}.{index_of[node]}", HTTP_PORT) for node in nodes},
        links={
            (source, destination): (f"{subnet}.{100 + index_of[source]}", LINK_PORT + index_of[destination])
            for source, destination in dials
        },
    )


def store_ports(number: int) -> range:
    """Return the object store's ports in an address block.

    The last port is for the S3 server, and the others are for the store's internal services.
    """
    first = _STORE_PORT + number * _STORE_PORTS
    return range(first, first + _STORE_PORTS)


def remove_store_sockets(number: int) -> None:
    """Remove the sockets in /tmp that SeaweedFS, as the block's object store, leaves behind when it is killed."""
    for port in store_ports(number):
        for left_behind in Path("/tmp").glob(f"seaweedfs-*-{port}.sock"):
            left_behind.unlink(missing_ok=True)


def _occupy(book: Book) -> dict[Pair, socket.socket]:
    """Bind every link's listener, and check that the nodes' own ports are free. Raises OSError if a port is
    taken."""
    listeners: dict[Pair, socket.socket] = {}
    try:
        for pair, address in book.links.items():
            listeners[pair] = listen(address)
        for address in (*book.grpc.values(), *book.http.values()):
            listen(address).close()
    except OSError:
        for listener in listeners.values():
            listener.close()
        raise
    return listeners


def accepts_at_once(address: Address) -> bool:
    """Return whether a connection to a loopback address succeeds without any wait. False proves nothing.

    Linux completes such a handshake within `connect`. This costs a fraction of a connection through asyncio.
    """
    host, _ = address
    if not host.startswith("127."):
        return False
    with socket.socket() as probe:
        probe.setblocking(False)
        probe.connect_ex(address)
        # A second call reports the outcome of the first.
        return probe.connect_ex(address) in (0, errno.EISCONN)


def listen(address: Address) -> socket.socket:
    """Return a non-blocking listener. Raises OSError, which names the address."""
    listener = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
    try:
        # Ignores an earlier run's connections in TIME_WAIT. Two listeners still exclude each other.
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(address)
        listener.listen(128)
    except OSError as error:
        listener.close()
        raise OSError(error.errno, f"{address[0]}:{address[1]}: {error.strerror}") from error
    listener.setblocking(False)
    return listener


def _can_bind(host: str) -> bool:
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        try:
            probe.bind((host, 0))
        except OSError as error:
            if error.errno == errno.EADDRNOTAVAIL:
                return False
            raise
    return True


def lock(number: int) -> int | None:
    """Lock a block, and return the descriptor of the lock; None if the block is taken."""
    lock_fd = os.open(own_directory() / f"block-{number}.lock", os.O_RDWR | os.O_CREAT, 0o600)
    try:
        fcntl.flock(lock_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(lock_fd)
        return None
    return lock_fd
