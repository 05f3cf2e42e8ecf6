"""Packaged programs write to folders such as /var/cache. Each test has its own /srv, in a mount namespace."""

import os
import shlex
import sys

import pytest

from tests.applications.appfile.test_command import run
from tests.applications.sandbox.confinement.machines import MACHINES
from tests.applications.sandbox.confinement.test_sandbox import write

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.geteuid() != 0, reason="needs root, for mounts")]

# It runs a script in a sandbox, and prints what the machine lacks.
CONFINED = """import os, sys
from pathlib import Path
from crosswind.applications.sandbox.confinement.client import Sandbox
from crosswind.applications.sandbox.confinement.connections import Policy
sandbox = Sandbox([Path.cwd()])
print(sandbox.lacks, flush=True)
code = sandbox.run(["sh", "-ec", sys.argv[1]], Policy("api"), os.environ, sandbox.view.path(Path.cwd()), [0, 1, 2], 120)
sandbox.close()
sys.exit(code)
"""
INSTALL = """mount -t tmpfs -o mode=755 none /srv; mkdir -p /srv/cache/shop /srv/log /srv/volume
mount -t tmpfs -o mode=755 none /srv/volume; mkdir /srv/volume/shop
echo real | tee /srv/cache/shop/old /srv/log/shop.log >/dev/null
"""
WRITE = """cd /srv; rm cache/shop/old; mkdir cache/shop/pages; echo new >> log/shop.log; echo 1 > volume/shop/pid
cat log/shop.log volume/shop/pid"""
LIST = "find /srv -printf '%p %s %m\\n' | sort"


def confined(script, machine=()):
    return shlex.join([*machine, sys.executable, "-c", CONFINED, script])


def on_own_machine(script, folder):
    """Run a script after INSTALL, check that it succeeds and that /srv is unchanged, and return its output."""
    before, _, script = script.rpartition("\n---\n")
    whole = f'{INSTALL}{before}\nbefore=$({LIST})\n{script}\ntest "$before" = "$({LIST})"'
    code, output = run(shlex.join(["unshare", "-m", "bash", "-ec", whole]), folder)
    assert code == 0, output
    return output


@pytest.mark.parametrize("machine", ["overlay", "overlay-user"])
def test_writes_outside_the_project_go_to_the_view(machine, tmp_path):
    output = on_own_machine(confined(WRITE, MACHINES[machine]), tmp_path)
    assert output.split() == ["{}", "real", "new", "1"]


@pytest.mark.parametrize("machine", MACHINES)
def test_a_program_writes_to_a_device_but_cannot_remove_it(machine, tmp_path):
    """`rails server --pid /dev/null` removes that path when it ends. This test has a /dev of its own."""
    own_devices = """mkdir devices; mount -t tmpfs -o mode=755 none devices; mkdir devices/shm
        cp -a /dev/null /dev/urandom devices; mount --move devices /dev; mount -t tmpfs none /dev/shm\n---\n"""
    script = "echo 1 > /dev/null; echo shared > /dev/shm/note; rm -f /dev/null || true"
    afterwards = "; test -c /dev/null; cat /dev/shm/note"
    output = on_own_machine(own_devices + confined(script, MACHINES[machine]) + afterwards, tmp_path)
    assert "cannot remove '/dev/null'" in output
    assert "shared" in output


def test_an_ordinary_user_writes_its_own_folders_among_those_of_another(tmp_path):
    owners = "chown 4242:4242 /srv /srv/cache /srv/log /srv/volume\n---\n"
    script = f"{WRITE}; if touch cache/other 2>/dev/null; then exit 1; fi"
    output = on_own_machine(owners + confined(script, MACHINES["overlay-user"]), tmp_path)
    assert output.split() == ["{}", "real", "new", "1"]


def test_root_makes_a_top_folder_and_a_worker_writes_its_own(tmp_path):
    top = f"/crosswind-test-{os.getpid()}"
    script = f"mkdir {top}; setpriv --reuid=4242 touch /srv/volume/shop/pid"
    on_own_machine("chown 4242 /srv/volume/shop\n---\n" + confined(script), tmp_path)
    assert not os.path.lexists(top)


