"""A parser for EDN, the notation in which Jepsen, Knossos and Elle write histories (github.com/edn-format/edn).

EDN values are converted to JSON values. nil becomes None. Keywords, symbols and characters become strings. Vectors and
lists become lists, and sets become sorted lists of the class Unordered. Maps become dicts with string or integer keys.
Tags are dropped. Values that JSON lacks (ratios, ##Inf, ##NaN, decimals too precise for a float) are kept as strings.

We have our own parser because edn_format 0.8, the only maintained library, takes 20 times as long, gives no line
numbers in its errors, and rejects unknown tags. This parser does not recurse, and tokenizes a file in chunks.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sized
from contextlib import suppress
from itertools import chain, islice
from pathlib import Path
from typing import Any

from crosswind.checkers.history import HistoryError
from crosswind.checkers.op import Unordered

# Jepsen's values are a few levels deep. With this limit, other code can safely recurse on a value.
MAX_DEPTH = 100
# Python's own limit for converting texts to numbers, which takes quadratic time.
MAX_DIGITS = 4_300
# This many characters are split into tokens at once. Tokens take ten times the memory of their text.
_PIECE = 1 << 16
_CACHED_TOKENS = 1 << 16

# The quantifiers are possessive (*+), so that an unclosed string fails in one pass. It is then the last token.
_TOKEN = re.compile(
    r"""[^\s,"\\()\[\]{};\#][^\s,"\\()\[\]{};]*+  # name or number
    |   [()\[\]{}]
    |   "[^"\\]*+(?>\\.[^"\\]*+)*+(?:"|\\?\Z)
    |   ;[^\n]*+
    |   \#(?:_|\{|:[^\s,"\\()\[\]{};]*+[\s,]*+\{|[^\s,"\\()\[\]{};]*+)
    |   \\.?[^\s,"\\()\[\]{};]*+""",
    re.VERBOSE | re.DOTALL,
)
_CLOSED_STRING = re.compile(r'"[^"\\]*+(?>\\.[^"\\]*+)*+"', re.DOTALL)
_GAP = re.compile(r"[\s,]")
_NAME = re.compile(r"[\w.*+!?$%&=<>/'|:#-]+")
_INTEGER = re.compile(r"([+-]?[0-9]+)N?")
_DECIMAL = re.compile(r"([+-]?[0-9]+(?:\.[0-9]*)?(?:[eE][+-]?[0-9]+)?)(M?)")
_KEPT_AS_TEXT = re.compile(r"[+-]?(?:[0-9]+/[0-9]+|0[xX][0-9a-fA-F]+)")
_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|[0-7]{1,3}|.)", re.DOTALL)
_ESCAPED = {"t": "\t", "r": "\r", "n": "\n", "b": "\b", "f": "\f", '"': '"', "\\": "\\"}
_NAMED_CHARACTERS = {
    "newline": "\n",
    "space": " ",
    "tab": "\t",
    "return": "\r",
    "backspace": "\b",
    "formfeed": "\f",
}
_STRAY_VALUE = "expected nothing but maps here, one for each operation"
_KEY_TYPES = frozenset({str, int})


class _Mark:
    """A token that is not a value.

    It is a bracket, a comment, a tag, or `#_`, which discards the next value. Comments and tags are ignored.
    An opening bracket also stores the matching closing bracket and, for a map, the namespace of the keys.
    """

    __slots__ = ("closer", "is_list", "kind", "namespace")

    def __init__(self, kind: str, closer: str = "", namespace: str = "", is_list: bool = False) -> None:
        self.kind = kind
        self.closer = closer
        self.namespace = namespace
        self.is_list = is_list


_NOTHING = _Mark("nothing")
_SET = _Mark("open", "}", is_list=True)
_CONSTANTS: dict[str, Any] = {
    "nil": None,
    "true": True,
    "false": False,
    "##Inf": "##Inf",
    "##-Inf": "##-Inf",
    "##NaN": "##NaN",
    "{": _Mark("open", "}"),
    "[": _Mark("open", "]", is_list=True),
    "(": _Mark("open", ")", is_list=True),
    "#{": _SET,
    "}": _Mark("close"),
    "]": _Mark("close"),
    ")": _Mark("close"),
    "#_": _Mark("discard"),
}


