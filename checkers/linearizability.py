"""Checks that the operations which clients recorded are linearizable (Herlihy and Wing, 1990).

Linearizability is a local property, so each object is checked separately. The checker first tries the exact algorithms
of the object's model, which need no search. If none applies, it runs a search within the time and memory limits.

The verdict YES includes a verified linearization. The verdict NO includes a counterexample: a small part of the history
that is not linearizable. A second algorithm checks the counterexample.
"""

from __future__ import annotations

import re
from bisect import insort
from collections import Counter
from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, cast

from crosswind.checkers.history import Call, History, HistoryError
from crosswind.checkers.linear.certificate import verify
from crosswind.checkers.linear.core import Core, core, showed_at
from crosswind.checkers.linear.objects import ALONE, Objects, failed_writes
from crosswind.checkers.linear.operations import NEVER, UNKNOWN, Decision, Limits, Model, Operation
from crosswind.checkers.linear.search import search
from crosswind.checkers.linear.values import Typed, frozen
from crosswind.checkers.models import register
from crosswind.checkers.models.append import APPEND
from crosswind.checkers.models.register import CAS_REGISTER, Unwritten, zones
from crosswind.checkers.prepare.beginnings import initial_of
from crosswind.checkers.table import Calls
from crosswind.checkers.verdict import ANOMALIES_NAMED, Anomaly, Validity, Verdict, conclude, worst
from crosswind.checkers.words import asker, count, name_call, shown
from crosswind.checkers.words import operation as operation_named

NAME = "linearizability"
FUNCTIONS = ("read", "write", "cas", "delete", "append")
# A run's objects are judged for so long at most.
BUDGET_S = 60.0
# Counterexamples are made small for so many objects; of the others it is said that there is one.
_CORES = 5
# The most that is spent on finding out which they are.
_SORT_S = 10.0


def linearizability(history: History) -> Verdict:
    """Check that a run's registers and append-only lists are linearizable. Each operation's value is [key, …]."""
    calls = [call for call in history.calls() if call.invoke.f in FUNCTIONS]
    listed = {call.invoke.value[0] for call in calls if call.invoke.f == "append" or _is_list_read(call)}
    lists = [call for call in calls if call.invoke.value[0] in listed]
    registers = [call for call in calls if call.invoke.value[0] not in listed]
    limits = Limits.of(BUDGET_S)
    verdicts = [linearizable(APPEND, lists, limits, keyed=True)] if lists else []
    if lists and not any(map(_is_list_read, lists)):
        verdicts = [Verdict(NAME, Validity.VACUOUS, "no read of a list was answered")]
    if registers or not lists:
        verdicts.append(linearizable(CAS_REGISTER, registers, limits, keyed=True))
    return verdicts[0] if len(verdicts) == 1 else _together(verdicts)


def _together(verdicts: Sequence[Verdict]) -> Verdict:
    """Combine the verdicts on lists and on registers. The result is vacuous only if both verdicts are vacuous."""
    worst_ = worst([verdict for verdict in verdicts if verdict.valid is not Validity.VACUOUS] or verdicts)
    return Verdict(
        NAME,
        worst_,
        "; ".join(verdict.summary for verdict in verdicts if verdict.valid is worst_),
        tuple(anomaly for verdict in verdicts for anomaly in verdict.anomalies),
        {what: verdict.evidence for what, verdict in zip(("lists", "registers"), verdicts, strict=True)},
    )


def linearizable(
    model: Model,
    calls: Sequence[Call],
    limits: Limits,
    *,
    keyed: bool | None = None,
    nil_is_unrecorded: bool = False,
    initial: Any = None,
) -> Verdict:
    """Decide whether the operations on each object are linearizable.

    For a YES, Verdict.certificate has each object's linearization, as indices of invocations.

    initial: an initial state that replaces the model's. With several objects, it may be a dict with a state per key

    Raises HistoryError for calls that the model does not know, and for an initial state that it cannot have.
    """
    split = Objects(model, calls, keyed=keyed, nil_is_unrecorded=nil_is_unrecorded)
    by_key = {key: _judge_object(model, split, key, initial, limits) for key in split.calls}
    judged = [one for key in split.in_order() if (one := by_key[key]) is not None]
    refusals = [(one.key, one.refusal) for one in judged if one.refusal]
    wrong = [one for one in judged if one.decision.validity is Validity.NO]
    if len(wrong) > _CORES:  # the contradictions that showed first are explained: a report begins with them
        wrong = _earliest_first(wrong, min(_SORT_S, limits.left_s() / 4) / len(wrong))
    anomalies = _altered_writes(judged)
    judged_again: Counter[str] = Counter()
    for number, one in enumerate(wrong):
        small = number < _CORES and limits.left_s() > 0
        part = _core(one.model, one.operations, one.decision, limits, small=small)
        if part.refuted:
            refusals.append((one.key, f"a second judge, {part.checked_by}, finds an order after all"))
            continue
        judged_again[part.checked_by or "none"] += 1
        core = [one.operations[at] for at in part.positions]
        refused = _refused(one.key, core, failed_writes(model, one.calls, split.keyed))
        message = part.message + ("" if refused is None else _failure(refused))
        anomalies.append(_anomaly(_named(one.key, message), part.kind, core, refused, one.calls))
    answered = sum(one.answered for one in judged)
    verdict = conclude(
        NAME,
        f"an order explains {count(answered, 'operation')} on {count(len(judged), 'object')}",
        anomalies=anomalies,
        unknown=[_named(key, reason) for key, reason in refusals],
        vacuous=_vacuous(model, {f for one in judged for f in one.functions}),
        evidence={
            "objects": len(judged),
            "answered": answered,
            "configurations": sum(one.decision.configurations for one in judged),
            "algorithms": dict(Counter(one.decision.algorithm for one in judged)),
            **({"judged_again_by": dict(judged_again)} if judged_again else {}),
        },
    )
    if verdict.valid is not Validity.YES:
        return verdict
    return replace(verdict, certificate={shown(one.key): one.certificate for one in judged})


