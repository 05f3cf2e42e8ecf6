"""Tells the repeats of a poll from other exchanges.

A poll is an exchange that is known to change nothing. A repeat has the same request and reply as two earlier polls,
and its caller has only polled since.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping
from typing import Any


class Polls:
    """Follows the log of exchanges (taps.py), and recognises repeated polls.

    A poll is an exchange that is known to have changed nothing. It is a repeat if its caller has made two equal
    ones before, and has only polled since. The second poll is not a repeat, since the first try may come from other
    code than the loop that follows it.
    """

    def __init__(self) -> None:
        self._asked: dict[int, int] = {}
        self._seen: dict[str, Counter[int]] = defaultdict(Counter)

    def is_repeat(self, entry: Mapping[str, Any]) -> bool:
        """Take the log's next entry, and tell whether it only repeats a poll."""
        seen, content = self._seen[entry["source"]], entry["content"]
        is_repeat = seen[content] > 1
        if entry["side"] != "reply" and entry.get("one_way"):
            if not entry["routine"]:
                seen.clear()
            return False
        if entry["side"] == "request":
            self._asked[entry["number"]] = content
            return is_repeat
        asked = self._asked.pop(entry["number"], content)
        if entry["harmless"]:
            seen.update({asked, content})
        elif not entry["routine"]:
            seen.clear()
        return is_repeat and entry["harmless"]
