"""A store's own socket file, which stays behind when the store is killed."""

import errno
import os
import socket
import sys
from contextlib import closing

import pytest

from crosswind.harness.explore.appfile.confinement import Confinement
from crosswind.harness.explore.appfile.file import read
from crosswind.harness.explore.judgement.side_effects import SideEffects
from crosswind.system.interface import Address

APP = """
roles.db = "mysql"
roles.archive = "mysql"
roles.api = { port = 18144, run = "true" }
"""
# Leaves a socket file without a server, and then calls it, as MariaDB does when it starts after a crash.
CALL_STALE_SOCKET = """
import socket, sys
with socket.socket(socket.AF_UNIX) as server:
    server.bind("mysql.sock")
sys.exit(socket.socket(socket.AF_UNIX).connect_ex("mysql.sock"))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("role", "expected"), [("db", errno.ECONNREFUSED), ("archive", errno.ECONNREFUSED), ("api", 0)]
)
def test_a_stale_socket_leads_a_service_to_the_store_but_refuses_a_store(role, expected, tmp_path):
    project = tmp_path / "project"
    project.mkdir()
    (project / "app.toml").write_text(APP)
    confinement = Confinement(read(project / "app.toml"), [], is_recorded=False)

    with closing(confinement), socket.create_server(("127.0.0.1", 0)) as proxy:
        address = Address(f"127.0.0.1:{proxy.getsockname()[1]}")
        policy = confinement.policy(role, {"db": address, "archive": address})
        sandbox = confinement.sandbox(tmp_path / "cluster")
        folder = sandbox.view.path(project) if policy.has_view else tmp_path
        command = [sys.executable, "-c", CALL_STALE_SOCKET]
        code = sandbox.run(command, policy, os.environ.copy(), folder, [0, 1, 2], 120)

        assert code == expected
        assert confinement.watch() == SideEffects([], [])
