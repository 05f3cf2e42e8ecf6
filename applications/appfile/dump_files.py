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
# A complete dump has a closing line for each opening line.
_OPENING_LINE = re.compile(
    rb"-- (?:PostgreSQL database (?:cluster )?dump\s*$|(?:MySQL|MariaDB) dump \d)"
    rb"|LOCK TABLES `.*` WRITE;\s*$|/\*!40101 SET @OLD_SQL_MODE"
)
_CLOSING_LINE = re.compile(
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
        is_gzipped = file.read(2) == b"\x1f\x8b"
    return gzip.open(path) if is_gzipped else path.open("rb")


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
    """Tracks a dump's SQL while it is read.

    notes: how the loaded database differs from the dumped one
    """

    databases: list[str] = field(default_factory=list)
    is_connected: bool = False  # whether it has entered its first database
    owners: set[str] = field(default_factory=set)
    notes: set[str] = field(default_factory=set)

    def postgres(self, lines: Iterable[bytes]) -> Iterator[bytes]:
        """Yield the lines of a dump, adapted for psql and this machine's server. Note the owners that it names."""
        for line, is_row in self._lines(lines):
            if is_row:
                yield line
            elif line.startswith(b"GRANT "):
                yield line.replace(b",MAINTAIN", b"")  # this privilege came with version 17
            else:
                yield line
                owner = _OWNER.match(line)
                creation = _DATABASE.match(line)
                if owner:
                    self.owners.add(_unquoted(owner[1]))
                elif creation and line.rstrip().endswith(b";"):
                    # This machine may lack the dump's locale. So repeat the statement without its options: if the first
                    # attempt has worked, the second fails harmlessly.
                    yield b"\n" + creation[0] + b";\n"

    def mysql(
        self, lines: Iterable[bytes], collations: Collection[bytes], names: tuple[str, str]
    ) -> Iterator[bytes]:
        """Yield the lines for a server with these collations.

        names: the name of the database that the dump creates, or "", and the name of ours
        """

        def nearest_collation(match: re.Match[bytes]) -> bytes:
            collation = match[0]
            if collation in collations:
                return collation
            character_set = match[1]
            substitute = character_set + (b"_unicode_520_ci" if collation.endswith(b"_ci") else b"_bin")
            self.notes.add(
                f"this server lacks the collation {collation.decode()}, and uses {substitute.decode()}"
            )
            return substitute

        dumped_database, our_database = names
        is_in_skipped_statement = False
        for line, _ in self._lines(lines):
            # GTID_PURGED only matters to replicas, and the comment with version 999999 only to MariaDB's client.
            # Both are skipped to their end. Empty lines take their place, so that errors keep the dump's line numbers.
            if is_in_skipped_statement or re.match(rb"SET @@GLOBAL.GTID_PURGED|/\*M?!999999", line):
                is_in_skipped_statement = not line.rstrip().endswith((b";", b"*/"))
                yield b"\n"
            elif re.match(rb"/\*!|CREATE |ALTER |USE |\) |\s", line):  # a definition, and no row
                sql = _COLLATION.sub(nearest_collation, line)
                sql, definer_count = _DEFINER.subn(b"DEFINER=CURRENT_USER", sql)
                if definer_count:
                    self.notes.add("its triggers, views and routines run as root, not as their DEFINER")
                if dumped_database and re.match(rb"USE |(?:/\*!\d+ )?\w+ DATABASE ", sql):
                    sql = sql.replace(f"`{dumped_database}`".encode(), f"`{our_database}`".encode())
                # MySQL 8 always behaves as in this mode, and refuses its name.
                yield sql.replace(b",NO_AUTO_CREATE_USER", b"")
            else:
                yield line

    def _lines(self, lines: Iterable[bytes]) -> Iterator[tuple[bytes, bool]]:
        """Yield each line, and whether it is within a row. Raises BadDump if the dump is cut off.

        Also note the databases that the dump creates, and whether it enters the first of them.
        """
        open_sections = 0
        is_in_copy = False  # among the rows of a COPY statement
        is_in_string = False  # within a string of an INSERT statement
        line = b""
        for index, raw_line in enumerate(lines):
            line = raw_line.removeprefix(BOM_UTF8) if index == 0 else raw_line
            yield line, is_in_copy or is_in_string
            if is_in_copy:
                is_in_copy = line.rstrip() != b"\\."  # this line ends the rows
                continue
            if is_in_string or _INSERT.match(line):
                # An odd number of quotes opens or closes a string. An escaped quote is doubled, so it changes nothing.
                if line.count(b"'") % 2 == 1:
                    is_in_string = not is_in_string
                continue

            is_in_copy = bool(_COPY.match(line))
            if _OPENING_LINE.match(line):
                open_sections += 1
            if _CLOSING_LINE.match(line):
                open_sections -= 1
            if creation := _DATABASE.match(line):
                self.databases.append(_unquoted(creation[1]))
            elif self.databases and _CONNECT.match(line):
                self.is_connected |= self.databases[0].encode() in line

        if not line:
            raise BadDump("it is empty; write it again")
        if is_in_copy or open_sections > 0:
            where = (
                "within the rows of a table"
                if is_in_copy
                else 'without its last lines, such as "dump complete"'
            )
            raise BadDump(f"it is cut off, since it ends {where}; write it again")


def _unquoted(name: bytes) -> str:
    text = name.decode(errors="replace")
    return text[1:-1].replace(2 * text[0], text[0]) if text[0] in '"`' else text
