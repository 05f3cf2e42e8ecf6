"""The event log: a node's record of what it did, for Raft's checkers (docs/reference/event-log.md)."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

SCHEMA_VERSION = 1
# The file of a node that keeps only its recent events is replaced when it has this size. The last one is kept.
RECENT_BYTES = 32 * 1024 * 1024
LAST = "events.old"

_encode = json.JSONEncoder(separators=(",", ":")).encode  # json.dumps would create an encoder for each call


class EventFile:
    """The event log of one boot. Each boot creates a new file in `directory`: `events-0001.jsonl`, and so on.

    The file is not synced, since it must survive a crash of the process but not a crash of the machine.
    Raises OSError if the file cannot be written.

    enabled:      if False, the file stays empty and only serves to count the boots
    recent_bytes: None keeps all events, which checkers need. With a size, a file that reaches this size is renamed
                  to `events.old` and a new file begins, so only recent events are kept
    """

    def __init__(
        self,
        directory: Path,
        *,
        cluster: str,
        node: str,
        now_ns: Callable[[], int] = time.monotonic_ns,
        enabled: bool = True,
        recent_bytes: int | None = None,
    ) -> None:
        """Create the event file of this boot. Its number is one above that of the newest file in the directory.

        recent_bytes: if given, the files of earlier boots are removed, except that the newest becomes `events.old`
        """
        self._enabled = enabled
        self._recent_bytes = recent_bytes
        earlier_files = sorted(directory.glob("events-*.jsonl"), key=_boot_of)
        self.boot = 1 + (_boot_of(earlier_files[-1]) if earlier_files else 0)
        self._line_prefix = f'{{"v":{SCHEMA_VERSION},"node":{json.dumps(node)},"boot":{self.boot},"seq":'
        self._path = directory / f"events-{self.boot:04d}.jsonl"
        self._fd = _create(self._path)
        if recent_bytes is not None:
            # All earlier files are renamed to the same name, oldest first, so only the newest of them remains.
            for path in earlier_files:
                path.replace(directory / LAST)
        # The fields of the `boot` event that the replica does not know.
        # `shares_silence` tells the checkers that leaders record in the log how long each worker has been silent.
        self._boot_fields = {"pid": os.getpid(), "cluster": cluster, "shares_silence": True}
        self._now_ns = now_ns
        self._seq = 0
        self._lines: list[str] = []

    def write(self, event: str, **fields: Any) -> None:
        if not self._enabled:
            return
        if event == "boot":
            fields = self._boot_fields | fields
        body = _encode({"time_ns": self._now_ns(), "event": event, **fields})
        # The prefix has the opening brace and the first fields, so the body's own brace is dropped.
        self._lines.append(f"{self._line_prefix}{self._seq},{body[1:]}\n")
        self._seq += 1

    def flush(self) -> None:
        if not self._lines:
            return
        unwritten = memoryview("".join(self._lines).encode("ascii"))
        self._lines.clear()
        while unwritten:
            written_bytes = os.write(self._fd, unwritten)
            unwritten = unwritten[written_bytes:]
        if self._recent_bytes is not None and os.fstat(self._fd).st_size >= self._recent_bytes:
            os.close(self._fd)
            self._path.replace(self._path.with_name(LAST))
            self._fd = _create(self._path)

    def close(self) -> None:
        self.flush()
        os.close(self._fd)


def _create(path: Path) -> int:
    return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND | os.O_CLOEXEC, 0o644)


def _boot_of(path: Path) -> int:
    number = path.stem.removeprefix("events-")
    return int(number) if number.isascii() and number.isdigit() else 0
