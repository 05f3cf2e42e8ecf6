"""A MongoDB replica set (https://www.mongodb.com) with PyMongo.

    pytest --system=mongodb --workload=set --nemesis=partition                   # passes
    pytest --system=mongodb:W1 --workload=set --nemesis=partition                # loses acknowledged writes
    pytest --system=mongodb:Linearizable --workload=append --nemesis=partition   # passes

Majority reads may be stale, so `append` and `register` need `Linearizable`. A write with w=1 can be rolled back
(https://www.mongodb.com/docs/manual/core/replica-set-rollbacks).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from crosswind.system.interface import Network, Node, System
from crosswind.system.libraries import library


class MongoDb(System):
    """A MongoDB replica set whose clients use majority write concern and majority read concern."""

    network: Network = "hosts"
    ports = {"db": 27017}
    requires = {"mongod": "micromamba install -c conda-forge mongodb", "pymongo": "pip install pymongo"}
    # NotPrimaryError is among these: a primary that steps down may have applied the write.
    uncertain = ("pymongo.errors.ConnectionFailure", "pymongo.errors.OperationFailure")
    failed = ("pymongo.errors.ServerSelectionTimeoutError",)
    failover_s = 4.0
    start_s = 120
    maintenance = ("checkpoint", "step_down")
    not_promised: tuple[str, ...] = ("append", "register")

    def __init__(self) -> None:
        self.admins: dict[str, Any] = {}

    def start(self, node: Node, nodes: Sequence[Node]) -> list[str]:
        """Return the command of one member of the replica set, with a small oplog and cache."""
        size_flags = [
            "--oplogSize=64",
            "--wiredTigerCacheSizeGB=0.25",
            "--syncdelay=2",  # a checkpoint every 2 s
        ]
        # By default a node waits for 15 s after SIGTERM.
        quick_shutdown_flag = "--setParameter=shutdownTimeoutMillisForSignaledShutdown=1000"
        return [
            "mongod",
            "--replSet=main",
            "--bind_ip_all",
            "--dbpath=.",
            "--nounixsocket",
            *size_flags,
            quick_shutdown_flag,
        ]

    def prepare(self, nodes: Sequence[Node]) -> None:
        """Create the replica set unless it exists. Raises ConnectionError until it has a primary and secondaries."""
        # A node reports the name of its replica set only once the set has been initiated.
        if "setName" not in self.command(nodes[0], "hello"):
            config = {
                "_id": "main",
                "members": [{"_id": number, "host": node.name} for number, node in enumerate(nodes)],
                # The defaults are 10 s and 2 s.
                "settings": {"electionTimeoutMillis": 2000, "heartbeatIntervalMillis": 500},
            }
            self.command(nodes[0], "replSetInitiate", config)
        states = {member["stateStr"] for member in self.command(nodes[0], "replSetGetStatus")["members"]}
        is_ready = states in ({"PRIMARY"}, {"PRIMARY", "SECONDARY"})
        if not is_ready:
            raise ConnectionError(
                f"the replica set is not ready yet: the members are {', '.join(sorted(states))};"
                " expected a primary, with all other members as secondaries"
            )

    def ready(self, node: Node) -> bool:
        """Return whether the node is a primary or a secondary, or has not joined a replica set yet."""
        hello = self.command(node, "hello")
        return bool(hello["isWritablePrimary"] or hello["secondary"] or "setName" not in hello)

    def leads(self, node: Node) -> bool:
        return bool(self.command(node, "hello")["isWritablePrimary"])

    def checkpoint(self, node: Node) -> None:
        self.command(node, "fsync")

    def step_down(self, leader: Node) -> None:
        self.command(leader, {"replSetStepDown": 2, "secondaryCatchUpPeriodSecs": 1})

    def command(self, node: Node, *words: object) -> Any:
        if node.name not in self.admins:
            self.admins[node.name] = connect([node], directConnection=True)
        return self.admins[node.name].admin.command(*words)

    def close(self) -> None:
        for admin in self.admins.values():
            admin.close()

    class Client:
        """A client of the whole replica set, which finds the primary by itself."""

        write_concern: int | str = "majority"
        read_concern = "majority"

        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            concerns = {"w": self.write_concern, "readConcernLevel": self.read_concern}
            self.db = connect(nodes, replicaSet="main", **concerns).test
            self.nodes = {(other.name, other.port): other for other in nodes}

        @property
        def node(self) -> Node | None:
            """Return the current primary. The history records it as the node that answered the operation."""
            return self.nodes.get(self.db.client.primary)

        def close(self) -> None:
            self.db.client.close()

        def add(self, element: int) -> None:
            self.db.elements.insert_one({"_id": element})

        def remove(self, element: int) -> None:
            self.db.elements.delete_one({"_id": element})

        def members(self) -> Any:
            return self.db.elements.distinct("_id")

        def read(self, key: str) -> Any:
            document = self.db.values.find_one(key)
            return document["value"] if document else None

        def write(self, key: str, value: int) -> None:
            self.db.values.replace_one({"_id": key}, {"value": value}, upsert=True)

        def delete(self, key: str) -> None:
            self.db.values.delete_one({"_id": key})

        def append(self, key: str, element: int) -> None:
            self.db.values.update_one({"_id": key}, {"$push": {"value": element}}, upsert=True)

        def read_list(self, key: str) -> Any:
            return self.read(key) or []


class W1(MongoDb):
    """MongoDB with write concern w=1: the primary acknowledges a write without waiting for replication."""

    class Client(MongoDb.Client):
        write_concern = 1
        read_concern = "local"


class Linearizable(MongoDb):
    """MongoDB with linearizable reads: the primary confirms its leadership with a majority before it answers."""

    not_promised = ()

    class Client(MongoDb.Client):
        read_concern = "linearizable"


def connect(nodes: Sequence[Node], **options: object) -> Any:
    return library("pymongo").MongoClient(
        [node.name for node in nodes],
        retryWrites=False,
        retryReads=False,
        serverSelectionTimeoutMS=1500,
        socketTimeoutMS=10_000,
        **options,
    )
