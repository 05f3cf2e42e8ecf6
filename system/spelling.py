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
# From this length on, a name may have two slips, or one in its first letter.
_LONG = 8
# What users write in place of the unit `_s`.
_UNIT = re.compile(
    r"_?(m?secs?|(milli)?seconds?|millis|ms|mins?|minutes?|time|timeout|duration|delay)(_m?s)?$"
)
# Words that are close to a known name.
_ORDINARY = (
    *("addr", "cap", "case", "cast", "clone", "closed", "composed", "counts", "court", "delivered"),
    *(
        "leaks",
        "loads",
        "notes",
        "parts",
        "peer",
        "pool",
        "posts",
        "pull",
        "reader",
        "reads",
        "ready",
    ),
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
    if name in _ORDINARY:
        return False
    if known.endswith("_s") and _UNIT.sub("", name.lower()).replace("_", "") == known[:-2].replace("_", ""):
        return True
    name, unitless, known = (it.lower().replace("_", "") for it in (name, known.removesuffix("_s"), known))
    if len(known) >= _LONG:
        return name == unitless or _is_within(2 if name[:1] == known[0] else 1, name, known)
    return name[:1] in known[:2] and _is_within(1, name, known)


def _is_within(slips: int, a: str, b: str) -> bool:
    """Return whether the edit distance between `a` and `b` is at most `slips`. A swap of letters is one edit."""
    while a and a[:1] == b[:1]:
        a = a[1:]
        b = b[1:]
    if a == b or not slips:
        return a == b
    rests = [(a[1:], b), (a, b[1:]), (a[1:], b[1:]), (a[1:2] + a[:1] + a[2:], b)]
    return any(_is_within(slips - 1, *rest) for rest in rests)


def is_used(name: str, kinds: Iterable[type]) -> bool:
    """Return whether the attribute `name` is read in any module that defines one of the classes in `kinds`.

    Such a name belongs to a helper, and is not a typo.
    """
    return any(name in _attributes_read(kind.__module__) for kind in kinds)


@cache
def _attributes_read(module: str) -> set[str]:
    with contextlib.suppress(KeyError, OSError, TypeError, SyntaxError):  # it has no source
        tree = ast.walk(ast.parse(inspect.getsource(sys.modules[module])))
        return {it.attr for it in tree if isinstance(it, ast.Attribute) and isinstance(it.ctx, ast.Load)}
    return set()
