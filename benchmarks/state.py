"""Measures what reading and resetting a store cost in a trial, beside untouched rows in the table that changes."""

from __future__ import annotations

import argparse
import resource
import statistics
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import psycopg
import pymysql
import redis

import crosswind
from crosswind.applications.stores import Store, Stores, stores_of

READS = 5
TRIALS = 10
LIMIT_S = 0.5
# For a request that changes 10,000 rows, and for all rows of MySQL together.
BULK = "10,000 changed rows"
BULK_LIMIT_S = 5.0
LIMIT_MB = 150
_TABLES = """
    create table orders (id int primary key, note varchar(80));
    create table items (id int primary key, owner int, foreign key (owner) references orders (id) on delete cascade);
    create table events (n int, note varchar(80));
    create table settings (id int primary key, note varchar(80));
    insert into settings select n, 'on' from {numbers} where n <= 200;
    insert into orders select n, concat(n, repeat('x', 27)) from {numbers};
    insert into items select n, n from {numbers};
    insert into events select n, concat(n, repeat('x', 27)) from {numbers}"""
# {case: (its statements, the rows that they change)}
_CASES = {
    "table with a key": (
        "insert into orders values (0, 'new'); update orders set note = 'x' where id = 7",
        2,
    ),
    "cascading delete": ("delete from orders where id = 7", 2),
    "table without a key": ("insert into events values (0, 'new')", 1),
    "small table": ("update settings set note = 'x' where id = 7", 1),
    BULK: ("update orders set note = 'x' where id <= 10000", 10_000),
}
Cases = dict[str, tuple[Callable[[], object], int]]


@contextmanager
def filled(store: Store, rows: int) -> Iterator[Cases]:
    """Fill a store with rows. Yield each case's change, with the number of rows that it changes."""
    host, port = store.address
    if store.kind == "redis":
        with redis.Redis(host, port) as cache:
            cache.mset({f"order:{n}": n for n in range(rows)})
            yield {"keys": (lambda: cache.mset({"order:7": "x", "order:new": "y"}), 2)}
        return

    is_postgres = store.kind == "postgres"
    db: psycopg.Connection[Any] | pymysql.Connection[Any]
    if is_postgres:
        db = psycopg.connect(host=host, port=port, user=store.user, autocommit=True)
    else:
        db = pymysql.connect(host=host, port=port, user=store.user, database="test", autocommit=True)
    with db:

        def runner(statements: str) -> Callable[[], object]:
            return lambda: [db.cursor().execute(statement) for statement in statements.split(";")]

        # A table of the numbers from 1 to `rows`, in the SQL of PostgreSQL or of MariaDB.
        numbers = f"generate_series(1, {rows}) n" if is_postgres else f"(select seq n from seq_1_to_{rows}) t"
        runner(_TABLES.format(numbers=numbers))()
        yield {case: (runner(statements), count) for case, (statements, count) in _CASES.items()}


def trial(stores: Stores, change: Callable[[], object], changed_rows: int) -> float:
    """Change the store, and return the seconds that the reads and the reset of one trial take."""
    change()
    started_s = time.perf_counter()
    for _ in range(READS):
        assert len(stores.read()) == changed_rows
    stores.reset()
    elapsed_s = time.perf_counter() - started_s
    assert not stores.read()
    return elapsed_s


def time_store(store: Store, cases: Cases) -> bool:
    """Print the times of one store, and return whether a case missed its limit."""
    has_missed = False
    started_s = time.perf_counter()
    with Stores([store]) as stores:
        print(f"{store.name:9}{'once, at the start':21}{time.perf_counter() - started_s:7.3f} s")
        for case, (change, changed_rows) in cases.items():
            median_s = statistics.median(trial(stores, change, changed_rows) for _ in range(TRIALS))
            print(f"{store.name:9}{case:21}{median_s:7.3f} s")
            has_missed |= median_s > (BULK_LIMIT_S if case == BULK else LIMIT_S)

        started_s = time.perf_counter()
        assert not stores.verify()
        print(f"{store.name:9}{'checksums':21}{time.perf_counter() - started_s:7.3f} s")
    return has_missed


def main() -> bool:
    """Print the times of all stores, and return whether a limit was missed."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", type=int, default=100_000, help="in each of three tables; at least 10,000")
    rows = parser.parse_args().rows
    has_missed = False
    print(f"The median of {TRIALS} trials of {READS} reads and a reset, beside {rows:,} rows in each table:")
    with crosswind.start(
        postgres=crosswind.Postgres(), mysql=crosswind.MySQL(), redis=crosswind.Redis()
    ) as app:
        for store in stores_of(app):
            with filled(store, rows) as cases:
                has_missed |= time_store(store, cases)
            if store.kind == "mysql":
                megabytes = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
                print(f"{store.name:9}{'peak memory':21}{megabytes:7.0f} MB")
                has_missed |= megabytes > LIMIT_MB
    return has_missed


if __name__ == "__main__":
    raise SystemExit(main())
