"""A reset of files in the cases where it could harm other files, or fail unnoticed."""

import shutil
import sqlite3
from contextlib import closing

import pytest

from crosswind.applications.sandbox.files.contents import Contents
from crosswind.applications.sandbox.files.tree import Layers, Tree


@pytest.fixture
def app(tmp_path):
    (tmp_path / "app").mkdir()
    return tmp_path / "app"


@pytest.fixture
def track(app):
    return lambda: Tree(Layers(str(app)), Contents())


def reset(tree):
    """Return the databases that could not be reset."""
    tree.look(thoroughly=True)
    return tree.restore({path: tree.original(path) for path in tree.changed})


def test_a_reset_writes_nothing_through_a_link_to_a_folder(app, track, tmp_path):
    for folder in (app / "photos", tmp_path / "mine"):
        folder.mkdir()
        (folder / "a").write_text(folder.name)
    tree = track()
    shutil.rmtree(app / "photos")
    (app / "photos").symlink_to(tmp_path / "mine")
    tree.look(thoroughly=True)
    with pytest.raises(OSError, match="a link has replaced a folder"):
        tree.restore({"/photos/a": tree.original("/photos/a")})
    assert reset(tree) == []
    assert [(app / "photos/a").read_text(), (tmp_path / "mine/a").read_text()] == ["photos", "mine"]


def test_a_link_gets_its_old_target_and_neither_target_changes(app, track, tmp_path):
    for name in ("old", "new"):
        (tmp_path / name).write_text(name)
    (app / "current").symlink_to("../old")
    tree = track()
    (app / "current").unlink()
    (app / "current").symlink_to("../new")
    assert reset(tree) == []
    assert str((app / "current").readlink()) == "../old"
    assert [(tmp_path / name).read_text() for name in ("old", "new")] == ["old", "new"]


def test_later_writes_to_a_new_file_that_stays_open_are_seen(app, track):
    tree = track()
    with (app / "ledger").open("ab", buffering=0) as ledger:
        ledger.write(b"first trial\n")
        assert reset(tree) == []
        ledger.write(b"second trial\n")
    assert (app / "ledger").read_text() == "second trial\n"
    assert reset(tree) == []
    assert not (app / "ledger").exists()


@pytest.mark.slow
def test_a_locked_database_is_named_and_is_reset_once_it_is_free(app, track):
    with closing(sqlite3.connect(app / "db", isolation_level=None)) as db:
        db.execute("CREATE TABLE sales (item)")
        tree = track()
        db.executescript("INSERT INTO sales VALUES ('lamp'); BEGIN IMMEDIATE")
        assert reset(tree) == ["/db"]
        db.execute("ROLLBACK")
        assert reset(tree) == []
        assert db.execute("SELECT * FROM sales").fetchall() == []


def test_a_damaged_database_is_named_and_left_alone(app, track):
    tree = track()
    damaged = b"SQLite format 3\0" + b"\xff" * 4096
    (app / "db").write_bytes(damaged)
    assert reset(tree) == []
    assert list(tree.unreadable) == ["/db"]
    assert (app / "db").read_bytes() == damaged
