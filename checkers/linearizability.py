"""Checks that the operations which clients recorded are linearizable (Herlihy and Wing, 1990).

Linearizability is a local property, so each object is checked separately. The checker first tries the exact algorithms
of the object's model, which need no search. If none applies, it runs a search within the time and memory limits.

The verdict YES includes a verified linearization. The verdict NO includes a counterexample: a small part of the history
that is not linearizable. A second algorithm checks the counterexample.
"""

from __future__ import annotations

from bisect import insort
from collections import Counter
from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, cast

from crosswind.checkers.history import Call, History, HistoryError
from crosswind.checkers.linear.certificate import verify
from crosswind.checkers.linear.contradictions.telling import indices_named_in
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
# The time limit for judging all objects of a run.
BUDGET_S = 60.0
# A counterexample (a core) is minimized for this many objects. For the others, the verdict only says that there is one.
_MAX_CORES = 5
# The time limit for finding out which objects became invalid first.
_MAX_SORT_S = 10.0


def linearizability(history: History) -> Verdict:
    """Check that a run's registers and append-only lists are linearizable. Each operation's value is [key, …]."""
    calls = [call for call in history.calls() if call.invoke.f in FUNCTIONS]
    # A key is a list if any call appends to it or reads a list from it. All other keys are registers.
    list_keys = {call.invoke.value[0] for call in calls if call.invoke.f == "append" or _is_list_read(call)}
    list_calls = [call for call in calls if call.invoke.value[0] in list_keys]
    register_calls = [call for call in calls if call.invoke.value[0] not in list_keys]

    limits = Limits.of(BUDGET_S)
    verdicts = []
    if list_calls:
        verdict = linearizable(APPEND, list_calls, limits, keyed=True)
        if not any(map(_is_list_read, list_calls)):
            verdict = Verdict(NAME, Validity.VACUOUS, "no read of a list was answered")
        verdicts.append(verdict)
    # A history without any calls is judged as one of registers, so that there is always a verdict.
    if register_calls or not list_calls:
        verdicts.append(linearizable(CAS_REGISTER, register_calls, limits, keyed=True))
    return verdicts[0] if len(verdicts) == 1 else _combine(verdicts)


