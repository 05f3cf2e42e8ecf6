"""Follows the isolation level of a PostgreSQL connection, which decides whether a serialization failure is possible.

The server does not report the level. So it is known only if the caller has set it, and otherwise it is "".
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

from crosswind.clusters.proxies.exchanges.sql import Statement

SERIALIZABLE = "SERIALIZABLE"
REPEATABLE_READ = "REPEATABLE"
_DEFAULT = "DEFAULT_TRANSACTION_ISOLATION"
_CURRENT = "TRANSACTION_ISOLATION"
_ASSIGNED = re.compile(rb"""(?i)transaction_isolation"?(?:\s*[=\0]|\s+TO\b)\s*['"]?(\w+)""")


@dataclass(frozen=True, slots=True)
class Isolation:
    """The current and default isolation levels of a connection. Each is stored as the first word of its name."""

    # The level of the open transaction, or else of the next one.
    level: str = ""
    # The default level for later transactions.
    default: str = ""
    # The default as of the last commit, to which a rollback returns.
    committed: str = ""
    # The default as of the login, to which a RESET returns.
    at_login: str = ""

    @classmethod
    def of_login(cls, parameters: bytes) -> Isolation:
        """Return the levels after a login. A login can set the default level in its own parameter or in `options`."""
        level = _assigned_level(parameters.replace(b"-", b"_"))
        return cls(level, level, level, level)

    def ended(self, *, commits: bool) -> Isolation:
        """Return the levels after a transaction. A rollback also undoes its SET statements."""
        default = self.default if commits else self.committed
        return Isolation(default, default, default, self.at_login)

    def after(self, statement: Statement, *, is_aborted: bool = False) -> Isolation:
        """Return the levels after a statement has succeeded.

        is_aborted: whether the transaction has failed, so that a COMMIT only rolls back
        """
        command = statement.name
        words = statement.words
        phrase = " ".join(words).replace('"', "")
        if command == "ROLLBACK" and "TO" in words:
            # If this transaction has set the default, the savepoint may be older or newer than that SET. The default
            # is then unknown.
            return self if self.default == self.committed else replace(self, default="")
        if command in ("COMMIT", "ROLLBACK"):
            next_levels = self.ended(commits=command == "COMMIT" and not is_aborted)
            # AND CHAIN begins the next transaction at the same level.
            return replace(next_levels, level=self.level) if "AND CHAIN" in phrase else next_levels
        if phrase in ("RESET ALL", "DISCARD ALL", f"RESET {_DEFAULT}"):
            return replace(self, default=self.at_login)
        if command in ("BEGIN", "SET", "RESET"):
            return self._set(statement, phrase)
        # A function or a DO block may set a level too. The value cannot be read from it, so the levels become unknown.
        may_set_level = re.search(
            rb"(?i)\b(set_config\W+|SET\s+)(default_)?transaction_isolation", statement.text
        )
        return replace(self, level="", default="") if may_set_level else self

    def _set(self, statement: Statement, phrase: str) -> Isolation:
        """Return the levels after a BEGIN, SET or RESET, which may set the current level or the default."""
        level_clause = re.search(r"ISOLATION LEVEL (\w+)", phrase)
        if not level_clause and _CURRENT not in phrase:
            return self
        value = level_clause[1] if level_clause else _assigned_level(statement.text)
        sets_default = "CHARACTERISTICS" in phrase or _DEFAULT in phrase
        if not sets_default:
            return replace(self, level=value)
        if "LOCAL" in statement.words:  # such a default ends before the next transaction begins
            return self
        return replace(self, default=self.at_login if value == "DEFAULT" else value)


def _assigned_level(text: bytes) -> str:
    """Return the last isolation level that `text` sets, or "" if it sets none."""
    return b"".join(_ASSIGNED.findall(text)[-1:]).decode().upper()
