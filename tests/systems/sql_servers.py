"""Single servers with the SQL client. The first of each kind on PATH is used."""

import crosswind
from crosswind.system.libraries import library
from crosswind.system.sql import example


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
    consistency = "read-committed"

    class Client(MySql.Client):
        isolation = "repeatable read"


class MySqlLogged(MySql):
    """With a binary log, a commit is durable before other clients can read it."""

    roles = {"db": crosswind.MySQL(log_bin="binlog", sync_binlog=1)}
