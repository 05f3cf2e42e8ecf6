"""Copies the logs of a cluster's nodes as they grow, so that no restart, rotation or power failure loses a line."""

from __future__ import annotations

import asyncio
import re
import shutil
import threading
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.logs.files import OUTPUT, Source, log_of
from crosswind.clusters.logs.settings import LogSettings
from crosswind.clusters.logs.tail import Tail

if TYPE_CHECKING:
    from crosswind._records import LogMatch, LogReport

# The folder of the copies, beside a node's saved output.
FOLDER = "logs"
LOOK_S = 0.2
# Reading the logs can be slow, as in containers. The pause after a read is this many times as long as the read took,
# but at least LOOK_S and at most SLOWEST_S.
PAUSE_TIMES = 10
SLOWEST_S = 5.0
# A matching line is cut to LINE_CHARACTERS. The text before the match is kept only if it has at most EARLY_CHARACTERS.
LINE_CHARACTERS = 2000
EARLY_CHARACTERS = 120
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")

# Returns {name: source} of a node's output and of its log files. Raises ClusterError or OSError.
Sources = Callable[[str], Awaitable[Mapping[str, Source]]]


class LogFollower:
    """Follows the logs of every node that has log files or log patterns in its settings."""

    def __init__(self, settings: Mapping[str, LogSettings], sources: Sources, copies: Path) -> None:
        self._sources = sources
        self._nodes = {
            node: _NodeLogs(node, node_settings, copies / node)
            for node, node_settings in settings.items()
            if node_settings.files or node_settings.patterns
        }
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        if self._nodes and self._task is None:
            self._task = asyncio.create_task(self._follow())

    async def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])

    async def _follow(self) -> None:
        while True:
            began_s = time.monotonic()
            await self.read()
            read_s = time.monotonic() - began_s
            await asyncio.sleep(min(max(LOOK_S, PAUSE_TIMES * read_s), SLOWEST_S))

    async def read(self, nodes: Iterable[str] | None = None, *, ended: bool = False) -> None:
        """Read the new log lines of these nodes. Set `ended` if the nodes have exited and so write no more lines."""
        for name in self._nodes.keys() & (self._nodes if nodes is None else nodes):
            node = self._nodes[name]
            async with node.lock:
                try:
                    await asyncio.to_thread(node.read, await self._sources(name), ended)
                    node.read_error = ""
                except (ClusterError, OSError) as error:
                    node.read_error = str(error)

    async def save(self, into: Path) -> None:
        """Read to the end, and copy the log files to into/<node>/logs/."""
        await self.read(ended=True)
        for name, node in self._nodes.items():
            if node.copies.exists():
                async with node.lock:
                    await asyncio.to_thread(
                        shutil.copytree, node.copies, into / name / FOLDER, dirs_exist_ok=True
                    )

    async def text(self, node: str) -> str:
        """Return all lines of a node's log files so far."""
        await self.read([node])
        return "".join(file.read_text(errors="replace") for file in self.copies(node))

    def copies(self, node: str) -> list[Path]:
        """Return the copies of a node's log files."""
        return [self._nodes[node].copies / name.partition("/")[2] for name in sorted(self.sizes(node))]

    def sizes(self, node: str) -> dict[str, int]:
        """Return {file name: size in bytes} for the copies of a node's log files."""
        return dict(self._nodes[node].sizes) if node in self._nodes else {}

    def facts(self) -> dict[str, dict[str, LogReport]]:
        """Return {"logs": {node: the input for checkers/runs/logs.py}}, or {} if no logs are followed."""
        return {"logs": {name: node.facts() for name, node in self._nodes.items()}} if self._nodes else {}


class _NodeLogs:
    """The logs of one node. `read_error` says why the last attempt to read them failed, or is ""."""

    def __init__(self, node: str, settings: LogSettings, copies: Path) -> None:
        self._node = node
        self._settings = settings
        self.copies = copies
        self._tail = Tail(lambda file: log_of(file, settings.files) or file)
        self._found_files: set[str] = set()  # of settings.files
        self._line_counts: Counter[str] = Counter()
        self._matches: dict[str, LogMatch] = {}  # the first line of each pattern
        self._thread_lock = threading.Lock()  # a thread goes on when its caller is cancelled
        self.lock = asyncio.Lock()
        self.sizes: dict[str, int] = {}
        self.read_error = "they were never read"

    def read(self, sources: Mapping[str, Source], ended: bool) -> None:
        """Copy the new lines of the log files, and search them and the node's output for the patterns."""
        wanted = self._settings.files
        self._found_files |= {name for name in wanted if any(log_of(file, [name]) for file in sources)}
        files = {
            name: source for name, source in sources.items() if self._settings.patterns or name not in OUTPUT
        }
        with self._thread_lock:
            for log, lines in self._tail.news(files, ended=ended):
                if log in OUTPUT:
                    self._search(log, lines)
                else:
                    copy_name, copied_lines = self._copy(log.removeprefix("/"), lines)
                    self._search(copy_name, copied_lines)

    def _copy(self, log: str, lines: bytes) -> tuple[str, bytes]:
        """Append lines to the copy of a log. Return the copy's name, and the lines as they were written to it."""
        if b"\0" in lines:  # a power failure leaves zeros in place of what was not synced
            lines = lines.replace(b"\0", b"")
        if lines and not lines.endswith(b"\n"):
            lines += b"\n"
        (self.copies / log).parent.mkdir(parents=True, exist_ok=True)
        with (self.copies / log).open("ab") as copy:
            copy.write(lines)
            self.sizes[f"{FOLDER}/{log}"] = copy.tell()
        return f"{FOLDER}/{log}", lines

    def _search(self, file: str, lines: bytes) -> None:
        """Count the matches of each pattern in the next lines of a file, and keep each pattern's first match."""
        first_line_number = self._line_counts[file] + 1
        self._line_counts[file] += lines.count(b"\n")
        if not self._settings.patterns:
            return
        plain_text = _COLOUR.sub("", lines.decode(errors="replace"))
        texts = plain_text.replace("\r\n", "\n").split("\n")
        for pattern in self._settings.patterns:
            for line_number, match in enumerate(map(pattern.search, texts), first_line_number):
                if match is None:
                    continue
                if pattern.pattern not in self._matches:
                    self._matches[pattern.pattern] = {
                        "file": file,
                        "line": line_number,
                        "time_ns": time.monotonic_ns(),
                        "pattern": pattern.pattern,
                        "text": _around(match),
                        "count": 0,
                    }
                self._matches[pattern.pattern]["count"] += 1

    def facts(self) -> LogReport:
        # The collections are copied first, because a reading thread may change them meanwhile.
        unreadable = [f"{file}: {reason}" for file, reason in list(self._tail.unreadable.items())]
        return {
            "patterns": [pattern.pattern for pattern in self._settings.patterns],
            "files": {name: name in self._found_files for name in self._settings.files},
            "lines": sum(list(self._line_counts.values())),
            "matches": [match.copy() for match in list(self._matches.values())],
            "vanished": sorted(self._tail.vanished),
            "unread": "; ".join(filter(None, (self.read_error, *unreadable))),
        }


def _around(match: re.Match[str]) -> str:
    """Return the log line that contains a match. If the match begins late in the line, omit the text before it.

    A late match would otherwise not be visible in a headline. The line must not begin at any other place, because a
    secret can be masked only if the line still has the secret's beginning and its name.
    """
    start = match.start() if match.start() > EARLY_CHARACTERS else 0
    return ("…" if start > 0 else "") + match.string[start : start + LINE_CHARACTERS].strip()
