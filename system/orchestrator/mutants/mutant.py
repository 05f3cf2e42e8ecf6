"""The type of a planted bug."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from importlib import import_module
from typing import Any


@dataclass(frozen=True, slots=True)
class Place:
    """The method that a bug replaces, and the replacement.

    owner: the method's owner, as "module" or "module:Class". It is imported only when the bug is planted, since it may
           be part of the simulator, which a real node does not have
    """

    owner: str
    method: str
    override: Any

    def find(self) -> Any:
        """Return the module or class. Raises AttributeError if it has no such method."""
        module, _, name = self.owner.partition(":")
        owner: Any = import_module(module)
        if name:
            owner = getattr(owner, name)
        if not hasattr(owner, self.method):
            raise AttributeError(f"{self.owner} has no method {self.method}")
        return owner


@dataclass(frozen=True, slots=True)
class Mutant:
    """A planted bug: one small change to a correct system. Each of these bugs has occurred in a real implementation.

    id:         its short name, such as E01
    name:       its name on the command line
    summary:    the change, in one line
    seen_in:    real implementations that had it
    place:      the method to replace
    simulated:  the method to replace in the simulator, if it differs from `place`
    besides:    the names of other mutants that must also be planted, or this bug has no effect
    only_simulated: whether it changes a part of the simulator, so that no real node can have it
    equivalent: why the system with this change is still correct; "" if it is not
    unseen:     why clients rarely notice the bug; "" if they usually notice it
    workload, nemeses: the settings of a run on real processes that should reveal the bug. If `nemeses` is empty, no
        such run is tried
    caught_by:  the checkers that may correctly report the bug in that run
    in_workers: whether the method runs in the workers' child processes, and not in the nodes
    """

    id: str
    name: str
    summary: str
    seen_in: tuple[str, ...]
    place: Place
    simulated: Place | None = None
    besides: tuple[str, ...] = ()
    only_simulated: bool = False
    equivalent: str = ""
    unseen: str = ""
    workload: str = "append"
    nemeses: tuple[str, ...] = ()
    caught_by: tuple[str, ...] = ()
    in_workers: bool = False


@contextlib.contextmanager
def replaced(place: Place) -> Iterator[None]:
    """Replace the method named by `place` for the duration of a `with` block."""
    owner = place.find()
    original = owner.__dict__.get(place.method)
    setattr(owner, place.method, place.override)
    try:
        yield
    finally:
        if original is not None:
            setattr(owner, place.method, original)
        else:  # it was inherited
            delattr(owner, place.method)


def before(owner: str, method: str) -> Any:
    """Return the original method."""
    return getattr(Place(owner, method, None).find(), method)
