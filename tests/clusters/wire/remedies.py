"""Does what a message tells the user to write."""

import contextlib
import re
from dataclasses import replace


def remedies_in(text):
    """Yield the arguments of each `Raft(…, …)` in a message."""
    for start in re.finditer(r"Raft\(…, ", text):
        rest = text[start.end() :]
        for end in re.finditer(r"\)", rest):
            with contextlib.suppress(SyntaxError):
                yield eval(f"dict({rest[: end.end()]}", {})
                break


def follow(raft, text, choice=0):
    """Return a declaration with one of the remedies in a message."""
    arguments = list(remedies_in(text))[choice]
    if "fields" in arguments:
        arguments["fields"] = raft.fields | arguments["fields"]
    if "calls" in arguments:
        arguments["calls"] = raft.calls | arguments["calls"]
    if raft.translate and (then := arguments.get("translate")):

        def translate(call, fields):
            result = raft.translate(call, fields)
            return result and then(call, result)

        arguments["translate"] = translate
    return replace(raft, **arguments)
