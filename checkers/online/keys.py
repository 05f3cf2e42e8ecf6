"""Checks the linearizability of a stream of calls on registers and lists, one key at a time.

A key that has been idle for a while is checked and then retired, which means that it is dropped from memory. Only the
final state of its linearization and the indices of its calls are kept, on disk. If a later read returns that state,
the read simply extends the linearization. After any other call, all calls of the key are loaded and checked again.
An example is a read that returns the value of a write that timed out long before.

Keys without a verified linearization stay in memory. At the end, the ordinary checker judges and explains them.
"""

from __future__ import annotations

import pickle
import sqlite3
import weakref
from collections import Counter
from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import dataclass, field, replace
from operator import attrgetter
from typing import Any, NamedTuple

from crosswind.checkers.history import Call, History, HistoryError, Op, in_order
from crosswind.checkers.linear.certificate import verify
from crosswind.checkers.linear.objects import objects
from crosswind.checkers.linear.operations import Limits
from crosswind.checkers.linear.values import frozen
from crosswind.checkers.linearizability import FUNCTIONS, decide, linearizability
from crosswind.checkers.models.append import APPEND
from crosswind.checkers.models.register import CAS_REGISTER
from crosswind.checkers.online.table import OPEN
from crosswind.checkers.verdict import Validity, Verdict
from crosswind.checkers.words import count

# A key is retired after so many calls on other keys.
IDLE_CALLS = 2_000
# After so many keys that are not linearizable, no others are judged.
MOST_WRONG = 50
# Failed calls only add a hint to a message. A key with so many calls keeps no further ones.
_CROWDED = 2_000
# The limits for one key on the way. A key that needs more is judged again in the end.
_BUDGET_S = 1.0
_MEMORY_BYTES = 100_000_000


class _Proof(NamedTuple):
    """A summary of a key's verified linearization, which is kept when the key's calls are dropped from memory.

    pairs:   the indices of each call's invocation and completion
    last_ns: the invocation time of the last call
    shape:   three flags: the key holds a list; some operation completed; some operation could have shown a violation
    """

    pairs: list[tuple[int, int]]
    state: Hashable
    last_ns: int
    shape: tuple[bool, bool, bool]
    answered: int
    algorithm: str | None
    configurations: int


@dataclass(slots=True)
class _Key:
    """A key whose calls are kept in memory.

    calls:  the calls that are not yet covered by a stored _Proof
    result: the result of checking the key; None if calls have been added since
    """

    calls: list[Call] = field(default_factory=list)
    used_at: int = 0
    result: _Proof | Validity | None = None


