"""Decides whether a fault took effect, or has ended.

The checks take the facts that a cluster has measured, and return complaints: messages that say what is not proven.
If there is no complaint, the fault is proven.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from crosswind._records import CutReports, DelayReports, PacketReports, ProcessReport, ProcessReports
from crosswind.nemesis.nemesis import Evidence, Facts, Link

# The measured round trip must grow by this share of the added delay. With both directions delayed, one
# direction alone cannot add as much, and jitter and a noisy host do not take away as much.
DELAY_SHARE = 0.7
# A leader sends every 150 ms and a candidate every 600 ms at the latest; the rest is for a noisy host.
QUIET_MS = 1500
# The states of a paused node: the kernel's letter for SIGSTOP, a frozen container, and the result of a user's proof.
STOPPED = ("T", "frozen", "stopped")
# From this many expected packets on, the number of packets that a fault changed must be about as expected.
MANY_PACKETS = 100


def conclude(
    nodes: Sequence[str], facts: Facts, complaints: Sequence[str], proof: str, note: str = ""
) -> Evidence:
    """Return a fault's evidence. The fault took effect if `complaints` is empty.

    The summary lists the complaints, or gives `proof` if there are none.
    """
    summary_parts = list(complaints) or [proof]
    if note:
        summary_parts.append(note)
    return Evidence(not complaints, tuple(nodes), "; ".join(summary_parts), facts)


def ended(begun: Evidence, facts: Facts, complaints: Sequence[str], how: str) -> Evidence:
    """Return the final evidence of a fault. The fault is proven only if both its start and its end are proven.

    begun: the evidence that `inject` returned
    how:   a description of how the fault ended, for the summary
    """
    unproven = [] if begun.took_effect else [begun.summary]
    return conclude(begun.nodes, begun.facts | facts, [*unproven, *complaints], f"{begun.summary}; {how}")


def no_target(target: str, note: str = "") -> Evidence:
    """Return the evidence of a step whose target matched no node. The run must not count as a test of this fault."""
    return conclude((), {}, [f"{target} matched no running node"], "", note)


def incomplete(nodes: Sequence[str]) -> Evidence:
    """Return the placeholder evidence that a fault has until its inject has finished."""
    return conclude(nodes, {}, ["the fault failed before it was complete"], "")


def never_injected() -> Evidence:
    return conclude((), {}, ["nothing was injected, so there was nothing to heal"], "")


def name(link: Link) -> str:
    return f"{link[0]}->{link[1]}"


def count(facts: Facts, link: Link, what: str) -> int:
    return int(facts.get(name(link), {}).get(what, 0))


def proven_by_commands(facts: Facts, links: Sequence[Link]) -> bool:
    """Return whether the user's proof commands have confirmed the fault on all these links.

    Such commands are used for links that Crosswind cannot measure itself.
    """
    return all("proof" in facts.get(name(link), {}) for link in links)


def inconclusive_reasons(facts: Facts, links: Sequence[Link]) -> list[str]:
    """Return the cluster's reasons why a fault on these links may have missed the nodes' traffic."""
    reasons = {_fact(facts, name(link), "doubt") for link in links}
    return sorted(reason for reason in reasons if reason)


def not_slowed(facts: DelayReports, links: Sequence[Link]) -> list[str]:
    """Return a complaint if the cluster reports that no byte of the system's own traffic was delayed.

    Also return the cluster's reasons why the fault may have missed that traffic.
    """
    is_idle = all(_fact(facts, name(link), "delayed_bytes") == 0 for link in links)
    complaints = ["no byte of the system was delayed on any link"] if is_idle else []
    return complaints + inconclusive_reasons(facts, links)


def not_held(facts: CutReports, links: Sequence[Link], may_be_quiet: Collection[Link]) -> list[str]:
    """Return a complaint for each cut link that held back no byte.

    The links in `may_be_quiet` are exempt, unless no link at all held back a byte.
    """
    silent_links = [
        link
        for link in links
        if count(facts, link, "held_bytes") == 0 and not proven_by_commands(facts, [link])
    ]
    if len(silent_links) == len(links):
        return ["no byte was held back on any link", *inconclusive_reasons(facts, links)]
    complaints = [
        f"no byte was held back on {name(link)}" for link in silent_links if link not in may_be_quiet
    ]
    return complaints + inconclusive_reasons(facts, links)


def not_passing(facts: CutReports, links: Iterable[Link]) -> list[str]:
    """Return a complaint for each link that should carry messages, but has carried none for QUIET_MS."""
    quiet_ms_by_link = {link: _fact(facts, name(link), "quiet_ms") for link in links}
    return [
        f"no message passed on {name(link)} in the last {quiet_ms} ms"
        for link, quiet_ms in quiet_ms_by_link.items()
        if count(facts, link, "passed_messages") == 0 or quiet_ms is None or quiet_ms > QUIET_MS
    ]


def not_stopped(facts: ProcessReports, nodes: Sequence[str]) -> list[str]:
    states = {node: _fact(facts, node, "state") for node in nodes}
    return [
        f"{node} was not stopped: its state is {state}"
        for node, state in states.items()
        if state not in STOPPED
    ]


def still_stopped(facts: ProcessReports, nodes: Sequence[str]) -> list[str]:
    states = {node: _fact(facts, node, "state") for node in nodes}
    return [
        f"{node} did not resume: its state is {state}"
        for node, state in states.items()
        if state is None or state in STOPPED
    ]


def not_graceful(facts: ProcessReports, nodes: Sequence[str]) -> list[str]:
    """Return a complaint for each node that did not exit with code 0."""
    codes = {node: _fact(facts, node, "exit_code") for node in nodes}
    return [f"{node} ended with exit code {code}; expected 0" for node, code in codes.items() if code != 0]


def not_gone(facts: Mapping[str, ProcessReport], nodes: Sequence[str]) -> list[str]:
    return [f"{node} still runs" for node in nodes if _fact(facts, node, "gone") is not True]


def not_replaced(
    gone: Mapping[str, ProcessReport], started: Mapping[str, ProcessReport], nodes: Sequence[str]
) -> list[str]:
    """Return a complaint for each node that has not restarted with a new pid."""
    pids = {node: (_fact(gone, node, "pid"), _fact(started, node, "pid")) for node in nodes}
    return [
        f"{node} did not start again as a new process (pid {new_pid})"
        for node, (old_pid, new_pid) in pids.items()
        if new_pid in (old_pid, None)
    ]


def not_delayed(
    facts: DelayReports, links: Sequence[Link], extra_ms: float, unmeasurable: Collection[Link]
) -> list[str]:
    """Return a complaint for each link whose round-trip time grew much less than the added delay.

    The links in `unmeasurable` are exempt, unless no link at all can be measured.
    """
    if proven_by_commands(facts, links):
        return []
    if all(link in unmeasurable for link in links):
        return ["no round trip could be measured"]
    complaints = []
    for link in dict.fromkeys(links):
        if link in unmeasurable:
            continue
        # `facts` is passed twice, because it holds the round trips both from before and from after the delay began.
        grown_ms = _grown_ms(facts, facts, link)
        if grown_ms is None:
            complaints.append(f"no answer on {name(link)}")
        elif grown_ms < DELAY_SHARE * _expected_ms(link, links, extra_ms):
            complaints.append(f"the round trip {name(link)} grew by only {grown_ms:.0f} ms")
    return complaints


def still_delayed(
    before: DelayReports, after: DelayReports, links: Sequence[Link], extra_ms: float
) -> list[str]:
    """Return a complaint for each link whose round-trip time still includes most of the added delay."""
    growth_by_link = {link: _grown_ms(before, after, link) for link in links}
    return [
        f"the round trip {name(link)} is still {grown_ms:.0f} ms longer"
        for link, grown_ms in growth_by_link.items()
        if grown_ms is not None and grown_ms >= DELAY_SHARE * _expected_ms(link, links, extra_ms)
    ]


def shortened(facts: DelayReports, links: Sequence[Link], extra_ms: float) -> bool:
    """Return whether the round-trip time of at least one link fell by most of the delay when the delay was removed."""
    growth_by_link = {link: _grown_ms(facts, facts, link) for link in links}
    return any(
        grown_ms is not None and -grown_ms >= DELAY_SHARE * _expected_ms(link, links, extra_ms)
        for link, grown_ms in growth_by_link.items()
    )


def packets_not_affected(
    facts: PacketReports, links: Sequence[Link], what: str, share: float | None
) -> list[str]:
    """Return a complaint if the fault affected no packet on these links. `what` names the counter, such as "dropped".

    If there were many packets, also complain if the count is below half or above twice the expected share.
    With share=None, any share is accepted.
    """
    packets = sum(count(facts, link, "packets") for link in links)
    affected_count = sum(count(facts, link, what) for link in links)
    if affected_count == 0:
        return [f"none of {packets} packets was {what}"]
    expected_count = packets * (share or 0.0)
    if expected_count >= MANY_PACKETS and not expected_count / 2 <= affected_count <= 2 * expected_count:
        return [f"{affected_count} of {packets} packets were {what}; expected about {expected_count:.0f}"]
    return []


def _expected_ms(link: Link, links: Sequence[Link], extra_ms: float) -> float:
    """Return the delay that a round trip should gain, which is twice as long if both directions are delayed."""
    source, destination = link
    return extra_ms * (2 if (destination, source) in links else 1)


def _grown_ms(before: DelayReports, after: DelayReports, link: Link) -> float | None:
    before_ms = _fact(before, name(link), "rtt_before_ms")
    after_ms = _fact(after, name(link), "rtt_ms")
    return None if before_ms is None or after_ms is None else float(after_ms) - float(before_ms)


def _fact(facts: Mapping[str, Any], node_or_link: str, key: str) -> Any:
    return facts.get(node_or_link, {}).get(key)
