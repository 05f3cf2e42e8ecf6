"""Provides `judge`, which checks a history from any source, and the names of the models that it supports.

    from crosswind.checkers.formats.reading import read_history
    from crosswind.checkers.judging import judge

    verdict = judge(read_history("history.edn"), "cas-register", budget_s=10)
    verdict.valid  # Validity.YES, NO, UNKNOWN or VACUOUS

docs/judging.md describes the other fields of a verdict.

To check your own data type, define a `Model`: an initial state, and a step function that returns the next state.

    from crosswind.checkers.linear.operations import IMPOSSIBLE, Model, Operation

    def step(state: int, operation: Operation) -> int:
        if operation.f == "double":
            return state * 2
        return state if operation.crashed or operation.result == state else IMPOSSIBLE

    judge(history, Model("doubler", "a number that is doubled", 1, step, reads=frozenset({"read"})))
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import product
from typing import Any, TypedDict, Unpack

from crosswind.checkers.classics import CLASSICS, Classic
from crosswind.checkers.classics.calls import identity
from crosswind.checkers.history import Call, History, HistoryError, Op, in_order
from crosswind.checkers.linear.objects import DELETE, is_keyed, returns_of
from crosswind.checkers.linear.operations import UNKNOWN, Limits, Model
from crosswind.checkers.linearizability import linearizable
from crosswind.checkers.models import LINEAR_MODELS
from crosswind.checkers.prepare.beginnings import (
    BEGINNINGS,
    begun,
    expect_keys,
    keys_of,
    may_suggest,
    suggested,
)
from crosswind.checkers.prepare.lookalikes import lookalike_keys, lookalikes
from crosswind.checkers.prepare.nil_reads import (
    after_writes,
    has_absences,
    is_recorded,
    with_absences_read,
    with_nil_recorded,
)
from crosswind.checkers.prepare.preparing import (
    by_key,
    expect_known,
    looks_keyed,
    with_arguments,
    without_reentry,
    without_versions,
)
from crosswind.checkers.prepare.refusals import with_timeouts_open
from crosswind.checkers.prepare.returns import Returns, answer, micro_operations
from crosswind.checkers.prepare.unrecorded import has_values, unused_fields
from crosswind.checkers.runs.under_faults import under_faults
from crosswind.checkers.transactions import KINDS, transactions
from crosswind.checkers.verdict import ANOMALIES_NAMED, Validity, Verdict, worst
from crosswind.checkers.words import count, listed, shown


@dataclass(frozen=True, slots=True)
class Request:
    """The limits and options for one call of a Judge. It contains only options that the Judge supports."""

    limits: Limits
    options: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Judge:
    """The checker for one model, with a description of the histories that it accepts.

    judge:    the function that checks a history; raises HistoryError for a history of another kind
    options:  the names in OPTIONS that it supports
    commands: the operations whose value is an argument. Some clients record this argument only in the completion
    observes: a function that returns whether a call's result could have revealed a violation
    takes_tables: whether the checker works on the columns of a Table; if not, it gets a list of operations
    returns:  maps an operation's name to the function that interprets the result of a client's method
    needs_values: whether the verdict is vacuous if the history has no arguments and no results
    """

    name: str
    summary: str
    judge: Callable[[History, Request], Verdict]
    options: frozenset[str]
    commands: frozenset[str]
    observes: Callable[[History, Call], bool]
    takes_tables: bool = False
    returns: Callable[[str], Returns] = lambda _f: answer
    needs_values: bool = True


# The options that only some judges take, by their names in Python and on the command line.
OPTIONS = {
    "initial": "--initial",
    "keyed": "--keyed or --unkeyed",
    "consistency": "--consistency-model",
    "at_least_once": "--at-least-once",
    "auto_ack": "--auto-ack",
    "competing_consumers": "--competing-consumers",
    "linearizable": "--linearizable",
    "negative_balances": "--negative-balances",
}
_FLAGS = frozenset({"at_least_once", "auto_ack", "competing_consumers", "linearizable", "negative_balances"})


class _Options(TypedDict, total=False):
    initial: object
    keyed: bool | None
    consistency: str | Sequence[str] | None
    at_least_once: bool | None
    auto_ack: bool | None
    competing_consumers: bool | None
    linearizable: bool | None
    negative_balances: bool | None


def judge(
    history: History,
    model: str | Model,
    *,
    budget_s: float = 30.0,
    memory_bytes: int = 2_000_000_000,
    delivery: str | None = None,
    **options: Unpack[_Options],
) -> Verdict:
    """Decide whether a history satisfies a model, and return the `Verdict`.

    The model is a name that `crosswind judge --help` lists, or a `Model` of your own.

        verdict = crosswind.judge(crosswind.read_history("history.edn"), "cas-register")
        assert verdict.valid == "yes", verdict.summary

    budget_s, memory_bytes: the CPU time and memory that a search may take; then the verdict is unknown and
        says how far it got. Reading the file and compiling code cost no budget
    delivery: what a system states of its queue. "at-least-once" sets at_least_once and clears auto_ack.
        `log` also takes "at-most-once" and "exactly-once", for its consumer groups

    Options, which a judge takes or refuses; None or False is as good as none:
    initial:           the object's first state, where it is not the model's; of many objects, a dict with
                       that of each key
    keyed:             whether values are [key, …] of independent objects; None: as the history looks
    consistency:       what transactions must satisfy (checkers.transactions.MODELS): one name, or several in a list
                       or with commas, which must all hold; None: strict-serializable
    at_least_once:     whether a queue may deliver an element more than once; without auto_ack, none may be missing
    auto_ack:          whether a dequeue that crashed may have taken an element for good
    competing_consumers: whether the members of a log's group get single records, and not whole partitions
    linearizable:      whether every read of a set must show what had been added before it began
    negative_balances: whether a bank's account may go below zero

    Where the order of a file's lines contradicts its times (History.by_time), the history is judged in both
    orders, and the verdict is unknown unless they agree. Raises HistoryError where there is no such model,
    where it does not take an option, or where the history is none of its kind.
    """
    judged = judge_of(model)
    if delivery == "at-least-once":
        options.update({"at_least_once": True, "auto_ack": False})
    elif delivery in ("at-most-once", "exactly-once") and judged.name == "log":
        history = replace(history, facts={**history.facts, "delivery": delivery})
    elif delivery is not None:
        raise HistoryError(f'delivery {delivery!r} is not supported here; expected "at-least-once", or none')
    if refusal := refused_options(judged, options):
        raise HistoryError(refusal)
    given = {name: value for name, value in options.items() if _is_given(name, value)}
    request = Request(Limits.of(budget_s, memory_bytes), given)
    verdict = _judged(judged, history if judged.takes_tables else history.unpacked(), request)
    return verdict if history.by_time is None else _in_both_orders(judged, history, request, verdict)


def judge_of(model: str | Model) -> Judge:
    """Return the Judge for a model name or a user-defined Model. Raises HistoryError for an unknown name."""
    if isinstance(model, Model):
        return _of_objects(model)
    if model not in JUDGES:
        raise HistoryError(f"there is no model {model!r}; expected one of {', '.join(JUDGES)}")
    return JUDGES[model]


def refused_options(judged: Judge, options: Mapping[str, Any]) -> str | None:
    """Return a one-line error if an option is unknown or the judge does not support it; otherwise None."""
    for name, value in options.items():
        if name not in OPTIONS:
            return f"no option {name!r}; expected one of {', '.join(OPTIONS)}"
        if name not in judged.options and _is_given(name, value):
            known = listed(OPTIONS[each] for each in OPTIONS if each in judged.options)
            return f"{judged.name} does not take {OPTIONS[name]}; it takes {known or 'no such options'}"
    return None


def _is_given(name: str, value: Any) -> bool:
    return value is not None and not (name in _FLAGS and value is False)


def _judged(judged: Judge, history: History, request: Request) -> Verdict:
    """Prepare and judge a history in its current order of operations, and add hints and warnings to the verdict."""
    plain = without_versions(history) if judged.name in ("register", "cas-register") else history
    complete, left_open = with_arguments(with_nil_recorded(plain), judged.commands)
    try:
        verdict = judged.judge(complete, request)
    except MemoryError:
        verdict = Verdict(judged.name, Validity.UNKNOWN, "the memory of this machine was used up")
    figures, warnings = under_faults(history, failed=verdict.valid is Validity.NO)
    if plain is not history:
        warnings.append("values are [version, value]; their versions were not judged")
    surely = [call for call in left_open if call.type == "ok"]
    if surely or (left_open and verdict.valid is Validity.NO):
        first = (surely or left_open)[0].invoke
        untold = f"no argument is recorded of {count(len(left_open), 'operation')}, such as {first.f} #{first.index}"
        if not surely and _is_wrong_with_any(judged, complete, left_open, request):
            warnings.append(f"{untold}; the verdict is no whatever it was")
        else:
            explains = f", which may explain this: {verdict.summary}" if verdict.valid is Validity.NO else ""
            verdict = _instead(verdict, Validity.UNKNOWN, untold + explains)
    elif verdict.valid is Validity.NO:
        warnings += lookalikes(complete)
        warnings += lookalike_keys(complete, verdict.anomalies)
        warnings += _other_readings(judged, complete, request, verdict)
    elif verdict.valid is Validity.YES and not any(
        judged.observes(complete, call) for call in complete.calls()
    ):
        verdict = _instead(
            verdict,
            Validity.VACUOUS,
            "no operation that observes anything was answered, so nothing could be wrong",
        )
    verdict = _if_unrecorded(judged, complete, verdict)
    if verdict.valid is Validity.NO and judged.needs_values and (hint := unused_fields(history)):
        warnings.append(hint)
    if verdict.valid is not Validity.NO:
        warnings += after_writes(complete)
        warnings += _absences(judged, complete, request)
    evidence = verdict.evidence | ({"under_faults": figures} if figures else {})
    return replace(verdict, evidence=evidence, warnings=(*verdict.warnings, *warnings))


def _if_unrecorded(judged: Judge, history: History, verdict: Verdict) -> Verdict:
    """Return the verdict, or a vacuous verdict with an explanation if the history's values were not recorded."""
    if not judged.needs_values or "ok" not in history.distinct("type"):
        return verdict
    # Where no operation takes an argument, nil can be a true answer: nothing was there.
    if not judged.commands.isdisjoint(history.distinct("f")) and not has_values(history):
        summary = "no operation has a recorded value, so nothing could be wrong"
    elif verdict.valid is not Validity.VACUOUS:
        return verdict
    else:
        reads = [op for op in history.where("f", ("read", "get").__contains__) if op.type == "ok"]
        is_blind = reads and not any(is_recorded(history, op.value) for op in reads)
        summary = "no read has a recorded value, so nothing could be wrong" if is_blind else verdict.summary
    return _instead(verdict, Validity.VACUOUS, "; ".join(filter(None, (summary, unused_fields(history)))))


