"""Detects repeated polls among the exchanges.

A poll is an exchange that is known to change nothing. A poll is a repeat if two earlier polls had the same request and
reply, and the caller has sent only polls since then.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Mapping
from typing import Any

_ABOUT_THE_BODY = re.compile(rb"\n(?:content-length|etag):[^\r]*", re.IGNORECASE)


def hash_answer(protocol: str, reply: bytes) -> int:
    """Return a hash of a reply. In HTTP, other headers vary anyway, and the body may not have arrived yet."""
    return hash(b"".join(_ABOUT_THE_BODY.findall(reply)) if protocol == "http" else reply)


class Polls:
    """Reads the log of exchanges (taps.py), and detects repeated polls.

    A poll is an exchange that is known to have changed nothing. A poll is a repeat if its caller has made two identical
    polls before, and has sent only polls since then. The second poll does not count as a repeat, because the first one
    may come from different code than the polling loop.
    """

    def __init__(self) -> None:
        self._asked: dict[int, int] = {}
        self._seen: dict[str, Counter[int]] = defaultdict(Counter)

    def is_repeat(self, entry: Mapping[str, Any]) -> bool:
        """Process the next log entry, and return whether it is a repeated poll."""
        seen = self._seen[entry["source"]]
        content = entry["content"]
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


class Changes(Polls):
    """Takes every message for a repeat, except a poll's new answer and the next two exchanges of that poll.

    A wait loop ends with a new answer, so these may come from the code after the loop. A call that may write is no
    poll, but a loop can wait with it too. Its new answer counts if the two before it were equal.
    """

    def __init__(self) -> None:
        super().__init__()
        # {caller: {request: its last answer, and how many more requests count}}
        self._answers: dict[str, dict[int, tuple[int, int]]] = defaultdict(dict)
        # {(caller, request, label of the reply): the last two answers} for the calls that may write
        self._last: dict[tuple[str, int, str], list[int]] = defaultdict(list)

    def is_repeat(self, entry: Mapping[str, Any]) -> bool:
        answers = self._answers[entry["source"]]
        content = entry["content"]
        if entry["side"] == "request" and not entry.get("one_way"):
            self._asked[entry["number"]] = content
            return answers.get(content, (0, 0))[1] <= 0
        asked = self._asked.pop(entry["number"], content)
        if not entry["harmless"]:
            if entry["routine"]:
                return True
            answers.clear()
            earlier = self._last[entry["source"], asked, entry["label"]]
            answer = entry["answer"]
            is_new = len(earlier) == 2 and earlier[0] == earlier[1] != answer and not entry["one_way"]
            earlier[:] = *earlier[-1:], answer
            return not is_new
        last, left = answers.get(asked, (content, 0))
        answers[asked] = content, left - 1 if content == last else 2
        return bool(content == last) and left <= 0
