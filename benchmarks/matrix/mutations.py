"""Draws small changes of the orchestrator's source, with the operators of the mutation tool Cosmic Ray."""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

FOLDERS = ("raft", "control_plane", "jobs")


@dataclass(frozen=True)
class Mutation:
    """One change: the `occurrence`-th one that an operator can make in a file. path: relative to the checkout"""

    path: Path
    line: int
    operator: str
    occurrence: int

    def source(self, checkout: Path) -> str:
        """Return the file's text with this change."""
        from cosmic_ray.mutating import mutate_code
        from cosmic_ray.plugins import get_operator

        return str(
            mutate_code((checkout / self.path).read_text(), get_operator(self.operator)(), self.occurrence)
        )

    def describe(self, checkout: Path) -> str:
        changed_line = self.source(checkout).splitlines()[self.line - 1].strip()
        location = f"{self.path.parent.name}/{self.path.name}:{self.line}"
        return f"{location} {self.operator.removeprefix('core/')}: {changed_line}"

    @contextlib.contextmanager
    def applied(self, checkout: Path) -> Iterator[None]:
        file = checkout / self.path
        original = file.read_text()
        file.write_text(self.source(checkout))
        try:
            yield
        finally:
            file.write_text(original)


def draw(checkout: Path, seed: int, count: int) -> list[Mutation]:
    """Draw places in the source, and one change at each.

    A draw among all changes would mostly give those of arithmetic, since the tool has eleven for each `+`.
    """
    from cosmic_ray.ast import ast_nodes, get_ast_from_path
    from cosmic_ray.plugins import get_operator, operator_names

    operator_classes = {name: get_operator(name) for name in sorted(operator_names())}
    operators = {name: kind() for name, kind in operator_classes.items() if not kind.arguments()}
    by_place: dict[object, list[Mutation]] = defaultdict(list)
    for folder in FOLDERS:
        for file in sorted((checkout / "system/orchestrator" / folder).glob("*.py")):
            nodes = list(ast_nodes(get_ast_from_path(file)))
            for name, operator in operators.items():
                places = [(node, span) for node in nodes for span in operator.mutation_positions(node)]
                for occurrence, (node, (start, end)) in enumerate(places):
                    # The tool takes the `*` before keyword arguments for a product, and breaks the syntax.
                    if not _is_in_annotation(node) and node.parent.type != "parameters":
                        mutation = Mutation(file.relative_to(checkout), start[0], name, occurrence)
                        by_place[file, start, end].append(mutation)

    rng = Random(seed)
    return [rng.choice(changes) for changes in rng.sample(list(by_place.values()), count)]


def _is_in_annotation(node: Any) -> bool:
    """Return whether a node of the syntax tree is part of a type annotation, which Python never evaluates."""
    while node.parent is not None:
        previous = node.get_previous_sibling()
        if previous == "->" or (previous == ":" and node.parent.type in ("annassign", "tfpdef")):
            return True
        node = node.parent
    return False
