"""MariaDB Galera Cluster (https://mariadb.com/docs/galera-cluster) with PyMySQL. Every node accepts writes.

    pytest --system=galera --workload=set --nemesis=power-off           # passes
    pytest --system=galera:NoFlush --workload=set --nemesis=power-off   # loses commits
    pytest --system=galera --workload=append --nemesis=none             # stale reads
    pytest --system=galera:SyncWait --workload=append --nemesis=none    # passes

Jepsen found both failures in version 12.1.2 (https://jepsen.io/blog/2026-03-16-mariadb-galera-cluster-12.1.2).
"""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from typing import Any

from crosswind.system.interface import Fail, Network, Node, Start, System
from crosswind.system.libraries import library

SERVER = shutil.which("mariadbd") or "/usr/sbin/mariadbd"
PROVIDER = "/usr/lib/galera/libgalera_smm.so"
# The timeouts are less than half of the defaults, and the files are small, so that runs are short.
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
        if node != nodes[0]:  # it gets its data from another node
            return Start([SERVER, config], files=files, setup=["mkdir", "data"], root=False)
        install = ["mariadb-install-db", config]
        return Start([SERVER, config, "--wsrep-new-cluster"], files=files, setup=install, root=False)

    def ready(self, node: Node) -> bool:
        with connect(node) as db, db.cursor() as cursor:
            cursor.execute("SHOW STATUS LIKE 'wsrep_local_state_comment'")
            return bool(cursor.fetchone()[1] == "Synced")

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

    class Client:
        def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
            self.db = connect(node)
            self.commits = True  # whether a statement commits: each does, except between BEGIN and COMMIT

        def close(self) -> None:
            self.db.close()

        def sql(self, statement: str, *values: object) -> list[Any]:
            """Run a statement, and return the first column of its result.

            After a Fail, the harness closes the client, which rolls back the open transaction.
            """
            try:
                with self.db.cursor() as cursor:
                    cursor.execute(statement, values)
                    return [row[0] for row in cursor]
            except self.db.OperationalError as error:
                if error.args[0] in REFUSALS or (error.args[0] == DEADLOCK and not self.commits):
                    raise Fail(error.args[1]) from None
                raise

        def append(self, key: str, element: int) -> int:
            update = "elements = CONCAT_WS(',', elements, VALUES(elements))"
            self.sql(f"INSERT INTO lists VALUES (%s, %s) ON DUPLICATE KEY UPDATE {update}", key, element)
            return element

        def read_list(self, key: str) -> Any:
            found = self.sql("SELECT elements FROM lists WHERE id = %s", key)
            return found[0].split(",") if found else []

        def txn(self, operations: list[list[Any]]) -> list[list[Any]]:
            self.commits = False
            self.sql("BEGIN")
            done = [
                [f, key, self.append(key, element) if f == "append" else self.read_list(key)]
                for f, key, element in operations
            ]
            self.commits = True
            self.sql("COMMIT")
            return done

        def add(self, element: int) -> None:
            self.sql("INSERT INTO elements VALUES (%s)", element)

        def remove(self, element: int) -> None:
            self.sql("DELETE FROM elements WHERE element = %s", element)

        def members(self) -> list[int]:
            return self.sql("SELECT element FROM elements")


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
