"""Finds compare-and-sets that returned False although the register held the expected value.

A result of False says only that nothing was replaced. The cause may be a conflict or an abort, and in some stores even
different keys can conflict. So the linearizability check ignores such a cas, and this module judges it afterwards:

- Suppose one operation showed the expected value before the cas, and another showed it after the cas. The register then
  held that value during the whole cas, because the history is linearizable and each value is written only once.
  The exception is nil, which a delete can restore. So if the value is nil, there must also be no delete that may have
  taken effect between the two operations.
- Such a cas is reported as a violation if nothing can have caused a conflict or an abort. Otherwise it is reported as a
  warning. Possible causes are another operation in flight, a fault, and a write to the register with an unknown
  outcome. Such a write may hold a lock until a later write has succeeded.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, NamedTuple

from crosswind.checkers.history import Call, History, Op, Value
from crosswind.checkers.runs.maintained import background_spans
from crosswind.checkers.shared import whole_of
from crosswind.checkers.verdict import Anomaly, Validity, Verdict, conclude
from crosswind.checkers.words import count, name_with_asker, shown

if TYPE_CHECKING:
    from crosswind.checkers.online.table import CallTable

# The error of a compare-and-set whose client returned False.
NOT_REPLACED = "not replaced"
REMEDY = "if False meant something other than a mismatch, raise crosswind.Fail instead"


class _Refusal(NamedTuple):
    """A cas that returned False although the register held the expected value.

    before: the call that showed this value before the cas; None if the register was still empty
    after:  the call that showed this value after the cas
    """

    cas: Call
    completion: Op
    before: Call | None
    may_be_locked: bool
    after: Call | None = None


@dataclass(slots=True)
class _Register:
    """The known state of a register at one point of the history.

    value:    the value that the latest successful operation read or wrote
    shown_by: the call that first showed this value
    unknown_write_ns: when a write last ended with an unknown outcome; None once a later write has succeeded
    refusals: the cas operations that expected `value` and returned False. They are kept until `value` is seen again
    deletes:  {operation index: time of acknowledgement, or infinity if there is none} for deletes that did not fail
    """

    value: Value = None
    shown_by: Call | None = None
    unknown_write_ns: int | None = None
    refusals: list[_Refusal] = field(default_factory=list)
    deletes: dict[int, float] = field(default_factory=dict)

    def may_be_deleted_since(self, before: Call | None) -> bool:
        """Return whether a delete may have taken effect after the call `before`, or at any time if that is None."""
        if before is None:
            return bool(self.deletes)
        invoke = before.invoke
        return any(
            end_ns >= invoke.time_ns for index, end_ns in self.deletes.items() if index != invoke.index
        )


def with_refused_cas(verdict: Verdict, history: History) -> Verdict:
    """Add the compare-and-sets that wrongly returned False to a linearizability verdict, and return the new verdict.

    They are reported as anomalies, or in a warning if a conflict may explain them. The verdict is changed only if it
    is YES and the run tested a user-defined system.
    """
    from crosswind.checkers.online.stored import streamed, table_of  # with numpy

    # Only a run of a user-defined system has the key "system".
    if verdict.valid is not Validity.YES or "system" not in history.facts:
        return verdict
    # The table tells cheaply whether any cas failed, which saves reading the whole history if none did.
    if not table_of(history).functions("fail")["cas"]:
        return verdict
    refusals = list(_refusals(streamed(history)))
    if not refusals:
        return verdict

    # `history` may be the part of one workload. The calls of other workloads can cause conflicts too.
    workload_calls = table_of(history)
    all_calls = table_of(whole_of(history))
    unexplained = [
        refusal for refusal in refusals if _is_undisturbed(refusal, history, workload_calls, all_calls)
    ]
    if unexplained:
        anomalies = list(map(_anomaly, unexplained))
        return conclude(
            verdict.checker, "", anomalies=anomalies, evidence=verdict.evidence, warnings=verdict.warnings
        )
    warning = (
        f"{count(len(refusals), 'cas operation')} answered False although the register held the expected value,"
        f" first #{refusals[0].cas.invoke.index}. Other operations or faults may explain that: try"
        f" a lower --rate; {REMEDY}"
    )
    return replace(verdict, warnings=(*verdict.warnings, warning))


def _refusals(ops: Iterable[Op]) -> Iterator[_Refusal]:
    """Yield each cas that returned False although the register held the expected value for its whole duration."""
    registers: defaultdict[str, _Register] = defaultdict(_Register)
    invoked: dict[object, Op] = {}  # {process: its open invocation}
    # An operation's value is (key, value). That of a cas is (key, (expected value, new value)).
    for op in ops:
        if op.f not in ("read", "write", "cas", "delete"):
            continue
        if op.type == "invoke":
            invoked[op.process] = op
            if op.f == "delete":
                # Until a delete is acknowledged, it may take effect at any time.
                registers[op.value[0]].deletes[op.index] = math.inf
            continue

        call = Call(invoked.pop(op.process), op)
        register = registers[call.invoke.value[0]]
        if op.f == "delete" and op.type == "fail":
            del register.deletes[call.invoke.index]
        elif op.type == "ok":
            yield from _record_success(register, call, op)
        elif op.type == "info" and op.f != "read":
            register.unknown_write_ns = op.time_ns
        elif op.f == "cas" and op.error == NOT_REPLACED and call.invoke.value[1][0] == register.value:
            # A cas was refused although it expected the register's known value. That counts only if the value was known
            # before the cas began. `_record_success` yields the refusal once the value has been seen again.
            before = register.shown_by
            was_shown_before = before is None or (
                before.completion and before.completion.time_ns < call.invoke.time_ns
            )
            if was_shown_before:
                may_be_locked = register.unknown_write_ns is not None
                register.refusals.append(_Refusal(call, op, before, may_be_locked))


def _record_success(register: _Register, call: Call, completion: Op) -> Iterator[_Refusal]:
    """Update the register's known state with a successful operation.

    Yield the earlier failed compare-and-sets whose expected value this operation still found in the register.
    """
    began_ns = call.invoke.time_ns
    # A read has its value in the completion, and an update has its value in the invocation. `old_value` matters only
    # for a read or a cas, since only these two show what the register held.
    value = completion.value[1] if completion.f == "read" else call.invoke.value[1]
    if completion.f == "cas":
        old_value, new_value = value
    else:
        old_value = new_value = value
    if completion.f == "delete":
        register.deletes[call.invoke.index] = completion.time_ns

    if register.refusals and completion.f in ("read", "cas") and old_value == register.value:
        for refusal in register.refusals:
            if refusal.completion.time_ns >= began_ns:
                continue  # this operation did not start after the refusal
            # Nil may have been overwritten and then restored by a delete, so seeing it again proves nothing.
            may_be_restored = old_value is None and register.may_be_deleted_since(refusal.before)
            if not may_be_restored:
                yield refusal._replace(after=call)
        # Keep only the refusals that still wait for a later operation.
        register.refusals = [
            refusal for refusal in register.refusals if refusal.completion.time_ns >= began_ns
        ]

    # A later write that succeeds shows that the write with the unknown outcome holds no lock.
    if (
        completion.f != "read"
        and register.unknown_write_ns is not None
        and register.unknown_write_ns < began_ns
    ):
        register.unknown_write_ns = None

    # `shown_by` and the refusals belong to the old value, so a new value resets them. A delete does so even if the
    # value was nil already, since other writes may have come in between.
    if new_value != register.value or completion.f == "delete":
        register.value = new_value
        register.shown_by = call
        register.refusals = []


def _is_undisturbed(
    refusal: _Refusal, history: History, workload_calls: CallTable, all_calls: CallTable
) -> bool:
    """Return whether neither a conflict nor a fault can explain why a cas returned False.

    This requires that no other operation was in flight, and that no earlier write may still hold a lock. If there was
    a fault, the node must also have acknowledged a write between the end of the last fault and the cas.
    A maintenance action in the background counts as a fault.
    """
    since_ns = refusal.cas.invoke.time_ns
    until_ns = refusal.completion.time_ns
    # The cas itself is one of the calls in flight.
    if refusal.may_be_locked or all_calls.count_in_flight(since_ns, until_ns) > 1:
        return False

    # The ends of the faults that had begun by then. A fault that was never healed has None, and so lasts for ever.
    spans = [(fault.inject_ns, fault.healed_ns) for fault in history.faults()] + background_spans(history)
    fault_ends = [end_ns or math.inf for start_ns, end_ns in spans if start_ns <= until_ns]
    if not fault_ends:
        return True
    last_end_ns = max(fault_ends)
    if last_end_ns >= since_ns:
        return False

    nodes = None if refusal.completion.node is None else [refusal.completion.node]
    ignored_function = "read"
    acknowledged_writes, _, _ = workload_calls.served_within(
        int(last_end_ns), since_ns, nodes, ignored_function
    )
    return acknowledged_writes > 0


def _anomaly(refusal: _Refusal) -> Anomaly:
    cas = refusal.cas
    before = refusal.before
    after = refusal.after
    assert after is not None
    showed = f"{before.invoke.f} #{before.invoke.index} showed it before, and " if before else ""
    message = (
        f"{name_with_asker(cas)} answered False, but the register held {shown(cas.invoke.value[1][0])}:"
        f" {showed}{after.invoke.f} #{after.invoke.index} found it afterwards."
        f" No other operation was in flight, and no fault was active; {REMEDY}"
    )
    ops = tuple(call.invoke.index for call in (before, cas, after) if call)
    return Anomaly("refused-cas", message, ops, time_ns=cas.invoke.time_ns)
