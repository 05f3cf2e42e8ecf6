"""The form of the history that user-defined checks receive: a list of operations with their arguments and results."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from reprlib import repr as brief
from typing import Any

from crosswind.checkers.history import NEMESIS, Call, FaultWindow, History, Op, Value
from crosswind.checkers.judging import OPTIONS, Judge, judge, judge_of
from crosswind.checkers.linear.operations import Model
from crosswind.checkers.prepare.returns import Recorded
from crosswind.checkers.verdict import Verdict
from crosswind.checkers.words import NS_PER_S


def completion_value(value: Value, result: Value) -> Value:
    """Return the value to record in the completion of a successful operation of a user-defined workload."""
    if value is None:
        return result
    return value if result is None else [value, result]


def result_of(value: Value, completion: Value) -> Value:
    """Recover a client method's result from the argument and the completion's value, undoing `completion_value`."""
    if value is None:
        return completion
    return None if completion == value else completion[1]


@dataclass(frozen=True, eq=False, slots=True)
class Operation:
    """One call of a client's method.

    index:  the operation's number in the report
    f:      the method's name
    value:  the method's argument, or a list if there are several
    result: the method's return value
    type:   "ok" (it happened), "fail" (it did not happen) or "info" (it may have happened)
    start_s, end_s: seconds since the first operation. An "info" operation never ends
    """

    index: int
    f: str
    value: Value
    result: Value
    type: str
    error: str | None
    node: str | None
    process: object
    start_s: float
    end_s: float

    def __repr__(self) -> str:
        call = f"#{self.index} {self.f}({'' if self.value is None else brief(self.value)})"
        return f"{call} -> {brief(self.result)}" if self.type == "ok" else f"{call}: {self.type}"


class Operations:
    """The operations of a run, in the order in which they began.

    seen:     whether the user's check has received at least one operation
    missing:  messages about operations that the check requested but the run does not have
    verdicts: the verdicts of the models that the check has applied
    """

    def __init__(self, history: History) -> None:
        self._history = history
        self.seen = False
        self.missing: list[str] = []
        self.verdicts: list[Verdict] = []
        self.every = [self._operation(call) for call in history.calls()]

    def __iter__(self) -> Iterator[Operation]:
        return iter(self.all())

    def __len__(self) -> int:
        return len(self.all())

    def __getitem__(self, at: int) -> Operation:
        return self.all()[at]

    def all(self, *names: str) -> list[Operation]:
        """Return the operations with the given names, regardless of outcome. Without names, return all operations."""
        matching_ops = [op for op in self.every if not names or op.f in names]
        for name in sorted(set(names) - {op.f for op in matching_ops}):
            available = ", ".join(sorted({op.f for op in self.every})) or "none"
            self.missing.append(f"the run has no operation {name!r}; it has: {available}")
        if matching_ops:
            self.seen = True
        return matching_ops

    def ok(self, *names: str) -> list[Operation]:
        """Return the operations that happened."""
        return [op for op in self.all(*names) if op.type == "ok"]

    def failed(self, *names: str) -> list[Operation]:
        """Return the operations that did not happen."""
        return [op for op in self.all(*names) if op.type == "fail"]

    def unknown(self, *names: str) -> list[Operation]:
        """Return the operations that may or may not have happened."""
        return [op for op in self.all(*names) if op.type == "info"]

    def final(self, *names: str) -> list[Operation]:
        """Return the final reads that succeeded. Each final read is made at every node that serves clients."""
        facts = self._history.facts
        final_indices = facts.get("final_reads", {}).get("ops")
        if final_indices is None:
            # The history marks no final reads, so all operations of the final phase count.
            since_ns = facts.get("phases", {}).get("final", float("inf"))
            final_indices = [op.index for op in self._history.ops if op.time_ns >= since_ns]
        indices = set(final_indices)
        final_reads = [op for op in self.ok(*names) if op.index in indices]
        if not final_reads:
            self.missing.append("it asks for final reads, but none was answered")
        return final_reads

    def faults(self) -> list[FaultWindow]:
        return list(self._history.faults())

    def expect(self, model: str | Model, **names: Any) -> None:
        """Judge the operations by a built-in model, such as expect("set-full", add="pay", read="charges").

        names: keyword arguments that map the model's operations to the client's methods, and options of the model.
               If no methods are mapped, all operations are judged under their own names
        """
        options = {name: names.pop(name) for name in (*OPTIONS, "delivery") if name in names}
        # {the client's method: the model's name for it}
        model_names = {method: f for f, method in names.items()}
        model_judge = judge_of(model)
        chosen_ops = {op.index: op for op in self.all(*model_names)}

        ops = [op for op in self._history.ops if op.process == NEMESIS]
        for call in self._history.calls():
            if call.invoke.index in chosen_ops:
                op = chosen_ops[call.invoke.index]
                ops += self._for_model(model_judge, model_names.get(op.f, op.f), call, op)
        ops.sort(key=lambda op: op.index)
        self.verdicts.append(judge(replace(self._history, ops=ops), model, **options))

    def _for_model(self, model_judge: Judge, f: str, call: Call, op: Operation) -> list[Op]:
        """Convert a call's invocation and completion to the format of the model's operation `f`, and return them.

        op: the same call, as a user's check sees it
        """
        if self._history.facts.get("own_workload"):
            # A user-defined workload records the plain arguments and results of the client's methods. The model says
            # how they become the values of an invocation (`recorded.invoked`) and a completion (`recorded.completed`).
            convert = model_judge.returns(f)
            recorded = convert(op.value, op.result)
        else:
            # A built-in workload records its values in the model's format already.
            recorded = Recorded(op.value, op.result)
        invoke = replace(call.invoke, f=f, value=recorded.invoked)

        completion = call.completion
        if completion is None:
            return [invoke]
        if completion.type != "ok":
            return [invoke, replace(completion, f=f, value=recorded.invoked)]
        # The client's method has returned. The model may still count that as a failure, such as a cas that gave False.
        value = recorded.completed if recorded.type == "ok" else recorded.invoked
        return [invoke, replace(completion, f=f, type=recorded.type, value=value, error=recorded.error)]

    def _operation(self, call: Call) -> Operation:
        """Convert a call to the Operation that a user's check sees, with times in seconds from the history's start."""
        invoke = call.invoke
        end = call.completion or call.invoke
        result = None
        if call.type == "ok":
            # A user-defined workload records a completion's argument and result together, so the result is extracted.
            is_user_defined = self._history.facts.get("own_workload")
            result = result_of(invoke.value, end.value) if is_user_defined else end.value

        zero_ns = self._history.ops[0].time_ns
        return Operation(
            index=invoke.index,
            f=invoke.f,
            value=invoke.value,
            result=result,
            type=call.type,
            error=end.error,
            node=end.node,
            process=invoke.process,
            start_s=(invoke.time_ns - zero_ns) / NS_PER_S,
            end_s=float("inf") if call.type == "info" else (end.time_ns - zero_ns) / NS_PER_S,
        )
