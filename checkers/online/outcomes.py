"""The outcome of a call. It has a module of its own, so that recording a history does not import numpy."""

import re
from functools import lru_cache

_REDIRECTED = re.compile(r"\bnot (the )?leader\b", re.IGNORECASE)


@lru_cache(maxsize=1024)
def outcome_of(type: str, error: str | None) -> str:
    """Return the outcome of a completion: its type, or "redirected" for a failure with a "not leader" error.

    It is normal for a follower to redirect a client to the leader, so that does not count as a failure.
    """
    return "redirected" if type == "fail" and _REDIRECTED.search(error or "") else type
