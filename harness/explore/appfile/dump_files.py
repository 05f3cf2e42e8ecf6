"""Reads the files that pg_dump and mysqldump write, and adapts their SQL to another server than their own."""

from __future__ import annotations

import gzip
import io
import re
import zlib
from codecs import BOM_UTF8
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

UNREADABLE = (OSError, EOFError, zlib.error)
_NAME = rb"""((?:"[^"]*")+|(?:`[^`]*`)+|\w+)"""
_DATABASE = re.compile(rb"CREATE DATABASE (?:/\*!\d+ IF NOT EXISTS\*/ )?(?!IF )" + _NAME)
_OWNER = re.compile(rb"ALTER .* OWNER TO " + _NAME + rb";\s*$")
_COPY = re.compile(rb"COPY .* FROM stdin;\s*$", re.IGNORECASE)
# In a row of `pg_dump --inserts`, a text may span lines.
_INSERT = re.compile(rb'INSERT INTO (?:\w+|".*?")\.|\t\(')
_CONNECT = re.compile(rb"\\c(?:onnect)? |USE ", re.IGNORECASE)
# A whole dump has one of the last lines for each of the first.
_FIRST = re.compile(
    rb"-- (?:PostgreSQL database (?:cluster )?dump\s*$|(?:MySQL|MariaDB) dump \d)"
    rb"|LOCK TABLES `.*` WRITE;\s*$|/\*!40101 SET @OLD_SQL_MODE"
)
_LAST = re.compile(
    rb"-- (?:PostgreSQL database (?:cluster )?dump complete|Dump completed)"
    rb"|UNLOCK TABLES|/\*!40101 SET SQL_MODE ?=.*@OLD_SQL_MODE"
)
_DEFINER = re.compile(rb"DEFINER=`[^`]*`(?:@`[^`]*`)?")
_COLLATION = re.compile(rb"\b(utf8mb[34])_\w*?(?:0900|uca1400)_\w+")


class BadDump(Exception):
    """A dump that cannot be loaded. The message says why, and what to do."""


def opened(path: Path) -> io.BufferedIOBase:
    """Open a dump, and unpack it if it is gzipped."""
    with path.open("rb") as file:
        is_packed = file.read(2) == b"\x1f\x8b"
    return gzip.open(path) if is_packed else path.open("rb")


def database_of(path: Path) -> str:
    """Return the one database that a dump creates and enters before its tables, as with `pg_dump -C`, or ""."""
    script = Script()
    with suppress(BadDump, *UNREADABLE), opened(path) as file:  # loading the dump reports these
        for line in script.postgres(file):
            if not script.is_connected and (b"\0" in line or line.upper().startswith(b"CREATE TABLE")):
                break
    return script.databases[0] if len(script.databases) == 1 and script.is_connected else ""


@dataclass
class Script:
    """Tracks a dump's SQL while it is read. notes: how the loaded database differs from the dumped one"""

    databases: list[str] = field(default_factory=list)
    is_connected: bool = False  # whether it has entered its first database
    owners: set[str] = field(default_factory=set)
    notes: set[str] = field(default_factory=set)

    def postgres(self, lines: Iterable[bytes]) -> Iterator[bytes]:
        """Yield the lines for psql."""
        for line, is_row in self._lines(lines):
            if not is_row and line.startswith(b"GRANT "):  # this privilege came with version 17
                yield line.replace(b",MAINTAIN", b"")
                continue
            yield line
            if not is_row and (found := _OWNER.match(line)):
                self.owners.add(_unquoted(found[1]))
            elif not is_row and (found := _DATABASE.match(line)) and line.rstrip().endswith(b";"):
                yield b"\n" + found[0] + b";\n"  # this machine may lack the locale of the first attempt

    def mysql(
        self, lines: Iterable[bytes], collations: Collection[bytes], names: tuple[str, str]
    ) -> Iterator[bytes]:
        """Yield the lines for a server with these collations. names: of the dump's database, and of ours"""

        def nearest(found: re.Match[bytes]) -> bytes:
            if found[0] in collations:
                return found[0]
            other = found[1] + (b"_unicode_520_ci" if found[0].endswith(b"_ci") else b"_bin")
            self.notes.add(f"this server lacks the collation {found[0].decode()}, and uses {other.decode()}")
            return other

        old, new = (f"`{it}`".encode() for it in names)
        is_skipped = False
        for line, _ in self._lines(lines):
            # The first only matters to replicas, and the second to MariaDB's client.
            if is_skipped or re.match(rb"SET @@GLOBAL.GTID_PURGED|/\*M?!999999", line):
                is_skipped = not line.rstrip().endswith((b";", b"*/"))
                yield b"\n"
            elif re.match(rb"/\*!|CREATE |ALTER |USE |\) |\s", line):  # a definition, and no row
                sql, definers = _DEFINER.subn(b"DEFINER=CURRENT_USER", _COLLATION.sub(nearest, line))
                if definers:
                    self.notes.add("its triggers, views and routines run as root, not as their DEFINER")
                if names[0] and re.match(rb"USE |(?:/\*!\d+ )?\w+ DATABASE ", sql):
                    sql = sql.replace(old, new)
                yield sql.replace(
                    b",NO_AUTO_CREATE_USER", b""
                )  # MySQL 8 always acts so, and refuses the name
            else:
                yield line

    def _lines(self, lines: Iterable[bytes]) -> Iterator[tuple[bytes, bool]]:
        """Yield each line, and whether it is within a row. Raises BadDump if the dump is cut off."""
        unfinished = 0
        is_row = False
        is_text = False
        line = b""
        for number, raw in enumerate(lines):
            line = raw if number else raw.removeprefix(BOM_UTF8)
            yield line, is_row or is_text
            if is_row:
                is_row = line.rstrip() != b"\\."
                continue
            if is_text or _INSERT.match(line):
                is_text ^= line.count(b"'") % 2 == 1
                continue
            is_row = bool(_COPY.match(line))
            unfinished += bool(_FIRST.match(line)) - bool(_LAST.match(line))
            if found := _DATABASE.match(line):
                self.databases.append(_unquoted(found[1]))
            elif self.databases and _CONNECT.match(line):
                self.is_connected |= self.databases[0].encode() in line
        if not line:
            raise BadDump("it is empty; write it again")
        if is_row or unfinished > 0:
            where = (
                "within the rows of a table" if is_row else 'without its last lines, such as "dump complete"'
            )
            raise BadDump(f"it is cut off, since it ends {where}; write it again")


def _unquoted(name: bytes) -> str:
    text = name.decode(errors="replace")
    return text[1:-1].replace(2 * text[0], text[0]) if text[0] in '"`' else text
