"""Final reads: those made after the system had time to catch up, so that none of them may be stale.

facts["final_reads"]["ops"] has the indices of their invocations: from the harness, or from a file's `:final?`.
"""

from __future__ import annotations

from crosswind.checkers.classics.calls import named
from crosswind.checkers.history import Call, History, Op
from crosswind.checkers.words import asker, count


def marked(history: History) -> frozenset[int]:
    """Return the indices of the final reads' invocations; none if the history does not mark them."""
    return frozenset(history.facts.get("final_reads", {}).get("ops", ()))


def named_with_node(read: Op, done: Op) -> str:
    """Return a name such as "read #9 (process 7, at node-2)"."""
    return f"{named(read)} ({asker(Call(read, done if done.node is not None else None))})"


def unanswered(history: History) -> tuple[str, ...]:
    """Return a warning if a node, or else a process, got no answer to any of its final reads."""
    final = marked(history)
    calls = [call for call in history.calls() if call.invoke.index in final]
    served = {_source(call) for call in calls if call.type == "ok"}
    silent = [call for call in calls if _source(call) not in served]
    # The harness repeats its reads, and judges by itself which nodes must answer.
    if not silent or "wanted" in history.facts["final_reads"]:
        return ()
    first = f"{named(silent[0].invoke)} ({asker(silent[0])})"
    return (f"{count(len(silent), 'final read')} got no answer, such as {first}; data may be missing there",)


def _source(call: Call) -> str | int:
    return (call.completion or call.invoke).node or call.invoke.node or call.invoke.process
