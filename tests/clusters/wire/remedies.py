"""Does what a message tells the user to write."""

import contextlib
import re
from dataclasses import replace


def remedies_in(text):
    """Yield the arguments of each `Raft(…, …)` in a message."""
    for start in re.finditer(r"Raft\(…, ", text):
        rest = text[start.end() :].replace("[…, ", "[..., ")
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
    if isinstance(arguments.get("translate"), list):
        earlier = raft.translate if isinstance(raft.translate, list) else [raft.translate]
        arguments["translate"] = earlier + arguments["translate"][1:]
    return replace(raft, **arguments)
