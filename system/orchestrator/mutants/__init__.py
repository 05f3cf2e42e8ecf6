"""Mutants: deliberately injected bugs, used to measure how many bugs the harness finds.

Each mutant monkeypatches one method, so the production code contains no mutant code.
`python -m crosswind.system.orchestrator.mutants NAME` runs a control-plane node with the bug.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from crosswind.system.orchestrator.mutants.clients import CLIENTS
from crosswind.system.orchestrator.mutants.commits import COMMITS
from crosswind.system.orchestrator.mutants.disks import DISKS
from crosswind.system.orchestrator.mutants.elections import ELECTIONS
from crosswind.system.orchestrator.mutants.from_file import MutantError, load
from crosswind.system.orchestrator.mutants.jobs import JOBS
from crosswind.system.orchestrator.mutants.mutant import Mutant, Place, replaced
from crosswind.system.orchestrator.mutants.reads import READS
from crosswind.system.orchestrator.mutants.snapshots import SNAPSHOTS

__all__ = [
    "ALL_MUTANTS",
    "JOB_MUTANTS",
    "MUTANTS",
    "Mutant",
    "MutantError",
    "Place",
    "plant",
    "planted",
    "resolve",
]

_OF_RAFT: tuple[Mutant, ...] = (*ELECTIONS, *COMMITS, *READS, *CLIENTS, *DISKS, *SNAPSHOTS)
# The bugs of Raft and its clients, those of the job scheduler, and both.
MUTANTS: dict[str, Mutant] = {mutant.name: mutant for mutant in _OF_RAFT}
JOB_MUTANTS: dict[str, Mutant] = {mutant.name: mutant for mutant in JOBS}
ALL_MUTANTS = MUTANTS | JOB_MUTANTS
_BY_ID = {mutant.id.lower(): mutant for mutant in ALL_MUTANTS.values()}


def resolve(name: str) -> Mutant | None:
    """Return the mutant for a name, an id or a reference of the form FILE.py:VARIABLE. Return None if it is unknown.
    Raises MutantError if the file cannot be used.
    """
    if ".py:" in name:
        return load(name)
    return ALL_MUTANTS.get(name) or _BY_ID.get(name.lower())


def plant(name: str) -> None:
    """Inject the named bug into this process permanently. Real nodes use this function."""
    for mutant in _with_companions(name):
        place = mutant.place
        setattr(place.find(), place.method, place.override)


@contextlib.contextmanager
def planted(name: str | None) -> Iterator[None]:
    """Inject the named bug, if any, into this process during a `with` block. The simulator uses this function."""
    with contextlib.ExitStack() as stack:
        if name is not None:
            for mutant in _with_companions(name):
                stack.enter_context(replaced(mutant.simulated or mutant.place))
        yield


def _with_companions(name: str) -> list[Mutant]:
    """Return the named mutant, and the mutants without which it has no effect. Raises MutantError."""
    mutant = resolve(name)
    if mutant is None:
        raise MutantError(f"no such mutant: {name}")
    return [mutant, *(ALL_MUTANTS[other] for other in mutant.besides)]
