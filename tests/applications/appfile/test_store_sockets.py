"""A server's own socket file, which stays behind when the server is killed."""

import errno
import os
import socket
import sys
from contextlib import closing

import pytest

from crosswind.applications.appfile.confinement import Confinement
from crosswind.applications.appfile.file import read
from crosswind.applications.judgement.search.side_effects import SideEffects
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
# Calls a usual socket that does not exist, as a client with default settings does.
CALL_MISSING_SOCKET = """
import socket, sys
sys.exit(socket.socket(socket.AF_UNIX).connect_ex("mysql.sock"))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("role", "program", "expected"),
    [
        ("db", CALL_STALE_SOCKET, errno.ECONNREFUSED),
        ("archive", CALL_STALE_SOCKET, errno.ECONNREFUSED),
        ("api", CALL_STALE_SOCKET, errno.ECONNREFUSED),
        ("api", CALL_MISSING_SOCKET, 0),
    ],
    ids=["store", "second store", "service", "client"],
)
def test_a_stale_socket_is_refused_but_a_missing_one_leads_to_the_store(role, program, expected, tmp_path):
    project = tmp_path / "project"
    project.mkdir()
    (project / "app.toml").write_text(APP)
    confinement = Confinement(read(project / "app.toml"), [], is_recorded=False)

    with closing(confinement), socket.create_server(("127.0.0.1", 0)) as proxy:
        address = Address(f"127.0.0.1:{proxy.getsockname()[1]}")
        policy = confinement.policy(role, {"db": address, "archive": address})
        sandbox = confinement.sandbox(tmp_path / "cluster")
        folder = sandbox.view.path(project) if policy.has_view else tmp_path
        command = [sys.executable, "-c", program]
        code = sandbox.run(command, policy, os.environ.copy(), folder, [0, 1, 2], 120)

        assert code == expected
        assert confinement.watch() == SideEffects([], [])