@pytest.mark.parametrize("machine", ["overlay", "overlay-user"])
def test_a_program_replaces_an_abandoned_socket_and_calls_it(machine, tmp_path):
    bind = "import socket; server = socket.socket(socket.AF_UNIX); server.bind('/srv/shop.sock'); server.listen()"
    write(
        tmp_path,
        {"old.py": bind, "new.py": f"{bind}; socket.socket(socket.AF_UNIX).connect('/srv/shop.sock')"},
    )
    script = confined(f"rm -f /srv/shop.sock; {sys.executable} new.py", MACHINES[machine])
    on_own_machine(f"{sys.executable} old.py\n---\n{script}", tmp_path)


def test_a_build_replaces_its_folder_where_an_overlay_could_not(tmp_path):
    write(tmp_path, {"app/dist/old.js": "", "temp/empty": ""})
    line = confined("rm -r dist; mkdir dist; test ! -e dist/old.js", MACHINES["overlay-user"])
    output = on_own_machine(f"mount -t ramfs none temp; cd app; TMPDIR={tmp_path}/temp {line}", tmp_path)
    assert "no extended attributes" in output


def test_a_second_seccomp_listener_names_the_remedy_for_wsl(tmp_path):
    listen = (
        "import os, sys; from crosswind.applications.sandbox.confinement.enter import install_filter;"
        " listener = install_filter([]); sys.exit(os.spawnvp(os.P_WAIT, sys.argv[1], sys.argv[1:]))"
    )
    assert "networkingMode=nat" in run(confined("true", [sys.executable, "-c", listen]), tmp_path)[1]


@pytest.mark.systems
@pytest.mark.parametrize(
    ("machine", "before", "start"),
    [
        ("copy", "", "mkdir -p /srv/cache/shop/pages 2>/dev/null"),
        ("overlay", "mount -o remount,bind,ro /srv", "mkdir -p /srv/cache/shop/pages"),
    ],
)
def test_a_write_that_the_view_cannot_take_gets_its_line_of_may_write(machine, before, start, tmp_path):
    toml = f'may_write = "out"\ncommands.sell = "true"\nroles.api = {{ port = 18533, run = "{start}; sleep 600" }}'
    write(tmp_path, {"app.toml": toml})
    line = f"{shlex.join(MACHINES[machine])} crosswind explore app.toml || echo exit $?"
    output = on_own_machine(f"{before}\n---\n{line}", tmp_path)
    assert "could not write /srv/cache/shop/pages" in output
    assert 'may_write = ["out", "/srv/cache/shop"]' in output
    assert "exit 64" in output


@pytest.mark.systems
@pytest.mark.parametrize(
    ("store", "client"),
    [("postgres", "psql -c"), pytest.param("mysql", "mysql -uroot test -e", marks=pytest.mark.long)],
)
def test_root_in_docker_explores_an_sql_store(store, client, tmp_path):
    toml = f"""roles.db = "{store}"
        prepare = "{client} 'CREATE TABLE sales (n int)'"
        commands.sell = "{client} 'INSERT INTO sales VALUES (1)'"
    """
    write(tmp_path, {"app.toml": toml})
    docker = ["setpriv", "--bounding-set=-sys_ptrace,-sys_admin,-dac_read_search", *MACHINES["copy"]]
    command = [*docker, "crosswind", "explore", "app.toml", "sell", "--faults=lose-request"]
    code, output = run(shlex.join(command), tmp_path)
    assert code == 0, output
    assert "sales" in output


def test_an_unreadable_mount_leaves_its_neighbours_in_the_view(tmp_path):
    namespace = "touch /srv/cache/net; mount --bind /proc/self/ns/net /srv/cache/net\n---\n"
    output = on_own_machine(namespace + confined(WRITE, MACHINES["overlay-user"]), tmp_path)
    assert output.split() == ["{}", "real", "new", "1"]
