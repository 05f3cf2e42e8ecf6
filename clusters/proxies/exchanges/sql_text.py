"""The text of an SQL statement without its values, and the names of a server's errors."""

from __future__ import annotations

import re
from functools import lru_cache

from crosswind.clusters.proxies.exchanges.sql import COMMENT_MARK, POSTGRES, Dialect

MOST_CHARACTERS = 2_000
# {PostgreSQL's SQLSTATE, or MySQL's number: its name}. The server's own message may quote values.
_ERRORS = {
    code: name
    for name, codes in {
        "duplicate key": ("23505", "1062", "1586"),
        "foreign key violation": ("23503", "1451", "1452"),
        "check violation": ("23514", "3819", "4025"),
        "exclusion violation": ("23P01",),
        "not-null violation": ("23502", "1048"),
        "deadlock": ("40P01", "1213"),
        "serialization failure": ("40001", "1020"),
        "lock not available": ("55P03", "1205", "3572"),
    }.items()
    for code in codes
}
_SPLIT_VALUE = re.compile(r"\?(?:\.?\?)+")
_LIST = re.compile(r"\b(IN ?\()(?:\?|\$\d+)(?>, ?(?:\?|\$\d+))*+\)", re.IGNORECASE)
_MORE_ROWS = re.compile(r"(\([^()]*+\))(?:, ?\1)+")
_COLUMNS = re.compile(r"^(SELECT (?:DISTINCT )?)(?>(?! FROM )[^()]){60,}+(?= FROM )", re.IGNORECASE)


@lru_cache(maxsize=512)
def without_values(query: bytes, dialect: Dialect = POSTGRES) -> str:
    """Return a query on one line, without comments, and with ? for each literal.

    Lists of values, rows of one shape and long lists of selected columns are folded.
    """
    text = query.decode(errors="replace")
    parts = []
    position = comments = 0
    while found := (COMMENT_MARK if comments else dialect).search(text, position):
        between = "" if comments else text[position : found.start()]
        position = found.end()
        if comments or found.lastgroup == "comment":
            comments += 1 if found[0] == "/*" else -1
            parts += [between, " "]
        elif found.lastgroup == "token" or (between.endswith("$") and found[0].isdecimal()):
            parts += [between, found[0]]
        elif found[0] == "1" and parts and parts[-1].upper() == "SELECT":  # an idiom, and no value
            parts.append(" 1")
        else:
            parts += [between, " " if found[0].startswith(("--", "#", "/*")) else "?"]
    line = " ".join(("".join(parts) + ("" if comments else text[position:])).split()).rstrip("; ")
    line = _MORE_ROWS.sub(r"\1", _LIST.sub(r"\1…)", _SPLIT_VALUE.sub("?", line)))
    return _COLUMNS.sub(r"\1…", line)[:MOST_CHARACTERS]


def error_name(code: str) -> str:
    """Return a name such as "duplicate key" for an SQLSTATE of PostgreSQL, or an error number of MySQL."""
    return _ERRORS.get(code, f"error {code}")
