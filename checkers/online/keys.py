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

# A key is retired after this many calls on other keys.
IDLE_CALLS = 2_000
# After this many keys that are not linearizable, no others are judged.
MOST_WRONG = 50
# Failed calls only add a hint to a message. A key that has this many calls keeps no further failed ones.
_MAX_CALLS_WITH_FAILED = 2_000
# The limits for checking one key during the run. A key that needs more is judged again at the end.
_BUDGET_S = 1.0
_MEMORY_BYTES = 100_000_000


class _Shape(NamedTuple):
    """The properties of a key's operations that decide whether the verdict is vacuous."""

    is_list: bool
    has_answer: bool
    could_show_violation: bool


class _Proof(NamedTuple):
    """A summary of a key's verified linearization, which is kept when the key's calls are dropped from memory.

    pairs:    the indices of each call's invocation and completion
    state:    the key's value at the end of the linearization
    last_ns:  the invocation time of the last call
    answered: the number of operations that completed
    """

    pairs: list[tuple[int, int]]
    state: Hashable
    last_ns: int
    shape: _Shape
    answered: int
    algorithm: str | None
    configurations: int


@dataclass(slots=True)
class _Key:
    """A key whose calls are kept in memory.

    calls:   the calls that are not yet covered by a stored _Proof
    used_at: how many calls, on all keys, had been added when this key was last used
    result:  the result of checking the key; None if calls have been added since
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
        self._live: dict[Hashable, _Key] = {}  # the keys that are in memory, by name
        # Keys that are never retired: those without a verified linearization, and the first key of each _Shape. The
        # final check sees only the keys in memory, and needs one of each shape to tell whether the history is vacuous.
        self._never_retired: set[Hashable] = set()
        self._shapes: set[_Shape] = set()
        self._violated: set[Hashable] = set()
        self._call_count = 0
        # Statistics of the retired keys. A key in which nothing can have happened has no algorithm.
        self._algorithms: Counter[str | None] = Counter()
        self._answered = 0
        self._configurations = 0
        self._retired = sqlite3.connect("", check_same_thread=False)  # a temporary file without a name
        self._query("CREATE TABLE proofs (key TEXT PRIMARY KEY, proof BLOB)")
        weakref.finalize(self, self._retired.close)

    def add(self, calls: Sequence[Call], in_flight: Iterable[Op]) -> None:
        """Add calls that have ended, then check the idle keys and drop them from memory.

        in_flight: the invocations that have not completed yet
        """
        live = self._live
        self._call_count += len(calls)
        for call in calls:
            if call.invoke.f in FUNCTIONS:
                name = _key_of(call.invoke)
                key = live.get(name)
                if key is None:
                    key = live[name] = _Key()
                key.used_at = self._call_count
                # A void call neither changed nor saw anything. It cannot affect the verdict, and at most adds a hint
                # to a message. So a void call is dropped if the key has many calls already.
                if len(key.calls) < _MAX_CALLS_WITH_FAILED or not _is_void(call):
                    key.calls.append(call)
                    key.result = None

        # A key with a call in flight is not retired, since that call may explain what the key's other calls saw.
        busy = {_key_of(op) for op in in_flight if op.f in FUNCTIONS}
        idle = [name for name, key in live.items() if key.used_at < self._call_count - IDLE_CALLS]
        for name in idle:
            if name not in busy and name not in self._never_retired:
                self._retire(name)

    def is_violated(self, in_flight: Iterable[Op]) -> bool:
        """Return whether some key is not linearizable, whatever the outcome of the operations still in flight."""
        open_calls: dict[Hashable, list[Call]] = {}
        for op in in_flight:
            if op.f in FUNCTIONS:
                open_calls.setdefault(_key_of(op), []).append(Call(op, None))
        for name, key in self._live.items():
            if name in open_calls:
                # Calls without a completion count as crashed. They will still complete, so this result is not cached.
                result = self._judge(self._stored_proof(name), key.calls + open_calls[name])
            else:
                if key.result is None:
                    key.result = self._judge(self._stored_proof(name), key.calls)
                result = key.result
            if result is Validity.NO:
                return True
        return False

    def conclude(self) -> tuple[Verdict | None, list[int]]:
        """Return the verdict, and the indices of the invocations on keys that are not linearizable.

        The verdict is None if incremental checking could not decide. The whole history must then be loaded and checked.
        """
        for name in [name for name in self._live if name not in self._never_retired]:
            self._retire(name)

        # The ordinary checker judges the keys that are still in memory.
        calls = [call for key in self._live.values() for call in key.calls]
        ops = in_order(op for call in calls for op in (call.invoke, call.completion) if op is not None)
        try:
            verdict = replace(linearizability(History(ops)), certificate=None)
        except (HistoryError, TypeError, LookupError):
            return None, []

        blamed_ops = {index for anomaly in verdict.anomalies for index in anomaly.ops}
        blamed_keys = {_key_of(call.invoke) for call in calls if call.invoke.index in blamed_ops}
        suspects = [call.invoke.index for call in calls if _key_of(call.invoke) in blamed_keys]

        if len(self._violated) >= MOST_WRONG:
            # After MOST_WRONG violations, `_retire` dropped keys unchecked. So only the verdict NO can be trusted.
            if verdict.valid is not Validity.NO:
                return None, []
            warning = f"judging ended after {MOST_WRONG} keys that are not linearizable; there may be more"
            verdict = replace(verdict, warnings=(*verdict.warnings, warning))
        return self._with_retired(verdict), suspects

    def _with_retired(self, verdict: Verdict) -> Verdict:
        """Add the statistics of the keys that were already checked and moved to disk, and return the new verdict."""
        evidence = verdict.evidence
        # A history with both lists and registers has separate evidence for each.
        parts = [evidence["lists"], evidence["registers"]] if "lists" in evidence else [evidence]
        algorithms = sum((Counter(part.get("algorithms")) for part in parts), self._algorithms)
        # A retired key without any operation was counted under the algorithm None. The summary omits such keys.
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
        if evidence:
            evidence = evidence | figures
        return replace(verdict, summary=summary, evidence=evidence)

    def _retire(self, name: Hashable) -> None:
        """Check a key, store its proof on disk, and drop its calls from memory.

        The key stays in memory for good if it has no proof, so that the final check can explain why. The first key of
        each shape stays too, so that the final check can tell whether the history is vacuous.
        """
        key = self._live.pop(name)
        if len(self._violated) >= MOST_WRONG:
            # There are enough violations to report, so further keys are dropped unchecked.
            return

        old_proof = self._stored_proof(name)
        result = key.result or self._judge(old_proof, key.calls)
        # The key may have been retired before. The new result covers those calls too, so it replaces the old proof.
        if old_proof is not None:
            self._count(old_proof, -1)
            self._query("DELETE FROM proofs WHERE key = ?", (ascii(name),))
        if isinstance(result, _Proof) and result.shape in self._shapes:
            self._count(result, 1)
            self._query("INSERT INTO proofs VALUES (?, ?)", (ascii(name), pickle.dumps(result)))
            return

        # The key has no proof, or is the first of its shape. Put it back into memory with all of its calls.
        self._live[name] = _Key(self._all_calls(old_proof, key.calls), result=result)
        self._never_retired.add(name)
        if isinstance(result, _Proof):
            self._shapes.add(result.shape)
        elif result is Validity.NO:
            self._violated.add(name)

    def _count(self, proof: _Proof, times: int) -> None:
        """Add the proof's statistics to the totals if `times` is 1, or subtract them if it is -1."""
        self._algorithms[proof.algorithm] += times
        self._answered += times * proof.answered
        self._configurations += times * proof.configurations

    def _stored_proof(self, name: Hashable) -> _Proof | None:
        row = self._query("SELECT proof FROM proofs WHERE key = ?", (ascii(name),))
        return None if row is None else pickle.loads(row[0])

    def _query(self, statement: str, values: Sequence[object] = ()) -> Any:
        try:
            return self._retired.execute(statement, values).fetchone()
        except sqlite3.Error as error:
            raise HistoryError(
                f"cannot store the keys that are already checked in a temporary file ({error});"
                " set TMPDIR to a writable folder with free space"
            ) from None

    def _all_calls(self, before: _Proof | None, calls: list[Call]) -> list[Call]:
        return calls if before is None else self._read(before.pairs) + calls

    def _judge(self, before: _Proof | None, calls: list[Call]) -> _Proof | Validity:
        """Check one key, and return a new _Proof, or NO or UNKNOWN.

        `before` is the proof for the key's earlier calls, or None. `calls` are the calls added since that proof.
        """
        try:
            extended_proof = None if before is None else _extended(before, calls)
            return extended_proof or _prove(self._all_calls(before, calls))
        except (HistoryError, TypeError, LookupError):
            return Validity.UNKNOWN  # the ordinary checker will say what is wrong with the values


