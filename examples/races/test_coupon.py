"""Finds the coupon that works twice in coupons.py. Needs PostgreSQL and psycopg.

pytest -s examples/races/test_coupon.py
"""

import pytest
from common import WEB, Database, post, sql

import crosswind


class Shop(crosswind.System):
    def __init__(self, locks):
        env = WEB | {"DATABASE": "postgresql://postgres@{db}", "LOCKS": locks}
        self.roles = {"db": Database(), "api": crosswind.Program("{python} -m coupons", port=8000, env=env)}


def redeem_twice(app, key):
    sql(app, "INSERT INTO coupons VALUES (%s)", key)
    api = app.address("api")

    def redeem():
        return post(api, f"/{key}")

    answers = sorted(app.together(redeem, redeem))
    assert answers == ["no", "yes"], f"the answers are {answers}"


def test_a_coupon_works_twice():
    with pytest.raises(AssertionError, match=r"the answers are \['yes', 'yes'\]") as failure:
        crosswind.explore(Shop(locks=False), redeem_twice, "race")
    print(failure.value)


def test_a_locked_coupon_works_once():
    assert crosswind.explore(Shop(locks=True), redeem_twice, "race", switches=1).complete
