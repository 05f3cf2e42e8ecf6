"""Names SQL statements by their verb and table. A name never contains literals or comments."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

WRITES = ("INSERT", "UPDATE", "DELETE", "MERGE", "COPY", "REPLACE", "LOAD")
# A bare SELECT reads no table and calls no function: `SELECT 1`.
ROUTINE = {
    "BEGIN",
    "DEALLOCATE",
    "DISCARD",
    "RELEASE",
    "RESET",
    "ROLLBACK",
    "SAVEPOINT",
    "SELECT",
    "SET",
    "SHOW",
}
# Functions that drivers call when they connect. A SELECT is named after one only if it calls no other.
ABOUT_THE_SESSION = ("VERSION", "DATABASE", "CONNECTION_ID")
_CHANGE_ROWS = ("INSERT", "UPDATE", "DELETE", "MERGE", "REPLACE")
_LOCKING_READ = re.compile(r" FROM .* (FOR (NO KEY |KEY )?(UPDATE|SHARE)|LOCK IN SHARE MODE)\b")
_DOES_NOT_WAIT = re.compile(r" (SKIP LOCKED|NOWAIT)\b")

# A dialect finds the next token, literal or comment. The text may be cut off, so each may also end with the text.
Dialect = re.Pattern[str]
POSTGRES = re.compile(
    r"""--[^\n]* | (?P<comment>/\*)
    | [eE]'(?>[^'\\]|\\.?|'')*+(?:'|\Z) | '[^']*+(?:'|\Z) | (?P<tag>\$(?:[^\W\d]\w*)?\$).*?(?:(?P=tag)|\Z)
    | \d\w* | (?P<token>(?:"[^"]*+"|\w+)(?>\.(?:"[^"]*+"|\w+))*+ | [();])""",
    re.VERBOSE | re.DOTALL,
)


def _mysql(escape: str) -> Dialect:
    """Return the token pattern for MySQL, where double quotes usually enclose a literal and comments do not nest."""
    return re.compile(
        rf"""(?:\#|--(?=\s))[^\n]* | /\*.*?(?:\*/|\Z) | '(?>{escape}[^'])*+(?:'|\Z)
        | (?P<quoted>"(?>{escape}[^"])*+(?:"|\Z))
        | \d\w* | (?P<token>(?:`[^`]*+`|\w+)(?>\.(?:`[^`]*+`|\w+))*+ | [();])""",
        re.VERBOSE | re.DOTALL,
    )


MYSQL = _mysql(r"\\.?|")
MYSQL_WITHOUT_ESCAPES = _mysql("")
_MODIFIERS = {"ONLY", "IGNORE", "LOW_PRIORITY", "HIGH_PRIORITY", "DELAYED"}
COMMENT_MARK = re.compile(r"/\*|\*/")
# Keywords, and built-in functions that change nothing. Any other word before a bracket may be a function that writes.
_BEFORE_BRACKET = re.compile(
    r"[(]|SELECT|DISTINCT|FROM|JOIN|ON|USING|WHERE|AND|OR|NOT|IN|ANY|ALL|EXISTS|AS|BY|OVER|CAST|EXTRACT|COALESCE"
    r"|COUNT|MIN|MAX|SUM|AVG|NOW|LOWER|UPPER"
)
# A word before a bracket, unless it names a table. And further such words that read no table.
_CALLED = re.compile(
    rb"(?<!INTO )(?<!AS )(?<![\w.])[A-Z_][\w.]*(?=\()|(?<=SELECT )[A-Z_][\w.]*(?= \()", re.IGNORECASE
)
_READS_NO_TABLE = re.compile(
    r"(PG|JSONB?)_.*|(CURRENT|CLOCK|STATEMENT|TRANSACTION|UNIX|UTC|TO)_TIMESTAMP|(NEXT|CURR|SET|LAST)VAL|SET_CONFIG"
    r"|CURRENT_(DATE|TIME|SETTING|SCHEMAS?|DATABASE|USER)|TO_(CHAR|DATE|DAYS|NUMBER|JSONB?|TSVECTOR|TSQUERY|REG(CLASS|TYPE))"
    r"|GEN_(RANDOM_(UUID|BYTES)|SALT)|ARRAY_(AGG|APPEND|CAT|LENGTH|POSITION|REMOVE|TO_(JSON|STRING))"
    r"|STRING_(AGG|TO_ARRAY)|DATE_(ADD|SUB|FORMAT|PART|TRUNC)"
    r"|MAKE_(DATE|INTERVAL|TIME|TIMESTAMPTZ|SET)|(GET|RELEASE|IS_FREE|IS_USED)_LOCK"
    r"|VALUES?|CONFLICT|ROW|UNNEST|GENERATE_SERIES|(VAR)?CHAR|NUMERIC|DECIMAL|TIMESTAMP(TZ)?|GREATEST|LEAST|NULLIF"
    r"|IF(NULL)?|CONCAT|LENGTH|TRIM|ROUND|ABS|MD5|HASHTEXT|UUID|RAND(OM)?|SLEEP|LAST_INSERT_ID|VERSION|DATABASE"
)
_BEFORE_TABLE = {
    "INSERT": "INTO",
    "MERGE": "INTO",
    "REPLACE": "INTO",
    "LOAD": "TABLE",
    "DELETE": "FROM",
    "SELECT": "FROM",
}
_BEFORE_TABLE |= {verb: verb for verb in ("UPDATE", "COPY", "CALL", "EXECUTE")}
_SYNONYMS = {"END": "COMMIT", "START": "BEGIN", "ABORT": "ROLLBACK"}


@dataclass(frozen=True, slots=True)
class Statement:
    """One statement of a query.

    words: the statement's words in upper case, without literals and comments
    start: the statement's offset in the query
    """

    name: str
    words: tuple[str, ...] = ()
    text: bytes = b""
    start: int = 0

    @property
    def waits_for_rows(self) -> bool:
        """Return whether the statement is known to wait for row locks.

        Locks that a function or a procedure takes are not detected.
        """
        if not self.name.startswith("SELECT "):
            return self.name.partition(" ")[0] in _CHANGE_ROWS
        return self.is_locking_read and not _DOES_NOT_WAIT.search(" ".join(self.words))

    @property
    def is_locking_read(self) -> bool:
        phrase = " ".join(self.words)
        first_from = max(phrase.find(" FROM "), 0)
        return self.name.startswith("SELECT ") and bool(_LOCKING_READ.match(phrase, first_from))


def statements(text: bytes, dialect: Dialect = POSTGRES) -> list[Statement]:
    """Return the statements of a query."""
    return [
        Statement(_name(tokens), tuple(word.upper() for _, word in tokens), text[start:end], start)
        for tokens, start, end in _statements(text, dialect)
    ]


def statement_names(text: bytes, dialect: Dialect = POSTGRES) -> list[str]:
    """Return a name for each statement, such as "UPDATE accounts"."""
    return [_name(tokens) for tokens, _, _ in _statements(text, dialect)]


def may_deadlock(names: list[str], text: bytes) -> bool:
    """Return whether a deadlock may abort the query, because a statement listed in `names` waits for row locks."""
    return any(it.name in names and it.waits_for_rows for it in statements(text))


def calls_own_function(request: bytes) -> bool:
    """Tell whether a request seems to call a function that is not built in, and so may read and write any table."""
    called = (it.decode().upper() for it in _CALLED.findall(request.translate(None, b'"`')))
    return not all(_BEFORE_BRACKET.fullmatch(it) or _READS_NO_TABLE.fullmatch(it) for it in called)


def has_hidden_writes(text: bytes, dialect: Dialect = POSTGRES) -> bool:
    """Return whether the statements may change data that the row count of an UPDATE or DELETE does not include."""
    for tokens, _, _ in _statements(text, dialect):
        words = [word.upper() for _, word in tokens]
        if _SYNONYMS.get(words[0], words[0]) not in (
            "SELECT",
            "UPDATE",
            "DELETE",
            "BEGIN",
            "COMMIT",
            "ROLLBACK",
        ):
            return True
        for word, following, third in zip(words, words[1:], [*words[2:], ""], strict=False):
            is_call = following == "(" and third != "SELECT" and not _BEFORE_BRACKET.fullmatch(word)
            if is_call or following == "INTO":
                return True
    return False


def _statements(text: bytes, dialect: Dialect) -> Iterator[tuple[list[tuple[int, str]], int, int]]:
    """Yield (tokens, start offset, end offset) for each statement. Each token is a pair (bracket depth, text)."""
    decoded = text.decode(errors="surrogateescape")
    tokens: list[tuple[int, str]] = []
    depth = start = position = 0
    for token, after in (*_tokens(decoded, dialect), (";", len(decoded))):
        if token == ";":
            end = start + len(decoded[position:after].encode(errors="surrogateescape"))
            if tokens:
                yield tokens, start, end
            tokens = []
            start = end
            position = after
        else:
            depth += (token == "(") - (token == ")")
            if tokens or token.isalpha():
                tokens.append((depth, token))


def _tokens(text: str, dialect: Dialect) -> Iterator[tuple[str, int]]:
    """Yield (token, end offset) for each word, bracket and semicolon outside literals and comments.

    Comments can be nested in PostgreSQL.
    """
    position = comments = 0
    while found := (COMMENT_MARK if comments else dialect).search(text, position):
        position = found.end()
        if comments or found.lastgroup == "comment":
            comments += 1 if found[0] == "/*" else -1
        elif found.lastgroup == "quoted":
            yield "*", position
        elif found.lastgroup == "token":
            yield found["token"], position


def _name(tokens: list[tuple[int, str]]) -> str:
    tokens = [token for token in tokens if token[1].upper() not in _MODIFIERS] or tokens
    words = [word.upper() for _, word in tokens]
    verb = _SYNONYMS.get(words[0], words[0][:20])
    if verb == "WITH":
        for at in range(1, len(words)):
            if words[at] in ("INSERT", "UPDATE", "DELETE", "MERGE") and words[at - 1] in "()":
                return _name(tokens[at:])
        verb = "SELECT"
    named = [at for at in range(1, len(words)) if words[at] not in "()"]
    tables = [at for at in named if words[at - 1] == _BEFORE_TABLE.get(verb)]
    if verb == "SELECT":
        functions = [at for at in named if words[at + 1 : at + 2] == ["("]]
        functions.sort(key=lambda at: words[at] in ABOUT_THE_SESSION)
        tables = sorted(tables, key=lambda at: tokens[at][0]) or functions
    elif verb in ("INSERT", "REPLACE"):  # MySQL needs no INTO
        tables = tables or named
    if not tables:
        return verb
    return f"{verb} {masked_table(tokens[tables[0]][1])}"


def masked_table(token: str) -> str:
    """Return a table name for use in an exchange's name: quotes are removed, and ids are replaced by *."""
    return re.sub(r"[^\W_]*\d[^\W_]*\d[^\W_]*|[^\w.]+", "*", re.sub('["`]', "", token)[:80])
