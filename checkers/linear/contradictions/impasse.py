"""Explains a violation of any model by naming the first operation that cannot be linearized.

The explanation also lists the states that the object may have been in at that time.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from crosswind.checkers.linear.contradictions.telling import (
    Explanation,
    Scene,
    all_named,
    outcome,
    value_text,
)
from crosswind.checkers.linear.operations import IMPOSSIBLE, Model, Operation

# Beyond these numbers of configurations or operations, the message says only that there is no order.
_MAX_CONFIGURATIONS = 20_000
_MAX_OPERATIONS = 200
_MAX_STATES_SHOWN = 6
KIND = "not-linearizable"


@dataclass(frozen=True)
class Impasse:
    """The point in a history at which every attempt to linearize the operations fails.

    blocked: the first operation, in order of return, that cannot be linearized
    states:  all states that the object may have been in when that operation had to take effect
    """

    blocked: Operation
    states: Sequence[Any]


def explain_impasse(scene: Scene, operations: Sequence[Operation]) -> Explanation:
    """Explain a violation by naming the first operation that cannot be linearized.

    operations: the whole counterexample, in order of invocation
    """
    impasse = find(scene.model, operations)
    if impasse is None:
        # There were too many orders to try, so the message can only list the operations.
        return Explanation(
            KIND, f"no order explains these {len(operations)} operations: {all_named(operations, outcome)}"
        )
    others = [op for op in operations if op is not impasse.blocked]
    given_clause = f", given that {all_named(others, outcome)}" if others else ""
    states = [_describe_state(scene.model, state) for state in impasse.states[:_MAX_STATES_SHOWN]]
    if len(impasse.states) > _MAX_STATES_SHOWN:
        states.append(f"{len(impasse.states) - _MAX_STATES_SHOWN} more")
    return Explanation(
        KIND,
        f"no order explains that {outcome(impasse.blocked)}{given_clause}: whatever order of these agrees with"
        f" everything that had returned before, the {scene.model.name} can only have been"
        f" {' or '.join(states)} when it took effect",
    )


def _describe_state(model: Model, state: Any) -> str:
    if model.name == "mutex":
        return "held" if state else "free"
    if model.name == "reentrant-mutex":
        holder, _ = state
        return "free" if holder is None else f"held by process {holder}"
    if model.name == "fenced-mutex":
        holder, token = state
        held = "free" if holder is None else f"held by process {holder}"
        last_token = "no token" if token < 0 else f"the token {token}"
        return f"{held} with {last_token} given out last"
    return value_text(state)


def find(model: Model, operations: Sequence[Operation]) -> Impasse | None:
    """Return the first operation that cannot be linearized, with the states that were possible at that time.

    Return None if the operations are linearizable, or if there are too many orders to try.

    This is a breadth-first search with just-in-time linearization (Lowe, "Testing for linearizability", 2017).
    At each return it keeps all configurations in which the returning operation has taken effect.
    """
    if len(operations) > _MAX_OPERATIONS:
        return None
    budget = _MAX_CONFIGURATIONS
    # A configuration is a state, and the positions of the operations that have taken effect.
    # The frontier holds the configurations that are possible after the returns so far.
    # The dicts serve as ordered sets.
    frontier: dict[tuple[Any, frozenset[int]], None] = {(model.initial, frozenset()): None}
    for returning, invoked in _returns(operations):
        # Extend each configuration by operations that have been invoked, until the returning one has taken effect.
        visited = dict(frontier)
        unexplored = list(frontier)
        next_frontier: dict[tuple[Any, frozenset[int]], None] = {}
        while unexplored:
            state, linearized = unexplored.pop()
            if returning in linearized:
                next_frontier[state, linearized] = None
                continue
            budget -= 1
            if budget < 0:
                return None
            for position in invoked:
                if position in linearized:
                    continue
                next_state = model.step(state, operations[position])
                configuration = (next_state, linearized | {position})
                if next_state is not IMPOSSIBLE and configuration not in visited:
                    visited[configuration] = None
                    unexplored.append(configuration)

        if not next_frontier:
            possible_states = list(dict.fromkeys(state for state, _ in visited))
            return Impasse(operations[returning], possible_states)
        frontier = next_frontier
    return None


def _returns(operations: Sequence[Operation]) -> Iterator[tuple[int, list[int]]]:
    """Yield the position of each returning operation in order of time, with all operations invoked by then."""
    returned = sorted((op.returned, position) for position, op in enumerate(operations) if not op.crashed)
    for rank, position in returned:
        yield position, [other for other, op in enumerate(operations) if op.invoked < rank]
