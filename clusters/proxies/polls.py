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
        # {the number of an exchange that has no reply yet: the `content` of its request's entry}
        self._request_contents: dict[int, int] = {}
        # {caller: {the `content` of a poll's request or reply: how often it has come since the caller's last change}}
        self._seen: dict[str, Counter[int]] = defaultdict(Counter)

    def is_repeat(self, entry: Mapping[str, Any]) -> bool:
        """Process the next log entry, and return whether it is a repeated poll.

        An entry is a request or a reply. Its "content" is a hash that is equal for equal messages. It is "harmless" if
        it has changed nothing, "routine" if it is a handshake or the like, and "one_way" if it gets no reply.
        """
        poll_counts = self._seen[entry["source"]]
        content: int = entry["content"]
        is_repeat = poll_counts[content] > 1  # Two equal polls have come before.
        if entry["side"] != "reply" and entry.get("one_way"):
            # A message without a reply is never a poll. It may have changed something, so the counts start again.
            if not entry["routine"]:
                poll_counts.clear()
            return False
        if entry["side"] == "request":
            self._request_contents[entry["number"]] = content
            return is_repeat

        # Only the reply shows whether the exchange was a poll. If so, count both its request and its reply.
        request_content = self._request_contents.pop(entry["number"], content)
        if entry["harmless"]:
            poll_counts.update({request_content, content})
        elif not entry["routine"]:
            poll_counts.clear()
        return is_repeat and entry["harmless"]


class Changes(Polls):
    """A stricter detector, for which every message is a repeat unless it may come from the code after a wait loop.

    A wait loop ends when its poll gets a new answer. So that answer is no repeat, and neither are the next two
    exchanges of the same poll. A loop can also wait with a call that may write, which is no poll. The new answer of
    such a call is no repeat if the two answers before it were equal.
    """

    def __init__(self) -> None:
        super().__init__()
        # {caller: {the `content` of a poll: (that of its last reply, how many more of its exchanges are no repeats)}}
        self._answers: dict[str, dict[int, tuple[int, int]]] = defaultdict(dict)
        # {(caller, request, label of the reply): the last two answers} for the calls that may write
        self._write_answers: dict[tuple[str, int, str], list[int]] = defaultdict(list)

    def is_repeat(self, entry: Mapping[str, Any]) -> bool:
        """Process the next log entry, and return False if it may come from the code after a wait loop.

        An entry is a request or a reply. Its "content" is a hash that is equal for equal messages. It is "harmless" if
        it is the reply to a poll, "routine" if it is a handshake or the like, and "one_way" if it gets no reply.
        """
        answers = self._answers[entry["source"]]
        content: int = entry["content"]
        # A request is a repeat, unless it is one of the two polls that follow a new answer.
        if entry["side"] == "request" and not entry.get("one_way"):
            self._request_contents[entry["number"]] = content
            _, non_repeats_left = answers.get(content, (0, 0))
            return non_repeats_left <= 0

        # This is a reply, or a message that gets none.
        request_content = self._request_contents.pop(entry["number"], content)
        if not entry["harmless"]:
            if entry["routine"]:
                return True
            answers.clear()  # The call may have written, so a different answer to a poll is no news.
            return not self._is_new_write_answer(entry, request_content)

        # This is the reply to a poll. A poll's very first answer does not count as new.
        last_content, non_repeats_left = answers.get(request_content, (content, 0))
        if content != last_content:
            answers[request_content] = (content, 2)  # The answer is new, so the next two exchanges count too.
            return False
        answers[request_content] = (content, non_repeats_left - 1)
        return non_repeats_left <= 0

    def _is_new_write_answer(self, entry: Mapping[str, Any], request_content: int) -> bool:
        """Record the answer to a call that may write. Tell whether it differs from two equal answers before it."""
        last_two = self._write_answers[entry["source"], request_content, entry["label"]]
        answer = entry["answer"]
        was_steady = len(last_two) == 2 and last_two[0] == last_two[1]
        is_new = was_steady and answer != last_two[1] and not entry["one_way"]
        last_two.append(answer)
        del last_two[:-2]
        return is_new
