"""Keeps one setting on disk, in one of three ways: `settings.py hasty|careful|sqlite [VALUE]` saves or prints it."""

import os
import sqlite3
import sys
from contextlib import closing
from pathlib import Path

FILE = Path("setting")
TEMPORARY_FILE = Path("setting.tmp")


def in_file(value: str | None, *, syncs: bool) -> str:
    if value is not None:
        with TEMPORARY_FILE.open("w") as file:
            file.write(value)
            if syncs:
                file.flush()
                os.fsync(file)  # or the name may reach the disk before the bytes
        TEMPORARY_FILE.replace(FILE)
        if syncs:
            os.fsync(os.open(".", os.O_RDONLY))  # or the old file may come back
    return FILE.read_text()


def in_sqlite(value: str | None) -> str:
    with closing(sqlite3.connect("settings.db", isolation_level=None)) as db:
        db.execute("PRAGMA synchronous = EXTRA")  # with FULL, a power failure may undo the last commit
        db.execute("CREATE TABLE IF NOT EXISTS settings (id INTEGER PRIMARY KEY, value TEXT)")
        if value is not None:
            db.execute("REPLACE INTO settings VALUES (1, ?)", [value])
        return str(db.execute("SELECT value FROM settings").fetchone()[0])


if __name__ == "__main__":
    mode = sys.argv[1]
    new_value = sys.argv[2] if len(sys.argv) > 2 else None
    if mode == "sqlite":
        print(in_sqlite(new_value))
    else:
        print(in_file(new_value, syncs=mode == "careful"))
