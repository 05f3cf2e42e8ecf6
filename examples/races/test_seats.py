"""Finds the seat that seats.js books twice. Needs Redis, Node.js and psycopg.

pytest -s examples/races/test_seats.py
"""

import pytest
from common import WEB, post

import crosswind


class Theatre(crosswind.System):
    requires = {"node": "apt install nodejs"}

    def __init__(self, atomic):
        env = WEB | {"REDIS": "{redis}", "ATOMIC": atomic}
        self.roles = {
            "redis": crosswind.Redis(),
            "api": crosswind.Program("node {here}/seats.js", port=8000, env=env),
        }


def book_twice(app, key):
    api = app.address("api")

    def book():
        return post(api, f"/{key}")

    answers = sorted(app.together(book, book))
    assert answers == ["booked", "taken"], f"the answers are {answers}"


def test_a_seat_is_booked_twice():
    with pytest.raises(AssertionError, match=r"the answers are \['booked', 'booked'\]") as failure:
        crosswind.explore(Theatre(atomic=False), book_twice, "race")
    print(failure.value)


def test_an_atomic_set_books_it_once():
    assert crosswind.explore(Theatre(atomic=True), book_twice, "race").complete