# Models of which every argument that matters was seen, but for one that was not.
_OF_VALUES = frozenset(
    {"register", "cas-register", "append", "set", "queue", "stack", "set-final", "set-full", "total-queue"}
)
_MOST_TRIED = 100


def _is_wrong_with_any(judged: Judge, history: History, crashed: Sequence[Call], request: Request) -> bool:
    """Return whether the verdict is NO whatever arguments the crashed calls had.

    Return False if there are too many combinations of arguments to try.
    """
    seen = {identity(value): value for call in history.calls() for value in _parts(call.completion)}
    values = [*seen.values(), "a value that was never seen"]
    if judged.name not in _OF_VALUES or len(values) ** len(crashed) > _MOST_TRIED:
        return False

    def judged_with(arguments: Sequence[Any]) -> Validity:
        begun = [_invoked_with(call.invoke, value) for call, value in zip(crashed, arguments, strict=True)]
        return judged.judge(replace(history, ops=in_order([*history.ops, *begun])), request).valid

    return all(judged_with(some) is Validity.NO for some in product(values, repeat=len(crashed)))


def _parts(done: Op | None) -> Iterator[Any]:
    """Yield the value of a successful completion, and the items of lists nested in it up to two levels deep."""
    values = [done.value] if done is not None and done.type == "ok" else []
    for _ in range(3):
        yield from values
        values = [part for value in values if isinstance(value, list) for part in value]