def _combine(verdicts: Sequence[Verdict]) -> Verdict:
    """Combine the verdicts on lists and on registers. The result is vacuous only if both verdicts are vacuous."""
    validity = worst([verdict for verdict in verdicts if verdict.valid is not Validity.VACUOUS] or verdicts)
    return Verdict(
        NAME,
        validity,
        "; ".join(verdict.summary for verdict in verdicts if verdict.valid is validity),
        tuple(anomaly for verdict in verdicts for anomaly in verdict.anomalies),
        {kind: verdict.evidence for kind, verdict in zip(("lists", "registers"), verdicts, strict=True)},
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

    keyed:             whether the values are [key, …] of independent objects; None decides that from the values
    nil_is_unrecorded: whether a read of nil means that its result was not recorded, so that it proves nothing
    initial:           an initial state that replaces the model's. With several objects, it may be a dict with a state
                       for each key

    Raises HistoryError for calls that the model does not know, and for an initial state that it cannot have.
    """
    objects = Objects(model, calls, keyed=keyed, nil_is_unrecorded=nil_is_unrecorded)
    by_key = {key: _judge_object(model, objects, key, initial, limits) for key in objects.calls}
    # An object without operations has the result None, and is left out.
    results = [result for result in map(by_key.__getitem__, objects.in_order()) if result is not None]
    # A result's `refusal` is the reason why its decision cannot be trusted, or "" if it can.
    unknown = [_with_key(result.key, result.refusal) for result in results if result.refusal]

    invalid = [result for result in results if result.decision.validity is Validity.NO]
    if len(invalid) > _MAX_CORES:
        # Only _MAX_CORES counterexamples are minimized. A report begins with the earliest violations, so we sort the
        # invalid objects by the time of their violation, and minimize the counterexamples of the first few.
        sort_budget_s = min(_MAX_SORT_S, limits.left_s() / 4)
        invalid = _earliest_first(invalid, sort_budget_s / len(invalid))

    anomalies = _altered_writes(results)
    # {name of the second algorithm: the number of counterexamples that it has checked}
    second_checks: Counter[str] = Counter()
    for number, result in enumerate(invalid):
        # The counterexample (a "core") is a subset of the operations that is not linearizable by itself. A second
        # algorithm checks it. If that algorithm finds an order after all, the verdict is unknown instead of no.
        should_minimize = number < _MAX_CORES and limits.left_s() > 0
        counterexample = _core(
            result.model, result.operations, result.decision, limits, small=should_minimize
        )
        if counterexample.refuted:
            reason = f"a second judge, {counterexample.checked_by}, finds an order after all"
            unknown.append(_with_key(result.key, reason))
        else:
            second_checks[counterexample.checked_by or "none"] += 1
            anomalies.append(
                _anomaly(result, counterexample, failed_writes(model, result.calls, objects.keyed))
            )

    answered_count = sum(result.answered for result in results)
    evidence: dict[str, Any] = {
        "objects": len(results),
        "answered": answered_count,
        "configurations": sum(result.decision.configurations for result in results),
        "algorithms": dict(Counter(result.decision.algorithm for result in results)),
    }
    if second_checks:
        evidence["judged_again_by"] = dict(second_checks)
    verdict = conclude(
        NAME,
        f"an order explains {count(answered_count, 'operation')} on {count(len(results), 'object')}",
        anomalies=anomalies,
        unknown=unknown,
        vacuous=_why_vacuous(model, {f for result in results for f in result.functions}),
        evidence=evidence,
    )
    if verdict.valid is not Validity.YES:
        return verdict
    return replace(verdict, certificate={shown(result.key): result.certificate for result in results})


@dataclass(slots=True)
class _ObjectResult:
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
    model: Model, objects: Objects, key: Hashable, initial: Any, limits: Limits
) -> _ObjectResult | None:
    """Check whether the object `key` is linearizable. Return None if the object has no operations."""
    operations = objects.operations(key)
    if not operations:
        return None
    # ALONE is the key of the only object in a history without keys.
    model = starting_at(model, initial if key is ALONE else initial_of(initial, key))
    decision, refusal = _verified_decision(model, operations, limits)
    answered = [op for op in operations if op.returned != NEVER]
    # Some systems answer a write with the value that they stored. A result of the same type as the argument is taken
    # as such an echo, and `_altered_writes` reports those that differ from the argument.
    # `op.called` is set if the call had another name in the history, as for a delete that is modelled as a write.
    echoed_writes = [
        op
        for op in answered
        if op.f in {"write", "put", "cas"} and not op.called and type(op.result) is type(op.argument)
    ]
    # The certificate is the linearization, as indices of invocations. An order that is not trusted gives none.
    certificate: tuple[int, ...] = ()
    if not refusal and decision.order:
        certificate = tuple([operations[position].index for position in decision.order])
    # To save memory, the operations are kept only if a counterexample must be built from them.
    return _ObjectResult(
        key=key,
        model=model,
        calls=objects.calls[key],
        operations=operations if decision.validity is Validity.NO else (),
        decision=replace(decision, order=None),
        refusal=refusal,
        certificate=certificate,
        answered=len(answered),
        functions=tuple({op.f for op in answered}),
        echoes=len(echoed_writes),
        altered=[op for op in echoed_writes if op.result != op.argument],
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
    # If the given state is the model's own initial state, the model needs no change. But in Python, True equals 1.
    # `frozen` marks such values as Typed to keep them apart, so a Typed state never counts as the model's own state.
    if state == model.initial and not isinstance(state, Typed):
        return model
    # Of the model's own algorithms, only `zones` can start from another state.
    algorithms = tuple(partial(zones, initial=state) for algorithm in model.algorithms if algorithm is zones)
    return replace(model, initial=state, algorithms=algorithms)


def _verified_decision(model: Model, operations: Sequence[Operation], limits: Limits) -> tuple[Decision, str]:
    """Decide whether the operations are linearizable, and verify the order that explains a yes.

    Return the decision, and the reason why it cannot be trusted. The reason is "" if it can be trusted.
    """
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


def _earliest_first(invalid: Sequence[_ObjectResult], each_s: float) -> list[_ObjectResult]:
    """Sort the invalid objects by the time at which they became invalid. Spend at most `each_s` on each object.

    A verdict reports only the first few objects, so only those are sorted exactly. The others follow at the end.
    """
    # The verdict names ANOMALIES_NAMED violations. We sort _MAX_CORES more than that, because the second algorithm may
    # refute up to _MAX_CORES violations, and the next violations then take their places.
    needed_count = ANOMALIES_NAMED + _MAX_CORES
    # (time at which it became invalid, index in `invalid`), sorted.
    violation_times: list[tuple[float, int]] = []
    unsorted = []
    for index, result in enumerate(invalid):
        if len(violation_times) >= needed_count:
            last_needed_ns, _ = violation_times[needed_count - 1]
            if last_needed_ns < min(result.calls.invoked("time_ns")):
                # Even this object's first operation began after the violations that will be reported.
                unsorted.append(result)
                continue
        insort(violation_times, (_showed_at(result, Limits.of(each_s)), index))
    return [invalid[index] for _, index in violation_times] + unsorted


def _showed_at(result: _ObjectResult, limits: Limits) -> float:
    """Return the time at which an object's operations became invalid."""
    decide_part = partial(decide, result.model, limits=limits)
    rank = showed_at(result.model, result.operations, decide_part, result.decision.culprits, limits)
    # Find the operation that returned at that rank, to get its real time.
    indices = {op.index for op in result.operations if op.returned == rank and not op.crashed}
    completion = next((call.completion for call in result.calls.named(indices).values()), None)
    return float("inf") if completion is None else completion.time_ns


def _anomaly(
    result: _ObjectResult, counterexample: Core, failed: Mapping[tuple[Hashable, Hashable], Call]
) -> Anomaly:
    """Build an Anomaly for an object's counterexample. `failed` has the object's failed writes, by (key, value).

    The anomaly's time is the latest invocation of the operations that its message names. The other operations in the
    counterexample do not affect the time, because they may only show that nothing later explains the violation.
    """
    operations = [result.operations[position] for position in counterexample.positions]
    failed_write = _failed_write_seen(result, operations, failed)
    message = counterexample.message
    if failed_write is not None:
        message += _describe_failed_write(failed_write)
    message = _with_key(result.key, message)

    indices = [operation.index for operation in operations]
    # If the message names none of the operations, all of them count for the time.
    named_indices = indices_named_in(message).intersection(indices)
    named_calls = result.calls.named(named_indices or set(indices))
    time_ns = max((call.invoke.time_ns for call in named_calls.values()), default=None)
    if failed_write is not None:
        indices = sorted({*indices, failed_write.invoke.index})
    return Anomaly(counterexample.kind, message, tuple(indices), time_ns=time_ns)


def _why_vacuous(model: Model, answered: set[str]) -> list[str]:
    """Return the reasons why the history could not reveal a violation, or an empty list if it could."""
    if not answered:
        return ["no operation was acknowledged"]
    if answered <= model.blind:
        names = " and ".join(sorted(answered))
        return [f"only {names} operations were answered, which cannot show a violation"]
    return []


def _failed_write_seen(
    result: _ObjectResult, core: Iterable[Operation], failed: Mapping[tuple[Hashable, Hashable], Call]
) -> Call | None:
    """Return a write that is recorded as failed although an operation in `core` saw its value, or None.

    That is evidence only if the value has no other source. For example, any failed delete would fit a read of nil.
    """
    key = result.key
    explained_values = [None, result.model.initial]
    explained_values += (
        operation.argument[1] if operation.f == "cas" else operation.argument
        for operation in result.operations
        if operation.f not in (*result.model.reads, "miss")
    )
    for operation in core:
        # A cas has seen its expected value, and any other operation its result, which may be a collection.
        observations = operation.argument[:1] if operation.f == "cas" else (operation.result,)
        for observation in observations:
            values = observation if isinstance(observation, (tuple, frozenset)) else (observation,)
            for value in values:
                if (key, value) in failed and value not in explained_values:
                    return failed[key, value]
    return None


def _describe_failed_write(write: Call) -> str:
    error = f" ({write.completion.error})" if write.completion and write.completion.error else ""
    return (
        f"; {operation_named(write)} is recorded as failed{error}: if it may have happened, record it as info"
    )


def _with_key(key: Hashable, message: str) -> str:
    return message if key is ALONE else f"{shown(key)}: {message}"


def _is_list_read(call: Call) -> bool:
    completion = call.completion
    return call.invoke.f == "read" and completion is not None and isinstance(completion.value[1], list)


def _altered_writes(results: Sequence[_ObjectResult]) -> list[Anomaly]:
    """Return an anomaly for each write whose response contains a different value than its request.

    A response of another type, or "OK", is only an acknowledgement, and is not compared. If at least two responses
    differ and they are the majority, the responses are assumed to be revision numbers, and nothing is reported.
    """
    altered_count = sum(len(result.altered) for result in results)
    echo_count = sum(result.echoes for result in results)
    if altered_count > 1 and altered_count > echo_count / 2:
        return []

    anomalies: list[Anomaly] = []
    for result in results:
        indices = {op.index for op in result.altered if str(op.result).lower() != "ok"}
        anomalies += map(_altered, result.calls.named(indices).values())
    return anomalies


def _altered(call: Call) -> Anomaly:
    assert call.completion is not None  # The call has succeeded.
    value = call.completion.value
    if isinstance(call.invoke.value, list) and isinstance(value, list):
        value = value[1]  # The first item is the key.
    if call.invoke.f == "cas" and isinstance(value, list):
        value = value[1]  # The first item is the expected value.
    message = f"{name_call(call)} ({asker(call)}) was acknowledged as {shown(value)}"
    capitalized = message[0].upper() + message[1:]
    return Anomaly("altered-write", capitalized, (call.invoke.index,), time_ns=call.invoke.time_ns)
