"""Coverage: whether a run could have shown a violation.

The verdict is vacuous in each of these cases:

- Fewer than OK_OPERATIONS operations succeeded, or all operations of one kind failed.
- A planned nemesis injected no fault, or no operation was in flight during its faults.
- There is no proof that a fault took effect, or the system's own traffic refutes the proof (refuted.py).
- There is no proof that the two faults of a pair happened in the planned order (pairs.py).

A hunt (a series of runs) tracks which kinds of fault took effect in any of its runs. So it may allow a single run with
back-to-back faults to skip some kinds. A warning then names the skipped faults.

The verdict is unknown if a fault was still active at the end, since other checkers assume a healthy system at that
time. It is also unknown if final reads were not answered, since they are what would reveal lost data.

If several workloads share a run, each must have its own successful operations and final reads.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING

from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.runs.calm import still_harmed
from crosswind.checkers.runs.maintained import (
    background_actions,
    broken_actions,
    broken_in_background,
    untested_actions,
    untested_in_background,
)
from crosswind.checkers.runs.pairs import proven_pairs, unproven_pairs
from crosswind.checkers.runs.refuted import refuted, unconfirmed
from crosswind.checkers.runs.under_faults import exposed
from crosswind.checkers.runs.upgrades import failing_while_mixed, unfinished_upgrades, unproven_upgrades
from crosswind.checkers.shared import workloads_of
from crosswind.checkers.verdict import Verdict, conclude
from crosswind.checkers.words import count, listed

if TYPE_CHECKING:
    from crosswind.checkers.online.table import CallTable

NAME = "coverage"
OK_OPERATIONS = 20
# A nemesis that injects the faults of other nemeses (nemesis/swarm.py).
SWARM = "swarm"
CONNECT_FASTER = "raise timeout_s, or make Client.__init__ faster"
# Why faults back to back have ended (harness/injection/back_to_back.py).
_TURNS_ENDED = {
    "time": "the time was up; raise --time-limit, or leave it out",
    "unserved": "the system did not serve again after a fault",
    "stopped": "the run ended early",
    "stuck": "a fault could not be healed, or left a node down",
}


def coverage(history: History) -> Verdict:
    from crosswind.checkers.online.stored import table_of  # with numpy

    calls = table_of(history)
    faults = list(history.faults())
    invoked = calls.functions()
    ok = calls.functions("ok")
    proven = sum(fault.took_effect for fault in faults)
    struck = Counter(fault.word for fault in faults)
    effect = " that all took effect" if proven == len(faults) else f", {proven} of which took effect"
    under = f"under {count(len(faults), 'fault')}{effect}" if faults else "without faults"
    under += f", with {count(len(paired), 'proven pair')}" if (paired := proven_pairs(history)) else ""
    slow = slow_connects(history)
    unread = list(_unread(history))
    too_few = [] if workloads_of(history) else list(_too_few(invoked, ok, history))
    for reasons in (unread, too_few):
        if slow and reasons:
            reasons[0] += f"; {slow}"
    no_effect = [*_no_effect(history, faults), *unproven_pairs(history)]
    if actions := background_actions(history):
        under += f", and {count(actions, 'maintenance action')} in the background"
    else:
        no_effect += untested_in_background(history)
    may_skip = proven and history.facts.get("back_to_back", {}).get("may_skip")
    return conclude(
        NAME,
        f"{ok.total()} of {invoked.total()} operations succeeded, {under}",
        unknown=[_unhealed(fault) for fault in faults if fault.healed_ns is None]
        + (broken_actions(faults) or broken_in_background(history))
        + still_harmed(history)
        + unread,
        vacuous=[
            *refuted(history),
            *unproven_upgrades(history, faults, calls),
            *too_few,
            *([] if may_skip else no_effect),
            *_apart(calls, faults),
        ],
        warnings=[
            *(no_effect if may_skip else []),
            *untested_actions(faults),
            *(untested_in_background(history) if actions else []),
            *unconfirmed(history, faults),
            *unfinished_upgrades(history, faults),
            *failing_while_mixed(history, faults, calls),
            *_unfilled(history),
            *([slow] if slow and not unread and not too_few else []),
        ],
        evidence={
            "invoked": dict(sorted(invoked.items())),
            "ok": dict(sorted(ok.items())),
            "faults": dict(sorted(struck.items())),
        },
    )


def workload_coverage(history: History) -> Verdict:
    """Check the coverage of one workload in a run that has several, given that workload's part of the history.

    The faults themselves are checked once for the whole run, by `coverage`.
    """
    from crosswind.checkers.online.stored import table_of  # with numpy

    calls = table_of(history)
    faults = list(history.faults())
    invoked = calls.functions()
    ok = calls.functions("ok")
    met = sum(calls.in_flight(*exposed(fault)) for fault in faults)
    during = f"; some were under way during {met} of {count(len(faults), 'fault')}" if faults else ""
    return conclude(
        NAME,
        f"{ok.total()} of {invoked.total()} operations succeeded{during}",
        unknown=list(_unanswered(history)),
        vacuous=[
            *_too_few(invoked, ok, history),
            *(["no operation was under way during any fault"] if faults and not met else []),
        ],
        warnings=list(_unfilled(history)),
        evidence={"invoked": dict(sorted(invoked.items())), "ok": dict(sorted(ok.items()))},
    )


def _unfilled(history: History) -> Iterator[str]:
    fill = history.facts.get("fill")
    if fill and fill["written"] < fill["wanted"]:
        yield (
            f"only {fill['written']:,} of {fill['wanted']:,} keys were written before the faults;"
            " raise --time-limit, or lower --keys"
        )


def slow_connects(history: History) -> str:
    """Return a message that says how often connecting exceeded the timeout, and how to fix that; "" if it never did."""
    times = history.facts.get("slow_connects")
    said = f"connecting took over timeout_s {count(times or 0, 'time')} while no fault was active"
    return f"{said}: {CONNECT_FASTER}" if times else ""


def _unhealed(fault: FaultWindow) -> str:
    why = fault.summary.partition("heal failed: ")[2]
    return f"{_name(fault)} was never healed, so later checks prove nothing" + (why and f": {why}")


def _unread(history: History) -> Iterator[str]:
    if unsettled := history.facts.get("unsettled"):
        yield unsettled
    yield from _unanswered(history)


def _unanswered(history: History) -> Iterator[str]:
    reads = history.facts.get("final_reads")
    if reads and reads.get("unfinished"):
        yield from (f"a drain did not finish: {why}" for why in reads["unfinished"])
    elif reads and reads["answered"] < reads["wanted"]:
        yield f"only {reads['answered']} of {reads['wanted']} final reads were answered"


def _too_few(invoked: Counter[str], ok: Counter[str], history: History) -> Iterator[str]:
    of_roll_call = history.facts.get("roll_call", {}).get("ok", 0)
    succeeded = ok.total() - of_roll_call
    if succeeded < OK_OPERATIONS:
        yield f"only {count(succeeded, 'operation')} succeeded; expected at least {OK_OPERATIONS}"
    for f in sorted(invoked):
        if not ok[f]:
            yield f"none of {invoked[f]} {f} operations succeeded"


def _no_effect(history: History, faults: list[FaultWindow]) -> Iterator[str]:
    planned = history.facts.get("nemeses") or ()
    struck = {"none", SWARM, *(fault.word for fault in faults)}
    missing = [nemesis for nemesis in planned if nemesis not in struck]
    turns = history.facts.get("back_to_back", {})
    if unreached := [nemesis for nemesis in missing if nemesis in turns.get("not_reached", ())]:
        yield f"no turn came for {', '.join(unreached)}: {_TURNS_ENDED[turns['ended']]}"
    for nemesis in missing:
        if nemesis not in unreached:
            yield f"{nemesis} was planned, but injected no fault"
    if SWARM in planned:
        # Its faults are random and overlap, so some of them may have nothing to affect.
        if not any(fault.took_effect for fault in faults):
            yield f"{SWARM} was planned, but none of its {len(faults)} faults shows proof that it took effect"
        return
    proven = {fault.word for fault in faults if fault.took_effect}
    # Nodes of a user's system may have nothing to say to each other just then, so one proven fault is enough. But
    # where users' own commands prove faults, all of them must succeed.
    may_be_quiet = "system" in history.facts and history.facts.get("cluster") != "running"
    proven -= set(history.facts.get("own_faults", ()))
    for fault in faults:
        one_is_enough = may_be_quiet or not fault.does.harms
        if not fault.took_effect and not (one_is_enough and fault.word in proven):
            yield f"{_name(fault)} shows no proof that it took effect" + (
                f": {fault.summary}" if fault.summary else ""
            )


def _apart(calls: CallTable, faults: list[FaultWindow]) -> Iterator[str]:
    """Yield a message for each kind of fault that never overlapped with a client operation."""
    for nemesis in sorted({fault.word for fault in faults}):
        windows = [fault for fault in faults if fault.word == nemesis]
        if not any(calls.in_flight(*exposed(fault)) for fault in windows):
            yield f"no operation was under way during any {nemesis}"


def _name(fault: FaultWindow) -> str:
    on = f" of {listed(fault.nodes)}" if fault.nodes else ""
    return f"{fault.word} {fault.target}{on} (step {fault.step})".replace("  ", " ")
