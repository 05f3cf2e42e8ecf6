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
    return result if value is None else value if result is None else [value, result]


def result_of(value: Value, completion: Value) -> Value:
    """Recover a client method's result from the argument and the completion's value, undoing `completion_value`."""
    return completion if value is None else None if completion == value else completion[1]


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
        found = [op for op in self.every if not names or op.f in names]
        for name in sorted(set(names) - {op.f for op in found}):
            known = ", ".join(sorted({op.f for op in self.every})) or "none"
            self.missing.append(f"the run has no operation {name!r}; it has: {known}")
        self.seen |= bool(found)
        return found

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
        marked = facts.get("final_reads", {}).get("ops")
        if marked is None:
            since_ns = facts.get("phases", {}).get("final", float("inf"))
            marked = [op.index for op in self._history.ops if op.time_ns >= since_ns]
        indices = set(marked)
        found = [op for op in self.ok(*names) if op.index in indices]
        if not found:
            self.missing.append("it asks for final reads, but none was answered")
        return found

    def faults(self) -> list[FaultWindow]:
        return list(self._history.faults())

    def expect(self, model: str | Model, **names: Any) -> None:
        """Judge the operations by a built-in model, such as expect("set-full", add="pay", read="charges").

        names: keyword arguments that map the model's operations to the client's methods, and options of the model.
               If no methods are mapped, all operations are judged under their own names
        """
        options = {name: names.pop(name) for name in (*OPTIONS, "delivery") if name in names}
        renamed = {method: f for f, method in names.items()}
        judged = judge_of(model)
        chosen = {op.index: op for op in self.all(*renamed)}
        ops = [op for op in self._history.ops if op.process == NEMESIS]
        for call in self._history.calls():
            if call.invoke.index in chosen:
                op = chosen[call.invoke.index]
                ops += self._for_model(judged, renamed.get(op.f, op.f), call, op)
        ops.sort(key=lambda op: op.index)
        self.verdicts.append(judge(replace(self._history, ops=ops), model, **options))

    def _for_model(self, judged: Judge, f: str, call: Call, op: Operation) -> list[Op]:
        """Convert a call's invocation and completion to the format of the model's operation `f`, and return them."""
        is_own = self._history.facts.get("own_workload")
        recorded = (judged.returns(f) if is_own else Recorded)(op.value, op.result)
        invoke = replace(call.invoke, f=f, value=recorded.invoked)
        done = call.completion
        if done is None:
            return [invoke]
        if done.type != "ok":
            return [invoke, replace(done, f=f, value=recorded.invoked)]
        value = recorded.completed if recorded.type == "ok" else recorded.invoked
        return [invoke, replace(done, f=f, type=recorded.type, value=value, error=recorded.error)]

    def _operation(self, call: Call) -> Operation:
        invoke = call.invoke
        end = call.completion or call.invoke
        zero_ns = self._history.ops[0].time_ns
        result = end.value if call.type == "ok" else None
        if self._history.facts.get("own_workload") and call.type == "ok":
            result = result_of(invoke.value, result)
        start_s = (invoke.time_ns - zero_ns) / NS_PER_S
        end_s = float("inf") if call.type == "info" else (end.time_ns - zero_ns) / NS_PER_S
        return Operation(
            invoke.index,
            invoke.f,
            invoke.value,
            result,
            call.type,
            end.error,
            end.node,
            invoke.process,
            start_s,
            end_s,
        )
