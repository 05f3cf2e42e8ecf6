"""Finds calls that are read as another of the paper's, as none, or as those of one group."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator

from crosswind.clusters.wire.confirmation.samples import (
    Misfit,
    Sample,
    Samples,
    has_occurred,
    show,
    unread_paths,
    varies_on_a_link,
)
from crosswind.clusters.wire.remedy import PLACEHOLDER, Remedy
from crosswind.clusters.wire.vocabulary import ENVELOPE, REQUEST_FIELDS


def unread_election(samples: Samples) -> Iterator[Misfit]:
    """Find the call by which the first leader may have asked for votes, if no call is read as that."""
    if not samples.reigns or samples.of_kind("RequestVote"):
        return
    leader, _ = next(iter(samples.reigns))
    call = samples.early_calls.get(leader)
    if call is not None:
        yield Misfit(
            f"{leader} led, but no call is read as RequestVote; it may be {call!r:.60} (if not, map that to None)",
            Remedy(calls={call: "RequestVote"}),
        )
    elif len({leader for leader, _ in samples.reigns}) > 1:
        yield Misfit(
            "several nodes led, but no call is read as RequestVote; it may be among those read as AppendEntries",
            Remedy(computed={PLACEHOLDER: {"call": '"RequestVote"'}}),
        )


def unread_groups(samples: Samples) -> Iterator[Misfit]:
    """Find a field around a library's message, of which several values have an election and a log of their own."""
    votes = samples.of_kind("RequestVote")
    for path in unread_paths(votes):
        if not path.startswith(f"{ENVELOPE}.") or not varies_on_a_link(path, samples.messages):
            continue
        values = {vote.fields.get(path) for vote in votes}
        for kind in ("RequestVoteReply", "AppendEntries", "AppendEntriesReply"):
            values &= {sample.fields.get(path) for sample in samples.of_kind(kind)}
        if len(values) > 1:
            reason = f"{path} seems to tell several Raft groups apart (if not, map it to None)"
            yield Misfit(reason, Remedy(fields={path: "group"}))
            return


def replies_read_as_requests(samples: Samples) -> Iterator[Misfit]:
    """Find calls such as "append_nack", which lack a request's fields and only ever come in return for a request."""
    for kind in ("RequestVote", "AppendEntries"):
        fields = REQUEST_FIELDS[kind]
        by_name: dict[str, list[Sample]] = defaultdict(list)
        for sample in samples.of_kind(kind):
            by_name[re.sub(r"\d", "", sample.plan.name)].append(sample)  # A path may have a node's number.
        for calls in by_name.values():
            plan = calls[0].plan
            if "call" in plan.user_defined or any(has_occurred(field, calls) for field in fields):
                continue
            has_won = kind == "RequestVote" and any(
                (call.sender, call.term) in samples.reigns for call in calls
            )
            if samples.reigns and not has_won and all(call.is_return for call in calls):
                yield Misfit(
                    f"{show(calls)} is read as {kind}, but is only sent in return for one",
                    Remedy(calls={plan.name: f"{kind}Reply"}),
                )
