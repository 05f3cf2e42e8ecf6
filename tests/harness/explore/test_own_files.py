"""The user's files that an application writes."""

import time

from crosswind.harness.explore.judgement import own_files
from crosswind.harness.explore.judgement.own_files import written_since


def test_a_written_file_is_named_but_no_log_and_no_older_file(tmp_path):
    for name in ("data/shop.sqlite", "server.log", "__pycache__/a.pyc", ".git/index"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    assert written_since(tmp_path, 0) == (["data/shop.sqlite"], True)
    assert written_since(tmp_path, time.time() + 60) == ([], True)


def test_a_search_that_stops_early_says_so(tmp_path, monkeypatch):
    (tmp_path / "data").mkdir()
    (tmp_path / "data/shop.sqlite").touch()
    monkeypatch.setattr(own_files, "MOST_ENTRIES", 2)
    assert written_since(tmp_path, 0) == ([], False)
