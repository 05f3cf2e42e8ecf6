"""The next cluster's databases start early, and nothing of the user's does."""

import os
import shutil
import signal
from contextlib import closing
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

import crosswind
from crosswind.applications.explore.running.standby import Standby, early_roles


class OwnStart(crosswind.Postgres):
    def start(self, node, nodes):
        return super().start(node, nodes)


@pytest.mark.parametrize(
    ("roles", "early"),
    [
        ({"a": crosswind.Redis(), "b": crosswind.Postgres(), "c": crosswind.Program("x")}, "ab"),
        ({"a": crosswind.Postgres(), "b": crosswind.Program("x"), "c": crosswind.Redis()}, "a"),
        ({"a": crosswind.Postgres(), "b": crosswind.Redis("--dir", "/srv")}, "a"),
        ({"a": crosswind.Postgres(), "b": crosswind.External("localhost:1")}, ""),
        ({"a": crosswind.Postgres(listen_addresses="*")}, ""),
        ({"a": crosswind.MySQL(extra_port=3307)}, ""),
        ({"a": OwnStart()}, ""),
    ],
)
def test_only_servers_that_share_nothing_start_early(roles, early):
    assert early_roles(roles, SimpleNamespace(roles=roles)) == list(early)


def test_the_init_of_a_class_does_not_run_early():
    class System:
        def __init__(self):
            self.roles = {"db": crosswind.Postgres()}

    system = System()
    assert (early_roles(System, system), early_roles(system, system)) == ([], ["db"])


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which(*crosswind.Postgres().requires), reason="needs PostgreSQL")
def test_a_waiting_server_is_used_unless_it_has_died_and_none_is_left():
    calls = []

    class Database(crosswind.Postgres):
        def prepare(self, nodes):
            calls.append("prepare")

        def close(self):
            calls.append("close")

    def waiting():
        session = standby._next._early
        assert session.loop.do(session.has_started_early())
        return session.cluster.node("db")

    with closing(Standby(partial(crosswind.start, {"db": Database()}))) as standby:
        with standby.cluster():
            second = waiting()
            assert calls == ["prepare"]
        with standby.cluster() as app:
            assert app.node("db").pid == second.pid
            third = waiting()
            os.kill(third.pid, signal.SIGKILL)
        with standby.cluster() as app:
            assert app.node("db").pid != third.pid
            unused = waiting()
    assert calls == ["prepare", "close"] * 3
    assert not any(it.directory.exists() or Path(f"/proc/{it.pid}").exists() for it in (third, unused))
