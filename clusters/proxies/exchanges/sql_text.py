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
    text = _mask_literals(query.decode(errors="replace"), dialect)
    line = " ".join(text.split()).rstrip("; ")
    line = _SPLIT_VALUE.sub("?", line)
    line = _LIST.sub(r"\1…)", line)
    line = _MORE_ROWS.sub(r"\1", line)
    line = _COLUMNS.sub(r"\1…", line)
    return line[:MOST_CHARACTERS]


def _mask_literals(text: str, dialect: Dialect) -> str:
    """Replace each literal by ?, and each comment by a space.

    `dialect` is a pattern that finds the next word ("token"), literal or comment. PostgreSQL's comments can be nested.
    """
    parts = []
    position = 0
    comment_depth = 0
    while True:
        pattern = COMMENT_MARK if comment_depth else dialect
        match = pattern.search(text, position)
        if not match:
            break
        # What lies between two matches, such as spaces and operators, is kept.
        between = "" if comment_depth else text[position : match.start()]
        position = match.end()
        lexeme = match[0]

        is_placeholder = between.endswith("$") and lexeme.isdecimal()  # such as $1
        if comment_depth or match.lastgroup == "comment":
            comment_depth += 1 if lexeme == "/*" else -1
            parts += [between, " "]
        elif match.lastgroup == "token" or is_placeholder:
            parts += [between, lexeme]
        elif lexeme == "1" and parts and parts[-1].upper() == "SELECT":
            # `SELECT 1` is an idiom, so it is kept.
            parts.append(" 1")
        elif lexeme.startswith(("--", "#", "/*")):  # a whole comment
            parts += [between, " "]
        else:
            parts += [between, "?"]

    if not comment_depth:
        parts.append(text[position:])
    return "".join(parts)


def error_name(code: str) -> str:
    """Return a name such as "duplicate key" for an SQLSTATE of PostgreSQL, or an error number of MySQL."""
    return _ERRORS.get(code, f"error {code}")
