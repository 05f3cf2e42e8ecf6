"""Helpers for final reads. These reads run after the system has had time to catch up, so they must not be stale.

facts["final_reads"]["ops"] lists the indices of their invocations. The harness fills in this list.
For an imported file, the list has the reads that are marked `:final?`.
"""

from __future__ import annotations

from crosswind.checkers.classics.calls import named
from crosswind.checkers.history import Call, History, Op
from crosswind.checkers.words import asker, count


def marked(history: History) -> frozenset[int]:
    """Return the indices of the final reads' invocations, or an empty set if the history marks no final reads."""
    return frozenset(history.facts.get("final_reads", {}).get("ops", ()))


def named_with_node(read: Op, done: Op) -> str:
    """Return a name such as "read #9 (process 7, at node-2)"."""
    return f"{named(read)} ({asker(Call(read, done if done.node is not None else None))})"


def unanswered(history: History) -> tuple[str, ...]:
    """Return a warning if no final read at some node succeeded. Reads that name no node are grouped by process."""
    final_indices = marked(history)
    calls = [call for call in history.calls() if call.invoke.index in final_indices]
    answering_sources = {_source(call) for call in calls if call.type == "ok"}
    unanswered_calls = [call for call in calls if _source(call) not in answering_sources]
    # The harness repeats its reads, and judges by itself which nodes must answer.
    if not unanswered_calls or "wanted" in history.facts["final_reads"]:
        return ()
    example = f"{named(unanswered_calls[0].invoke)} ({asker(unanswered_calls[0])})"
    return (
        f"{count(len(unanswered_calls), 'final read')} got no answer, such as {example}; data may be missing there",
    )


def _source(call: Call) -> str | int:
    return (call.completion or call.invoke).node or call.invoke.node or call.invoke.process
