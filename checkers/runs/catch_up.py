"""Checks that a follower could serve in a majority after it had been far behind (nemesis/disk/catch_up.py).

The fault expects that only of a system whose bare majority has served after a plain restart.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.host import TOO_SLOW, lag_within, only_too_slow
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count, listed, seconds

NAME = "catch-up"
KIND = "never-caught-up"
_GET_A_SNAPSHOT = (
    "to get one, have the system take a snapshot every 50 entries, and keep at most 50 before it;"
    " with --time-limit, followers also fall further behind"
)


def catch_up(history: History) -> Verdict:
    """Check that no majority stalled because it needed a follower that had been behind."""
    faults = [fault for fault in history.faults() if "missed_writes" in fault.evidence]
    anomalies = []
    unknown = []
    warnings = list(_gaps(faults))
    for fault in faults:
        if "stalled_ns" not in fault.evidence:
            continue
        since_ns, until_ns = fault.evidence["stalled_ns"]
        message = (
            f"{fault.summary}, for {seconds(until_ns - since_ns)} (catch_up_s)."
            " Such a majority did serve after a plain restart"
        )
        if other_cause := _other_cause(history, fault):
            warnings.append(f"{fault.summary}; that is not judged, since {other_cause}")
        elif lag_within(history.lag, since_ns, until_ns) > (until_ns - since_ns) / 2:
            unknown.append(f"{TOO_SLOW}: {message}")
        else:
            anomalies.append(Anomaly(KIND, message, time_ns=until_ns))

    hits = [fault for fault in faults if fault.took_effect]
    needed_count = sum(bool(fault.evidence.get("was_needed")) for fault in hits)
    source = " from a snapshot" if any(fault.evidence["snapshot_sent"] for fault in hits) else ""
    lacks_snapshot = all(fault.evidence["lacks_snapshot"] for fault in hits)
    return conclude(
        NAME,
        f"followers were interrupted {count(len(hits), 'time')} while they caught up{source};"
        f" {count(needed_count, 'time')} they then served in a bare majority",
        anomalies=anomalies,
        unknown=unknown,
        vacuous=[] if hits else ["no follower was interrupted while it caught up"],
        warnings=warnings,
        evidence={"host_too_slow": only_too_slow(unknown), "lacks_snapshot": lacks_snapshot},
    )


def missed_snapshot_calls(history: History) -> str | None:
    """Return a warning if `snapshot-kill` has not come to each of a snapshot's disk calls."""
    missed = [f'"{moment}"' for moment in history.facts.get("missed_snapshot_calls", ())]
    return f"snapshot-kill left out {count(len(missed), 'moment')}: {_examples(missed)}" if missed else None


def _examples(moments: Sequence[str]) -> str:
    return listed(moments) if len(moments) <= 2 else f"{moments[0]} and others"


def _other_cause(history: History, stalled: FaultWindow) -> str | None:
    if history.facts.get("sharded"):
        return "each shard may need other nodes"
    since_ns, until_ns = stalled.evidence["stalled_ns"]
    for fault in history.faults():
        if fault.step == stalled.step or fault.inject_ns > until_ns:
            continue
        if "data" in fault.does.harms:
            return f"{fault.nemesis} may have damaged a node"
        if fault.does.harms and (fault.healed_ns is None or fault.healed_ns > since_ns):
            return f"{fault.nemesis} was in force too"
    return None


def _gaps(faults: Sequence[FaultWindow]) -> Iterator[str]:
    """Yield what the faults have left untested."""
    surveyed = [fault for fault in faults if "moments" in fault.evidence]
    if not surveyed:
        return
    last = surveyed[-1].evidence
    behind = f"a follower had missed {last['surveyed_writes']:,} writes"
    if last["snapshot_sent"] is False:
        yield f"no snapshot was sent, although {behind}; {_GET_A_SNAPSHOT}"
    elif last["lacks_snapshot"]:
        yield f"probably no snapshot was sent: {behind}, and made only routine disk calls; {_GET_A_SNAPSHOT}"
    elif last["snapshot_sent"] is None:
        yield f"without `raft`, it is not known whether a snapshot was sent after {behind}; {_GET_A_SNAPSHOT}"

    hits = [fault for fault in surveyed if fault.took_effect]
    for nemesis, moments in {fault.nemesis: fault.evidence["moments"] for fault in surveyed}.items():
        tried = {fault.evidence["moment"] for fault in hits if fault.nemesis == nemesis}
        untried = [f'"{moment}"' for moment in moments if moment not in tried]
        if untried:
            yield f"{nemesis} left out {len(untried)} of {count(len(moments), 'moment')}: {_examples(untried)}"

    if any(fault.evidence.get("was_needed") is False for fault in hits):
        yield "a bare majority took no write even after a plain restart, so no majority needed the follower"
    elif any(fault.evidence.get("served_read") is False for fault in hits):
        yield "a follower that had caught up answered no read, so clients may not have seen its data"
