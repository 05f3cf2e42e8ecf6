"""How a drill reports a violation."""

from __future__ import annotations

from itertools import zip_longest

# How much of two long values is shown on each side of their first difference.
CONTEXT_CHARACTERS = 80


class DrillError(Exception):
    """The code under test has broken a rule."""


def expect_equal(subject: str, actual: object, expected: object) -> None:
    """Raise DrillError, with the first difference, unless the values are equal."""
    if actual == expected:
        return
    texts = [" ".join(str(value).split()) for value in (actual, expected)]
    position = next((index for index, (one, other) in enumerate(zip_longest(*texts)) if one != other), 0)
    actual_text, expected_text = (_excerpt(text, position) for text in texts)
    raise DrillError(f"{subject} is `{actual_text}`; expected `{expected_text}`")


def _excerpt(text: str, position: int) -> str:
    start = max(position - CONTEXT_CHARACTERS, 0)
    end = position + CONTEXT_CHARACTERS
    return ("…" if start else "") + text[start:end] + ("…" if end < len(text) else "")
