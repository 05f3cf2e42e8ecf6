"""The database class of the help desk. All statements pass through its one line."""

import os

import psycopg


class Database:
    def __init__(self):
        self._connection = psycopg.connect(os.environ["DB_URL"], autocommit=True)

    def execute(self, sql, *values):
        return self._send(sql, values)

    def one(self, sql, *values):
        return self._send(sql, values).fetchone()

    def close(self):
        self._connection.close()

    def _send(self, sql, values):
        return self._connection.execute(sql, values)
