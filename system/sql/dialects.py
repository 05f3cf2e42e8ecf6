"""The statements and errors in which PostgreSQL and MySQL differ."""

from __future__ import annotations

from dataclasses import dataclass

LEVELS = ("read uncommitted", "read committed", "repeatable read", "serializable")
# After these SQLSTATEs, or classes of them, even a statement that commits has had no effect: a violated constraint,
# a read-only node, a conflict, a deadlock, a missing table or right, and a lock timeout. 40003 means "unknown".
_REFUSED_STATES = ("23", "25006", "40001", "40P01", "42", "55P03")
FEATURE_NOT_SUPPORTED = "0A000"
_UNSUPPORTED_STATES = (FEATURE_NOT_SUPPORTED, "42601")
# Several MySQL drivers drop the SQLSTATE, and many errors share HY000. So each number gets its nearest state.
# A deadlock (1213) is unknown: Galera also reports it if a node loses its group while it replicates a commit
# (wsrep-lib, transaction::certify_commit), and the others may then have committed.
_MYSQL_STATES = {
    **dict.fromkeys((1020, 1412), "40001"),
    **dict.fromkeys((1047, 1290, 1792), "25006"),
    1062: "23000",
    1064: "42601",
    1146: "42S02",
    1205: "55P03",
    1213: "40003",
    1235: "0A000",
}


@dataclass(frozen=True)
class Dialect:
    """Templates of statements.

    session:      what a new connection runs first, if anything
    on_conflict:  the words between an INSERT and the assignment that replaces it if the row exists
    insert_new:   an INSERT that leaves an existing row alone, and then counts no row
    safe_updates: the isolation levels at which a transaction may write back what it has computed from a read
    """

    session: str
    begin: str
    concat: str
    on_conflict: str
    insert_new: str
    locks: tuple[str, ...]
    safe_updates: tuple[str, ...]
    create: tuple[str, ...]
    lock_timeout: str
    drop_index: str
    rewrite: str


DIALECTS = {
    "postgresql": Dialect(
        session="",
        begin="BEGIN ISOLATION LEVEL {level}",
        concat="{table}.val || %s",
        on_conflict="ON CONFLICT ({key}) DO UPDATE SET",
        insert_new="INSERT {into} ON CONFLICT ({key}) DO NOTHING",
        locks=("FOR UPDATE", "FOR SHARE"),
        safe_updates=("repeatable read", "serializable"),
        create=(
            "CREATE TABLE IF NOT EXISTS {table} ({columns})",
            "CREATE INDEX IF NOT EXISTS {table}_sk ON {table} (sk)",
        ),
        lock_timeout="SET lock_timeout = '1s'",
        drop_index="DROP INDEX {table}_extra",
        # After a rewrite by ALTER TABLE, older snapshots see an empty table. PostgreSQL documents that.
        rewrite="VACUUM FULL {table}",
    ),
    "mysql": Dialect(
        session="SET SESSION TRANSACTION ISOLATION LEVEL {level}",
        begin="BEGIN",
        concat="CONCAT(val, %s)",
        on_conflict="ON DUPLICATE KEY UPDATE",
        insert_new="INSERT IGNORE {into}",
        locks=("FOR UPDATE", "LOCK IN SHARE MODE"),
        safe_updates=("serializable",),
        create=("CREATE TABLE IF NOT EXISTS {table} ({columns}, INDEX {table}_sk (sk))",),
        lock_timeout="SET SESSION lock_wait_timeout = 1",
        drop_index="DROP INDEX {table}_extra ON {table}",
        rewrite="ALTER TABLE {table} FORCE",
    ),
}


def is_from_driver(error: Exception) -> bool:
    """Return whether an error comes from the database or the connection. PEP 249 fixes the names of the classes."""
    names = {base.__name__ for base in type(error).__mro__}
    return not names.isdisjoint(("DatabaseError", "InterfaceError", "OSError"))


def sqlstate(error: Exception) -> str:
    """Return an error's SQLSTATE, or "". PEP 249 has no place for it, so each driver has chosen its own."""
    first_argument = error.args[0] if error.args else None
    if isinstance(first_argument, dict):  # pg8000
        return str(first_argument.get("C", ""))
    mysql_number = first_argument if isinstance(first_argument, int) else getattr(error, "errno", 0)
    state = _MYSQL_STATES.get(mysql_number) or getattr(error, "sqlstate", "") or getattr(error, "pgcode", "")
    return str(state or "")


def is_refusal(error: Exception) -> bool:
    return sqlstate(error).startswith(_REFUSED_STATES)


def is_unsupported(error: Exception) -> bool:
    return sqlstate(error) in _UNSUPPORTED_STATES
