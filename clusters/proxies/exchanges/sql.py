"""Names SQL statements by their verb and table. A name never contains literals or comments."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache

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
    return any(statement.name in names and statement.waits_for_rows for statement in statements(text))


# A gate asks at each step about every request that it holds, and an ORM's statements are long.
@lru_cache(maxsize=256)
def calls_own_function(request: bytes) -> bool:
    """Tell whether a request seems to call a function that is not built in, and so may read and write any table."""
    called_names = (name.decode().upper() for name in _CALLED.findall(request.translate(None, b'"`')))
    return not all(
        _BEFORE_BRACKET.fullmatch(name) or _READS_NO_TABLE.fullmatch(name) for name in called_names
    )


def has_hidden_writes(text: bytes, dialect: Dialect = POSTGRES) -> bool:
    """Return whether the statements may change data that the row count of an UPDATE or DELETE does not include."""
    for tokens, _, _ in _statements(text, dialect):
        words = [word.upper() for _, word in tokens]
        verb = _SYNONYMS.get(words[0], words[0])
        if verb not in ("SELECT", "UPDATE", "DELETE", "BEGIN", "COMMIT", "ROLLBACK"):
            return True
        for word, next_word, third_word in zip(words, words[1:], [*words[2:], ""], strict=False):
            # A bracket that starts with SELECT is a subquery, not the arguments of a function.
            is_call = next_word == "(" and third_word != "SELECT" and not _BEFORE_BRACKET.fullmatch(word)
            if is_call or next_word == "INTO":
                return True
    return False


def _statements(text: bytes, dialect: Dialect) -> Iterator[tuple[list[tuple[int, str]], int, int]]:
    """Yield (tokens, start offset, end offset) for each statement. Each token is a pair (bracket depth, text)."""
    decoded = text.decode(errors="surrogateescape")
    tokens: list[tuple[int, str]] = []
    depth = 0
    # Where the current statement starts, in the bytes of `text` and in the characters of `decoded`.
    start_byte = 0
    start_character = 0
    # An added semicolon ends the last statement, which may have no semicolon of its own.
    final_semicolon = (";", len(decoded))
    for token, end_character in (*_tokens(decoded, dialect), final_semicolon):
        if token == ";":
            statement_text = decoded[start_character:end_character]
            end_byte = start_byte + len(statement_text.encode(errors="surrogateescape"))
            if tokens:
                yield tokens, start_byte, end_byte
            tokens = []
            start_byte = end_byte
            start_character = end_character
            continue

        if token == "(":
            depth += 1
        elif token == ")":
            depth -= 1
        if tokens or token.isalpha():  # a statement starts with its verb, not with a bracket
            tokens.append((depth, token))


def _tokens(text: str, dialect: Dialect) -> Iterator[tuple[str, int]]:
    """Yield (token, end offset) for each word, bracket and semicolon outside literals and comments.

    Comments can be nested in PostgreSQL.
    """
    position = 0
    comment_depth = 0
    while True:
        pattern = COMMENT_MARK if comment_depth else dialect
        match = pattern.search(text, position)
        if not match:
            return
        position = match.end()
        if comment_depth or match.lastgroup == "comment":
            comment_depth += 1 if match[0] == "/*" else -1
        elif match.lastgroup == "quoted":
            # In MySQL, a text in double quotes may be a name or a value, so it is masked.
            yield "*", position
        elif match.lastgroup == "token":
            yield match["token"], position


def _name(tokens: list[tuple[int, str]]) -> str:
    """Return the name of a statement: its verb, and its table or function if it has one, as in "UPDATE accounts".

    tokens: (bracket depth, text) for each word and bracket of the statement
    """
    # Drop modifiers such as IGNORE, unless nothing else would remain.
    without_modifiers = [(depth, word) for depth, word in tokens if word.upper() not in _MODIFIERS]
    tokens = without_modifiers or tokens
    # `tokens`, `depths` and `words` share their indices. `words` holds the texts in upper case, brackets included.
    depths = [depth for depth, _ in tokens]
    words = [word.upper() for _, word in tokens]
    # The first word is not checked against SQL's verbs, so it may have any length. The name gets 20 characters of it.
    verb = _SYNONYMS.get(words[0], words[0][:20])
    if verb == "WITH":
        # The statement is named after its first write, in one of the brackets or after them. So the write's verb
        # follows "(" or ")", as DELETE does in `WITH old AS (DELETE FROM jobs ...) SELECT ...`.
        for index in range(1, len(words)):
            if words[index] in ("INSERT", "UPDATE", "DELETE", "MERGE") and words[index - 1] in "()":
                return _name(tokens[index:])
        verb = "SELECT"

    # Find the token that gives the name. It usually follows a keyword, such as FROM or INTO. Each of these lists
    # holds indices of tokens, and the first candidate wins.
    word_indices = [index for index in range(1, len(words)) if words[index] not in "()"]
    candidates = [index for index in word_indices if words[index - 1] == _BEFORE_TABLE.get(verb)]
    if verb == "SELECT" and candidates:
        candidates.sort(key=lambda index: depths[index])  # the outermost table comes first
    elif verb == "SELECT":
        # A SELECT without a table is named after a function, which is a word before a bracket. Functions that only
        # ask about the session come last. The slice holds the next token, and is empty after the last one.
        candidates = [index for index in word_indices if words[index + 1 : index + 2] == ["("]]
        candidates.sort(key=lambda index: words[index] in ABOUT_THE_SESSION)
    elif verb in ("INSERT", "REPLACE") and not candidates:  # MySQL needs no INTO
        candidates = word_indices
    if not candidates:
        return verb
    _, table = tokens[candidates[0]]
    return f"{verb} {masked_table(table)}"


def masked_table(token: str) -> str:
    """Return a table name for use in an exchange's name: quotes are removed, and ids are replaced by *."""
    return re.sub(r"[^\W_]*\d[^\W_]*\d[^\W_]*|[^\w.]+", "*", re.sub('["`]', "", token)[:80])
