"""Chooses and runs a search for a linearization of one object's operations.

The general search in plain Python (`wing_gong.py`) works for any model. Queues and stacks have their own searches
(`fifo_search.py`, `lifo_search.py`). Registers that need a long search use a compiled one (`depth_first.py`).
"""

from __future__ import annotations

from collections.abc import Sequence

from crosswind.checkers.kernels.compiled import find_compiler
from crosswind.checkers.linear.fifo_search import search_fifo
from crosswind.checkers.linear.lifo_search import search_lifo
from crosswind.checkers.linear.operations import Decision, Limits, Model, Operation
from crosswind.checkers.linear.wing_gong import wing_gong
from crosswind.checkers.verdict import Validity

# After this many configurations of registers in plain Python, which take about a second, a process compiles
# the search. That takes longer, but only once.
PLAIN_CONFIGURATIONS = 30_000
_plain_configurations_so_far = 0
# An easy search, which rarely backtracks, takes at most this many configurations for each operation. Compiled code
# saves little on those, so only one in _EASY_DISCOUNT of them counts toward PLAIN_CONFIGURATIONS.
_EASY_CONFIGURATIONS_PER_OPERATION = 2
_EASY_DISCOUNT = 20
_REGISTER_FUNCTIONS = frozenset({"read", "write", "cas", "miss", "get", "put"})


def search(model: Model, operations: Sequence[Operation], limits: Limits) -> Decision:
    """Decide whether the operations, given in order of invocation, are linearizable.

    Return UNKNOWN with the reason if the time or memory limit is reached.
    """
    from crosswind.checkers.models import queue, stack

    # The special searches assume a container that starts empty. They return None where they do not apply.
    for container, container_search in ((queue, search_fifo), (stack, search_lifo)):
        if model.step is container.step and model.initial == ():
            decision = container_search(operations, limits)
            if decision is not None:
                return decision

    global _plain_configurations_so_far  # noqa: PLW0603 — the choice depends on what the process has done before
    if not is_register(model, operations):
        return wing_gong(model, operations, limits)

    # Compiling the search takes time. So registers are searched in plain Python until this process has visited
    # PLAIN_CONFIGURATIONS configurations that way. A plain search that hits its limit goes on to the compiled one.
    easy_configurations = _EASY_CONFIGURATIONS_PER_OPERATION * len(operations)
    # Even a search that rarely backtracks visits up to `easy_configurations`, and compiling would save little on these.
    # So only a fraction of them counts toward the limit. Any further configurations are counted in full below.
    _plain_configurations_so_far += easy_configurations // _EASY_DISCOUNT
    if _plain_configurations_so_far < PLAIN_CONFIGURATIONS or find_compiler() is None:
        decision = wing_gong(model, operations, limits, PLAIN_CONFIGURATIONS + easy_configurations)
        _plain_configurations_so_far += max(0, decision.configurations - easy_configurations)
        if decision.validity is not Validity.UNKNOWN or limits.left_s() <= 0:
            return decision

    from crosswind.checkers.linear.depth_first import depth_first

    # The compiled search returns None if too many operations are concurrent.
    return depth_first(model, operations, limits) or wing_gong(model, operations, limits)


def is_register(model: Model, operations: Sequence[Operation]) -> bool:
    """Return whether the operations follow a register's rules, whatever the model is called."""
    from crosswind.checkers.models import kv, register

    if model.step not in (register.step, kv.step):
        return False
    if any(
        operation.f not in _REGISTER_FUNCTIONS or operation.result is register.ANYTHING
        for operation in operations
    ):
        return False
    # An empty text and nil are the same to a get of a key, but not to a compare-and-set.
    return model.step is register.step or not any("" in (op.argument, op.result) for op in operations)
