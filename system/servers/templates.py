"""Initialises a server's data once, and gives later nodes a copy."""

from __future__ import annotations

import hashlib
import os
import socket
import stat
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import gettempdir

# This script runs as the node's setup, so the copy has the node's user and is written to the node's disk.
# Its arguments are the template's path, the identity of the template's folder, the expected command, and the command.
# A template is one archive, which gets its name when it is whole and synced, so that neither a kill nor a cleaner
# of temporary files can leave a part of it. The script just runs the command on a machine that does not see our folder,
# and if a caller has changed its arguments. MySQL's auto.cnf holds the server's identity, so it is not copied.
_SCRIPT = """\
kept=$1 folder=$2 meant=$3; shift 3
[ "$*" = "$meant" ] && [ "$(stat -c %d:%i "${kept%/*}" 2>&-)" = "$folder" ] && [ ! -e data ] || exec "$@"
[ -f "$kept" ] && tar -xpf "$kept" --no-same-owner && exit
rm -rf data "$kept"; "$@" || exit
flock -n "$kept.lock" sh -c 'tar -cf "$0.part" --exclude=auto.cnf data && sync "$0.part" && mv "$0.part" "$0"' \
"$kept" 2>&- || true
"""
# The variables that initdb and the servers read.
_VARIABLE_PREFIXES = ("PG", "MYSQL", "MARIADB", "TZ", "UMASK", "LC_", "LANG")


def copying(setup: Sequence[object], server: Path, settings: object) -> Sequence[object]:
    """Wrap the command `setup`, which creates the directory `data`, so that it reuses a cached copy if one exists.

    server:   the server's program, whose file identifies its version
    settings: everything else that the data depends on
    """
    if sys.platform != "linux":
        return setup
    folder = Path(gettempdir(), f"crosswind-templates-{os.getuid()}")
    try:
        folder.mkdir(mode=0o700, exist_ok=True)
        folder_stat = folder.lstat()
        server_stat = server.stat()
    except OSError:
        return setup
    # Another user could plant data in a shared folder. So the cache is used only if its folder is private to this user.
    is_private_folder = (
        stat.S_ISDIR(folder_stat.st_mode)
        and folder_stat.st_uid == os.getuid()
        and not folder_stat.st_mode & (stat.S_IRWXG | stat.S_IRWXO)
    )
    if not is_private_folder:
        return setup

    # The cached copy is a tar archive, called a template. Its name depends on everything that could change the data.
    variables = sorted(
        (name, value) for name, value in os.environ.items() if name.startswith(_VARIABLE_PREFIXES)
    )
    machine = socket.gethostname(), os.path.realpath("/etc/localtime")
    key = repr((server, server_stat.st_size, server_stat.st_ctime_ns, settings, variables, machine))
    template = folder / f"{server.name}-{hashlib.sha256(key.encode()).hexdigest()[:16]}.tar"

    # The script skips the cache if the node sees a different folder under this path, as on another machine, or if a
    # caller has changed the arguments at the end of the returned command.
    folder_identity = f"{folder_stat.st_dev}:{folder_stat.st_ino}"
    expected_command = " ".join(map(str, setup))
    return ["sh", "-c", _SCRIPT, "setup", template, folder_identity, expected_command, *setup]