class Keys:
    """An incremental linearizability checker for all keys of one history.

    read: a function that returns earlier calls, given the indices of their invocations and completions
    """

    def __init__(self, read: Callable[[Sequence[tuple[int, int]]], list[Call]]) -> None:
        self._read = read
        self._live: dict[Hashable, _Key] = {}
        # Keys that are never retired: those without a proof, and one of each shape, which decides on vacuity.
        self._kept: set[Hashable] = set()
        self._shapes: set[tuple[bool, bool, bool]] = set()
        self._wrong: set[Hashable] = set()
        self._calls = 0
        # Of the retired keys. A key in which nothing can have happened has no algorithm.
        self._algorithms: Counter[str | None] = Counter()
        self._answered = self._configurations = 0
        self._retired = sqlite3.connect("", check_same_thread=False)  # a temporary file without a name
        self._query("CREATE TABLE proofs (key TEXT PRIMARY KEY, proof BLOB)")
        weakref.finalize(self, self._retired.close)

    def add(self, calls: Sequence[Call], in_flight: Iterable[Op]) -> None:
        """Add calls that have ended, then check the idle keys and drop them from memory.

        in_flight: the invocations that have not completed yet
        """
        live = self._live
        self._calls += len(calls)
        for call in calls:
            if call.invoke.f in FUNCTIONS:
                name = _name(call.invoke)
                key = live.get(name) or live.setdefault(name, _Key())
                key.used_at = self._calls
                if len(key.calls) < _CROWDED or not _is_void(call):
                    key.calls.append(call)
                    key.result = None
        busy = {_name(op) for op in in_flight if op.f in FUNCTIONS}
        for name in [name for name, key in live.items() if key.used_at < self._calls - IDLE_CALLS]:
            if name not in busy and name not in self._kept:
                self._retire(name)

    def is_violated(self, in_flight: Iterable[Op]) -> bool:
        """Return whether some key is not linearizable, whatever the outcome of the operations still in flight."""
        open_: dict[Hashable, list[Call]] = {}
        for op in in_flight:
            if op.f in FUNCTIONS:
                open_.setdefault(_name(op), []).append(Call(op, None))
        for name, key in self._live.items():
            if name in open_:
                result = self._judge(self._proof(name), key.calls + open_[name])
            else:
                result = key.result = key.result or self._judge(self._proof(name), key.calls)
            if result is Validity.NO:
                return True
        return False

    def conclude(self) -> tuple[Verdict | None, list[int]]:
        """Return the verdict, and the indices of the invocations on keys that are not linearizable.

        The verdict is None if incremental checking could not decide. The whole history must then be loaded and checked.
        """
        for name in [name for name in self._live if name not in self._kept]:
            self._retire(name)
        calls = [call for key in self._live.values() for call in key.calls]
        ops = in_order(op for call in calls for op in (call.invoke, call.completion) if op is not None)
        try:
            verdict = replace(linearizability(History(ops)), certificate=None)
        except (HistoryError, TypeError, LookupError):
            return None, []
        named = {index for anomaly in verdict.anomalies for index in anomaly.ops}
        blamed = {_name(call.invoke) for call in calls if call.invoke.index in named}
        suspects = [call.invoke.index for call in calls if _name(call.invoke) in blamed]
        if len(self._wrong) >= MOST_WRONG:
            if verdict.valid is not Validity.NO:
                return None, []
            more = f"judging ended after {MOST_WRONG} keys that are not linearizable; there may be more"
            verdict = replace(verdict, warnings=(*verdict.warnings, more))
        return self._with_retired(verdict), suspects

    def _with_retired(self, verdict: Verdict) -> Verdict:
        """Add the statistics of the keys that were already checked and moved to disk, and return the new verdict."""
        evidence = verdict.evidence
        parts = [evidence["lists"], evidence["registers"]] if "lists" in evidence else [evidence]
        algorithms = sum((Counter(part.get("algorithms")) for part in parts), self._algorithms)
        del algorithms[None]
        answered = self._answered + sum(part.get("answered", 0) for part in parts)
        figures: dict[str, Any] = {
            "objects": algorithms.total(),
            "answered": answered,
            "configurations": self._configurations + sum(part.get("configurations", 0) for part in parts),
            "algorithms": dict(algorithms),
        }
        summary = verdict.summary
        if verdict.valid is Validity.YES:
            summary = (
                f"an order explains {count(answered, 'operation')} on {count(algorithms.total(), 'object')}"
            )
        return replace(verdict, summary=summary, evidence=evidence and evidence | figures)

    def _retire(self, name: Hashable) -> None:
        key = self._live.pop(name)
        if len(self._wrong) >= MOST_WRONG:
            return
        before = self._proof(name)
        result = key.result or self._judge(before, key.calls)
        if before is not None:
            self._count(before, -1)
            self._query("DELETE FROM proofs WHERE key = ?", (ascii(name),))
        if isinstance(result, _Proof) and result.shape in self._shapes:
            self._count(result, 1)
            self._query("INSERT INTO proofs VALUES (?, ?)", (ascii(name), pickle.dumps(result)))
            return
        self._live[name] = _Key(self._all(before, key.calls), result=result)
        self._kept.add(name)
        if isinstance(result, _Proof):
            self._shapes.add(result.shape)
        elif result is Validity.NO:
            self._wrong.add(name)

    def _count(self, proof: _Proof, times: int) -> None:
        self._algorithms[proof.algorithm] += times
        self._answered += times * proof.answered
        self._configurations += times * proof.configurations

    def _proof(self, name: Hashable) -> _Proof | None:
        found = self._query("SELECT proof FROM proofs WHERE key = ?", (ascii(name),))
        return None if found is None else pickle.loads(found[0])

    def _query(self, statement: str, values: Sequence[object] = ()) -> Any:
        try:
            return self._retired.execute(statement, values).fetchone()
        except sqlite3.Error as error:
            raise HistoryError(
                f"cannot store the keys that are already checked in a temporary file ({error});"
                " set TMPDIR to a writable folder with free space"
            ) from None

    def _all(self, before: _Proof | None, calls: list[Call]) -> list[Call]:
        return calls if before is None else self._read(before.pairs) + calls

    def _judge(self, before: _Proof | None, calls: list[Call]) -> _Proof | Validity:
        """Check one key, and return a new _Proof, or NO or UNKNOWN.

        `before` is the proof for the key's earlier calls, or None. `calls` are the calls added since that proof.
        """
        try:
            return (before and _extended(before, calls)) or _proven(self._all(before, calls))
        except (
            HistoryError,
            TypeError,
            LookupError,
        ):  # the ordinary checker says what is wrong with the values
            return Validity.UNKNOWN


