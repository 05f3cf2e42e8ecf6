"""Single servers with the SQL client. The first of each kind on PATH is used."""

import crosswind
from crosswind.system.libraries import library
from crosswind.system.sql import example

# Without a binary log, InnoDB shows a commit before it is durable (docs/found/found.md#innodb-early-read).
LOGGED = {"db": crosswind.MySQL(log_bin="binlog", sync_binlog=1)}


class Postgres(example.MyDb):
    pass


class PostgresSnapshot(example.RepeatableRead):
    consistency = "snapshot-isolation"


class PostgresCommitted(Postgres):
    consistency = "read-committed"

    class Client(Postgres.Client):
        isolation = "read committed"


class MySql(crosswind.System):
    roles = {"db": crosswind.MySQL()}
    consistency = "serializable"

    class Client(crosswind.SqlClient):
        dialect = "mysql"

        def connect(self, node, nodes):
            return library("pymysql").connect(
                host=node.host, port=node.port, user="root", database="test", ssl_disabled=True
            )


class MySqlRepeatable(MySql):
    roles = LOGGED
    consistency = "read-committed"

    class Client(MySql.Client):
        isolation = "repeatable read"


class MySqlLogged(MySql):
    roles = LOGGED
