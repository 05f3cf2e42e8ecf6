"""Kinds of files: names without the parts that differ from run to run, such as `wal/#.wal`."""

from __future__ import annotations

import re
from functools import lru_cache

# Further kinds are all called `*`: a program may name its files after its users' keys.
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
    """Return a file's name with `#` for numbers, hashes, UUIDs and random letters.

    temporary: the file was created as mkstemp does it, so even a part that looks like a word may be random
    """
    text = "".join(c if c.isprintable() else "?" for c in name.decode(errors="replace"))
    if _FAN_OUT.fullmatch(text):
        return "#"
    text = (_TEMPLATE if temporary else _TEMPORARY).sub(r"\1#", _UUID.sub("#", text))
    return _NUMBERS.sub("#", _TOKEN.sub(lambda token: "#" if _is_random(token[0]) else token[0], text))


def _is_random(token: str) -> bool:
    return bool(_HEX.fullmatch(token)) or (
        len(token) > 5 and not _WORDS.fullmatch(token.rstrip("0123456789"))
    )


class Kinds:
    """The kinds of paths on one disk. Their number is bounded."""

    def __init__(self) -> None:
        self._in: dict[str, set[str]] = {}
        self._count = 0

    def path(self, parts: list[str]) -> str:
        """Join the kinds (see `kind_of`) of a file's directories and of the file into one path.

        Once there are too many different kinds, a new kind and the rest of the path become `*`.
        """
        path = ""
        for part in parts:
            known = self._in.setdefault(path, set())
            if part not in known:
                if len(known) >= MOST_IN_A_DIRECTORY or self._count >= MOST:
                    return f"{path}*"
                known.add(part)
                self._count += 1
            path += f"{part}/"
        return path[:-1] or "."
