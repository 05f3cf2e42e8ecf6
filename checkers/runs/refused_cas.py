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
    done: Op
    before: Call | None
    may_be_locked: bool
    after: Call | None = None


@dataclass(slots=True)
class _Register:
    """The known state of a register at one point of the history.

    value:    the value that the latest successful operation read or wrote
    shown_by: the call that first showed this value
    doubt_ns: when a write last ended with an unknown outcome; None once a later write has succeeded
    refusals: the cas operations that expected `value` and returned False. They are kept until `value` is seen again
    deletes:  {operation index: time of acknowledgement, or infinity if there is none} for deletes that did not fail
    """

    value: Value = None
    shown_by: Call | None = None
    doubt_ns: int | None = None
    refusals: list[_Refusal] = field(default_factory=list)
    deletes: dict[int, float] = field(default_factory=dict)

    def may_be_deleted_since(self, before: Call | None) -> bool:
        """Return whether a delete may have taken effect after the call `before`, or at any time if that is None."""
        since_ns, own = (before.invoke.time_ns, before.invoke.index) if before else (-math.inf, None)
        return any(end_ns >= since_ns for index, end_ns in self.deletes.items() if index != own)


def with_refused_cas(verdict: Verdict, history: History) -> Verdict:
    """Add the compare-and-sets that wrongly returned False to a linearizability verdict, and return the new verdict.

    They are reported as anomalies, or in a warning if a conflict may explain them. The verdict is changed only if it
    is YES and the run tested a user-defined system.
    """
    from crosswind.checkers.online.stored import streamed, table_of  # with numpy

    if verdict.valid is not Validity.YES or "system" not in history.facts:
        return verdict
    if not table_of(history).functions("fail")["cas"]:
        return verdict
    refusals = list(_refusals(streamed(history)))
    if not refusals:
        return verdict
    own = table_of(history)
    everything = table_of(whole_of(history))
    if wrong := [it for it in refusals if _is_undisturbed(it, history, own, everything)]:
        anomalies = list(map(_anomaly, wrong))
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
    invoked: dict[object, Op] = {}
    for op in ops:
        if op.f not in ("read", "write", "cas", "delete"):
            continue
        if op.type == "invoke":
            invoked[op.process] = op
            if op.f == "delete":
                registers[op.value[0]].deletes[op.index] = math.inf
            continue
        call = Call(invoked.pop(op.process), op)
        register = registers[call.invoke.value[0]]
        if op.f == "delete" and op.type == "fail":
            del register.deletes[call.invoke.index]
        elif op.type == "ok":
            yield from _show(register, call, op)
        elif op.type == "info" and op.f != "read":
            register.doubt_ns = op.time_ns
        elif op.f == "cas" and op.error == NOT_REPLACED and call.invoke.value[1][0] == register.value:
            before = register.shown_by
            if before is None or (before.completion and before.completion.time_ns < call.invoke.time_ns):
                register.refusals.append(_Refusal(call, op, before, register.doubt_ns is not None))


def _show(register: _Register, call: Call, done: Op) -> Iterator[_Refusal]:
    """Update the register's known state with a successful operation.

    Yield the earlier failed compare-and-sets whose expected value this operation still found in the register.
    """
    began_ns = call.invoke.time_ns
    what = done.value[1] if done.f == "read" else call.invoke.value[1]
    found, left = what if done.f == "cas" else (what, what)
    if done.f == "delete":
        register.deletes[call.invoke.index] = done.time_ns
    if register.refusals and done.f in ("read", "cas") and found == register.value:
        for refusal in register.refusals:
            if refusal.done.time_ns < began_ns and not (
                found is None and register.may_be_deleted_since(refusal.before)
            ):
                yield refusal._replace(after=call)
        register.refusals = [it for it in register.refusals if it.done.time_ns >= began_ns]
    if done.f != "read" and register.doubt_ns is not None and register.doubt_ns < began_ns:
        register.doubt_ns = None
    if left != register.value or done.f == "delete":
        register.value = left
        register.shown_by = call
        register.refusals = []


def _is_undisturbed(refusal: _Refusal, history: History, own: CallTable, everything: CallTable) -> bool:
    """Return whether neither a conflict nor a fault can explain why a cas returned False.

    This requires that no other operation was in flight, and that no earlier write may still hold a lock. If there was
    a fault, the node must also have acknowledged a write between the end of the last fault and the cas.
    A maintenance action in the background counts as a fault.
    """
    since_ns = refusal.cas.invoke.time_ns
    until_ns = refusal.done.time_ns
    if refusal.may_be_locked or everything.count_in_flight(since_ns, until_ns) > 1:
        return False
    spans = [*((it.inject_ns, it.healed_ns) for it in history.faults()), *background_spans(history)]
    ends = [end_ns or math.inf for start_ns, end_ns in spans if start_ns <= until_ns]
    if not ends:
        return True
    nodes = None if refusal.done.node is None else [refusal.done.node]
    return max(ends) < since_ns and own.served_within(int(max(ends)), since_ns, nodes, "read")[0] > 0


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
