"""Finds the reader that puts an old price back into the cache. Needs PostgreSQL, psycopg and Redis.

pytest -s examples/races/test_cache.py
"""

from functools import partial

import pytest
import redis
from common import Database, connect, sql

import crosswind


class Catalogue(crosswind.System):
    roles = {"db": Database(), "redis": crosswind.Redis()}


def cache_at(address):
    return redis.Redis(address.host, address.port)


def price(app, item, locks):
    """Return an item's price. With the lock, the price cannot change before it is in the cache."""
    with cache_at(app.address("redis")) as cache, connect(app.address("db")) as db:
        if cached := cache.get(item):
            return int(cached)
        with db.transaction():
            query = "SELECT cents FROM prices WHERE item = %s" + (" FOR SHARE" if locks else "")
            [cents] = db.execute(query, [item]).fetchone()
            cache.set(item, cents)
        return cents


def set_price(app, item, cents):
    with cache_at(app.address("redis")) as cache, connect(app.address("db")) as db:
        db.execute("UPDATE prices SET cents = %s WHERE item = %s", [cents, item])
        cache.delete(item)


def read_during_a_change(app, key, locks=False):
    sql(app, "INSERT INTO prices VALUES (%s, 100)", key)
    app.together(partial(price, app, key, locks), partial(set_price, app, key, 200))
    with cache_at(app.address("redis", direct=True)) as cache:
        assert cache.get(key) in (None, b"200"), "the cache keeps the old price"


def read_with_a_lock(app, key):
    read_during_a_change(app, key, locks=True)


def test_the_cache_keeps_an_old_price():
    with pytest.raises(AssertionError, match="the cache keeps the old price") as failure:
        crosswind.explore(Catalogue, read_during_a_change, "race")
    print(failure.value)


def test_a_lock_keeps_the_cache_fresh():
    assert crosswind.explore(Catalogue, read_with_a_lock, "race", budget_s=300).complete
