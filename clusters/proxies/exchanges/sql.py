"""Names SQL statements by verb and table. Literals and comments never enter a name."""

from __future__ import annotations

import re

WRITES = ("INSERT", "UPDATE", "DELETE", "MERGE", "COPY")

# The text may be cut off, so every quoted form may also end with the text.
_TOKEN = re.compile(
    r"""--[^\n]* | /\*.*?(?:\*/|\Z)
    | [eE]'(?:[^'\\]|\\.?|'')*+(?:'|\Z) | '[^']*+(?:'|\Z) | (?P<tag>\$(?:[^\W\d]\w*)?\$).*?(?:(?P=tag)|\Z)
    | \d\w* | (?P<token>(?:"[^"]*+"|\w+)(?:\.(?:"[^"]*+"|\w+))*+ | [();])""",
    re.VERBOSE | re.DOTALL,
)
_BEFORE_TABLE = {"INSERT": "INTO", "MERGE": "INTO", "DELETE": "FROM", "SELECT": "FROM"}
_BEFORE_TABLE |= {verb: verb for verb in ("UPDATE", "COPY", "CALL", "EXECUTE")}
_SYNONYMS = {"END": "COMMIT", "START": "BEGIN", "ABORT": "ROLLBACK"}


def statement_names(text: bytes) -> list[str]:
    """Return a name for each statement, such as "UPDATE accounts"."""
    statements: list[list[tuple[int, str]]] = [[]]
    depth = 0
    for found in _TOKEN.finditer(text.decode(errors="replace")):
        token = found["token"]
        if token == ";":
            statements.append([])
        elif token:
            depth += (token == "(") - (token == ")")
            if statements[-1] or token.isalpha():
                statements[-1].append((depth, token))
    return [_name(tokens) for tokens in statements if tokens]


def _name(tokens: list[tuple[int, str]]) -> str:
    tokens = [token for token in tokens if token[1].upper() != "ONLY"] or tokens
    words = [word.upper() for _, word in tokens]
    verb = _SYNONYMS.get(words[0], words[0][:20])
    if verb == "WITH":
        for at in range(1, len(words)):
            if words[at] in WRITES and words[at - 1] in "()":
                return _name(tokens[at:])
        verb = "SELECT"
    named = [at for at in range(1, len(words)) if words[at] not in "()"]
    tables = [at for at in named if words[at - 1] == _BEFORE_TABLE.get(verb)]
    if verb == "SELECT":
        functions = [at for at in named if words[at + 1 : at + 2] == ["("]]
        tables = sorted(tables, key=lambda at: tokens[at][0]) or functions
    if not tables:
        return verb
    table = tokens[tables[0]][1].replace('"', "")[:80]
    return f"{verb} " + re.sub(r"[^\W_]*\d[^\W_]*\d[^\W_]*|[^\w.]+", "*", table)