def _name(op: Op) -> Hashable:
    key = op.value[0]
    return key if type(key) is str else frozen(key)


def _is_void(call: Call) -> bool:
    """Return whether a call neither changed nor saw anything."""
    return call.type != "ok" if call.invoke.f == "read" else call.type == "fail" and call.invoke.f != "cas"


def _is_on_list(call: Call) -> bool:
    f = call.invoke.f
    done = call.completion
    return f == "append" or (f == "read" and done is not None and isinstance(done.value[1], list))


def _pairs(calls: Iterable[Call]) -> list[tuple[int, int]]:
    return [(call.invoke.index, OPEN if call.completion is None else call.completion.index) for call in calls]


def _extended(proof: _Proof, calls: Sequence[Call]) -> _Proof | None:
    """Return the proof with `calls` appended to its linearization.

    Return None unless all of the calls are reads that are valid at the end of that linearization.
    """
    if proof.algorithm is None or any(
        call.invoke.f != "read" or call.invoke.value[1:] != [None] for call in calls
    ):
        return None
    answers = [(call, call.completion) for call in calls if call.completion and call.completion.type == "ok"]
    for call, done in answers:
        fits = frozen(done.value) == (_name(call.invoke), proof.state) and _is_on_list(call) == proof.shape[0]
        if not fits or done.time_ns < proof.last_ns:
            return None
    return proof._replace(
        pairs=proof.pairs + _pairs(calls),
        last_ns=max([proof.last_ns, *(call.invoke.time_ns for call in calls)]),
        shape=(proof.shape[0], True, True) if answers else proof.shape,
        answered=proof.answered + len(answers),
    )


def _proven(calls: Sequence[Call]) -> _Proof | Validity:
    """Check all calls of one key. Return a _Proof if they are linearizable, and otherwise NO or UNKNOWN."""
    calls = sorted(calls, key=attrgetter("invoke.time_ns", "invoke.index"))
    model = APPEND if any(map(_is_on_list, calls)) else CAS_REGISTER
    operations = next(iter(objects(model, calls, keyed=True).values()), [])
    state = model.initial
    algorithm = None
    configurations = 0
    if operations:
        decision = decide(model, operations, Limits.of(_BUDGET_S, _MEMORY_BYTES))
        if decision.validity is not Validity.YES:
            return decision.validity
        order = decision.order or ()
        algorithm = decision.algorithm
        configurations = decision.configurations
        if verify(model, operations, order) is not None:
            return Validity.UNKNOWN
        for at in order:
            state = model.step(state, operations[at])
    answered = [op for op in operations if op.completed is not None]
    if any(op.result != op.argument for op in answered if op.f in ("write", "cas")):
        return Validity.UNKNOWN  # it may be an altered write
    shape = (model is APPEND, bool(answered), any(op.f not in model.blind for op in answered))
    return _Proof(
        _pairs(calls), state, calls[-1].invoke.time_ns, shape, len(answered), algorithm, configurations
    )