def _invoked_with(op: Op, argument: Any) -> Op:
    """Return a copy of a crashed invocation with `argument` filled in.

    A compare-and-set becomes a write, since with an unknown argument it may have had the effect of any write.
    """
    value = argument if op.value is None else [op.value[0], argument]
    return replace(op, f="write" if op.f == "cas" else op.f, value=value)


def _other_readings(judged: Judge, history: History, request: Request, verdict: Verdict) -> Iterator[str]:
    """Yield a hint if a mistake in the input may explain the violation.

    Two mistakes are considered: a timeout that was recorded as a failure, and a wrong initial state. The initial state
    is not considered if the verdict already suggests --initial.
    """
    likely = with_timeouts_open(history)
    if likely is not None and (other := judged.judge(likely[0], request).valid) is not Validity.NO:
        first, *others = likely[1]
        yield (
            f"{first}{f' and {len(others)} more' if others else ''} failed with a timeout, but may have happened:"
            f" recorded as info instead of fail, the verdict is {other.value}"
        )
        return
    is_asked = any("--initial" in anomaly.message for anomaly in verdict.anomalies)
    if is_asked or "initial" not in judged.options - request.options.keys():
        return
    keyed = request.options.get("keyed")
    keyed = looks_keyed(history) if keyed is None else keyed
    if keyed and not may_suggest(judged.name, history, verdict.anomalies[0].ops):
        return
    initial = suggested(judged.name, history, keyed=keyed)
    if initial is not None:
        begun_so = replace(request, options=request.options | {"initial": initial})
        if judged.judge(history, begun_so).valid is Validity.YES:
            state = shlex.quote(json.dumps(initial, separators=(",", ":")))
            yield f"the history may start from another state: with --initial {state} the verdict is yes"


