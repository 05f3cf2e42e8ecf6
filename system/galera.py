"""MariaDB Galera Cluster (https://mariadb.com/docs/galera-cluster) with PyMySQL. Every node accepts writes.

    pytest --system=galera --workload=set --nemesis=power-off           # passes
    pytest --system=galera:NoFlush --workload=set --nemesis=power-off   # loses commits
    pytest --system=galera --workload=append --nemesis=none             # stale reads
    pytest --system=galera:SyncWait --workload=append --nemesis=none    # passes

Jepsen found both failures in version 12.1.2 (https://jepsen.io/blog/2026-03-16-mariadb-galera-cluster-12.1.2).
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from crosswind.system.interface import Fail, Network, Node, Start, System
from crosswind.system.libraries import library
from crosswind.system.sql.connection import level_of
from crosswind.system.sql.included import IncludedClient
from crosswind.system.sql.tables import Schema, Table

SERVER = shutil.which("mariadbd") or "/usr/sbin/mariadbd"
PROVIDER = "/usr/lib/galera/libgalera_smm.so"
# The timeouts are less than half of the defaults, and the files are small, so that runs can be short.
# InnoDB writes pages and checkpoints as soon as a page is dirty.
CONFIG = """\
[mysqld]
datadir = {node.directory}/data
tmpdir = {node.directory}
socket = /run/mariadb.sock
skip_grant_tables
skip_name_resolve
binlog_format = ROW
innodb_autoinc_lock_mode = 2
innodb_log_file_size = 8M
innodb_max_dirty_pages_pct_lwm = 0.001
innodb_flush_log_at_trx_commit = {system.flush_log}
wsrep_on = ON
wsrep_provider = {provider}
wsrep_provider_options = "gcache.size=8M; evs.suspect_timeout=PT2S; evs.keepalive_period=PT0.5S; \
evs.join_retrans_period=PT0.5S; pc.wait_prim_timeout=PT120S"
wsrep_cluster_address = gcomm://{names}
wsrep_node_address = {node.host}
wsrep_sync_wait = {system.sync_wait}
wsrep_retry_autocommit = 0
"""
# As MariaDB's systemd unit does: find the last commit on the disk, and tell the cluster.
RESTART = """
position=$("$@" --wsrep-recover 2>&1 | sed -n 's/.*Recovered position: *//p')
exec "$@" ${position:+"--wsrep-start-position=$position"}
"""
# Errors after which the transaction cannot commit: changed row, node not ready, lock timeout.
REFUSALS = (1020, 1047, 1205)
# A conflict. From a statement that commits, it may also mean that the node lost its connection to the group while it
# replicated the transaction (wsrep-lib, transaction::certify_commit). Then the others may have committed it.
DEADLOCK = 1213
SCHEMA = Schema(
    lists=(Table("lists", secondary="", value="elements", appended="CONCAT_WS(',', elements, %s)"),),
    elements=Table("elements", key="element", secondary="", value=""),
)


class Galera(System):
    """A MariaDB Galera cluster in which each node flushes its log at every commit."""

    network: Network = "hosts"
    ports = {"sql": 3306}
    requires = {SERVER: "apt-get install mariadb-server galera-4", "pymysql": "pip install PyMySQL"}
    uncertain = ("pymysql.OperationalError", "pymysql.InterfaceError", "pymysql.InternalError")
    failover_s = 3.0
    start_s = 120
    catch_up_s = 30
    flush_log = 1
    sync_wait = 0
    maintenance = ("optimize",)

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        names = ",".join(other.name for other in nodes)
        files = {"my.cnf": CONFIG.format(node=node, names=names, provider=PROVIDER, system=self)}
        config = f"--defaults-file={node.directory}/my.cnf"
        if not node.first_start:
            return Start(["sh", "-c", RESTART, "restart", SERVER, config], root=False)
        if node != nodes[0]:  # such a node gets its data from another node
            return Start([SERVER, config], files=files, setup=["mkdir", "data"], root=False)
        install = ["mariadb-install-db", config]
        return Start([SERVER, config, "--wsrep-new-cluster"], files=files, setup=install, root=False)

    def ready(self, node: Node) -> bool:
        with connect(node) as db, db.cursor() as cursor:
            cursor.execute("SHOW STATUS LIKE 'wsrep_local_state_comment'")
            _name, state = cursor.fetchone()
            return bool(state == "Synced")

    def prepare(self, nodes: Sequence[Node]) -> None:
        for node in nodes:  # a node may apply the statements of others late
            with connect(node) as db, db.cursor() as cursor:
                cursor.execute("CREATE TABLE IF NOT EXISTS lists (id VARCHAR(64) PRIMARY KEY, elements TEXT)")
                cursor.execute("CREATE TABLE IF NOT EXISTS elements (element BIGINT PRIMARY KEY)")

    def optimize(self, node: Node) -> bool:
        """Rebuild the tables, on all nodes."""
        with connect(node) as db, db.cursor() as cursor:
            cursor.execute("OPTIMIZE TABLE lists, elements")
            return any(row[-1] == "OK" for row in cursor)

    class Client(IncludedClient):
        dialect = "mysql"
        isolation = "repeatable read"
        _sql_schema = SCHEMA
        _newer_operations = (
            *IncludedClient._newer_operations,
            *("read", "write", "delete", "register_txn", "transfer", "balances"),
        )

        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            self.db = self.connect(node, nodes) if self._is_managed else connect(node)
            self.commits = True  # whether a statement commits: each does, except between BEGIN and COMMIT
            # By default, the server's own setting decides.
            if self._is_managed and self.isolation != Galera.Client.isolation:
                self.execute(self._dialect.session.format(level=level_of(self.isolation).upper()))

        def connect(self, node: Node, nodes: Sequence[Node]) -> Any:
            return connect(node)

        # The remaining methods exist because users' subclasses call and override them.
        def sql(self, statement: str, *values: object) -> list[Any]:
            """Run a statement, and return the first column of its result.

            After a Fail, the harness closes the client, which rolls back the open transaction.
            """
            try:
                with self.db.cursor() as cursor:
                    cursor.execute(statement, values)
                    return [row[0] for row in cursor]
            except self.db.OperationalError as error:
                code = error.args[0]
                if code in REFUSALS or (code == DEADLOCK and not self.commits):
                    raise Fail(error.args[1]) from None
                raise

        def append(self, key: str, element: int) -> int:
            super().append(key, element)
            return element

        def read_list(self, key: str) -> Any:
            text = self._varied.get(SCHEMA.lists[0], key)
            return text.split(",") if text else []

        def _send_sql(self, statement: str, *values: object) -> list[Any]:
            if self._is_managed:
                return self.execute(statement, *values)
            return [(value,) for value in self.sql(statement, *values)]

        def _sql_transaction(self) -> Any:
            return self.transaction() if self._is_managed else self._transaction_by_sql()

        @contextmanager
        def _transaction_by_sql(self) -> Iterator[None]:
            self.commits = False
            self.sql("BEGIN")
            yield
            self.commits = True
            self.sql("COMMIT")


class NoFlush(Galera):
    """A Galera cluster in which each node flushes its log once a second."""

    flush_log = 0


class SyncWait(Galera):
    """A Galera cluster in which a read waits until the node has applied all earlier commits."""

    sync_wait = 1


def connect(node: Node) -> Any:
    limits = {"connect_timeout": 2, "read_timeout": 10}
    return library("pymysql").connect(
        host=node.name, user="root", database="test", autocommit=True, ssl_disabled=True, **limits
    )
