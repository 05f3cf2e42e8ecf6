"""Reduces file names to patterns ("kinds") such as `wal/#.wal`, where `#` replaces the parts that vary between runs."""

from __future__ import annotations

import re
from functools import lru_cache

# The limits on the number of kinds. Further kinds are all called `*`, because a program may name its files after its
# users' keys.
MOST_IN_A_DIRECTORY = 40
MOST = 400

_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
_TEMPORARY = re.compile(r"(?<![a-z])(tmp\.?)\w{6,}")
_TEMPLATE = re.compile(r"(tmp)?\w{6,}")
_TOKEN = re.compile(r"[A-Za-z0-9]+")
_HEX = re.compile(r"(?=.*\d)[0-9a-f]+|[a-f]{7,}|[a-z]\d{8,}", re.IGNORECASE)
_FAN_OUT = re.compile(r"(?!db)[0-9a-f]{2}")
_WORDS = re.compile(r"([A-Z]+|[A-Z]?[a-z]+|[A-Z]?[a-z]{3,}([A-Z](?=[a-z]*[aeiouy])[a-z]{2,})+)")
_NUMBERS = re.compile(r"[\d#]+([-_:][\d#]+)*")


@lru_cache(maxsize=4096)
def kind_of(name: bytes, *, temporary: bool = False) -> str:
    """Return a file name with its numbers, hashes, UUIDs and random letters replaced by `#`.

    temporary: whether the file was created like a mkstemp file. If so, even a part that looks like a word may be random
    """
    text = "".join(
        character if character.isprintable() else "?" for character in name.decode(errors="replace")
    )
    # A name of two hex digits spreads files over directories, as in .git/objects/.
    if _FAN_OUT.fullmatch(text):
        return "#"
    text = _UUID.sub("#", text)
    # In a file of mkstemp, any run of 6 or more word characters counts as random. Elsewhere only one after "tmp" does.
    random_letters = _TEMPLATE if temporary else _TEMPORARY
    text = random_letters.sub(r"\1#", text)  # The prefix "tmp" stays, so "tmpx7Gh2k" becomes "tmp#".
    text = _TOKEN.sub(lambda token: "#" if _is_random(token[0]) else token[0], text)
    return _NUMBERS.sub("#", text)


def _is_random(token: str) -> bool:
    """Return whether a token looks like a hex number, or is long and does not look like words."""
    if _HEX.fullmatch(token):
        return True
    return len(token) > 5 and not _WORDS.fullmatch(token.rstrip("0123456789"))


class Kinds:
    """The path patterns, such as `wal/#.wal`, that were seen on one disk. Only a limited number of patterns is kept."""

    def __init__(self) -> None:
        self._kinds_by_directory: dict[str, set[str]] = {}
        self._count = 0

    def path(self, parts: list[str]) -> str:
        """Join the name patterns (see `kind_of`) of a file's directories and of the file into one path.

        If there are already too many patterns, a new pattern and the rest of the path are replaced by `*`.
        """
        path = ""
        for part in parts:
            known_kinds = self._kinds_by_directory.setdefault(path, set())
            if part not in known_kinds:
                if len(known_kinds) >= MOST_IN_A_DIRECTORY or self._count >= MOST:
                    return f"{path}*"
                known_kinds.add(part)
                self._count += 1
            path += f"{part}/"
        return path.removesuffix("/") or "."
