"""The SQL client on a PostgreSQL standby, and on the primary that it was before."""

from contextlib import closing

import psycopg
import pytest

import crosswind
from crosswind.system.sql.connection import UnsupportedSqlError
from tests.systems.protocols.test_bugs_by_name import installed

pytestmark = [pytest.mark.slow, pytest.mark.systems]


def test_what_only_a_standby_lacks_is_a_failed_operation():
    class Client(crosswind.SqlClient):
        dialect = "postgresql"

        def connect(self, node, nodes):
            return psycopg.connect(f"postgresql://postgres@{app.address('db', direct=True)}")

    with crosswind.start(db=installed(crosswind.Postgres(), "postgresql")) as app:
        with closing(Client(None, [])) as primary:
            primary.execute("CREATE UNLOGGED TABLE sessions (n int)")
            with pytest.raises(UnsupportedSqlError), primary.transaction():
                primary.execute("SELECT count(*) FROM sessions FOR UPDATE")

        with app.killed("db"):
            (app.node("db").directory / "data" / "standby.signal").touch()

        with closing(Client(None, [])) as standby:
            with pytest.raises(crosswind.Fail, match="hot standby"), standby.transaction():
                standby.execute("SELECT 1")
            # This refusal has the same SQLSTATE, but other words.
            with pytest.raises(crosswind.Fail, match="during recovery"):
                standby.execute("SELECT * FROM sessions")