def _absences(judged: Judge, history: History, request: Request) -> Iterator[str]:
    """Yield a warning if an operation failed with "key not found" at a time when the key must have existed."""
    if judged.name not in ("register", "cas-register", "kv") or not has_absences(history):
        return
    keyed = is_keyed(LINEAR_MODELS[judged.name], history.paired, request.options.get("keyed"))
    read = with_absences_read(history, keyed=keyed)
    if read is not None and (verdict := judged.judge(read, request)).valid is Validity.NO:
        yield (
            "a write may be lost: operations that failed because their key did not exist were left out, and as"
            f" reads of nil they make the verdict no ({verdict.summary})"
        )


def _instead(verdict: Verdict, valid: Validity, summary: str) -> Verdict:
    return replace(verdict, valid=valid, summary=summary, anomalies=(), certificate=None)


def _in_both_orders(judged: Judge, history: History, request: Request, by_lines: Verdict) -> Verdict:
    """Judge the history again in order of time, and combine the result with the verdict for the order of lines.

    This is for files whose times contradict the order of their lines. If the verdicts differ, the result is unknown.
    """
    assert history.by_time is not None  # or there is one order only
    back = history.facts["lines_back"]
    warning = (
        f"{count(back['count'], 'line')} of the file {'has' if back['count'] == 1 else 'have'} an earlier"
        f" :time than a line above, the first at {back['first']}. Was each operation written when it ended?"
    )
    try:
        by_time = _judged(judged, history.by_time(), request)
    except HistoryError as error:
        warning += f" Judged in the order of the lines, since the times give no order ({error})"
        return replace(by_lines, warnings=(warning, *by_lines.warnings))
    if by_time.valid is by_lines.valid:
        if [one.ops for one in by_time.anomalies] == [one.ops for one in by_lines.anomalies]:
            return by_lines  # nothing depends on the order, as where clocks differ by a little
        warning += f" The verdict is {by_lines.valid.value} in either order"
        return replace(by_lines, warnings=(warning, *by_lines.warnings))
    warning += (
        f" By the order of the lines the verdict is {by_lines.valid.value}, by :time it is"
        f" {by_time.valid.value}; choose with --order lines or --order time"
    )
    summary = "the order of the file's lines contradicts :time, and the verdict depends on the order"
    verdict = _instead(by_lines, Validity.UNKNOWN, summary)
    both = {"lines": by_lines.valid.value, "time": by_time.valid.value}
    return replace(verdict, evidence={"by_order": both}, warnings=(warning,))


