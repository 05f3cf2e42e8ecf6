"""Finds the two rows that Django's `get_or_create` makes without a constraint. Needs PostgreSQL, psycopg and Django.

pytest -s examples/races/test_django.py
"""

import pytest
from common import WEB, Database, post, sql

import crosswind


class Blog(crosswind.System):
    def __init__(self, unique):
        env = WEB | {"DATABASE": "{db}", "UNIQUE": unique}
        self.roles = {"db": Database(), "web": crosswind.Program("{python} -m tags", port=8000, env=env)}


def tag_twice(app, key):
    web = app.address("web")

    def tag():
        return int(post(web, f"/{key}"))

    ids = app.together(tag, tag)
    rows = sql(app, "SELECT id FROM tags_tag WHERE name = %s", key)
    assert rows == [(ids[0],)] == [(ids[1],)], f"the tag has {len(rows)} rows"


def test_get_or_create_makes_two_rows():
    with pytest.raises(AssertionError, match="the tag has 2 rows") as failure:
        crosswind.explore(Blog(unique=False), tag_twice, "race")
    print(failure.value)


def test_a_unique_constraint_leaves_one_row():
    assert crosswind.explore(Blog(unique=True), tag_twice, "race", switches=1).complete
