"""Removes stack traces from what a program has added to a file. They report a fault, and are no work of a request."""

from __future__ import annotations

import hashlib
import re

from crosswind.applications.stores.tracker import Row

_TRACES = (
    # Python: the frames, the exception, and the sentence that leads to the next exception of a chain.
    (
        r".*Traceback \(most recent call last\):\n(?:[ \t].*\n)+.*\n(?:(?:\t|[A-Z]+:  ).*\n)*"
        r"(?:\n*(?:During handling of the above|The above exception was).*\n)?"
    ),
    # The JVM, Node and .NET. Node adds the error's fields in braces.
    (
        r"(?:[ \t]+at .*(?::\d+\)|:\d+:\d+|:line \d+|\(Native Method\)|\(Unknown Source\)).*\n)"
        r"(?:[ \t].*\n|Caused by: .*\n|\}\n)*"
    ),
    # Ruby
    r"(?:.*\.rb:\d+:in [`'].*\n)+",
    # PHP
    r"""(?:Stack trace:|\[stacktrace\])\n(?:#\d+ .*\n)+(?:  thrown in .*\n|"\} ?\n)?""",
    # Go
    r"goroutine \d+ \[.*\]:\n(?:.+\n\t.+\n)+",
    # A log in JSON has the whole trace in one line.
    r'(?=\{.*"(?:level|levelname|severity)").*(?:\\n(?: +|\\t)at |Traceback \(most recent call last\)).*\n',
)
# The logger's line and the exception's message come before the frames.
_HEADING = r"(?:(?=.*(?:ERROR|FATAL|SEVERE|WARN|Error\b|Exception\b|\berror:|\bpanic\b)).*\n\n?){0,3}"
_TRACE = re.compile(rf"^{_HEADING}(?:{'|'.join(_TRACES)})\n*", re.MULTILINE)


def without_new_traces(old: Row | None, new: Row | None) -> Row | None:
    """Return a file's new content without the stack traces that were appended to its old content."""
    old_text = old["text"] if old else ""
    if not new or new["text"] is None or old_text is None or not new["text"].startswith(old_text):
        return new
    appended, trace_count = _TRACE.subn("", new["text"].removeprefix(old_text))
    if not trace_count:
        return new
    if not appended:
        return old
    text = old_text + appended
    return {"text": text, "bytes": len(text), "content": hashlib.sha256(text.encode()).hexdigest()[:12]}