def _key_of(op: Op) -> Hashable:
    key = op.value[0]
    return key if type(key) is str else frozen(key)


def _is_void(call: Call) -> bool:
    """Return whether a call neither changed nor saw anything."""
    if call.invoke.f == "read":
        return call.type != "ok"
    return call.type == "fail" and call.invoke.f != "cas"


def _is_on_list(call: Call) -> bool:
    f = call.invoke.f
    completion = call.completion
    return f == "append" or (f == "read" and completion is not None and isinstance(completion.value[1], list))


def _pairs(calls: Iterable[Call]) -> list[tuple[int, int]]:
    return [(call.invoke.index, OPEN if call.completion is None else call.completion.index) for call in calls]


def _extended(proof: _Proof, calls: Sequence[Call]) -> _Proof | None:
    """Return the proof with `calls` appended to its linearization.

    Return None unless all of the calls are reads that are valid at the end of that linearization.
    """
    if proof.algorithm is None:
        # The key had no operation so far, so there is no linearization to extend.
        return None
    # The invocation of a read has the value [key, None].
    if any(call.invoke.f != "read" or call.invoke.value[1:] != [None] for call in calls):
        return None

    # Reads that were not acknowledged show nothing, and are valid anywhere.
    answers = [(call, call.completion) for call in calls if call.completion and call.completion.type == "ok"]
    for call, completion in answers:
        returns_final_state = frozen(completion.value) == (_key_of(call.invoke), proof.state)
        if not returns_final_state or _is_on_list(call) != proof.shape.is_list:
            return None
        if completion.time_ns < proof.last_ns:
            # This read ended before the proof's last call began, so real time forbids placing it after that call.
            return None

    shape = proof.shape
    if answers:
        shape = _Shape(shape.is_list, has_answer=True, could_show_violation=True)
    return proof._replace(
        pairs=proof.pairs + _pairs(calls),
        last_ns=max([proof.last_ns, *(call.invoke.time_ns for call in calls)]),
        shape=shape,
        answered=proof.answered + len(answers),
    )


def _prove(calls: Sequence[Call]) -> _Proof | Validity:
    """Check all calls of one key. Return a _Proof if they are linearizable, and otherwise NO or UNKNOWN."""
    calls = sorted(calls, key=attrgetter("invoke.time_ns", "invoke.index"))
    model = APPEND if any(map(_is_on_list, calls)) else CAS_REGISTER
    # All calls are on one key, so there is at most one object.
    operations = next(iter(objects(model, calls, keyed=True).values()), [])

    # Find a linearization, verify it independently, and replay it to get the key's final state.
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
        for position in order:
            state = model.step(state, operations[position])

    answered = [op for op in operations if op.completed is not None]
    if any(op.result != op.argument for op in answered if op.f in ("write", "cas")):
        # An update completed with a value that differs from its invocation's. UNKNOWN keeps the key in memory, so that
        # the ordinary checker judges it at the end.
        return Validity.UNKNOWN
    shape = _Shape(
        is_list=model is APPEND,
        has_answer=bool(answered),
        # Blind operations, such as writes, are possible in any state.
        could_show_violation=any(op.f not in model.blind for op in answered),
    )
    return _Proof(
        _pairs(calls), state, calls[-1].invoke.time_ns, shape, len(answered), algorithm, configurations
    )
