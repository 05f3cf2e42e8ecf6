"""Comparing SQLite databases, also with an old SQLite."""

import sqlite3
from contextlib import closing

import pytest

from crosswind.applications.sandbox.files import databases


def changed_rows(schema, change):
    with closing(sqlite3.connect(":memory:")) as db:
        db.executescript(schema)
        old = db.serialize()
        db.executescript(change)
        return {table: rows for table, _, rows, _ in databases.differences(old, db.serialize())}


def test_rows_are_compared_without_the_pragma_of_sqlite_3_37(monkeypatch):
    def ignore_table_list(action, name, *_):
        is_unknown = action == sqlite3.SQLITE_PRAGMA and name == "table_list"
        return sqlite3.SQLITE_IGNORE if is_unknown else sqlite3.SQLITE_OK

    def connect(path, real=sqlite3.connect):
        db = real(path)
        db.set_authorizer(ignore_table_list)
        return db

    monkeypatch.setattr(sqlite3, "connect", connect)
    changed = changed_rows("CREATE TABLE orders (total)", "INSERT INTO orders VALUES (5)")
    assert changed == {"orders": [({"total": 5}, 1)]}


def test_a_build_that_cannot_copy_a_database_is_refused(monkeypatch, tmp_path):
    monkeypatch.setattr(sqlite3, "Connection", object)
    with pytest.raises(sqlite3.Error, match=r"SQLite 3\.36 or later"):
        databases.image_of(tmp_path / "shop.db")


@pytest.mark.parametrize("module", ["fts4", "fts5"])
def test_only_the_content_of_a_search_index_is_compared(module):
    schema = f"CREATE VIRTUAL TABLE notes USING {module}(text); CREATE TABLE notes_tags (tag)"
    changed = changed_rows(schema, "INSERT INTO notes VALUES ('a'); INSERT INTO notes_tags VALUES ('b')")
    assert set(changed) == {"notes_content", "notes_tags"}


@pytest.mark.parametrize(
    ("change", "name", "counts"),
    [
        ("CREATE VIEW totals AS SELECT 1", "totals", [1]),
        ("CREATE INDEX by_total ON orders (total)", "by_total", [1]),
        ("CREATE TRIGGER audit AFTER INSERT ON orders BEGIN SELECT 1; END", "audit", [1]),
        ("CREATE TABLE tenant (name PRIMARY KEY)", "tenant", [1]),
        ("ALTER TABLE orders ADD note", "orders", [-1, 1]),
        ("DROP TABLE orders", "orders", [-1]),
        ("PRAGMA user_version = 2", "user_version", [1]),
    ],
)
def test_a_change_of_the_schema_is_a_row(change, name, counts):
    rows = changed_rows("CREATE TABLE orders (total)", change)["sqlite_schema"]
    assert [(row["name"], count) for row, count in rows] == [(name, count) for count in counts]
