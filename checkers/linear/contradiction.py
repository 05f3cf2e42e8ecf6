"""Explains in plain English why operations contradict each other."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from crosswind.checkers.linear.contradictions import impasse
from crosswind.checkers.linear.contradictions.contents import lists, sets, texts
from crosswind.checkers.linear.contradictions.elements import queue, stack
from crosswind.checkers.linear.contradictions.locks import fenced_mutex, mutex, reentrant_mutex
from crosswind.checkers.linear.contradictions.numbers import numbers
from crosswind.checkers.linear.contradictions.registers import registers
from crosswind.checkers.linear.contradictions.telling import FEW, Scene, Told, sentence
from crosswind.checkers.linear.operations import Model, Operation
from crosswind.checkers.models.register import Unwritten


def _keys(scene: Scene) -> Iterator[Told]:
    yield from registers(scene)
    yield from texts(scene)


_PATTERNS: dict[str, Callable[[Scene], Iterator[Told]]] = {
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
) -> Told:
    """Return the kind of a contradiction (a short, stable name) and a message that explains it.

    operations: all operations of one object
    positions:  the indices in `operations` of the operations that contradict each other, such as a counterexample
    hint:       the indices to examine instead if `positions` is too long
    """
    found = None
    patterns = _PATTERNS.get(model.name)
    if patterns is not None and not isinstance(model.initial, Unwritten):
        of = hint if hint and len(positions) > FEW else positions
        found = next(patterns(Scene.of(model, operations, of)), None)
    if found is None:
        core = sorted((operations[at] for at in positions), key=lambda op: op.invoked)
        found = impasse.told(Scene.of(model, operations, positions), core)
    return Told(found.kind, sentence(found.message))
