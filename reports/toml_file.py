"""The reader of the TOML files that people edit: app.toml and baselines."""

from __future__ import annotations

import codecs
import re
import tomllib
import unicodedata
from typing import Any

# The mark of UTF-32 begins with that of UTF-16, so it comes first.
_BYTE_ORDER_MARKS = {
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
_TYPOGRAPHIC_QUOTES = "\u2018\u2019\u201a\u201c\u201d\u201e\xab\xbb"


def parse_toml(data: bytes) -> dict[str, Any]:
    """Parse the contents of a file. Raises ValueError with one line, which has the place and the remedy."""
    text = _decode(data)
    try:
        return tomllib.loads(text)
    except RecursionError:
        raise ValueError("the file's values are nested too deeply; remove some brackets") from None
    except tomllib.TOMLDecodeError as error:
        raise ValueError(f"{error}; {_remedy(text, str(error))}") from None


def _decode(data: bytes) -> str:
    """Return the text of a file without byte order marks at its start, and with the line ends of Unix."""
    encoding = _encoding_of(data)
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        line_number = data[: error.start].decode(encoding, "replace").count("\n") + 1
        raise ValueError(f"the file is not UTF-8 text (at line {line_number}); save it as UTF-8") from None
    return re.sub(r"\r\n?", "\n", text.lstrip("\ufeff"))


def _encoding_of(data: bytes) -> str:
    for mark, encoding in _BYTE_ORDER_MARKS.items():
        if data.startswith(mark):
            return encoding
    # TOML begins with an ASCII character and has no NUL, so a zero byte reveals UTF-16 without a mark.
    if data[:1] == b"\0":
        return "utf-16-be"
    if data[1:2] == b"\0":
        return "utf-16-le"
    return "utf-8"


def _remedy(text: str, message: str) -> str:
    """Return what to do about an error of tomllib. Before Python 3.14, only its message has the kind and the place."""
    if re.search("overwrite|twice|redefine|mutate", message):
        return "give each key once"

    lines = text.split("\n")
    if position := re.search(r"line (\d+), column (\d+)", message):
        line = lines[int(position[1]) - 1]
        column = int(position[2]) - 1
    else:
        # The error is at the end of the document.
        line = text.rstrip("\n").rpartition("\n")[2]
        column = len(line)

    if line.startswith("```"):
        return "delete the lines with ```, which belong to Markdown"

    # Look for a typographic quote, an unusual space or an invisible character. A string value may rightly contain one,
    # so the one nearest to the error's column is the likeliest cause.
    for index in sorted(range(len(line)), key=lambda index: abs(index - column)):
        character = line[index]
        if remedy := _remedy_for_character(character):
            name = unicodedata.name(character).lower()
            return f"that line has the character U+{ord(character):04X} ({name}); {remedy}"
    return "write key = \"text\" with plain quotes, or '''text''' if it has quotes or backslashes"


def _remedy_for_character(character: str) -> str | None:
    """Return what to do about a character that word processors and web pages put in, or None for any other."""
    category = unicodedata.category(character)
    if character in _TYPOGRAPHIC_QUOTES:
        return "type a plain quote in its place"
    if category.startswith("Z") and character != " ":
        return "type a plain space in its place"
    if category == "Cf":
        return "it is invisible, so type the line again"
    return None