class Edn:
    """A parser for the EDN text of one file. Its errors include path:line:column."""

    def __init__(self, text: str, path: Path | str) -> None:
        self._text = text
        self._path = path

    def place(self, number: int) -> str:
        """Return where the token with this number is: path:line:column."""
        token = next(islice(_TOKEN.finditer(self._text), number, None), None)
        return place(self._path, self._text, token.start() if token else len(self._text))

    def collections(self) -> Iterator[tuple[int, Any]]:  # noqa: PLR0912 - one loop, since it runs for every token
        """Yield the top-level maps, vectors, lists and sets of the file, each with the number of its first token.

        If the whole file is one vector or list, yield the collections inside it. Raises HistoryError if the text is not
        valid EDN, is truncated, or has other values between the collections.
        """
        tokens = enumerate(chain.from_iterable(_pieces(self._text)))
        # `token_values` maps a token to its value, or to a _Mark if it is syntax such as a bracket.
        # `plain_keys` is a cache in which `_map` remembers the sets of keys that it has validated.
        token_values = Tokens()
        plain_keys: set[tuple[Any, ...]] = set()

        # The innermost open collection: its items so far, its opening bracket, and the number of that token.
        items: list[Any] = []
        opener = _NOTHING
        opener_number = 0
        # The same for each collection around it, and for the top level.
        stack: list[tuple[list[Any], _Mark, int]] = []
        # How many brackets enclose the collections to yield: 1 if the file starts with a vector or list, and 0 if it
        # starts with a map. It is -1 until the first bracket has been read.
        yield_depth = -1

        number = 0
        try:
            for number, token in tokens:
                value = token_values[token]
                if value.__class__ is not _Mark:
                    items.append(value)
                    continue
                kind = value.kind
                if kind == "open":
                    if yield_depth < 0:
                        yield_depth = 1 if value.is_list else 0
                    stack.append((items, opener, opener_number))
                    items = []
                    opener = value
                    opener_number = number
                    _expect_shallow(stack)
                elif kind == "close":
                    if token != opener.closer:
                        raise ValueError(_mismatch(token, opener, self.place(opener_number)))
                    if opener is _SET:
                        collection: Any = _canonical_set(items)
                    elif opener.is_list:
                        collection = items
                    else:
                        collection = _map(opener, items, plain_keys)
                    first_token_number = opener_number
                    items, opener, opener_number = stack.pop()

                    # A collection that is deeper than `yield_depth` becomes an item of its parent. A collection at
                    # `yield_depth` is yielded instead. So its parent, the outer vector or the top level, never gets
                    # an item unless the file has a stray value.
                    depth = len(stack)
                    if depth > yield_depth:
                        items.append(collection)
                    elif items or (depth < yield_depth and collection):
                        # Other values stand between the collections, or at the end of the outer vector.
                        raise ValueError(_STRAY_VALUE)
                    elif depth == yield_depth:
                        yield first_token_number, collection
                elif kind == "discard":
                    _skip_discarded(tokens, token_values)
        except ValueError as error:
            raise HistoryError(f"{self.place(number)}: {error}") from None

        if stack:
            raise HistoryError(
                f"{self.place(opener_number)}: this bracket is never closed; was the file cut short?"
            )
        if items:
            raise HistoryError(f"{self.place(number)}: {_STRAY_VALUE}")


def one_value(text: str) -> Any:
    """Parse a string that contains exactly one EDN value. Raises ValueError or HistoryError otherwise."""
    # The outer vector is the file, and the inner one is its only collection.
    ((_, values),) = Edn(f"[[{text}]]", "").collections()
    (value,) = values
    return value


def _expect_shallow(stack: Sized) -> None:
    if len(stack) > MAX_DEPTH:
        raise ValueError(f"values are nested more than {MAX_DEPTH} deep")


