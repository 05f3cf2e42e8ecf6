"""Builds the command that starts a local node, and reads what the node has logged since it last started."""

from __future__ import annotations

import contextlib
import os
import shlex
import shutil
from collections.abc import Iterable, Mapping
from pathlib import Path

from crosswind.clusters.errors import ClusterError
from crosswind.system.interface import Start

LOGS = ("stdout.log", "stderr.log")
# The user `nobody`. Some servers look their user up, so /etc/passwd must know it.
_APPEAR_AS_NOBODY = "unshare --map-user=65534 --map-group=65534 --"
# Docker forbids `unshare`. There the node really becomes `nobody`, and keeps root's access to files,
# because its directory is root's. Without no_setuid_fixup, access(2) would ignore that capability.
_BECOME_NOBODY = (
    "setpriv --reuid=65534 --regid=65534 --clear-groups --securebits=+no_setuid_fixup"
    " --inh-caps=+dac_override --ambient-caps=+dac_override --"
)
_REFUSAL = (
    "this server refuses root, and neither unshare nor setpriv works here; run Crosswind as an ordinary user"
)
# The node's own machine chooses, since it may be another one than ours.
_LEAVE_ROOT = (
    f'{_APPEAR_AS_NOBODY} true 2>/dev/null && exec {_APPEAR_AS_NOBODY} "$@";'
    f' {_BECOME_NOBODY} true && exec {_BECOME_NOBODY} "$@";'
    f' echo "{_REFUSAL}" >&2; exit 1'
)
NOT_ROOT = ("sh", "-c", _LEAVE_ROOT, "not-root")


def checked(said: object, node: str) -> Start:
    """Check `said`, the return value of the system's `start`, and convert it to a Start. Raises ClusterError."""
    command = said.command if isinstance(said, Start) else said
    if isinstance(command, str) or not isinstance(command, Iterable) or not command:
        raise ClusterError(
            f"`start` returned {command!r:.60} for {node}; expected a list with the program and its arguments"
        )
    return said if isinstance(said, Start) else Start(list(command))


def command_of(how: Start, *, first: bool, is_root: bool | None = None) -> list[str]:
    """Return the full command that starts a node.

    When a node starts for the first time, the command also runs the setup. The setup therefore runs as the same user
    as the node, and uses the same disk and log files.
    is_root: whether root will run the command. If None, assume that the current user runs it
    """
    command = [str(argument) for argument in how.command]
    if first and how.setup:
        setup = shlex.split(how.setup) if isinstance(how.setup, str) else map(str, how.setup)
        command = ["sh", "-c", f'{shlex.join(setup)} && exec "$@"', "setup", *command]
    if is_root is None:
        is_root = os.geteuid() == 0
    # `root=False` marks a server that refuses to run as root. If root starts it, it must run as the user `nobody`.
    if how.root or not is_root:
        return command
    if shutil.which("unshare") is None:
        raise ClusterError(
            "root=False needs `unshare`; install util-linux, or run the test as an ordinary user"
        )
    return [*NOT_ROOT, *command]


class Output:
    """Reads a node's log files. A restarted node appends to the same files."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.begin({})

    def begin(self, sizes: Mapping[str, int]) -> None:
        """Skip the old output. `sizes` gives the size of each log file just before the node last started."""
        self._offsets = dict(sizes)
        self._was_found = False

    def sizes(self) -> dict[str, int]:
        paths = {log: self._directory / log for log in LOGS}
        return {log: path.stat().st_size for log, path in paths.items() if path.exists()}

    def shows(self, text: str) -> bool:
        """Return whether the node has logged the text since it last started."""
        if self._was_found:
            return True
        encoded_text = text.encode()
        for log in LOGS:
            with contextlib.suppress(FileNotFoundError), (self._directory / log).open("rb") as file:
                offset = file.seek(self._offsets.get(log, 0))
                if encoded_text in file.read():
                    self._was_found = True
                # The next call reads the end again, because only a part of the text may have been written so far.
                self._offsets[log] = max(offset, file.tell() - len(encoded_text))
        return self._was_found
