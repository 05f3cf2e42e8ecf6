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
from contextlib import closing
from typing import Any

from crosswind.system._released import DEADLOCK, REFUSALS  # noqa: F401
from crosswind.system.interface import Network, Node, Start, System
from crosswind.system.libraries import library
from crosswind.system.sql.client import SCHEMA, SqlClient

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
    maintenance = ("optimize", "change_index", "change_column")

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
            with closing(Galera.Client(node, nodes)) as client:
                client.reset_tables()

    def optimize(self, node: Node) -> bool:
        """Rebuild the tables, on all nodes."""
        with connect(node) as db, db.cursor() as cursor:
            cursor.execute(f"OPTIMIZE TABLE {', '.join(SCHEMA)}")
            return any(row[-1] == "OK" for row in cursor)

    class Client(SqlClient):
        dialect = "mysql"
        isolation = "repeatable read"

        def connect(self, node: Node, nodes: Sequence[Node]) -> Any:
            return connect(node)

        def sql(self, statement: str, *values: object) -> list[Any]:
            """Run a statement, and return the first column of its result."""
            return [row[0] for row in self.execute(statement, *values)]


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