def place(path: Path | str, text: str, offset: int) -> str:
    """Return path:line:column for an offset in the text. Lines and columns are counted from 1."""
    line = text.count("\n", 0, offset) + 1
    column = offset - text.rfind("\n", 0, offset)
    return f"{path}:{line}:{column}"


def clipped(text: str, most: int = 40) -> str:
    """Format `text` for an error message: truncate it to `most` characters, quote it, and escape line breaks."""
    return ascii(text if len(text) <= most else text[:most] + "…")


def _pieces(text: str) -> Iterator[list[str]]:
    """Tokenize the text in chunks, and yield a list of tokens for each chunk.

    A chunk ends at white space. It is made longer if its last token (a string, comment or tag) may continue past it.
    """
    start = 0
    size = _PIECE
    while start < len(text):
        gap = _GAP.search(text, start + size)
        end = gap.start() if gap else len(text)
        tokens: list[str] = _TOKEN.findall(text, start, end)
        last_token = tokens[-1] if tokens else ""
        may_be_cut = last_token.startswith((";", "#")) or (
            last_token.startswith('"') and not _CLOSED_STRING.fullmatch(last_token)
        )
        if may_be_cut and end < len(text):
            size *= 2
            continue
        yield tokens
        start = end
        size = _PIECE


def _skip_discarded(tokens: Iterator[tuple[int, str]], values: Tokens) -> None:
    """Skip the value that follows EDN's discard marker `#_`."""
    depth = 0
    # How many values are still to be skipped. Each further `#_` adds one.
    remaining = 1
    while remaining:
        _, token = next(tokens, (0, None))
        if token is None:
            raise ValueError("#_ with nothing after it; was the file cut short?")
        value = values[token]
        if value.__class__ is not _Mark:
            if depth == 0:
                remaining -= 1
        elif value.kind == "open":
            depth += 1
        elif value.kind == "close":
            depth -= 1
            if depth < 0:
                raise ValueError("#_ with nothing after it")
            if depth == 0:
                remaining -= 1
        elif value.kind == "discard" and depth == 0:
            remaining += 1


def _mismatch(token: str, opener: _Mark, opened_at: str) -> str:
    if opener is _NOTHING:
        return f"{token} closes nothing"
    return f"{token} where {opener.closer} should close what began at {opened_at}"


def _canonical_set(items: list[Any]) -> list[Any]:
    """Return a set's members in a canonical order, which does not depend on their order in the file."""
    if len(items) < 2:
        return items
    try:
        return Unordered(sorted(items))
    except TypeError:  # The members have different types, or are maps.
        return Unordered(sorted(items, key=repr))


def _map(mark: _Mark, items: list[Any], plain_keys: set[tuple[Any, ...]]) -> dict[str | int, Any]:
    """Build a dict from a list of alternating keys and values.

    mark:       the opening bracket. If it has a namespace, as in #:user{:id 1}, the keys get that prefix: "user/id"
    plain_keys: a cache of key tuples that were already validated. It saves time, since most maps have the same keys
    """
    keys = tuple(items[::2])
    if not mark.namespace:
        with suppress(TypeError):  # A key that is a collection cannot be hashed.
            if keys in plain_keys and len(items) % 2 == 0:
                return dict(zip(keys, items[1::2], strict=True))

    if len(items) % 2:
        raise ValueError("a map has a key that has no value")
    names = [_key(key, mark.namespace) for key in keys]
    mapping = dict(zip(names, items[1::2], strict=True))
    if len(mapping) != len(names):
        raise ValueError("a map has the same key twice")

    if not mark.namespace and set(map(type, keys)) == {str} and len(plain_keys) < _CACHED_TOKENS:
        plain_keys.add(keys)
    return mapping


def _key(key: Any, namespace: str) -> str | int:
    if type(key) is str and namespace and "/" not in key:
        return f"{namespace}/{key}"
    return key if type(key) in _KEY_TYPES else json.dumps(key, ensure_ascii=False)


