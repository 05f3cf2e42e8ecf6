"""MongoDB as a role."""

from __future__ import annotations

import socket
import struct
from collections.abc import Sequence
from typing import Any

from crosswind.system.interface import Node, Start
from crosswind.system.servers.programs import ANSWER_S, from_conda_forge

_OP_MSG = 2013
# A message begins with its length, its id, the id of the request that it answers, and its opcode.
_HEADER = struct.Struct("<4i")
# The body of an OP_MSG begins with four bytes of flags and the type of its first section. All are zero here.
_BODY_PREFIX = bytes(5)
_NOT_YET_INITIALIZED = 94
_MEMBER_FILE = "member.txt"
_OPTIONS = (
    *("--dbpath=.", "--nounixsocket", "--wiredTigerCacheSizeGB=0.25"),
    "--networkMessageCompressors=disabled",  # compressed messages would have no names
    "--setParameter=diagnosticDataCollectionEnabled=false",
    "--setParameter=shutdownTimeoutMillisForSignaledShutdown=0",  # by default it waits for 15 s after SIGTERM
)


class MongoDB:
    """A role that starts a MongoDB server without a password.

    Other roles reach it by the placeholder of its name, here at mongodb://{db}/.

        class Shop(crosswind.System):
            roles = {"db": crosswind.MongoDB()}

    It is a replica set of one member, since transactions, retryable writes and change streams need a set.
    arguments: more of mongod's, such as "--setParameter=transactionLifetimeLimitSeconds=5"
    """

    ports = {"mongodb": 27017}

    def __init__(self, *arguments: object, port: int = 27017) -> None:
        self.arguments = arguments
        self.ports = {"mongodb": port}
        self._mongod, remedy = from_conda_forge("mongod", "mongodb")
        self.requires = {str(self._mongod): remedy, "pymongo": "pip install pymongo"}

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        listen = node.listen["mongodb"]
        return Start(
            [
                self._mongod,
                f"--bind_ip={listen.host}",
                f"--port={listen.port}",
                "--replSet=rs0",
                *_OPTIONS,
                *self.arguments,
            ],
            files={_MEMBER_FILE: node.address["mongodb"]},
        )

    def ready(self, node: Node) -> bool:
        """Return whether the server accepts writes. At the first start, also initiate the replica set."""
        if _run_command(node, hello=1).get("isWritablePrimary"):
            return True
        if _run_command(node, replSetGetStatus=1).get("code") == _NOT_YET_INITIALIZED:
            # A driver connects to the address in the replica set's configuration, whatever address it was given. So
            # the configuration must have the address that leads through the links that faults cut.
            member = {"_id": 0, "host": (node.directory / _MEMBER_FILE).read_text()}
            answer = _run_command(node, replSetInitiate={"_id": "rs0", "members": [member]})
            if not answer["ok"]:
                raise ConnectionError(answer["errmsg"])
        return False


def _run_command(node: Node, **command: object) -> dict[str, Any]:
    """Send a command over a plain socket, and return the answer.

    No driver is used, since a driver waits for half a second after each refused connection.
    """
    import bson

    body = _BODY_PREFIX + bson.encode(command | {"$db": "admin"})
    with (
        socket.create_connection((node.host, node.port), ANSWER_S) as server,
        server.makefile("rb") as replies,
    ):
        request_id = 1
        response_to = 0
        server.sendall(_HEADER.pack(_HEADER.size + len(body), request_id, response_to, _OP_MSG) + body)
        # A message begins with its length in four bytes, which includes these four.
        length_field = replies.read(4)
        size = int.from_bytes(length_field, "little")
        if not size:
            raise ConnectionError("mongod closed the connection")
        reply = length_field + replies.read(size - 4)
        return bson.decode(reply[_HEADER.size + len(_BODY_PREFIX) :])
