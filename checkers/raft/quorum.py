"""Checks that a leader acts only with a majority: it asks one before each read, and steps down without one.

Clients see a stale read only if it falls into a few milliseconds around an election. But a read that skips the majority
is faster than the network allows, and that shows at any time. The checks need `facts["timing"]`, which a run has only
if Crosswind itself has set the delays of the links and the nodes' timeouts.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field

from crosswind.checkers.history import Call, FaultWindow, History
from crosswind.checkers.host import TOO_SLOW, Met, judge, tolerated
from crosswind.checkers.raft import events
from crosswind.checkers.raft.liveness.periods import strikes_nodes
from crosswind.checkers.raft.recovery import conclude_delays
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count, name_call, seconds

NAME = "quorum"
NS_PER_MS = 1_000_000
# A link's timer may fire a little early in each direction.
TIMER_SLACK_MS = 5
# The time that a leader gets to handle its timer, in addition to the host's lag.
STEP_DOWN_SLACK_MS = 300


def quorum(history: History) -> Verdict:
    """Check the duration of each read, and of each isolated leader's tenure."""
    timing = history.facts.get("timing")
    if not timing:
        return conclude(NAME, "", vacuous=["the run did not record its delays and timeouts"])

    read_count = 0
    early_reads = []
    for call in history.calls():
        round_trip_ms = _required_round_trip_ms(call, timing["majority_round_trip_ms"])
        if call.completion is None or round_trip_ms <= TIMER_SLACK_MS:
            continue
        read_count += 1
        took_ms = (call.completion.time_ns - call.invoke.time_ns) / NS_PER_MS
        if took_ms < round_trip_ms - TIMER_SLACK_MS:
            message = (
                f"{call.completion.node} answered {name_call(call)} within {took_ms:.0f} ms, but a round trip to a"
                f" majority takes {round_trip_ms:g} ms, so no majority has confirmed that it still leads"
            )
            early_reads.append(
                Anomaly("read-unconfirmed", message, (call.invoke.index,), time_ns=call.completion.time_ns)
            )
    if early_reads:
        return conclude(NAME, "", anomalies=early_reads)

    # A leader looks for a majority once in each timeout, so it may need two of them to miss it.
    step_downs = _step_downs(
        history, (2 * timing["max_election_timeout_ms"] + STEP_DOWN_SLACK_MS) * NS_PER_MS
    )
    summary = (
        f"{count(read_count, 'read')} took at least a round trip to a majority, and"
        f" {count(step_downs.in_time, 'isolated leader')} stepped down in time"
    )
    vacuous = (
        [] if read_count or step_downs.in_time else ["no read crossed a delay, and no leader was isolated"]
    )
    evidence = {"reads": read_count, "situations": {"an isolated leader": step_downs.in_time}}
    warnings = tolerated(step_downs.within_lag)
    return conclude_delays(NAME, summary, history, [step_downs], vacuous, evidence, warnings)


def _required_round_trip_ms(call: Call, round_trips_ms: dict[str, float]) -> float:
    """Return how long a call must take at least. That is 0 unless it is a read that a node has answered."""
    if call.invoke.f != "read" or call.type != "ok" or call.completion is None:
        return 0
    return round_trips_ms.get(call.completion.node or "", 0)


@dataclass
class _StepDowns:
    in_time: int = 0
    within_lag: list[str] = field(default_factory=list)
    anomalies: list[Anomaly] = field(default_factory=list)
    unknown: list[str] = field(default_factory=list)


def _step_downs(history: History, bound_ns: int) -> _StepDowns:
    result = _StepDowns()
    for node, cut_ns, heal_ns in _isolations(history):
        roles = [event for event in events.stream(history, node) if event["event"] in ("boot", "role")]
        earlier_roles = [event for event in roles if event["time_ns"] <= cut_ns]
        if not earlier_roles or earlier_roles[-1].get("role") != "leader":
            continue
        led_until_ns = min([heal_ns, *(event["time_ns"] for event in roles[len(earlier_roles) :])])

        timeliness = judge(history.lag, cut_ns, led_until_ns, bound_ns)
        message = f"{node} still led {seconds(led_until_ns - cut_ns)} after all links to it were cut"
        if timeliness is Met.LATE:
            message += f"; the limit is {seconds(bound_ns)}"
            result.anomalies.append(Anomaly("leads-alone", message, (), (earlier_roles[-1],), led_until_ns))
        elif timeliness is Met.HOST_TOO_SLOW:
            result.unknown.append(f"{TOO_SLOW}: {message}")
        else:
            if timeliness is Met.WITHIN_LAG:
                result.within_lag.append(message)
            if led_until_ns < heal_ns:
                result.in_time += 1
    return result


def _isolations(history: History) -> Iterator[tuple[str, int, int]]:
    """Yield (node, start, end) for each time in which a node heard no peer, and no other fault could hold it up."""
    nodes = events.nodes(history)
    faults = [fault for fault in history.faults() if strikes_nodes(fault, history)]
    for fault in faults:
        cut_links = fault.evidence.get("cut")
        if not cut_links or not fault.took_effect or fault.heal_ns is None:
            continue
        if any(
            other is not fault and _is_active(other, fault.injected_ns, fault.heal_ns) for other in faults
        ):
            continue
        for node in nodes:
            if all(f"{peer}->{node}" in cut_links for peer in nodes if peer != node):
                yield node, fault.injected_ns, fault.heal_ns


def _is_active(fault: FaultWindow, start_ns: int, end_ns: int) -> bool:
    return fault.inject_ns < end_ns and (fault.healed_ns is None or fault.healed_ns > start_ns)