@dataclass(slots=True)
class _Judged:
    """The result for one object. The object's operations are kept only if they are not linearizable.

    refusal:   the reason why the decision cannot be trusted, if there is one
    answered:  the number of operations that returned
    functions: the names of the operations that returned
    echoes:    the number of writes whose result has the same type as the written value
    altered:   the writes among `echoes` whose result differs from the written value
    """

    key: Hashable
    model: Model
    calls: Calls
    operations: Sequence[Operation]
    decision: Decision
    refusal: str
    certificate: tuple[int, ...]
    answered: int
    functions: tuple[str, ...]
    echoes: int
    altered: Sequence[Operation]


def _judge_object(
    model: Model, split: Objects, key: Hashable, initial: Any, limits: Limits
) -> _Judged | None:
    """Check whether the object `key` is linearizable. Return None if the object has no operations."""
    operations = split.operations(key)
    if not operations:
        return None
    model = starting_at(model, initial if key is ALONE else initial_of(initial, key))
    decision, refusal = _judge(model, operations, limits)
    answered = [op for op in operations if op.returned != NEVER]
    echoes = [
        op
        for op in answered
        if op.f in {"write", "put", "cas"} and not op.called and type(op.result) is type(op.argument)
    ]
    return _Judged(
        key,
        model,
        split.calls[key],
        operations if decision.validity is Validity.NO else (),
        replace(decision, order=None),
        refusal,
        certificate=() if refusal else tuple([operations[at].index for at in decision.order or ()]),
        answered=len(answered),
        functions=tuple({op.f for op in answered}),
        echoes=len(echoes),
        altered=[op for op in echoes if op.result != op.argument],
    )


def decide(model: Model, operations: Sequence[Operation], limits: Limits) -> Decision:
    """Decide whether one object's operations are linearizable, by the model's own algorithms or else by a search.

    The operations must be in order of invocation, and must not include crashed reads.
    """
    for algorithm in model.algorithms:
        decision = algorithm(operations)
        if decision is not None:
            return decision
    return search(model, operations, limits)


def starting_at(model: Model, initial: Any) -> Model:
    """Return a copy of the model that starts in the state `initial`.

    None keeps the model's own initial state. UNKNOWN means that the initial value is not known, which only registers
    support. Raises HistoryError if the model cannot start in the given state.
    """
    if initial is None:
        return model
    if initial is UNKNOWN:
        if model.step is not register.step:
            hint = "; judge gets and puts as cas-register" if model.name == "kv" else ""
            raise HistoryError(
                f"the `{model.name}` model cannot start from an unknown value; only a register can{hint}"
            )
        return replace(model, initial=Unwritten(), step=register.step_from_unknown, algorithms=())
    if type(model.initial) is int and type(initial) is not int:
        raise HistoryError(
            f"{model.name} cannot have the initial state {shown(initial)}; expected a whole number"
        )
    if model.name == "semaphore" and initial < 0:
        raise HistoryError(
            f"semaphore cannot have the initial state {initial}; expected its number of permits (0 or more)"
        )
    state = frozen(initial)
    if model.name == "set":
        state = frozenset(cast("tuple[Hashable, ...]", state))
    if state == model.initial and not isinstance(state, Typed):
        return model
    algorithms = tuple(partial(zones, initial=state) for algorithm in model.algorithms if algorithm is zones)
    return replace(model, initial=state, algorithms=algorithms)


def _judge(model: Model, operations: Sequence[Operation], limits: Limits) -> tuple[Decision, str]:
    """Return a decision, and the reason why it cannot be trusted, if there is one."""
    if limits.left_s() <= 0:
        reason = f"the time allowed was up before its {len(operations)} operations were looked at"
        return Decision(Validity.UNKNOWN, "none", reason=reason), reason
    try:
        decision = decide(model, operations, limits)
    except MemoryError:
        decision = Decision(Validity.UNKNOWN, "none", reason="the memory of this machine was used up")
    if decision.validity is Validity.UNKNOWN:
        return decision, f"no order found and none excluded: {decision.reason}"
    if decision.validity is Validity.YES:
        flaw = verify(model, operations, decision.order or ())
        if flaw is not None:
            return decision, f"the order that {decision.algorithm} found does not hold: {flaw}"
    return decision, ""


