"""The user's files that an application writes."""

import time

from crosswind.harness.explore.judgement.own_files import written_since


def test_a_written_file_is_named_but_no_log_and_no_older_file(tmp_path):
    for name in ("data/shop.sqlite", "server.log", "__pycache__/a.pyc", ".git/index"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    assert written_since(tmp_path, 0) == ["data/shop.sqlite"]
    assert written_since(tmp_path, time.time() + 60) == []
