"""Subclasses of the included SQL systems as users wrote them before `SqlClient`. Never adapt them to a change."""

from crosswind.system import galera, postgres
from crosswind.system.libraries import library


class OwnPostgres(postgres.Postgres):
    """Its own statements and the inherited ones meet in each table."""

    class Client(postgres.Postgres.Client):
        def execute(self, statement, parameters=None):
            return self.db.execute(statement, parameters)

        def write(self, key, value):
            self.execute(postgres.WRITE, [key, value])

        def read_list(self, key):
            row = self.execute("SELECT * FROM lists WHERE key = %s", [key]).fetchone()
            return row[-1] if row else self._step("r", key, None)

        def add(self, element):
            with self.db.transaction():
                self.execute("INSERT INTO elements VALUES (%s)", [element])

        def balances(self):
            return dict(self.execute("TABLE accounts").fetchall())


class OwnRegisters(postgres.Postgres):
    """An inherited `cas` would use other rows."""

    class Client(postgres.Postgres.Client):
        delete = None

        def read(self, key):
            return super().read(f"my-{key}")

        def write(self, key, value):
            super().write(f"my-{key}", value)


class WeakByDriver(postgres.Postgres):
    class Client(postgres.Postgres.Client):
        def __init__(self, node, nodes):
            self.db = library("psycopg").connect(postgres.conninfo(nodes), autocommit=True)


class Unlogged(postgres.Postgres):
    def prepare(self, nodes):
        super().prepare(nodes)
        postgres.ask(nodes[0], "ALTER TABLE elements SET UNLOGGED")


class OwnGalera(galera.SyncWait):
    class Client(galera.Galera.Client):
        def add(self, element):
            self.sql("INSERT INTO elements VALUES (%s)", element)

        def read_list(self, key):
            found = self.sql("SELECT elements FROM lists WHERE id = %s FOR UPDATE", key)
            return found[0].split(",") if found else []