def _core(
    model: Model, operations: Sequence[Operation], decision: Decision, limits: Limits, *, small: bool
) -> Core:
    if small:
        return core(model, operations, lambda part: decide(model, part, limits), decision.culprits, limits)
    return Core(tuple(decision.culprits), False, "", "no order explains its operations", decision.kind)


def _earliest_first(wrong: Sequence[_Judged], each_s: float) -> list[_Judged]:
    """Sort the invalid objects by the time at which they became invalid.

    A verdict reports only the first few objects, so only those are sorted exactly. The others follow at the end.
    """
    named = ANOMALIES_NAMED + _CORES  # a second judge may refute the cores
    timed: list[tuple[float, int]] = []
    later = []
    for at, one in enumerate(wrong):
        if len(timed) >= named and timed[named - 1][0] < min(one.calls.invoked("time_ns")):
            later.append(one)
        else:
            insort(timed, (_showed_at(one, Limits.of(each_s)), at))
    return [wrong[at] for _, at in timed] + later


def _showed_at(one: _Judged, limits: Limits) -> float:
    """Return the time at which an object's operations became invalid."""
    rank = showed_at(
        one.model, one.operations, partial(decide, one.model, limits=limits), one.decision.culprits, limits
    )
    last = one.calls.named({op.index for op in one.operations if op.returned == rank and not op.crashed})
    done = next((call.completion for call in last.values()), None)
    return float("inf") if done is None else done.time_ns


def _anomaly(
    message: str, kind: str, core: Sequence[Operation], refused: Call | None, calls: Calls
) -> Anomaly:
    """Build an Anomaly for the counterexample `core`.

    The anomaly's time is the latest invocation of the operations that `message` names. The other operations in `core`
    do not affect the time, because they may be included only to show that nothing later explains the violation.
    """
    indices = [operation.index for operation in core]
    named = set(map(int, re.findall(r"#(\d{1,15})\b", message))).intersection(indices)
    time_ns = max((call.invoke.time_ns for call in calls.named(named or set(indices)).values()), default=None)
    if refused is not None:
        indices = sorted({*indices, refused.invoke.index})
    return Anomaly(kind, message, tuple(indices), time_ns=time_ns)


def _vacuous(model: Model, answered: set[str]) -> list[str]:
    """Return the reasons why the history could not reveal a violation, or an empty list if it could."""
    if not answered:
        return ["no operation was acknowledged"]
    if answered <= model.blind:
        names = " and ".join(sorted(answered))
        return [f"only {names} operations were answered, which cannot show a violation"]
    return []


def _refused(
    key: Hashable, core: Iterable[Operation], failed: Mapping[tuple[Hashable, Hashable], Call]
) -> Call | None:
    """Return a write that is recorded as failed although an operation in `core` saw its value, or None."""
    for operation in core:
        seen = operation.argument[:1] if operation.f == "cas" else (operation.result,)
        for value in seen:
            for one in value if isinstance(value, (tuple, frozenset)) else (value,):
                if (key, one) in failed:
                    return failed[key, one]
    return None


def _failure(refused: Call) -> str:
    error = f" ({refused.completion.error})" if refused.completion and refused.completion.error else ""
    return f"; {operation_named(refused)} is recorded as failed{error}: if it may have happened, record it as info"


def _named(key: Hashable, message: str) -> str:
    return message if key is ALONE else f"{shown(key)}: {message}"


def _is_list_read(call: Call) -> bool:
    completion = call.completion
    return call.invoke.f == "read" and completion is not None and isinstance(completion.value[1], list)


def _altered_writes(judged: Sequence[_Judged]) -> list[Anomaly]:
    """Return an anomaly for each write whose response contains a different value than its request.

    A response of another type, or "OK", is only an acknowledgement, and is not compared. If at least two responses
    differ and they are the majority, the responses are assumed to be revision numbers, and nothing is reported.
    """
    if 1 < sum(len(one.altered) for one in judged) > sum(one.echoes for one in judged) / 2:
        return []
    return [
        _altered(call)
        for one in judged
        for call in one.calls.named(
            {op.index for op in one.altered if str(op.result).lower() != "ok"}
        ).values()
    ]


def _altered(call: Call) -> Anomaly:
    assert call.completion is not None  # it is ok
    value = call.completion.value
    value = value[1] if isinstance(call.invoke.value, list) and isinstance(value, list) else value
    what = value[1] if call.invoke.f == "cas" and isinstance(value, list) else value
    message = f"{name_call(call)} ({asker(call)}) was acknowledged as {shown(what)}"
    return Anomaly(
        "altered-write", message[0].upper() + message[1:], (call.invoke.index,), (), call.invoke.time_ns
    )
