"""Crashes settings.py at each of its disk calls. Needs FUSE, and root or fusermount3.

pytest examples/settings -s
"""

import pytest

import crosswind


def settings(mode):
    command = "{python} -S {here}/settings.py " + mode
    return crosswind.Program(command, setup=command + " old")


def save(app, key):
    app.run("new")


def is_old_or_new(app, key, finished):
    assert app.run().strip() in (["new"] if finished else ["old", "new"])


def test_a_file_replaced_without_fsync_is_lost():
    with pytest.raises(AssertionError, match=r"FAIL +power-off +program -> disk: after the scenario"):
        crosswind.explore(settings("hasty"), save, check=is_old_or_new)


@pytest.mark.parametrize("mode", ["careful", "sqlite"])
def test_the_setting_survives_every_crash(mode):
    assert crosswind.explore(settings(mode), save, check=is_old_or_new, repeats=20).complete
