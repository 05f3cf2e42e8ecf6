"""Explains in plain English why operations contradict each other."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from crosswind.checkers.linear.contradictions import impasse
from crosswind.checkers.linear.contradictions.contents import lists, sets, texts
from crosswind.checkers.linear.contradictions.elements import queue, stack
from crosswind.checkers.linear.contradictions.locks import fenced_mutex, mutex, reentrant_mutex
from crosswind.checkers.linear.contradictions.numbers import numbers
from crosswind.checkers.linear.contradictions.registers import registers
from crosswind.checkers.linear.contradictions.telling import FEW, Explanation, Scene, sentence
from crosswind.checkers.linear.operations import Model, Operation
from crosswind.checkers.models.register import Unwritten


def _keys(scene: Scene) -> Iterator[Explanation]:
    yield from registers(scene)
    yield from texts(scene)


_PATTERNS: dict[str, Callable[[Scene], Iterator[Explanation]]] = {
    "register": registers,
    "cas-register": registers,
    "kv": _keys,
    "append": lists,
    "counter": numbers,
    "fetch-add": numbers,
    "set": sets,
    "queue": queue,
    "stack": stack,
    "mutex": mutex,
    "fenced-mutex": fenced_mutex,
    "reentrant-mutex": reentrant_mutex,
}


def explain(
    model: Model, operations: Sequence[Operation], positions: Sequence[int], hint: Sequence[int] = ()
) -> Explanation:
    """Return the kind of a contradiction (a short, stable name) and a message that explains it.

    operations: all operations of one object
    positions:  the indices in `operations` of the operations that contradict each other, such as a counterexample
    hint:       the indices of the operations that the deciding algorithm blamed. If there are more than FEW
                positions, the search for a well-known pattern examines these instead
    """
    explanation = None
    # The patterns yield the well-known contradictions of a model. They all rely on a known initial state.
    patterns = _PATTERNS.get(model.name)
    is_initial_state_known = not isinstance(model.initial, Unwritten)
    if patterns is not None and is_initial_state_known:
        examined = hint if hint and len(positions) > FEW else positions
        explanation = next(patterns(Scene.of(model, operations, examined)), None)

    if explanation is None:  # no known pattern applies
        core = sorted((operations[position] for position in positions), key=lambda op: op.invoked)
        explanation = impasse.explain_impasse(Scene.of(model, operations, positions), core)
    return Explanation(explanation.kind, sentence(explanation.message))
