"""Finds the double charge in payments.py. Needs PostgreSQL and psycopg.

pytest -s examples/payments
"""

from contextlib import closing
from http.client import HTTPConnection

import psycopg
import pytest

import crosswind


class Database(crosswind.Postgres):
    def prepare(self, nodes):  # once for each cluster, before the next role starts
        with psycopg.connect(f"postgresql://postgres@{nodes[0].address['sql']}") as db:
            db.execute("CREATE TABLE IF NOT EXISTS charges (order_id text, idempotency_key text UNIQUE)")


class Payments(crosswind.System):
    def __init__(self, idempotent):
        env = {"HOST": "{listen.host}", "DATABASE": "postgresql://postgres@{db}", "IDEMPOTENT": idempotent}
        self.roles = {
            "db": Database(),
            "api": crosswind.Program("{python} -m payments", port=8000, env=env),
        }


def post(address, path):
    try:
        with closing(HTTPConnection(address.host, address.port, timeout=5)) as http:
            http.request("POST", path)
            return http.getresponse().status == 204
    except OSError:
        return False


def pay(app, key):
    app.eventually(lambda: post(app.address("api"), f"/pay/{key}"))  # the customer tries until it works
    with psycopg.connect(f"postgresql://postgres@{app.address('db', direct=True)}") as db:
        [charges] = db.execute("SELECT count(*) FROM charges WHERE order_id = %s", [key]).fetchone()
    assert charges == 1, f"charged {charges} times"


def test_a_retry_charges_twice():
    with pytest.raises(
        AssertionError, match=r"FAIL .* COMMIT of INSERT charges .*charged 2 times"
    ) as failure:
        crosswind.explore(Payments(idempotent=False), pay, "lose-reply")
    print(failure.value)


def test_an_idempotency_key_charges_once():
    result = crosswind.explore(Payments(idempotent=True), pay, "all")
    assert result.complete