# Commands, whose value is an argument and whose answer says nothing but that they happened.
_SILENT = frozenset({"write", "put", "append", "add", "remove", "enqueue", "push"})


def _linear(model: Model, history: History, request: Request) -> Verdict:
    keyed = request.options.get("keyed")
    initial = request.options.get("initial")
    if model.name == "fenced-mutex":
        history = without_reentry(history)
    if initial is not None:
        keyed = is_keyed(model, history.paired, keyed)
        if model.name in BEGINNINGS:
            history = begun(model.name, history, initial, keyed=keyed)
            initial = None
        elif keyed:
            expect_keys(initial, keys_of(history))
    verdict = linearizable(
        model,
        history.paired,
        request.limits,
        keyed=keyed,
        nil_is_unrecorded=history.facts.get("nil_reads") == "unrecorded",
        initial=initial,
    )
    if verdict.certificate is None or request.options.get("initial") is None:
        return verdict
    orders = {key: tuple(at for at in order if at >= 0) for key, order in verdict.certificate.items()}
    return replace(verdict, certificate=orders)


def _of_objects(model: Model) -> Judge:
    commands = frozenset({*_SILENT, "cas", "contains", "fetch-add"})

    def observes(history: History, call: Call) -> bool:
        f = call.invoke.f
        done = call.completion
        if done is None or call.type == "info":
            return False
        if call.type == "fail":
            return done.error in ("mismatch", "empty")
        if f in ("read", "get"):
            return is_recorded(history, done.value)
        if model.functions:
            return f not in (*_SILENT, DELETE) or model.name == "fetch-add"
        return f in model.reads or done.value != call.invoke.value

    # A state that names a process cannot be that of the beginning.
    options = {"keyed"} if model.by_process else {"keyed", "initial"}
    summary = f"linearizable: {model.summary}"
    return Judge(
        model.name,
        summary,
        partial(_linear, model),
        frozenset(options),
        commands,
        observes,
        takes_tables=True,
        returns=partial(returns_of, model),
        needs_values=model in LINEAR_MODELS.values() and bool(model.functions - {"acquire", "release"}),
    )


def _transactions(kind: Any, history: History, request: Request) -> Verdict:
    consistency = request.options.get("consistency", "strict-serializable")
    initial = request.options.get("initial")
    if initial is UNKNOWN:
        raise HistoryError(
            f"{kind} cannot have an unknown initial state; give the initial value of the registers"
        )
    return transactions(history, kind, consistency=consistency, limits=request.limits, initial=initial)


