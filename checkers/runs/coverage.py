"""Coverage: whether a run could have shown a violation.

The verdict is vacuous in each of these cases:

- Fewer than OK_OPERATIONS operations succeeded, or all operations of one kind failed. If only a few deletes
  failed, the run counts as one without deletes, and a warning says so.
- A planned nemesis injected no fault, or no operation was in flight during its faults.
- There is no proof that a fault took effect, or the system's own traffic refutes the proof (refuted.py).
- There is no proof that the two faults of a pair happened in the planned order (pairs.py).
- Real processes repeat a failure of the simulator, but without its losses of unsynced data.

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

from crosswind._stored_texts import HEAL_FAILED
from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.runs.calm import still_harmed
from crosswind.checkers.runs.deletes import delete_methods
from crosswind.checkers.runs.maintained import (
    background_actions,
    broken_actions,
    broken_in_background,
    untested_actions,
    untested_in_background,
)
from crosswind.checkers.runs.pairs import proven_pairs, unproven_pairs
from crosswind.checkers.runs.refuted import refuted, unconfirmed
from crosswind.checkers.runs.scenarios import unplayed_scenarios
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
    """Check that the run had enough successful operations and proven faults to show a violation."""
    from crosswind.checkers.online.stored import table_of  # with numpy

    calls = table_of(history)
    faults = list(history.faults())
    invoked = calls.functions()
    ok = calls.functions("ok")
    proven_count = sum(fault.took_effect for fault in faults)
    # Faults are counted by their name in a plan, such as "kill:api".
    fault_counts = Counter(fault.word for fault in faults)
    conditions = _describe_conditions(history, faults)

    # The reasons why the final state is unknown: the system did not settle, or final reads were not answered.
    unverified_end = list(_unverified_end(history))
    # If several workloads share the run, `workload_coverage` counts the operations of each instead.
    too_few = [] if workloads_of(history) else list(_too_few(invoked, ok, history))
    # Slow connects may explain an unverified end or too few operations, so the hint is added to the first such reason.
    # If there is no such reason, the hint becomes a warning of its own below.
    slow_hint = slow_connects(history)
    for reasons in (unverified_end, too_few):
        if slow_hint and reasons:
            reasons[0] += f"; {slow_hint}"

    no_effect = [*_no_effect(history, faults), *unproven_pairs(history)]
    # A maintenance action that ran in the background but never succeeded has tested nothing. If no background action
    # succeeded at all, that counts as a fault without effect. If some other action succeeded, it is a warning below.
    has_background_actions = background_actions(history) > 0
    if not has_background_actions:
        no_effect += untested_in_background(history)

    unknown = [_unhealed(fault) for fault in faults if fault.healed_ns is None]
    unknown += broken_actions(faults) or broken_in_background(history)
    unknown += still_harmed(history)
    unknown += unverified_end

    vacuous = [*refuted(history), *unproven_upgrades(history, faults, calls), *too_few]
    warnings = []
    # A hunt (a series of runs) may allow one run to skip some faults, provided that at least one fault was proven.
    may_skip_faults = proven_count and history.facts.get("back_to_back", {}).get("may_skip")
    if may_skip_faults:
        warnings += no_effect
    else:
        vacuous += no_effect
    vacuous += _without_operations(calls, faults)
    if losses := history.facts.get("ignored_losses"):
        reasons = vacuous if losses["may_be_needed"] else warnings
        reasons.append(
            f"the schedule has lose_unsynced in {count(len(losses['steps']), 'fault')}, but killing a real process"
            " loses no written data; use power-off for that loss, or set the option to false"
        )

    warnings += unplayed_scenarios(history, faults)
    warnings += untested_actions(faults)
    if has_background_actions:
        warnings += untested_in_background(history)
    warnings += unconfirmed(history, faults)
    warnings += unfinished_upgrades(history, faults)
    warnings += failing_while_mixed(history, faults, calls)
    warnings += _unfilled(history)
    warnings += _untested_deletes(invoked, ok, history).values()
    warnings += unexpected_errors(history)
    if slow_hint and not unverified_end and not too_few:
        warnings.append(slow_hint)

    return conclude(
        NAME,
        f"{ok.total()} of {invoked.total()} operations succeeded, {conditions}",
        unknown=[*unknown, *_crashes_without_fault(history)],
        vacuous=vacuous,
        warnings=warnings,
        evidence={
            "invoked": dict(sorted(invoked.items())),
            "ok": dict(sorted(ok.items())),
            "faults": dict(sorted(fault_counts.items())),
        },
    )


def _describe_conditions(history: History, faults: list[FaultWindow]) -> str:
    """Describe the run's faults, pairs of faults and maintenance actions, for the verdict's summary."""
    proven = sum(fault.took_effect for fault in faults)
    effect = " that all took effect" if proven == len(faults) else f", {proven} of which took effect"
    description = f"under {count(len(faults), 'fault')}{effect}" if faults else "without faults"
    if pairs := proven_pairs(history):
        description += f", with {count(len(pairs), 'proven pair')}"
    if actions := background_actions(history):
        description += f", and {count(actions, 'maintenance action')} in the background"
    return description


def workload_coverage(history: History) -> Verdict:
    """Check the coverage of one workload in a run that has several, given that workload's part of the history.

    The faults themselves are checked once for the whole run, by `coverage`.
    """
    from crosswind.checkers.online.stored import table_of  # with numpy

    calls = table_of(history)
    faults = list(history.faults())
    invoked = calls.functions()
    ok = calls.functions("ok")
    overlapped_faults = sum(calls.in_flight(*exposed(fault)) for fault in faults)

    during = ""
    vacuous = list(_too_few(invoked, ok, history))
    if faults:
        during = f"; some were under way during {overlapped_faults} of {count(len(faults), 'fault')}"
        if not overlapped_faults:
            vacuous.append("no operation was under way during any fault")
    return conclude(
        NAME,
        f"{ok.total()} of {invoked.total()} operations succeeded{during}",
        unknown=list(_unanswered(history)),
        vacuous=vacuous,
        warnings=[*_unfilled(history), *_untested_deletes(invoked, ok, history).values()],
        evidence={"invoked": dict(sorted(invoked.items())), "ok": dict(sorted(ok.items()))},
    )


def _unfilled(history: History) -> Iterator[str]:
    fill = history.facts.get("fill")
    if fill and fill["written"] < fill["wanted"]:
        yield (
            f"only {fill['written']:,} of {fill['wanted']:,} keys were written before the faults;"
            " raise --time-limit, or lower --keys"
        )


def unexpected_errors(history: History) -> Iterator[str]:
    """Yield a warning for each class of exception that clients raised unexpectedly, without ending the run."""
    for name, error in history.facts.get("unexpected_errors", {}).items():
        yield (
            f"an unexpected {name} ended {count(error['count'], 'operation')}, first in Client.{error['method']}"
            f" ({error['example']}). Operations that were sent count as unknown; {error['remedy']}"
        )


def _crashes_without_fault(history: History) -> Iterator[str]:
    for error in history.facts.get("unexpected_errors", {}).values():
        if example := error.get("without_fault"):
            yield (
                f"the client program crashed without a fault, perhaps on a wrong answer ({example});"
                f" {error['remedy']}"
            )


def slow_connects(history: History) -> str:
    """Return a message that says how often connecting exceeded the timeout, and how to fix that; "" if it never did."""
    times = history.facts.get("slow_connects")
    if not times:
        return ""
    return (
        f"connecting took over timeout_s {count(times, 'time')} while no fault was active: {CONNECT_FASTER}"
    )


def _unhealed(fault: FaultWindow) -> str:
    message = f"{_describe_fault(fault)} was never healed, so later checks prove nothing"
    # A stored history has the error of a failed heal only in the fault's summary.
    _, _, heal_error = fault.summary.partition(HEAL_FAILED)
    return f"{message}: {heal_error}" if heal_error else message


def _unverified_end(history: History) -> Iterator[str]:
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
    roll_call_successes = history.facts.get("roll_call", {}).get("ok", 0)
    succeeded = ok.total() - roll_call_successes
    if succeeded < OK_OPERATIONS:
        yield f"only {count(succeeded, 'operation')} succeeded; expected at least {OK_OPERATIONS}"
    untested_deletes = _untested_deletes(invoked, ok, history)
    for f in sorted(invoked):
        if not ok[f] and f not in untested_deletes:
            yield f"none of {invoked[f]} {f} operations succeeded"


def _untested_deletes(invoked: Counter[str], ok: Counter[str], history: History) -> dict[str, str]:
    """Return {method: warning} for deletes that are known to work, but were so few that all have failed by chance.

    Each other kind of operation has a success in the history, from its rehearsal.
    """
    return {
        f: f"deletes were not tested, since none of {invoked[f]} {f} operations succeeded"
        for f in delete_methods(history)
        if 0 < invoked[f] < OK_OPERATIONS and not ok[f]
    }


def _no_effect(history: History, faults: list[FaultWindow]) -> Iterator[str]:
    """Yield a message for each planned nemesis that injected no fault, and for each fault that lacks proof.

    A fault's `word` is its name as a plan writes it, such as "kill:api".
    """
    planned = history.facts.get("nemeses") or ()
    # "none" injects no fault, and a swarm injects faults under other names, so neither of the two can be missing.
    accounted_for = {"none", SWARM, *(fault.word for fault in faults)}
    missing = [nemesis for nemesis in planned if nemesis not in accounted_for]

    # If faults run back to back, each nemesis has its turn. The run may have ended before some of those turns.
    turns = history.facts.get("back_to_back", {})
    unreached = [nemesis for nemesis in missing if nemesis in turns.get("not_reached", ())]
    if unreached:
        yield f"no turn came for {', '.join(unreached)}: {_TURNS_ENDED[turns['ended']]}"
    for nemesis in missing:
        if nemesis not in unreached:
            yield f"{nemesis} was planned, but injected no fault"

    if SWARM in planned:
        # Its faults are random and overlap, so some of them may have nothing to affect.
        if not any(fault.took_effect for fault in faults):
            yield f"{SWARM} was planned, but none of its {len(faults)} faults shows proof that it took effect"
        return

    # Normally each fault must be proven. In two cases, it is enough that one fault of the same kind was proven:
    # - The run tests a user's system, whose nodes may have no traffic during a fault. This case does not include a
    #   cluster that was already running before the test.
    # - The fault is routine work that damages nothing.
    # Neither case applies to a user-defined fault, because the user's own commands provide its proof.
    proven_kinds = {fault.word for fault in faults if fault.took_effect}
    proven_kinds -= set(history.facts.get("own_faults", ()))
    may_be_quiet = "system" in history.facts and history.facts.get("cluster") != "running"
    played_kinds = {fault.word for fault in faults if fault.took_effect}
    for fault in faults:
        if fault.does.is_scenario and fault.word in played_kinds:
            continue  # `unplayed_scenarios` names it.
        one_is_enough = may_be_quiet or not fault.does.harms
        if fault.took_effect or (one_is_enough and fault.word in proven_kinds):
            continue
        details = f": {fault.summary}" if fault.summary else ""
        yield f"{_describe_fault(fault)} shows no proof that it took effect{details}"


def _without_operations(calls: CallTable, faults: list[FaultWindow]) -> Iterator[str]:
    """Yield a message for each kind of fault that never overlapped with a client operation."""
    for nemesis in sorted({fault.word for fault in faults}):
        windows = [fault for fault in faults if fault.word == nemesis]
        if not any(calls.in_flight(*exposed(fault)) for fault in windows):
            yield f"no operation was under way during any {nemesis}"


def _describe_fault(fault: FaultWindow) -> str:
    on = f" of {listed(fault.nodes)}" if fault.nodes else ""
    if fault.does.is_scenario:
        return f"the scenario {fault.target}"
    return f"{fault.word} {fault.target}{on} (step {fault.step})".replace("  ", " ")
