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

# It runs as the node's setup, so the copy has the node's user and is written to the node's disk.
# A template is one archive, which gets its name when it is whole and synced, so that neither a kill nor a cleaner
# of temporary files can leave a part of it. The setup runs by itself on a machine that does not see our folder,
# and if a caller has changed its arguments. MySQL's auto.cnf holds the server's identity, and is made again.
_SCRIPT = """\
kept=$1 folder=$2 meant=$3; shift 3
[ "$*" = "$meant" ] && [ "$(stat -c %d:%i "${kept%/*}" 2>&-)" = "$folder" ] && [ ! -e data ] || exec "$@"
[ -f "$kept" ] && tar -xpf "$kept" --no-same-owner && exit
rm -rf data "$kept"; "$@" || exit
flock -n "$kept.lock" sh -c 'tar -cf "$0.part" --exclude=auto.cnf data && sync "$0.part" && mv "$0.part" "$0"' \
"$kept" 2>&- || true
"""
# The variables that initdb and the servers read.
_VARIABLES = ("PG", "MYSQL", "MARIADB", "TZ", "UMASK", "LC_", "LANG")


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
        found, program = folder.lstat(), server.stat()
    except OSError:
        return setup
    if not stat.S_ISDIR(found.st_mode) or found.st_uid != os.getuid() or found.st_mode & 0o077:
        return setup
    variables = sorted(it for it in os.environ.items() if it[0].startswith(_VARIABLES))
    machine = socket.gethostname(), os.path.realpath("/etc/localtime")
    key = repr((server, program.st_size, program.st_ctime_ns, settings, variables, machine))
    kept = folder / f"{server.name}-{hashlib.sha256(key.encode()).hexdigest()[:16]}.tar"
    meant = " ".join(map(str, setup))
    return ["sh", "-c", _SCRIPT, "setup", kept, f"{found.st_dev}:{found.st_ino}", meant, *setup]
