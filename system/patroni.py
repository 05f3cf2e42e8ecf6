"""PostgreSQL under Patroni (https://patroni.readthedocs.io) with psycopg: three database nodes and one etcd.

    pytest --system=patroni --workload=set --nemesis=partition --time-limit=2m               # loses commits
    pytest --system=patroni:Synchronous --workload=set --nemesis=partition --time-limit=2m   # passes

By default "the cluster is allowed to lose some committed transactions to ensure availability"
(https://patroni.readthedocs.io/en/latest/replication_modes.html). A failover takes 20 s at least, so runs are long.
"""

from __future__ import annotations

import json
import shutil
import sys
from collections.abc import Sequence
from pathlib import Path

from crosswind.system.interface import Network, Node, Start, System
from crosswind.system.postgres import SERVER, TABLES, Postgres, ask
from crosswind.system.program import Program
from crosswind.system.servers.programs import answers_ok

PATRONI = ["patroni"] if shutil.which("patroni") else [sys.executable, "-m", "patroni"]
ETCD = Program(
    "etcd --data-dir=data --listen-client-urls=http://{listen} --advertise-client-urls=http://{address}",
    port=2379,
)
# How long the leader's key lives in etcd. Patroni accepts nothing shorter.
TTL_S = 20


class Database:
    """The role of the nodes that run PostgreSQL under Patroni. `settings` go into Patroni's dynamic configuration."""

    count = 3
    ports = {"sql": 5432, "rest": 8008}
    failover_s = TTL_S + 4.0

    def __init__(self, **settings: object) -> None:
        self.settings = settings

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        """Return how to start Patroni, which runs the node's PostgreSQL. Its file is JSON, which is valid YAML."""
        cluster_settings = {
            "ttl": TTL_S,
            "loop_wait": 2,
            "retry_timeout": 4,
            "postgresql": {
                "use_pg_rewind": True,
                "parameters": {"max_connections": 200, "deadlock_timeout": "50ms"},
            },
        }
        config = {
            "scope": "main",
            "name": node.name,
            "etcd3": {"hosts": [other.address["main"] for other in nodes if other.role == "etcd"]},
            "restapi": {"listen": node.listen["rest"], "connect_address": node.address["rest"]},
            "watchdog": {"mode": "off"},  # a watchdog would reset this machine
            "bootstrap": {
                "dcs": cluster_settings | self.settings,
                "initdb": ["no-locale", "data-checksums", {"encoding": "UTF8"}, {"wal-segsize": "1"}],
            },
            "postgresql": {
                "bin_dir": str(Path(SERVER).resolve().parent),
                "data_dir": str(node.directory / "data"),
                "pgpass": str(node.directory / "pgpass"),
                "listen": node.listen["sql"],
                "connect_address": node.address["sql"],
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "standby"},
                },
                "pg_hba": ["host all,replication all samenet trust"],
                "parameters": {"unix_socket_directories": "", "shared_buffers": "16MB"},
                "basebackup": {"checkpoint": "fast"},
            },
        }
        return Start([*PATRONI, "patroni.yml"], files={"patroni.yml": json.dumps(config)}, root=False)

    def ready(self, node: Node) -> bool:
        return answers_ok(node.address["rest"], "/health")

    def leads(self, node: Node) -> bool:
        return answers_ok(node.address["rest"], "/primary")


class Patroni(System):
    """A Patroni cluster with asynchronous replication, which is the default."""

    network: Network = "hosts"
    roles = {"etcd": ETCD, "db": Database()}
    requires = {
        "patroni": "pip install 'patroni[etcd3]'",
        "etcd": "apt-get install etcd-server",
        **Postgres.requires,
    }
    uncertain = Postgres.uncertain
    failed = Postgres.failed
    start_s = 180

    def prepare(self, nodes: Sequence[Node]) -> None:
        (primary,) = (node for node in databases(nodes) if not ask(node, "SELECT pg_is_in_recovery()"))
        ask(primary, TABLES)

    class Client(Postgres.Client):
        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            super().__init__(node, databases(nodes))


class Synchronous(Patroni):
    """Patroni in synchronous mode: a commit waits for a standby, and only that standby may be promoted."""

    roles = {"etcd": ETCD, "db": Database(synchronous_mode=True, synchronous_mode_strict=True)}


def databases(nodes: Sequence[Node]) -> list[Node]:
    return [node for node in nodes if node.role == "db"]