def _of_transactions(kind: str, summary: str) -> Judge:
    def observes(_history: History, call: Call) -> bool:
        done = call.completion
        return call.type == "ok" and done is not None and any(micro[0] == "r" for micro in done.value)

    options = frozenset({"consistency", "initial"} if kind == "rw-register" else {"consistency"})
    commands = frozenset({"txn"})
    return Judge(
        kind,
        summary,
        partial(_transactions, kind),
        options,
        commands,
        observes,
        returns=lambda _f: micro_operations,
    )


def _phantom(history: History, request: Request) -> Verdict:
    from crosswind.checkers.transactions.phantom import phantom

    return phantom(history, limits=request.limits, **request.options)


def _classic(classic: Classic, history: History, request: Request) -> Verdict:
    options = dict(request.options)
    keyed = options.pop("keyed", None)
    initial = options.pop("initial", None)
    if classic.functions:
        expect_known(history, classic.functions, classic.name)
    if keyed is None:
        keyed = "keyed" in classic.options and looks_keyed(history)
    if initial is not None and classic.name in BEGINNINGS:
        history = begun(classic.name, history, initial, keyed=keyed)
    elif initial is not None:
        options["initial"] = initial
    if not keyed:
        return classic.judge(history, **options)
    objects = by_key(history).values()
    return _together(classic.name, [(key, classic.judge(one, **options)) for key, one in objects])


_FEW_WARNINGS = 5


def _together(name: str, verdicts: list[tuple[Any, Verdict]]) -> Verdict:
    """Combine the verdicts on independent objects. The result is vacuous only if every verdict is vacuous."""
    found = [(key, verdict) for key, verdict in verdicts if verdict.valid is not Validity.VACUOUS]
    valid = worst(verdict for _, verdict in found) if found else Validity.VACUOUS
    deciding = [(key, verdict) for key, verdict in verdicts if verdict.valid is valid]
    anomalies = [
        replace(anomaly, message=f"{shown(key)}: {anomaly.message}")
        for key, verdict in deciding
        for anomaly in verdict.anomalies
    ]
    summary = f"{count(len(verdicts), 'object')}{', each judged alone' if len(verdicts) > 1 else ''}"
    if deciding:
        key, first = deciding[0]
        summary += f"; of {shown(key)}: {first.summary}"
    evidence = {"objects": len(verdicts), "vacuous_objects": len(verdicts) - len(found)}
    warnings = tuple(f"{shown(key)}: {warning}" for key, verdict in verdicts for warning in verdict.warnings)
    idle = [f"{shown(key)}: {one.summary}" for key, one in verdicts if one.valid is Validity.VACUOUS]
    if warnings[_FEW_WARNINGS:]:
        warnings = (*warnings[:_FEW_WARNINGS], f"and {count(len(warnings) - _FEW_WARNINGS, 'more warning')}")
    if idle and valid is Validity.YES:
        warnings += (f"the verdict says nothing about {count(len(idle), 'object')}, such as {idle[0]}",)
    return Verdict(name, valid, summary, tuple(anomalies[:ANOMALIES_NAMED]), evidence, warnings=warnings)


def _of_classic(classic: Classic) -> Judge:
    """Wrap a classic checker as a Judge. `observes` is always true, since the checker detects vacuous runs itself."""
    return Judge(
        classic.name,
        classic.summary,
        partial(_classic, classic),
        frozenset(classic.options),
        classic.commands,
        lambda _history, _call: True,
        returns=lambda f: classic.returns.get(f, classic.others),
    )


_TRANSACTIONS = {
    "list-append": "transactions of appends to lists and reads of them, in Elle's manner",
    "rw-register": "transactions of writes and reads of registers, in Elle's manner",
}
JUDGES: dict[str, Judge] = {
    one.name: one
    for one in (
        *map(_of_objects, LINEAR_MODELS.values()),
        *(_of_transactions(kind, _TRANSACTIONS[kind]) for kind in KINDS),
        replace(
            _of_transactions("phantom", "transactions that read ranges and change their rows"), judge=_phantom
        ),
        *map(_of_classic, CLASSICS.values()),
    )
}
