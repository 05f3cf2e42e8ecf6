"""The thread of a scenario ends, so that Python can exit."""

import threading

import pytest

from crosswind.applications.explore.running.scenario import Scenario


def test_ctrl_c_while_it_closes_leaves_no_thread(monkeypatch):
    scenario = Scenario(lambda app, key: None, 1)
    start = threading.Thread.start
    started = []

    def interrupted(thread):
        thread.daemon = True
        start(thread)
        started.append(thread)
        raise KeyboardInterrupt

    monkeypatch.setattr(threading.Thread, "start", interrupted)
    with pytest.raises(KeyboardInterrupt):
        scenario.close()
    started[0].join(10)
    assert not started[0].is_alive()
