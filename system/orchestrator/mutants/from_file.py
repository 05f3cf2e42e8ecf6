"""Mutants from a user's own Python file, given as FILE.py:VARIABLE.

A mutant replaces one method. If bugs.py contains the code below, `--mutant bugs.py:figure_8` injects that bug:

    from crosswind.system.orchestrator.mutants import Mutant, Place

    def any_term(self, index):
        return True

    figure_8 = Mutant(
        id="M1",
        name="figure-8",
        summary="entries of earlier terms are committed by counting",
        seen_in=(),
        place=Place("crosswind.system.orchestrator.raft.node:RaftNode", "may_commit", any_term),
    )
"""

from __future__ import annotations

import runpy
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

from crosswind.system.orchestrator.mutants.mutant import Mutant


class MutantError(ValueError):
    """A mutant that cannot be used; the message is one line."""


def load(reference: str) -> Mutant:
    """Load the mutant that `reference` (FILE.py:VARIABLE) names. Raises MutantError.
    The mutant is renamed to the reference with an absolute path, so that other processes can load it too.
    """
    file, _, variable = reference.rpartition(":")
    path = Path(file).resolve()
    mutants = {name: value for name, value in _variables(path).items() if isinstance(value, Mutant)}
    if variable not in mutants:
        variable_names = ", ".join(mutants) or "none"
        raise MutantError(
            f"{file} has no variable {variable} that holds a Mutant; variables that do: {variable_names}"
        )
    mutant = mutants[variable]

    # A mutant names the method that it replaces in a real process (`place`), and perhaps another in the simulator.
    # Check now that these methods exist.
    for place in (mutant.place, mutant.simulated):
        try:
            if place is not None:
                place.find()
        except (ImportError, AttributeError) as error:
            raise MutantError(f"{reference}: {error}") from None
    return replace(mutant, name=f"{path}:{variable}")


@cache
def _variables(path: Path) -> dict[str, Any]:
    """Run the file, once in each process."""
    if path.exists() and not path.is_file():
        raise MutantError(f"{path} is not an ordinary file")
    try:
        return runpy.run_path(str(path))
    except Exception as error:
        raise MutantError(f"{path} cannot be loaded: {type(error).__name__}: {error}") from None
