"""A SQL database under test. This file runs as it is, on PostgreSQL; change it to start and reach your own.

pytest --system=example.py --workload=phantom --nemesis=kill                 # passes
pytest --system=example.py:RepeatableRead --workload=phantom --nemesis=none  # finds phantoms
crosswind hunt --system=example.py --time-limit=2m
"""

from collections.abc import Sequence

import crosswind


class MyDb(crosswind.System):
    # Or crosswind.MySQL(), or crosswind.Program("mydb --listen {listen}", port=5432).
    roles = {"db": crosswind.Postgres(deadlock_timeout="50ms")}
    requires = {"psycopg": "pip install 'psycopg[binary]'"}
    consistency = "serializable"  # what the database promises at the isolation level below

    class Client(crosswind.SqlClient):
        dialect = "postgresql"  # or "mysql"
        isolation = "serializable"

        def connect(self, node: crosswind.Node, nodes: Sequence[crosswind.Node]) -> object:
            import psycopg

            return psycopg.connect(host=node.host, port=node.port, user="postgres", connect_timeout=2)


class RepeatableRead(MyDb):
    """A level that is too weak for the promise. It passes with --consistency=snapshot-isolation."""

    class Client(MyDb.Client):
        isolation = "repeatable read"