class Tokens(dict[str, Any]):
    """A mapping from EDN tokens to their values, which parses on demand and caches a limited number of tokens.

    A lookup raises ValueError for a token that is not valid EDN.
    """

    def __init__(self) -> None:
        super().__init__(_CONSTANTS)

    def __missing__(self, token: str) -> Any:
        is_short_integer = len(token) <= 18 and token.isascii() and token.isdigit()
        value = int(token) if is_short_integer else _value(token)
        if len(self) < _CACHED_TOKENS:
            self[token] = value
        return value


def _value(token: str) -> Any:
    """Parse a token that is not one of the _CONSTANTS. Return _NOTHING for a comment or a tag."""
    first = token[0]
    if first == '"':
        return _string(token)
    if first == "\\":
        return _character(token[1:])
    if first == ";":
        return _NOTHING
    if first == "#":
        return _tag(token)
    if first.isdigit() or (first in "+-" and token[1:2].isdigit()):
        return _number(token)
    if not _NAME.fullmatch(token) or token == ":":
        raise ValueError(f"{clipped(token)} is not valid EDN")
    return token[1:] if first == ":" else token


def _string(token: str) -> str:
    if not _CLOSED_STRING.fullmatch(token):
        raise ValueError("a string is never closed; was the file cut short?")
    if "\\" not in token:
        return token[1:-1]
    return _whole_characters(_ESCAPE.sub(_unescaped, token[1:-1]))


def _unescaped(match: re.Match[str]) -> str:
    escape = match[1]
    if escape in _ESCAPED:
        return _ESCAPED[escape]
    if len(escape) == len("uXXXX"):
        return chr(int(escape[1:], 16))
    if escape.isdigit():
        return chr(int(escape, 8))
    raise ValueError(f"a string contains \\{clipped(escape)}, which is not a valid escape in EDN")


def _whole_characters(text: str) -> str:
    """Join pairs of surrogates, which JSON and Java write for characters above U+FFFF."""
    try:
        return text.encode("utf-16", "surrogatepass").decode("utf-16")
    except UnicodeDecodeError:
        raise ValueError("a string contains half a character (a lone surrogate)") from None


def _character(name: str) -> str:
    if len(name) == 1:
        return name
    if name in _NAMED_CHARACTERS:
        return _NAMED_CHARACTERS[name]
    if len(name) == 5 and re.fullmatch("u[0-9a-fA-F]{4}", name):
        return _whole_characters(chr(int(name[1:], 16)))
    raise ValueError(f"\\{clipped(name)} is not a valid character in EDN")


def _tag(token: str) -> _Mark:
    if token.startswith("#:") and token.endswith("{"):
        return _Mark("open", "}", token[2:-1].rstrip(" \t\r\n,"))
    if len(token) > 1 and token[1].isalpha() and _NAME.fullmatch(token, 1):
        return _NOTHING
    raise ValueError(f"{clipped(token)} is not valid EDN")


def _number(token: str) -> int | float | str:
    """Parse a number. Raises ValueError.

    A ratio, a hexadecimal number, or a long decimal with the suffix M is not converted: the result is the token itself.
    """
    if len(token) > MAX_DIGITS:
        raise ValueError(f"a number has {len(token)} characters; the limit is {MAX_DIGITS}")
    if integer := _INTEGER.fullmatch(token):
        return int(integer[1])
    if decimal := _DECIMAL.fullmatch(token):
        number = float(decimal[1])
        if number in (float("inf"), float("-inf")):
            raise ValueError(f"{clipped(token)} is too large for a floating-point number")
        # The suffix M asks for exact precision, which a float has only for short numbers.
        has_exact_suffix = bool(decimal[2])
        float_digits = 15
        is_too_precise = has_exact_suffix and len(token) > float_digits
        return token if is_too_precise else number
    if _KEPT_AS_TEXT.fullmatch(token):
        return token
    raise ValueError(f"{clipped(token)} is not a valid number in EDN")
