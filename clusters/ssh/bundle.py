"""The code that is sent to a remote machine, and the script that receives it there."""

from __future__ import annotations

import json
import os
import shlex
from functools import cache

from crosswind.clusters.machine.archive import RECEIVE, SHAPER_SOURCES, archive

# The first line that is ours. Login scripts may print anything before it.
LISTENING = {"crosswind": "listening"}
# A machine that has not heard from the harness for this long ends all faults and processes.
LEASE_S = 15.0
# {package: its files}
SOURCES = {
    **SHAPER_SOURCES,
    "crosswind.clusters": (
        *SHAPER_SOURCES["crosswind.clusters"],
        "facts.py",
        "disks/**/*.py",
        "machine/*.py",
        "process/*.py",
        "netns/hosts/boot.py",
        "netns/hosts/client_host.py",
        "logs/files.py",
        "ssh/agent.py",
        "ssh/guard.py",
        "ssh/interfaces.py",
    ),
}
_BOOT = """\
import os, runpy, signal, sys
if sys.version_info < (3, 9):
    sys.exit("its Python is %d.%d; install 3.9 or newer, and name it in CROSSWIND_SSH_PYTHON" % sys.version_info[:2])
if sys.platform != "linux":
    sys.exit("it does not run Linux")
signal.alarm(120)
os.write(1, {listening!r})
"""
# The shell reads the whole group before it runs it, and nothing follows until Python has answered.
_SCRIPT = """\
{{
python=$(command -v {python}) || {{ echo {python} is not installed: install Python 3.9 or newer >&2; exit 1; }}
sudo=
if {may_sudo} && [ "$(id -u)" != 0 ] && sudo -n "$python" -V </dev/null >/dev/null 2>&1; then sudo="sudo -n"; fi
exec $sudo "$python" -ISc {boot} {token} {folder} "$PATH" "$SSH_CONNECTION"
}}
"""


@cache
def code() -> bytes:
    """Return SOURCES as a ZIP archive. Raises ClusterError."""
    return archive(SOURCES, compressed=True)


def script(token: str) -> bytes:
    """Return the startup script for `sh` on the remote machine. `token` is the same for all machines of a cluster."""
    boot = _BOOT.format(listening=f"\n{json.dumps(LISTENING)}\n".encode())
    boot += RECEIVE.format(size=len(code()), module="crosswind.clusters.ssh.guard")
    return _SCRIPT.format(
        python=shlex.quote(os.environ.get("CROSSWIND_SSH_PYTHON") or "python3"),
        may_sudo="false" if os.environ.get("CROSSWIND_SSH_SUDO") == "no" else "true",
        boot=shlex.quote(boot),
        token=token,
        folder=shlex.quote(os.environ.get("CROSSWIND_SSH_DIR") or "/var/tmp"),
    ).encode()
