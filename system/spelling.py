"""Detects misspelled attribute names in a user's class, without mistaking the user's own helpers for typos."""

from __future__ import annotations

import ast
import contextlib
import inspect
import re
import sys
import warnings
from collections.abc import Iterable
from functools import cache

UNKNOWN = "means nothing to Crosswind"
# From this length on, a typo may have two edits, or one edit in its first letter.
_LONG_NAME_LENGTH = 8
# What users write in place of the unit `_s`.
_UNIT = re.compile(
    r"_?(m?secs?|(milli)?seconds?|millis|ms|mins?|minutes?|time|timeout|duration|delay)(_m?s)?$"
)
# Ordinary words that are close to a known name, and are no typos.
_ORDINARY_WORDS = (
    *("addr", "cap", "case", "cast", "clone", "closed", "composed", "counts", "court", "delivered"),
    *("leaks", "loads", "notes", "parts", "peer", "pool", "posts", "pull", "reader", "reads", "ready"),
    *("real", "reap", "recovery", "remote", "restarts", "rules", "stat", "writer"),
)


def warn(texts: Iterable[str]) -> None:
    """Issue each text as a warning, which pytest shows even if the test passes.

    If a warning filter turns the warning into an error, print it instead of raising it.
    """
    for text in texts:
        try:
            warnings.warn(text, stacklevel=1)
        except UserWarning:  # a filter has made it an error
            print(f"warning: {text}", file=sys.stderr)


def is_close(name: str, known: str) -> bool:
    """Return whether a name looks like a typo of a known one. Case, underscores and units of time are ignored."""
    if name in _ORDINARY_WORDS:
        return False
    # A known name such as timeout_s is also matched by the same name with another unit, such as timeout_ms.
    known_without_unit = known.removesuffix("_s").replace("_", "")
    if known.endswith("_s") and _UNIT.sub("", name.lower()).replace("_", "") == known_without_unit:
        return True

    name = name.lower().replace("_", "")
    known = known.lower().replace("_", "")
    if len(known) >= _LONG_NAME_LENGTH:
        # A typo of a long name may have two edits. If its first letter is wrong, that must be its only edit.
        max_edits = 2 if name[:1] == known[0] else 1
        return name == known_without_unit.lower() or _is_within_edits(max_edits, name, known)
    # In a short name, the first letter must be right, unless it is missing or swapped with the second one.
    return name[:1] in known[:2] and _is_within_edits(1, name, known)


def _is_within_edits(max_edits: int, a: str, b: str) -> bool:
    """Return whether the edit distance between `a` and `b` is at most `max_edits`. A swap of letters is one edit."""
    while a and a[:1] == b[:1]:
        a = a[1:]
        b = b[1:]
    if a == b or not max_edits:
        return a == b
    # The first letters differ. Try each edit of the first letter of `a`.
    edited_pairs = [
        (a[1:], b),  # delete
        (a, b[1:]),  # insert
        (a[1:], b[1:]),  # replace
        (a[1:2] + a[:1] + a[2:], b),  # swap with the next letter
    ]
    return any(_is_within_edits(max_edits - 1, *pair) for pair in edited_pairs)


def is_used(name: str, kinds: Iterable[type]) -> bool:
    """Return whether the attribute `name` is read in any module that defines one of the classes in `kinds`.

    Such a name belongs to a helper, and is not a typo.
    """
    return any(name in _attributes_read(kind.__module__) for kind in kinds)


@cache
def is_called_on_self(name: str, kind: type) -> bool:
    """Return whether a method of this class or of its bases reads `self.NAME`."""
    for base in kind.__mro__:
        for method in filter(inspect.isfunction, vars(base).values()):
            with contextlib.suppress(OSError):  # it has no source
                if re.search(rf"\bself\.{name}\b", inspect.getsource(method)):
                    return True
    return False


@cache
def _attributes_read(module: str) -> set[str]:
    with contextlib.suppress(KeyError, OSError, TypeError, SyntaxError):  # it has no source
        nodes = ast.walk(ast.parse(inspect.getsource(sys.modules[module])))
        return {
            node.attr for node in nodes if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Load)
        }
    return set()
