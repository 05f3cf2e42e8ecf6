"""A scenario with assertions gets lines too, also for what the test itself sends."""

import pytest
import redis

import crosswind


def count(app, key):
    def add():
        with redis.Redis(app.address("db").host) as db:
            seen = int(db.get(key) or 0)
            db.set(key, seen + 1)
        return seen

    assert sorted(app.together(add, add)) == [0, 1]


@pytest.mark.systems
def test_a_race_within_the_test_names_its_lines(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(crosswind.ExplorationFailed) as failed:
        crosswind.explore({"db": crosswind.Redis()}, count, "race")
    lines = {"GET": "seen = int(db.get(key) or 0)", "SET": "db.set(key, seen + 1)"}
    found = [(it.name, it.place and it.place.code) for it in failed.value.result.failures[0].excerpt]
    assert sorted(found) == sorted([*lines.items()] * 2)
    assert lines["SET"] in str(failed.value)
    assert "wrote over what the other had changed" in failed.value.result.report.read_text()
