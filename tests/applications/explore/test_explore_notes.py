"""A check that changes the scenario's notes is noticed, and one that only reads them is not."""

from collections import defaultdict
from functools import partial

import pytest

from crosswind.applications.explore.disk.notes import Notes

ACKNOWLEDGED = defaultdict(list)


class Book:
    def __init__(self):
        self.keys = ["k"]

    def scenario(self, app, key):
        self.keys.append(key)


def note(key):
    ACKNOWLEDGED[key].append(1)


def by_helper():
    note("k")
    return lambda app, key: note(key), ACKNOWLEDGED["k"].pop


def by_object():
    book = Book()
    return book.scenario, book.keys.clear


def by_argument():
    keys = {"k"}
    return partial(lambda keys, app, key: keys.add(key), keys), keys.pop


def by_variable():
    count = 1

    def scenario(app, key):
        nonlocal count
        count += 1

    def reset():
        nonlocal count
        count = 0

    return scenario, reset


@pytest.mark.parametrize("make", [by_helper, by_object, by_argument, by_variable])
def test_a_change_of_the_notes_is_noticed(make):
    scenario, consume = make()
    notes = Notes(scenario)
    assert not notes.are_changed()
    consume()
    assert notes.are_changed()
