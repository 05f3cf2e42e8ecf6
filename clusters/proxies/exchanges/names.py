"""Masks the ids in the names of queues, topics and collections."""

from __future__ import annotations

import re

_UUID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)
_WORD = re.compile(r"|v\d{1,2}|[A-Z]{1,12}|[A-Za-z][a-z]{0,19}(?:[A-Z][a-z]{2,14}){0,3}")


def masked(name: str) -> str:
    """Return a name with * in place of each part that is not a word, such as an id."""
    parts = re.split(r"([-_.:/@])", _UUID.sub("*", name))
    # The parts with an odd index are the separators.
    masked_name = "".join(
        part if index % 2 or _WORD.fullmatch(part) else "*" for index, part in enumerate(parts)
    )
    return re.sub(r"\*(?:[-_]*\*)+", "*", masked_name)[:80]
